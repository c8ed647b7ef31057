"""The durability of `accepted`, on a validator that reaches no peer (O5)."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from sequencer.node.home.replica_config import make_replica_config
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import get_gold


async def test_O5_transactions_accepted_just_before_sigkill_commit_without_being_resent(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    homes = Homes(tmp_path, world)
    alice = homes.accounts["alice"]
    bob = homes.accounts["bob"]
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
    bundles = [sign_bundle(builder.build(alice, sequence, 0), [alice]) for sequence in range(40)]

    def skip_lane_confirmation(*arguments: Any) -> Any:
        """Make a validator that has never had peers behave like one that has lost them (D3b)."""
        return replace(make_replica_config(*arguments), is_rollback_checked=False)

    with monkeypatch.context() as patch:
        patch.setattr("sequencer.node.node.make_replica_config", skip_lane_confirmation)
        await homes.start("val0")
    async with homes.client("val0") as client:
        assert {result.status for result in await client.send_many(bundles)} == {"accepted"}
        await homes.kill("val0")
    await homes.start()

    async with homes.client("val1") as client:
        assert (await client.wait_for_final(bundles[-1].id, seconds=60)).status is Status.COMMIT
    assert await get_gold(homes, "val1", "bob") == 1_000_040
