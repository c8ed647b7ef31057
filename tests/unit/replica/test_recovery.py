"""Replay of stored blocks, and the snapshot schedule that limits its length."""

from dataclasses import replace

import pytest

from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.batch import encode_payload
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.host.recovery import EMPTY_RECOVERY
from sequencer.protocol.items.extensions.inbox import Deposit, ForcedItem
from sequencer.protocol.items.outcome import ItemResult, OutcomeLeaf, Status
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.recovery import recover
from sequencer.replica.snapshot_schedule import SnapshotLimits, SnapshotSchedule
from tests.support.core.execution import (
    ALPHA,
    BOB,
    GENESIS,
    EngineHarness,
    make_child,
    make_leg,
    transfer,
    verify_token,
)
from tests.support.core.inbox import L1_SENDER, add_l1, certify_range, make_next_range
from tests.support.store import ChainBuilder, make_batch, make_executed


def test_R1_replay_verifies_only_the_items_that_were_not_admitted() -> None:
    harness = EngineHarness()
    verified = []
    valid, other = (harness.check(harness.make_bundle(make_leg(ALPHA, transfer(BOB, 5))))[0] for _ in range(2))
    forged = other[:-64] + bytes(64)
    batch = replace(make_batch(0, 1), payload=encode_payload([valid, forged]))
    block = FinalizedBlock(make_child(GENESIS.header), None, (batch,))

    def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
        verified.append(signature)
        return verify_ed25519(public_key, message, signature)

    stored = replace(EMPTY_RECOVERY, blocks=[block], get_admitted_items=lambda header: {0})
    (executed,) = recover(ReplicaConfig(GENESIS, (), verify), stored, lambda *_: None).replayed
    assert [result.reason for result in executed.results] == ["", "BAD_SIGNATURE"]
    assert verified == [bytes(64)]


@pytest.mark.parametrize("is_forced", [True, False])
def test_R1_replay_rejects_a_forged_item_within_or_after_an_inbox_item(is_forced: bool) -> None:
    genesis = add_l1(GENESIS)
    harness = EngineHarness(genesis)
    forged = harness.check(harness.make_bundle(make_leg(ALPHA, transfer(BOB, 5))))[0][:-64] + bytes(64)
    entry = ForcedItem(L1_SENDER, forged) if is_forced else Deposit(L1_SENDER, ALPHA, BOB, 1)
    items = [certify_range(genesis, make_next_range(harness.engine, entry)), forged]
    block = FinalizedBlock(
        make_child(genesis.header), None, (replace(make_batch(0, 1), payload=encode_payload(items)),)
    )
    config = ReplicaConfig(genesis, (), verify_token)
    stored = replace(EMPTY_RECOVERY, blocks=[block])
    (first,) = recover(config, stored, lambda *_: None).replayed
    assert [result.reason for result in first.results] == ["", "BAD_SIGNATURE" if is_forced else "", "BAD_SIGNATURE"]
    admitted = {result.index for result in first.results if result.status is not Status.INADMISSIBLE}
    (second,) = recover(config, replace(stored, get_admitted_items=lambda header: admitted), lambda *_: None).replayed
    assert second.commitment == first.commitment


@pytest.mark.parametrize(
    ("entries", "limits", "expected"),
    [
        (0, SnapshotLimits(min_items=50), range(50, 51)),
        (12_000, SnapshotLimits(min_items=50), range(500, 1_500)),
        (12_000, SnapshotLimits(min_items=50, max_items=70), range(70, 71)),
        (0, SnapshotLimits(max_bytes=1_000_000), range(19, 21)),
    ],
)
def test_L7_snapshot_interval_follows_state_size_and_bytes(
    entries: int, limits: SnapshotLimits, expected: range
) -> None:
    first, *others = GENESIS.rollups
    first = replace(first, state=(*first.state, *((f"kv/{key}", 1) for key in range(entries))))
    engine = start_engine(replace(GENESIS, rollups=(first, *others)))
    engine.begin(make_child(engine.state.header), [])
    engine.complete()
    (block,) = ChainBuilder().grow(payload=bytes(50_000))
    executed = make_executed(block, ItemResult(0, bytes(32), Status.COMMIT, "", 0))
    schedule = SnapshotSchedule(engine.state, 1_000, limits if entries == 0 else replace(limits, max_bytes=2**40))
    for _ in range(2):
        blocks = 0
        while not schedule.is_due(engine.state):
            schedule.record(block, executed)
            blocks += 1
        assert blocks in expected
        schedule.reset(engine.state)


def test_L7_retained_outcomes_count_towards_the_size_of_a_snapshot() -> None:
    empty = capture_snapshot(start_engine(GENESIS).state)
    decided = empty.decided[0]._replace(outcomes=(OutcomeLeaf(bytes(32), Status.COMMIT, "", 1_000),) * 100)
    assert replace(empty, decided=(decided, decided)).estimate_entry_count() == empty.estimate_entry_count() + 200
