"""The installer accepts only the certified snapshot and defers events until the snapshot is durable."""

import tracemalloc
from dataclasses import replace
from typing import Any, cast

import pytest

from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.commitments import compute_exec_root
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot import EngineSnapshot
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.batch import Batch, BatchHeader
from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.chain.snapshot import SnapshotManifest, compute_chunk_digests
from sequencer.protocol.codec import decode_untyped, encode
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import Effect, InstallSnapshot
from sequencer.protocol.host.events import (
    Event,
    ItemsGossiped,
    LoadMeasured,
    MessageReceived,
    PeerConnected,
    PeerDisconnected,
    TimerFired,
)
from sequencer.protocol.host.peer_messages import Have, Hello, SyncRequest
from sequencer.protocol.state.state_tree import build_tree
from sequencer.replica.snapshot_installer import MAX_DEFERRED_MESSAGES, SnapshotInstaller, restore_fetched
from sequencer.replica.step_loop import StepLoop
from sequencer.replica.sync.state_sync import FetchedSnapshot
from tests.support.core.committee import SigningCommittee, at, make_genesis, name_digest
from tests.support.core.execution import ALPHA
from tests.support.core.external_rollups import DELTA, ExternalHarness, write_leg, yes_verdict
from tests.support.core.replicas import ReplicaCluster, make_bundle

GENESIS = make_genesis()
ENGINE = start_engine(GENESIS)
DATA = take_snapshot(ENGINE.state)
CHAIN = CertifiedChain(
    (ENGINE.state.commitment,), SigningCommittee(GENESIS).commitment_certificate(0, ENGINE.state.commitment.digest)
)


def make_fetched(engine: ExecutionEngine) -> FetchedSnapshot:
    """Return the engine's snapshot as if it had been downloaded from validator 1."""
    data = take_snapshot(engine.state)
    commitment = engine.state.commitment
    chain = CertifiedChain(
        (commitment,), SigningCommittee(GENESIS).commitment_certificate(engine.state.height, commitment.digest)
    )
    return FetchedSnapshot(
        SnapshotManifest(engine.state.header, len(data), compute_chunk_digests(data), chain), data, (1,)
    )


VALID = make_fetched(ENGINE)


def begin() -> SnapshotInstaller:
    installer = SnapshotInstaller()
    installer.begin(restore_fetched(VALID, GENESIS), VALID.manifest, DATA)
    return installer


def test_R2g_valid_snapshot_is_installed_and_restores_the_state() -> None:
    installer = SnapshotInstaller()
    effect = installer.begin(restore_fetched(VALID, GENESIS), VALID.manifest, DATA)
    assert (effect.manifest, effect.snapshot, installer.is_running) == (VALID.manifest, DATA, True)
    restored, deferred = installer.end()
    assert restored is not None
    assert (restored.state.commitment, deferred, installer.is_running) == (ENGINE.state.commitment, (), False)


def duplicate_key(snapshot: bytes) -> bytes:
    """Return the snapshot with a duplicate key whose two values, an integer and bytes, cannot be compared."""
    whole = cast(tuple[Any, ...], decode_untyped(snapshot, "snapshot"))
    (*fields, entries), *others = whole[3]
    return encode((*whole[:3], ((*fields, (*entries, (("x", 1), ("x", b"1")))), *others), *whole[4:]))


def omit_system_state(snapshot: bytes) -> bytes:
    """Return the snapshot without the system state, with its embedded commitment forged to match."""
    read = EngineSnapshot.from_bytes(snapshot)
    rest = read.namespaces[1:]
    newest = read.decided[-1]
    fitting = replace(newest.commitment, exec_root=compute_exec_root([namespace.entry for namespace in rest]))
    decided = (*read.decided[:-1], newest._replace(commitment=fitting))
    return bytes(replace(read, decided=decided, namespaces=rest))


INVALID = {
    "altered_byte": replace(VALID, data=DATA[:-1] + bytes([DATA[-1] ^ 1])),
    "no_snapshot": replace(VALID, data=b"state"),
    "nothing": replace(VALID, data=b""),
    "key_named_twice": replace(VALID, data=duplicate_key(DATA)),
    "no_system_state": replace(VALID, data=omit_system_state(DATA)),
    "another_commitment": replace(
        VALID,
        manifest=replace(
            VALID.manifest,
            chain=replace(CHAIN, commitments=(replace(ENGINE.state.commitment, exec_root=name_digest("x")),)),
        ),
    ),
}


@pytest.mark.parametrize("fetched", INVALID.values(), ids=list(INVALID))
def test_R2_invalid_snapshot_is_rejected_without_starting_an_installation(fetched: FetchedSnapshot) -> None:
    with pytest.raises(StoreError):
        restore_fetched(fetched, GENESIS)


def forge_arrays(count: int) -> bytes:
    """Return a snapshot with a valid prefix followed by many tiny arrays."""
    whole = cast(tuple[Any, ...], decode_untyped(DATA, "snapshot"))
    return encode((*whole[:2], (((0,),) * 1_000,) * (count // 1_000), *whole[3:]))


def forge_accounts(count: int) -> bytes:
    """Return a well-formed snapshot with many small entries that does not match the certified root."""
    whole = cast(tuple[Any, ...], decode_untyped(DATA, "snapshot"))
    entries = build_tree((f"{number:x}", 1) for number in range(count)).get_entries()
    chunks = tuple(tuple(entries[start : start + 1_000]) for start in range(0, count, 1_000))
    (*fields, _), *others = whole[3]
    return encode((*whole[:3], ((*fields, chunks), *others), *whole[4:]))


@pytest.mark.parametrize("data", [forge_arrays(200_000), forge_accounts(50_000)], ids=["arrays", "accounts"])
def test_I11_forged_snapshot_is_rejected_in_bounded_memory(data: bytes) -> None:
    """A peer may serve 1 GiB, which could take 80 times as much memory if it were fully decoded."""
    tracemalloc.start()
    with pytest.raises(StoreError):
        restore_fetched(replace(VALID, data=data), GENESIS)
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak_bytes < 8 << 20


def reencode(snapshot: bytes) -> bytes:
    """Return the same state with each entry in an array of its own."""
    whole = cast(tuple[Any, ...], decode_untyped(snapshot, "snapshot"))
    split = tuple((*fields[:-1], tuple((entry,) for chunk in fields[-1] for entry in chunk)) for fields in whole[3])
    return encode((*whole[:3], split, *whole[4:]))


def test_R2g_non_canonical_encoding_of_the_certified_state_is_rejected() -> None:
    ahead = ReplicaCluster(indices=(0, 1, 2))
    for sequence in range(3):
        ahead.submit(0, make_bundle(GENESIS, sequence), request=sequence + 1)
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    valid = make_fetched(ahead.replicas[0].engine)
    restore_fetched(valid, GENESIS)
    with pytest.raises(StoreError, match="canonical"):
        restore_fetched(replace(valid, data=reencode(valid.data)), GENESIS)


def fetch_from(chain: ExternalHarness) -> FetchedSnapshot:
    """Return the harness's snapshot as if it had been downloaded from validator 1."""
    data = take_snapshot(chain.engine.state)
    engine = chain.engine
    certificate = SigningCommittee(GENESIS).commitment_certificate(engine.state.height, engine.state.commitment.digest)
    certified = CertifiedChain((engine.state.commitment,), certificate)
    return FetchedSnapshot(
        SnapshotManifest(engine.state.header, len(data), compute_chunk_digests(data), certified), data, (1,)
    )


def test_R2g_pending_bundles_in_an_installed_snapshot_are_decided_as_on_other_nodes() -> None:
    chain = ExternalHarness()
    late = ExternalHarness()
    first = chain.bundle(write_leg(ALPHA, "k"), write_leg(DELTA, "k"))
    chain.run(first, chain.bundle(write_leg(ALPHA, "k", add=True)))
    late.engine = restore_fetched(fetch_from(chain), chain.genesis)
    assert late.run(yes_verdict(first)) == chain.run(yes_verdict(first))
    assert late.get(ALPHA, "kv/k") == 2


def test_R2g_snapshot_with_external_rollup_state_is_rejected() -> None:
    """The commitment does not cover that state, so the roots match although it cannot be verified."""
    chain = ExternalHarness(runs=frozenset({DELTA}))
    chain.run(chain.bundle(write_leg(DELTA, "k")))
    with pytest.raises(StoreError, match="canonical"):
        restore_fetched(fetch_from(chain), chain.genesis)


def test_R2g_deferred_events_keep_their_order_and_timers_are_discarded() -> None:
    installer = begin()
    events: list[Event] = [
        PeerConnected(1),
        MessageReceived(1, SyncRequest(1, 1)),
        ItemsGossiped(()),
        PeerDisconnected(1),
    ]
    for event in events:
        installer.defer(event)
        installer.defer(TimerFired())
    assert installer.end()[1] == tuple(events)


def test_I11_full_queue_drops_messages_but_not_connection_events() -> None:
    installer = begin()
    for _ in range(MAX_DEFERRED_MESSAGES + 3):
        installer.defer(MessageReceived(1, SyncRequest(1, 1)))
    installer.defer(PeerConnected(2))
    assert (installer.deferred_messages, installer.events_dropped) == (MAX_DEFERRED_MESSAGES, 3)
    deferred = installer.end()[1]
    assert (len(deferred), deferred[-1], installer.deferred_messages) == (
        MAX_DEFERRED_MESSAGES + 1,
        PeerConnected(2),
        0,
    )


@pytest.mark.parametrize("is_alarmed", [True, False])
def test_C2c_replica_installs_no_snapshot_after_an_alarm(is_alarmed: bool) -> None:
    """Rebuilding the components would clear the alarm and resume signing."""
    ahead = ReplicaCluster(indices=(0, 1, 2))
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    fetched = make_fetched(ahead.replicas[0].engine)
    components = ReplicaCluster(indices=(3,)).replicas[3]._epoch
    if is_alarmed:
        components.consensus._state.stop_signing("two blocks of one view are final")
    components.services.state_sync.has_requested = True
    components.services.state_sync.output.fetched.append(fetched)
    effects: list[Effect] = []
    StepLoop(components).run(effects, at(0))
    assert [isinstance(effect, InstallSnapshot) for effect in effects].count(True) == (not is_alarmed)


def test_F5_hello_is_deferred_even_when_the_queue_is_full() -> None:
    installer = begin()
    hello = Hello(bytes(32), 0, 1, 0, 0, bytes(32), (), (), Have((), ()))
    for _ in range(MAX_DEFERRED_MESSAGES):
        installer.defer(MessageReceived(1, SyncRequest(1, 1)))
    installer.defer(MessageReceived(2, hello))
    assert MessageReceived(2, hello) in installer.end()[1]


def test_I11_deferred_batches_are_limited_in_bytes() -> None:
    installer = begin()
    size = 1 << 19
    batch = Batch(BatchHeader(0, 1, 1, bytes(32), bytes(32), size, 1), bytes(64), bytes(size))
    have = MessageReceived(1, Have((), (0,), ()))
    for _ in range(MAX_DEFERRED_MESSAGES // 2):
        installer.defer(MessageReceived(1, batch))
    installer.defer(have)
    *batches, last = installer.end()[1]
    assert (len(batches) * size, last) == (128 << 20, have)


def test_periodic_events_do_not_pile_up_during_an_installation() -> None:
    installer = begin()
    installer.defer(LoadMeasured(0))
    assert installer.end()[1] == ()
