"""Agreement, crash recovery and disk failures among validators."""

import errno
import os
from pathlib import Path

import pytest
import trio

from sequencer.node.home.home import read_home
from sequencer.node.node import run_node
from sequencer.node.store.vote_log import read_records
from sequencer.protocol.errors import LocalError, StoreError
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.testing import Devnet
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import NAMES, Homes
from tests.support.node_calls import get_height, get_metrics, read_log, send_transfer, wait_for_height
from tests.support.store import make_vote
from tests.support.transfers import get_bobs_gold, pay_bob
from tests.support.waiting import pass_virtual_time

virtual_devnet = pytest.mark.devnet(rollups="alpha", profile="public", time="virtual", seed=1)


def find_equivocations(records: set[VoteRecord]) -> list[tuple[RecordKind, int]]:
    """Return the kind and number of each pair of conflicting vote records (X1-X6)."""
    seen: dict[tuple[RecordKind, int, int], bytes] = {}
    found = []
    for record in sorted(records, key=lambda r: (r.kind, r.number, r.digest)):
        if seen.setdefault((record.kind, record.epoch, record.number), record.digest) != record.digest:
            found.append((record.kind, record.number))
    nullified = {key[1:] for key in seen if key[0] is RecordKind.NULLIFY}
    return found + [key[::2] for key in seen if key[0] is RecordKind.FINALIZE and key[1:] in nullified]


@virtual_devnet(validators=4)
def test_all_nodes_execute_a_transaction_with_the_same_result(devnet: Devnet) -> None:
    receipt = pay_bob(devnet, "val0", 100)
    assert receipt.status is Status.COMMIT
    devnet.wait_for_height(NAMES, receipt.height)
    assert {get_bobs_gold(devnet, name) for name in NAMES} == {1_000_100}
    assert len({devnet.get_commitment(name, receipt.height) for name in NAMES}) == 1


@virtual_devnet(validators=4)
def test_R1_nodes_killed_together_resume_the_same_chain_without_equivocating(devnet: Devnet) -> None:
    votes: dict[str, set[VoteRecord]] = {name: set() for name in NAMES}

    def kill_all_and_collect_votes() -> None:
        for name in NAMES:
            devnet.kill(name)
            votes[name].update(read_records(devnet.get_home(name) / "votes")[1])

    for round_number in range(3):
        receipt = pay_bob(devnet, NAMES[round_number], 1)
        devnet.wait_for_height(["val0"], receipt.height)
        height = devnet.get_height("val0")
        before = devnet.get_commitment("val0", height)
        kill_all_and_collect_votes()
        devnet.heal()
        devnet.wait_for_height(NAMES, height + 3)
        assert {devnet.get_commitment(name, height) for name in NAMES} == {before}
        assert get_bobs_gold(devnet, "val3") == 1_000_001 + round_number
    kill_all_and_collect_votes()
    for name in NAMES:
        assert find_equivocations(votes[name]) == []


async def test_accepted_transaction_is_never_reported_as_unknown(
    world: World, nursery: trio.Nursery, tmp_path: Path
) -> None:
    """Between its execution and the write of its block, it is in neither the mempool nor the store."""

    async def stall_writes_repeatedly() -> None:
        while True:
            for is_stalled, seconds in ((True, 0.05), (False, 0.001)):
                homes.get_virtual_node("val0").send_faults(NodeFaults(has_stalled_writes=is_stalled))
                await pass_virtual_time(seconds)

    homes = Homes(tmp_path, world, NAMES[:2])
    await homes.start()
    await wait_for_height(homes, 2)
    nursery.start_soon(stall_writes_repeatedly)
    alice = homes.accounts["alice"]
    bob = homes.accounts["bob"]
    async with homes.client("val0") as client:
        for _ in range(3):
            account = await client.get_account(alice.address)
            builder = BundleBuilder(homes.genesis)
            builder.add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 1)])
            signed = sign_bundle(builder.build(alice, account.sequences[0], account.height), [alice])
            await client.call("seq_sendTransaction", {"transaction": {"item": "0x" + signed.item_bytes.hex()}})
            statuses = set[str]()
            while "committed" not in statuses:
                for method in ("seq_getBundleReceipt", "seq_getTransactionReceipt"):
                    statuses.add((await client.call(method, {"id": "0x" + signed.bundle.id.hex()}))["status"])
            assert "unknown" not in statuses


@virtual_devnet(validators=4)
def test_restarted_node_catches_up(devnet: Devnet) -> None:
    devnet.wait_for_height(NAMES, 3)
    devnet.kill("val3")
    pay_bob(devnet, "val0", 5)
    devnet.wait_for_height(["val0"], devnet.get_height("val0") + 12)
    devnet.restart("val3")
    height = devnet.get_height("val0")
    devnet.wait_for_height(NAMES, height + 2)
    assert get_bobs_gold(devnet, "val3") == 1_000_005
    assert devnet.get_commitment("val3", height) == devnet.get_commitment("val0", height)


@virtual_devnet(validators=4)
def test_D1_validator_without_a_vote_log_becomes_an_observer(devnet: Devnet) -> None:
    devnet.wait_for_height(NAMES, 3)
    devnet.kill("val2")
    for file in (devnet.get_home("val2") / "votes").iterdir():
        file.unlink()
    devnet.restart("val2")
    devnet.wait_for_height(NAMES, devnet.get_height("val0") + 3)
    status = devnet.call("val2", "seq_status")
    assert status["role"] == "observer"
    assert "missing" in status["observer_reason"]
    assert list((devnet.get_home("val2") / "votes").iterdir()) == []


async def test_D2_failed_sync_stops_only_the_affected_node(world: World, tmp_path: Path) -> None:
    homes = Homes(tmp_path, world)
    await homes.start()
    await wait_for_height(homes, 3)

    homes.get_virtual_node("val3").send_faults(NodeFaults(has_disk_errors=True))
    with trio.fail_after(60):
        await homes.nodes["val3"].wait()

    assert isinstance(homes.nodes["val3"].failure, StoreError)
    assert getattr(homes.nodes["val3"].failure.__cause__, "errno", None) == errno.EIO
    height = await get_height(homes, "val0")
    await wait_for_height(homes, height + 5, "val0", "val1", "val2")
    last = read_log(homes, "val3")[-1]
    assert (last["event"], last["level"], last["reason"]) == ("stopped", "error", str(homes.nodes["val3"].failure))


@virtual_devnet(validators=1)
def test_second_node_on_the_same_home_is_rejected(devnet: Devnet) -> None:
    with pytest.raises(LocalError, match=rf"\b{os.getpid()}\b"):  # The error names the lock's holder.
        trio.run(run_node, read_home(devnet.get_home("val0")))
    devnet.wait_for_height(["val0"], devnet.get_height("val0") + 2)


async def test_D2_chain_that_needs_a_validators_votes_advances_only_with_its_syncs(
    world: World, tmp_path: Path
) -> None:
    """One sync can cover at most two heights: the peer's proposal and the validator's own proposal that extends it."""
    homes = Homes(tmp_path, world, NAMES[:2])
    await homes.start("val1")
    machine = homes.get_virtual_node("val1").machine
    calls = machine.sync_count  # These may include the validator's proposal in the first view.

    await homes.start("val0")
    await wait_for_height(homes, 21, "val1")

    height = await get_height(homes, "val1")
    assert 2 * (machine.sync_count - calls) >= height - 1


async def test_each_node_exports_its_own_metrics(nursery: trio.Nursery, tmp_path: Path) -> None:
    homes = Homes(tmp_path, nursery, NAMES[:2])  # In virtual time, a turn would take no time.
    await homes.start()
    await send_transfer(homes, "val0", 1)

    for histogram in ("turn_seconds", "store_write_seconds", "block_latency_seconds", "block_items"):
        [total] = await get_metrics(homes, "val0", f"sequencer_{histogram}_sum")
        assert total > 0
    assert await get_metrics(homes, "val0", "sequencer_peers ") == [1]
    assert sum(await get_metrics(homes, "val0", "sequencer_rpc_call_seconds_count")) > 0
    assert sum(await get_metrics(homes, "val1", "sequencer_rpc_call_seconds_count")) == 0
    nursery.cancel_scope.cancel()


def test_vote_log_audit_detects_equivocation() -> None:
    assert find_equivocations({make_vote(RecordKind.NOTARIZE, 4, 1), make_vote(RecordKind.NOTARIZE, 4, 2)}) == [
        (RecordKind.NOTARIZE, 4)
    ]
    nullify = make_vote(RecordKind.NULLIFY, 4, 0)
    finalize = make_vote(RecordKind.FINALIZE, 4, 1)
    assert find_equivocations({nullify, finalize}) == [(RecordKind.FINALIZE, 4)]
    assert find_equivocations({make_vote(RecordKind.NOTARIZE, 4), nullify}) == []
