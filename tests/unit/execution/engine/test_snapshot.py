"""An engine restored from a snapshot continues identically, and corrupt snapshots are rejected."""

import pytest

from sequencer.execution.atomicity import decision_records
from sequencer.execution.engine.capture import capture_snapshot, take_snapshot
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.startup import restore_engine
from sequencer.execution.engine.state_proofs import prove_state
from sequencer.protocol.codec import decode_untyped, encode
from sequencer.protocol.errors import StoreError
from tests.support.core.execution import (
    ALPHA,
    BOB,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_child,
    make_genesis,
    make_leg,
    set_key,
    transfer,
)

LEG = make_leg(ALPHA, transfer(BOB, 5))


def make_harness(blocks: int = 3) -> EngineHarness:
    harness = EngineHarness()
    for number in range(blocks):
        harness.execute(harness.make_bundle(LEG), harness.make_bundle(make_leg(GAMMA, set_key(f"kv/{number}", b"x"))))
    return harness


def restore(harness: EngineHarness, snapshot: bytes) -> ExecutionEngine:
    return restore_engine(GENESIS, snapshot, harness.engine.state.header)


def test_R1_restored_engine_takes_the_same_snapshot() -> None:
    harness = make_harness()
    snapshot = take_snapshot(harness.engine.state)
    restored = restore(harness, snapshot)
    assert take_snapshot(restored.state) == snapshot
    assert (restored.state.commitment, restored.state.height) == (harness.engine.state.commitment, 3)


def test_R1_A16_restored_engine_resolves_deps_from_before_the_snapshot() -> None:
    harness = make_harness()
    first = harness.make_bundle(LEG)
    harness.execute(first)
    other = EngineHarness()
    other.engine = restore(harness, take_snapshot(harness.engine.state))
    other.sequences = dict(harness.sequences)
    bundle = harness.make_bundle(LEG, deps=(first.id,))
    expected = harness.execute(bundle)
    assert other.execute(bundle) == expected
    assert expected.results[0].reason == ""


def test_restored_engine_proves_state_at_the_snapshot_height() -> None:
    harness = make_harness()
    restored = restore(harness, take_snapshot(harness.engine.state))
    assert prove_state(restored.state, 3, ALPHA, "kv/a") == prove_state(harness.engine.state, 3, ALPHA, "kv/a")


def test_capture_is_unaffected_by_later_blocks() -> None:
    harness = make_harness()
    capture = capture_snapshot(harness.engine.state)
    expected = take_snapshot(harness.engine.state)
    harness.execute(harness.make_bundle(LEG))
    assert bytes(capture) == expected != take_snapshot(harness.engine.state)


def test_genesis_snapshot_can_be_restored() -> None:
    harness = EngineHarness()
    assert restore(harness, take_snapshot(harness.engine.state)).state.commitment == harness.engine.state.commitment


def test_snapshot_during_a_block_covers_the_previous_block() -> None:
    harness = make_harness()
    before = take_snapshot(harness.engine.state)
    harness.engine.begin(make_child(harness.engine.state.header), [harness.check(harness.make_bundle(LEG))])
    harness.engine.step(1)
    assert take_snapshot(harness.engine.state) == before


def test_R1_snapshot_with_a_flipped_bit_is_rejected() -> None:
    harness = make_harness(2)
    snapshot = take_snapshot(harness.engine.state)
    for offset in range(0, len(snapshot), 7):
        corrupt = snapshot[:offset] + bytes([snapshot[offset] ^ 1]) + snapshot[offset + 1 :]
        with pytest.raises(StoreError, match="height 2"):
            restore(harness, corrupt)


def test_R1_snapshot_of_another_block_or_network_is_rejected() -> None:
    harness = make_harness()
    snapshot = take_snapshot(harness.engine.state)
    harness.execute()
    with pytest.raises(StoreError, match="commitment:"):
        restore(harness, snapshot)
    with pytest.raises(StoreError, match="commitment:"):
        restore_engine(make_genesis(name="other"), snapshot, harness.blocks[2].header)


@pytest.mark.parametrize("drop", [0, 1])
def test_R1_snapshot_with_a_missing_height_is_rejected(drop: int) -> None:
    harness = make_harness()
    fields = decode_untyped(take_snapshot(harness.engine.state), "snapshot")
    assert isinstance(fields, tuple)
    head = fields[:2]
    decided = fields[2]
    rest = fields[3:]
    with pytest.raises(StoreError, match="decided:"):
        restore(harness, encode((*head, decided[:drop] + decided[drop + 1 :], *rest)))


def test_R1_truncated_snapshot_is_rejected() -> None:
    harness = make_harness()
    with pytest.raises(StoreError, match="height 3: snapshot:"):
        restore(harness, take_snapshot(harness.engine.state)[:-1])


def test_R1_A16_snapshot_must_hold_exactly_the_unexpired_outcomes(monkeypatch: pytest.MonkeyPatch) -> None:
    snapshots = {}
    for limit in (2, 5, 4):  # Each block has two outcomes, so these limits retain one, three and two heights.
        monkeypatch.setattr(decision_records, "DEPENDENCY_OUTCOMES", limit)
        harness = make_harness(5)
        snapshots[limit] = take_snapshot(harness.engine.state)
    assert take_snapshot(restore(harness, snapshots[4]).state) == snapshots[4]
    for limit in (2, 5):
        with pytest.raises(StoreError, match="decided:"):
            restore(harness, snapshots[limit])
