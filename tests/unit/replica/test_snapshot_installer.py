"""While a snapshot is made durable the replica stands still, and what comes meanwhile waits. # R2 I11"""

from __future__ import annotations

import tracemalloc
from dataclasses import replace
from typing import Any, cast

import pytest

from sequencer.codec import decode_untyped, encode
from sequencer.errors import StoreError
from sequencer.execution.engine.commitments import compute_exec_root
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot import EngineSnapshot
from sequencer.replica.snapshot_installer import MAX_DEFERRED_MESSAGES, SnapshotInstaller
from sequencer.replica.step_loop import StepLoop
from sequencer.state.state_tree import build_tree
from sequencer.sync.state_sync import FetchedSnapshot
from sequencer.types.commitment import CertifiedChain
from sequencer.types.effects import Effect, InstallSnapshot
from sequencer.types.events import Event, ItemsGossiped, MessageReceived, PeerConnected, PeerDisconnected, TimerFired
from sequencer.types.peer_messages import Have, Hello, SyncRequest
from sequencer.types.snapshot import SnapshotManifest, compute_chunk_digests
from tests.support.committee import SigningCommittee, at, make_genesis, name_digest
from tests.support.execution import ALPHA
from tests.support.external_rollups import DELTA, ExternalHarness, write_leg, yes_verdict
from tests.support.replicas import ReplicaCluster, make_bundle

GENESIS = make_genesis()
EXECUTOR = ExecutionEngine(GENESIS)
DATA = EXECUTOR.take_snapshot()
CHAIN = CertifiedChain(
    (EXECUTOR.commitment,), SigningCommittee(GENESIS).commitment_certificate(0, EXECUTOR.commitment.digest)
)


def make_fetched(executor: ExecutionEngine) -> FetchedSnapshot:
    """Return the state of an executor, as validator 1 served it."""
    data, commitment = executor.take_snapshot(), executor.commitment
    chain = CertifiedChain(
        (commitment,), SigningCommittee(GENESIS).commitment_certificate(executor.height, commitment.digest)
    )
    return FetchedSnapshot(SnapshotManifest(executor.header, len(data), compute_chunk_digests(data), chain), data, (1,))


RIGHT = make_fetched(EXECUTOR)


def begin() -> SnapshotInstaller:
    adoption = SnapshotInstaller()
    adoption.begin(RIGHT, GENESIS)
    return adoption


def test_R2_right_snapshot_is_handed_over_with_the_state_that_it_is() -> None:
    """The control of the refusals below."""
    adoption = SnapshotInstaller()
    effect = adoption.begin(RIGHT, GENESIS)
    assert (effect.manifest, effect.snapshot, adoption.is_running) == (RIGHT.manifest, DATA, True)
    restored, waiting = adoption.end()
    assert restored is not None
    assert (restored.commitment, waiting, adoption.is_running) == (EXECUTOR.commitment, (), False)


def name_key_twice(snapshot: bytes) -> bytes:
    """Return a system state that holds an amount and bytes under one key: no order puts one before the other."""
    whole = cast(tuple[Any, ...], decode_untyped(snapshot, "snapshot"))
    (*row, entries), *rows = whole[3]
    return encode((*whole[:3], ((*row, (*entries, (("x", 1), ("x", b"1")))), *rows), *whole[4:]))


def leave_out_system(snapshot: bytes) -> bytes:
    """Return a snapshot without the system state, under a commitment made up to fit the rest."""
    read = EngineSnapshot.from_bytes(snapshot)
    rest, newest = read.namespaces[1:], read.decided[-1]
    fitting = replace(newest.commitment, exec_root=compute_exec_root([namespace.entry for namespace in rest]))
    decided = (*read.decided[:-1], newest._replace(commitment=fitting))
    return replace(read, decided=decided, namespaces=rest).to_bytes()


WRONG = {
    "altered_byte": replace(RIGHT, data=DATA[:-1] + bytes([DATA[-1] ^ 1])),
    "no_snapshot": replace(RIGHT, data=b"state"),
    "nothing": replace(RIGHT, data=b""),
    "key_named_twice": replace(RIGHT, data=name_key_twice(DATA)),
    "no_system_state": replace(RIGHT, data=leave_out_system(DATA)),
    "another_commitment": replace(
        RIGHT,
        manifest=replace(
            RIGHT.manifest,
            chain=replace(CHAIN, commitments=(replace(EXECUTOR.commitment, exec_root=name_digest("x")),)),
        ),
    ),
}


@pytest.mark.parametrize("fetched", WRONG.values(), ids=list(WRONG))
def test_R2_wrong_snapshot_is_refused_and_nothing_changes(fetched: FetchedSnapshot) -> None:
    """A whole that does not hash to the certified commitment never reaches the store."""
    adoption = SnapshotInstaller()
    with pytest.raises(StoreError, match="snapshot of height 0"):
        adoption.begin(fetched, GENESIS)
    assert not adoption.is_running


def claim_arrays(count: int) -> bytes:
    """Return what begins as the right snapshot and goes on with arrays of next to nothing."""
    whole = cast(tuple[Any, ...], decode_untyped(DATA, "snapshot"))
    return encode((*whole[:2], (((0,),) * 1_000,) * (count // 1_000), *whole[3:]))


def claim_accounts(count: int) -> bytes:
    """Return a system state of many small entries that would be a right one, were it under the certified root."""
    whole = cast(tuple[Any, ...], decode_untyped(DATA, "snapshot"))
    entries = build_tree((f"{number:x}", 1) for number in range(count)).get_entries()
    chunks = tuple(tuple(entries[place : place + 1_000]) for place in range(0, count, 1_000))
    (*row, _), *rows = whole[3]
    return encode((*whole[:3], ((*row, chunks), *rows), *whole[4:]))


@pytest.mark.parametrize("data", [claim_arrays(200_000), claim_accounts(50_000)], ids=["arrays", "accounts"])
def test_I11_false_snapshot_is_refused_without_making_objects_of_it(data: bytes) -> None:
    """One liar may serve 1 GiB, which would take up to 80 times as much; here it takes what remembered paths do."""
    tracemalloc.start()
    with pytest.raises(StoreError):
        SnapshotInstaller().begin(replace(RIGHT, data=data), GENESIS)
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak_bytes < 8 << 20


def spell_otherwise(snapshot: bytes) -> bytes:
    """Return the same state with every namespace's entries in arrays of one."""
    whole = cast(tuple[Any, ...], decode_untyped(snapshot, "snapshot"))
    split = tuple((*row[:-1], tuple((entry,) for chunk in row[-1] for entry in chunk)) for row in whole[3])
    return encode((*whole[:3], split, *whole[4:]))


def test_R2_right_state_in_other_bytes_is_refused() -> None:
    """A snapshot has one form: who is believed with another one would make liars of all who keep the right one."""
    ahead = ReplicaCluster(indices=(0, 1, 2))
    for sequence in range(3):
        ahead.submit(0, make_bundle(GENESIS, sequence), request=sequence + 1)
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    right = make_fetched(ahead.replicas[0].engine)
    SnapshotInstaller().begin(right, GENESIS)
    with pytest.raises(StoreError, match="canonical"):
        SnapshotInstaller().begin(replace(right, data=spell_otherwise(right.data)), GENESIS)


def fetch_from(chain: ExternalHarness) -> FetchedSnapshot:
    """Return the state of a chain with split rollups, as a peer served it."""
    data, executor = chain.engine.take_snapshot(), chain.engine
    certificate = SigningCommittee(GENESIS).commitment_certificate(executor.height, executor.commitment.digest)
    claim = CertifiedChain((executor.commitment,), certificate)
    return FetchedSnapshot(SnapshotManifest(executor.header, len(data), compute_chunk_digests(data), claim), data, (1,))


def test_R2_who_adopts_a_snapshot_with_open_bundles_decides_them_as_all_others_do() -> None:
    """What is open is part of the state; it lies under the pending root."""
    chain, late = ExternalHarness(), ExternalHarness()
    first = chain.bundle(write_leg(ALPHA, "k"), write_leg(DELTA, "k"))
    chain.run(first, chain.bundle(write_leg(ALPHA, "k", add=True)))
    adoption = SnapshotInstaller()
    adoption.begin(fetch_from(chain), chain.genesis)
    assert adoption.engine is not None
    late.engine = adoption.engine
    assert late.run(yes_verdict(first)) == chain.run(yes_verdict(first))
    assert late.get(ALPHA, "kv/k") == 2


def test_R2_state_that_only_executors_keep_is_not_adopted() -> None:
    """No root of the log covers it, so a snapshot that holds it has not the one form."""
    chain = ExternalHarness(runs=frozenset({DELTA}))
    chain.run(chain.bundle(write_leg(DELTA, "k")))
    with pytest.raises(StoreError, match="canonical"):
        SnapshotInstaller().begin(fetch_from(chain), chain.genesis)


def test_R2_events_come_back_in_their_order_and_timers_do_not() -> None:
    """A timer is asked for anew by who stands on the snapshot."""
    adoption = begin()
    events: list[Event] = [
        PeerConnected(1),
        MessageReceived(1, SyncRequest(1, 1)),
        ItemsGossiped(()),
        PeerDisconnected(1),
    ]
    for event in events:
        adoption.defer(event)
        adoption.defer(TimerFired())
    assert adoption.end()[1] == tuple(events)


def test_I11_messages_that_wait_are_bounded_and_the_coming_of_peers_is_not_lost() -> None:
    """Who floods meanwhile is counted; what the replica itself asked for and who is there always finds room."""
    adoption = begin()
    for _ in range(MAX_DEFERRED_MESSAGES + 3):
        adoption.defer(MessageReceived(1, SyncRequest(1, 1)))
    adoption.defer(PeerConnected(2))
    assert (adoption.deferred_messages, adoption.events_dropped) == (MAX_DEFERRED_MESSAGES, 3)
    waiting = adoption.end()[1]
    assert (len(waiting), waiting[-1], adoption.deferred_messages) == (MAX_DEFERRED_MESSAGES + 1, PeerConnected(2), 0)


@pytest.mark.parametrize("is_alarmed", [True, False])
def test_C2_replica_that_raised_the_alarm_adopts_no_snapshot(is_alarmed: bool) -> None:
    """It would stand up again without the alarm and sign; a round that was under way ends. The control adopts."""
    ahead = ReplicaCluster(indices=(0, 1, 2))
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    fetched = make_fetched(ahead.replicas[0].engine)
    parts = ReplicaCluster(indices=(3,)).replicas[3]._components
    if is_alarmed:
        parts.consensus._state.stop_signing("two blocks of one view are final")
    parts.state_sync.has_requested = True
    parts.state_sync.output.fetched.append(fetched)
    effects: list[Effect] = []
    StepLoop(parts).run(effects, at(0))
    assert [isinstance(effect, InstallSnapshot) for effect in effects].count(True) == (not is_alarmed)


def test_F5_hello_finds_room_whoever_floods() -> None:
    """It comes once per connection; a peer whose HELLO is lost is pushed no batch until it connects again."""
    adoption, hello = begin(), Hello(2, bytes(32), 0, 1, 0, 0, bytes(32), (), (), Have((), ()))
    for _ in range(MAX_DEFERRED_MESSAGES):
        adoption.defer(MessageReceived(1, SyncRequest(1, 1)))
    adoption.defer(MessageReceived(2, hello))
    assert MessageReceived(2, hello) in adoption.end()[1]
