"""Agreement, crash recovery and disk failures in a cluster of four validators with real stores."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path

import pytest
import trio

from sequencer.node.home.home import read_home
from sequencer.node.node import run_node
from sequencer.node.store.disk import sync_data
from sequencer.protocol.errors import LocalError, StoreError
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from tests.support.node_cluster import NAMES, NodeCluster, find_equivocations
from tests.support.store import FlakySync, make_vote


async def test_all_nodes_execute_a_transaction_with_the_same_result(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()

    receipt = await cluster.transfer("val0", 100)

    assert receipt.status is Status.COMMIT
    await cluster.wait_for_height(receipt.height)
    assert {await cluster.get_gold(name, "bob") for name in NAMES} == {1_000_100}
    chains = [await cluster.get_commitments(name, receipt.height) for name in NAMES]
    assert all(chain == chains[0] for chain in chains)
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_R1_nodes_killed_together_resume_the_same_chain_without_equivocating(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    votes: dict[str, set[VoteRecord]] = {name: set() for name in NAMES}
    for round_number in range(3):
        receipt = await cluster.transfer(NAMES[round_number], 1)
        await cluster.wait_for_height(receipt.height, "val0")
        height = await cluster.get_height("val0")
        before = await cluster.get_commitments("val0", height)
        await cluster.kill()
        for name in NAMES:
            votes[name] |= cluster.read_votes(name)

        await cluster.start()

        await cluster.wait_for_height(height + 3)
        for name in NAMES:
            assert await cluster.get_commitments(name, height) == before
        assert await cluster.get_gold("val3", "bob") == 1_000_001 + round_number
    await cluster.kill()
    for name in NAMES:
        assert find_equivocations(votes[name] | cluster.read_votes(name)) == []
    nursery.cancel_scope.cancel()


async def test_accepted_transaction_is_never_reported_as_unknown(nursery: trio.Nursery, tmp_path: Path) -> None:
    """Between its execution and the write of its block, it is in neither the mempool nor the store."""

    def sync_slowly(descriptor: int) -> None:
        threading.Event().wait(0.05)  # a slow disk
        sync_data(descriptor)

    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start("val1", "val2", "val3")
    await cluster.start("val0", sync_file=sync_slowly)
    await cluster.wait_for_height(2)
    alice, bob = cluster.accounts["alice"], cluster.accounts["bob"]
    async with cluster.nodes["val0"].client as client:
        for _ in range(3):
            account = await client.get_account(alice.address)
            builder = BundleBuilder(cluster.genesis)
            builder.add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
            signed = sign_bundle(builder.build(alice, account.sequences[0], account.height), [alice])
            await client.call("seq_sendTransaction", {"transaction": {"item": "0x" + signed.item_bytes.hex()}})
            statuses = set[str]()
            while "committed" not in statuses:
                for method in ("seq_getBundleReceipt", "seq_getTransactionReceipt"):
                    statuses.add((await client.call(method, {"id": "0x" + signed.bundle.id.hex()}))["status"])
            assert "unknown" not in statuses
    nursery.cancel_scope.cancel()


async def test_restarted_node_catches_up(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.wait_for_height(3)
    await cluster.kill("val3")
    await cluster.transfer("val0", 5)
    await cluster.wait_for_height(await cluster.get_height("val0") + 12, "val0", "val1", "val2")

    await cluster.start("val3")

    height = await cluster.get_height("val0")
    await cluster.wait_for_height(height + 2)
    assert await cluster.get_gold("val3", "bob") == 1_000_005
    assert await cluster.get_commitments("val3", height) == await cluster.get_commitments("val0", height)
    nursery.cancel_scope.cancel()


async def test_D1_validator_without_a_vote_log_becomes_an_observer(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.wait_for_height(3)
    await cluster.kill("val2")
    for file in (cluster.get_home("val2") / "votes").iterdir():
        file.unlink()

    await cluster.start("val2")

    await cluster.wait_for_height(await cluster.get_height("val0") + 3)
    async with cluster.nodes["val2"].client as client:
        status = await client.call("seq_status", {})
    assert status["role"] == "observer"
    assert "missing" in status["observer_reason"]
    assert list((cluster.get_home("val2") / "votes").iterdir()) == []
    nursery.cancel_scope.cancel()


async def test_D2_failed_sync_stops_only_the_affected_node(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    sync = FlakySync()
    await cluster.start("val0", "val1", "val2")
    await cluster.start("val3", sync_file=sync)
    await cluster.wait_for_height(3)

    sync.failure = errno.EIO
    with trio.fail_after(60):
        await cluster.nodes["val3"].ended.wait()

    assert isinstance(cluster.nodes["val3"].failure, StoreError)
    assert getattr(cluster.nodes["val3"].failure.__cause__, "errno", None) == errno.EIO
    height = await cluster.get_height("val0")
    await cluster.wait_for_height(height + 5, "val0", "val1", "val2")
    last = cluster.read_log("val3")[-1]
    assert (last["event"], last["level"], last["reason"]) == ("stopped", "error", str(cluster.nodes["val3"].failure))
    nursery.cancel_scope.cancel()


async def test_second_node_on_the_same_home_is_rejected(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.wait_for_height(1)

    with pytest.raises(LocalError, match=rf"\b{os.getpid()}\b"):  # The error names the lock's holder.
        await run_node(read_home(cluster.get_home("val1")))

    await cluster.wait_for_height(await cluster.get_height("val1") + 2)
    nursery.cancel_scope.cancel()


async def test_D2_chain_that_needs_a_validators_votes_advances_only_with_its_syncs(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    """One sync can cover at most two heights: the peer's proposal and the validator's own proposal that extends it."""
    cluster = NodeCluster(tmp_path, nursery, NAMES[:2])
    sync = FlakySync()
    await cluster.start("val1", sync_file=sync)
    calls = sync.calls  # These may include the validator's proposal in the first view.

    await cluster.start("val0")
    await cluster.wait_for_height(21, "val1")

    height = await cluster.get_height("val1")
    assert 2 * (sync.calls - calls) >= height - 1
    nursery.cancel_scope.cancel()


async def test_each_node_exports_its_own_metrics(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = NodeCluster(tmp_path, nursery)
    await cluster.start()
    await cluster.transfer("val0", 1)

    for histogram in ("turn_seconds", "store_write_seconds", "block_latency_seconds", "block_items"):
        [total] = await cluster.get_metrics("val0", f"sequencer_{histogram}_sum")
        assert total > 0
    assert await cluster.get_metrics("val0", "sequencer_peers ") == [3]
    assert sum(await cluster.get_metrics("val0", "sequencer_rpc_call_seconds_count")) > 0
    assert sum(await cluster.get_metrics("val1", "sequencer_rpc_call_seconds_count")) == 0
    nursery.cancel_scope.cancel()


def test_vote_log_audit_detects_equivocation() -> None:
    assert find_equivocations({make_vote(RecordKind.NOTARIZE, 4, 1), make_vote(RecordKind.NOTARIZE, 4, 2)}) == [
        (RecordKind.NOTARIZE, 4)
    ]
    nullify, finalize = make_vote(RecordKind.NULLIFY, 4, 0), make_vote(RecordKind.FINALIZE, 4, 1)
    assert find_equivocations({nullify, finalize}) == [(RecordKind.FINALIZE, 4)]
    assert find_equivocations({make_vote(RecordKind.NOTARIZE, 4), nullify}) == []
