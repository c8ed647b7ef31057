"""The simulated disk preserves synced records and loses a suffix of the others in a crash."""

import random

from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock, make_genesis_header
from sequencer.protocol.host.effects import PersistVote
from sequencer.protocol.host.recovery import EMPTY_RECOVERY, RecordKind, VoteRecord
from sequencer.protocol.primitives import Tip
from sequencer.testing.simulation.runtime.store import SimulatedStore


def make_record(view: int) -> VoteRecord:
    return VoteRecord(RecordKind.NOTARIZE, 0, view, bytes([view]) * 32)


def make_batch(position: int) -> Batch:
    header = BatchHeader(0, 0, position, bytes(32), compute_payload_hash(b""), 0, 0)
    return Batch(header, bytes(64), b"")


def test_crash_loses_a_suffix_of_the_unsynced_records() -> None:
    survivors = set()
    for seed in range(50):
        store = SimulatedStore()
        store.append_vote(PersistVote(make_record(1)))
        store.sync()
        for view in (2, 3):
            store.append_vote(PersistVote(make_record(view)))
        store.crash(random.Random(seed))
        assert store.vote_log == [make_record(view) for view in range(1, len(store.vote_log) + 1)]
        survivors.add(len(store.vote_log))
    assert survivors == {1, 2, 3}


def test_I5_batches_become_durable_before_votes_and_votes_before_blocks() -> None:
    genesis = make_genesis_header(0, bytes(32), 1, 1)
    block = FinalizedBlock(BlockHeader(0, 1, 1, 0, genesis.digest, 2, 0, genesis.cut), None, ())
    kept = set()
    for seed in range(50):
        store = SimulatedStore()
        store.append(block)
        store.append_vote(PersistVote(make_record(1)))
        store.append(make_batch(1))
        store.crash(random.Random(seed))
        kept.add((len(store.durable.batches), len(store.vote_log), len(store.durable.blocks)))
    assert kept == {(0, 0, 0), (1, 0, 0), (1, 1, 0), (1, 1, 1)}


def test_crash_counts_lost_records() -> None:
    store = SimulatedStore()
    for view in range(1, 6):
        store.append_vote(PersistVote(make_record(view)))
    votes, _, lost = store.crash(random.Random(1))
    assert len(votes) + lost == 5


def test_store_without_durable_records_loads_as_empty() -> None:
    store = SimulatedStore()
    store.append_vote(PersistVote(make_record(1)))
    assert store.load() == EMPTY_RECOVERY


def test_load_returns_only_undelivered_batches() -> None:
    store = SimulatedStore()
    batches = [make_batch(1), make_batch(2)]
    for batch in batches:
        store.append(batch)
    genesis = make_genesis_header(0, bytes(32), 1, 1)
    header = BlockHeader(0, 1, 1, 0, genesis.digest, 2, 0, (Tip(1, batches[0].digest),))
    store.append(FinalizedBlock(header, None, (batches[0],)))
    store.sync()
    recovery = store.load()
    assert recovery.batches == (batches[1],)
    assert [block.header.height for block in recovery.blocks] == [1]
