"""The durability of `accepted`, with a real process and SIGKILL (O5)."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.sdk.client import Client
from tests.integration.node.test_process import PROGRAM
from tests.support.node_cluster import NodeCluster

pytestmark = pytest.mark.slow

SKIP_LANE_CONFIRMATION = """
from dataclasses import replace
from sequencer.node.home import replica_config
create = replica_config.ReplicaConfig
replica_config.ReplicaConfig = lambda *args, **options: replace(create(*args, **options), is_rollback_checked=False)
"""
"""Makes a validator that has never had peers behave like one that has lost them (D3)."""


@contextmanager
def run_isolated(home: Path) -> Iterator[str]:
    """Run a validator that reaches no peer, yield its RPC address, and then kill it."""
    command = [sys.executable, "-c", SKIP_LANE_CONFIRMATION + PROGRAM, str(home)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip()
        finally:
            process.kill()


async def test_O5_transactions_accepted_just_before_sigkill_commit_without_being_resent(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    alice, bob = cluster.accounts["alice"], cluster.accounts["bob"]
    builder = BundleBuilder(cluster.genesis).add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
    bundles = [sign_bundle(builder.build(alice, sequence, 0), [alice]) for sequence in range(40)]
    with run_isolated(cluster.get_home("val0")) as rpc:
        async with Client(rpc, cluster.genesis) as client:
            assert {result.status for result in await client.send_many(bundles)} == {"accepted"}

    await cluster.start()

    async with cluster.nodes["val1"].client as client:
        assert (await client.wait_for_final(bundles[-1].id, seconds=60)).status is Status.COMMIT
    assert await cluster.get_gold("val1", "bob") == 1_000_040
    nursery.cancel_scope.cancel()
