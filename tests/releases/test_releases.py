"""This program continues the network that each release has recorded (U2-U4). Never edit the recorded files."""

from __future__ import annotations

from pathlib import Path

import pytest

from sequencer import __version__
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.version import PROTOCOL_VERSION
from tests.releases.record import AMOUNT, DIRECTORY, NODES, PAYEE, ContinuedNode

RELEASES = sorted(path.parent for path in DIRECTORY.glob("*/genesis.bin"))


def test_this_release_has_recorded_its_network() -> None:
    assert DIRECTORY / __version__ in RELEASES, "run `uv run python -m tests.releases.record`"


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_U4_recorded_network_continues_with_its_balances_and_its_waiting_bundle(release: Path, tmp_path: Path) -> None:
    validator, executor = (ContinuedNode(release, name, tmp_path / name) for name in NODES)
    genesis = validator.engine.genesis
    assert genesis.network_id == validator.predecessor.hash != genesis.hash
    alpha = executor.engine.get_state(genesis.get_rollup_by_name("alpha").id)
    assert alpha.get(make_balance_key("gold", executor.accounts["bob"].address)) == USER_BALANCE + AMOUNT
    assert read_account(validator.engine.get_state(genesis.get_rollup_by_name("chain").id), PAYEE).balance == AMOUNT

    block = validator.run_transfer()
    assert [result.status for result in block.results] == [Status.COMMIT]
    assert executor.run_transfer().commitment == block.commitment
    if validator.predecessor.protocol_version == PROTOCOL_VERSION:
        expected = (release / "next_commitment").read_text().strip()
        assert block.commitment.digest.hex() == expected, "a rule has changed, so raise PROTOCOL_VERSION"

    (waiting,) = validator.engine.pending
    decisions = [decision for _ in range(256) for decision in validator.run_block().decisions]
    assert [(decision.item_id, decision.status) for decision in decisions] == [(waiting.id, Status.ABORT)]
