"""Snapshots: an executor continues identically, and believes bytes only as far as they hash. # R1"""

from __future__ import annotations

import pytest

from sequencer.codec import decode_untyped, encode
from sequencer.errors import StoreError
from sequencer.execution.engine.engine import ExecutionEngine
from tests.support.execution import (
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


def make_world(blocks: int = 3) -> EngineHarness:
    world = EngineHarness()
    for number in range(blocks):
        world.execute(world.make_bundle(LEG), world.make_bundle(make_leg(GAMMA, set_key(f"kv/{number}", b"x"))))
    return world


def restore(world: EngineHarness, snapshot: bytes) -> ExecutionEngine:
    return ExecutionEngine.restore(GENESIS, snapshot, world.engine.header)


def test_restored_executor_takes_the_same_snapshot() -> None:
    """Nothing is lost and nothing added."""
    world = make_world()
    snapshot = world.engine.take_snapshot()
    restored = restore(world, snapshot)
    assert restored.take_snapshot() == snapshot
    assert (restored.commitment, restored.height) == (world.engine.commitment, 3)


def test_restored_executor_continues_with_the_same_commitments() -> None:
    """The dep on a bundle from before the snapshot is still known. # A16"""
    world = make_world()
    first = world.make_bundle(LEG)
    world.execute(first)
    other = EngineHarness()
    other.engine, other.sequences = restore(world, world.engine.take_snapshot()), dict(world.sequences)
    bundle = world.make_bundle(LEG, deps=(first.id,))
    expected = world.execute(bundle)
    assert other.execute(bundle) == expected
    assert expected.results[0].reason == ""


def test_restored_executor_proves_the_snapshot_height() -> None:
    """Proofs start again at the height of the snapshot."""
    world = make_world()
    restored = restore(world, world.engine.take_snapshot())
    assert restored.prove_state(3, ALPHA, "kv/a") == world.engine.prove_state(3, ALPHA, "kv/a")


def test_snapshot_of_the_genesis_can_be_restored() -> None:
    """Height 0 is a height like any other."""
    world = EngineHarness()
    assert restore(world, world.engine.take_snapshot()).commitment == world.engine.commitment


def test_snapshot_taken_within_a_block_is_that_of_the_block_before() -> None:
    """Half a block is nobody's state."""
    world = make_world()
    before = world.engine.take_snapshot()
    world.engine.begin(make_child(world.engine.header), [world.check(world.make_bundle(LEG))])
    world.engine.step(1)
    assert world.engine.take_snapshot() == before


def test_every_flipped_byte_is_refused() -> None:
    """Every byte is covered by a digest, a bound or the canonical form."""
    world = make_world(2)
    snapshot = world.engine.take_snapshot()
    for place in range(0, len(snapshot), 7):
        damaged = snapshot[:place] + bytes([snapshot[place] ^ 1]) + snapshot[place + 1 :]
        with pytest.raises(StoreError, match="snapshot of height 2"):
            restore(world, damaged)


def test_snapshot_of_another_block_or_network_is_refused() -> None:
    """The header and the genesis are trusted, the bytes are not."""
    world = make_world()
    snapshot = world.engine.take_snapshot()
    world.execute()
    with pytest.raises(StoreError, match="another block"):
        restore(world, snapshot)
    with pytest.raises(StoreError, match="another block"):
        ExecutionEngine.restore(make_genesis(name="other"), snapshot, world.blocks[2].header)


@pytest.mark.parametrize("drop", [0, 1])
def test_snapshot_with_a_missing_height_is_refused(drop: int) -> None:
    """The window of outcomes is whole and linked."""
    world = make_world()
    fields = decode_untyped(world.engine.take_snapshot(), "snapshot")
    assert isinstance(fields, tuple)
    head, decided, rest = fields[:2], fields[2], fields[3:]
    with pytest.raises(StoreError, match="holds 3 commitments"):
        restore(world, encode((*head, decided[:drop] + decided[drop + 1 :], *rest)))


def test_truncated_snapshot_is_refused() -> None:
    """A file cut short is told, not trusted."""
    world = make_world()
    with pytest.raises(StoreError, match="msgpack"):
        restore(world, world.engine.take_snapshot()[:-1])
