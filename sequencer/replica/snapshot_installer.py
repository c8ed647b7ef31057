"""Verify a downloaded snapshot and pause the replica while the store installs it (R2g).

The step loop calls `begin` when state sync finishes a download. `Replica` then defers all events until the store
reports `SnapshotInstalled`, so the state from which it rebuilds its components is exactly the durable state.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import replace

from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot import iterate_omitted_states
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.execution.engine.startup import restore_engine
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.snapshot import SnapshotManifest
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import InstallSnapshot
from sequencer.protocol.host.events import (
    Event,
    ExecutorVotesReceived,
    ItemsGossiped,
    LoadMeasured,
    MessageReceived,
    PeerDisconnected,
    ResponseArriving,
    TimerFired,
    count_queued_bytes,
)
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES, StateStorage
from sequencer.replica.sync.rollup_recovery import RollupRecovery
from sequencer.replica.sync.state_sync import FetchedSnapshot
from sequencer.vm.definition import VMDefinition
from sequencer.vm.registry import BUILTIN_VMS

MAX_DEFERRED_MESSAGES = 1_024
"""The limit on network messages deferred during an installation. Further messages are dropped."""
MAX_DEFERRED_BYTES = 128 << 20
"""The limit on their bulk payloads. A dropped batch is fetched when it is needed (L6)."""


def verify_fetched(fetched: FetchedSnapshot, genesis: Genesis, storage: StateStorage | None) -> FetchedSnapshot:
    """Check a downloaded snapshot against its commitment, and return it with the large states that it omits.

    Raises:
        StoreError: The snapshot does not match the commitment.
    """
    if fetched.omitted is not None:
        return fetched
    verify_snapshot(fetched.data, fetched.manifest.commitment)
    return replace(
        fetched, omitted=iter(()) if storage is None else iterate_omitted_states(fetched.data, genesis, storage)
    )


def get_inline_limit(engine: ExecutionEngine) -> int:
    """Return the size of the largest state that the engine's snapshots contain in full."""
    if engine.state.storage is None:
        return MAX_INLINE_STATE_BYTES
    return engine.state.storage.max_inline_bytes


def restore_fetched(
    fetched: FetchedSnapshot,
    genesis: Genesis,
    vms: Mapping[str, VMDefinition] = BUILTIN_VMS,
    storage: StateStorage | None = None,
) -> ExecutionEngine:
    """Verify a downloaded snapshot, and return its engine, which executes no external rollup.

    Its large states must be in `storage`.

    Raises:
        StoreError: The snapshot does not match the certified commitment or is not canonically encoded.
    """
    verify_fetched(fetched, genesis, storage)
    engine = restore_engine(genesis, fetched.data, fetched.manifest.header, vms=vms, storage=storage)
    # Accepting a non-canonical encoding would make the peers that offer the canonical one look faulty.
    if capture_snapshot(engine.state).split(get_inline_limit(engine)).data != fetched.data:
        raise StoreError(f"snapshot of height {fetched.manifest.height}: the encoding is not canonical")
    return engine


class SnapshotInstaller:
    """Holds a verified snapshot's state, and defers the replica's events, while the store installs that snapshot."""

    def __init__(self) -> None:
        self.engine: ExecutionEngine | None = None
        """The engine loaded from the snapshot, if any."""
        self.is_running = False
        """Whether an installation is in progress."""
        self.recovery: RollupRecovery | None = None
        """Set while an executor downloads its rollup, before the installation begins (A49)."""
        self.events_dropped = 0
        self.deferred_messages = 0
        """The number of deferred events that count towards `MAX_DEFERRED_MESSAGES`."""
        self._deferred_bytes = 0
        self._hello_peers: set[ValidatorIndex] = set()
        """Peers with a deferred HELLO. It is never resent, and a peer gets no batches until it is processed."""
        self._deferred: deque[Event] = deque()

    def begin(self, engine: ExecutionEngine, manifest: SnapshotManifest, snapshot: bytes) -> InstallSnapshot:
        """Return the effect that installs a verified snapshot, from which `engine` was restored."""
        self.engine = engine
        self.is_running = True
        states = capture_snapshot(engine.state).find_large_states(get_inline_limit(engine))
        return InstallSnapshot(manifest, snapshot, states)

    def begin_without_engine(self, effect: InstallSnapshot) -> InstallSnapshot:
        """Start installing an executor's snapshot, and return `effect`.

        There is no engine yet, because one can be restored only once the store has the state of the executor's rollup.
        """
        self.is_running = True
        return effect

    def defer(self, event: Event) -> None:
        """Queue an event until the installation ends.

        Periodic events are discarded, and network messages are dropped beyond the limit. Other local events and the
        first HELLO of each connection are always queued.
        """
        if isinstance(event, TimerFired | LoadMeasured | ResponseArriving):
            return
        if isinstance(event, PeerDisconnected):
            self._hello_peers.discard(event.peer)
        if (
            isinstance(event, MessageReceived)
            and isinstance(event.message, Hello)
            and event.peer not in self._hello_peers
        ):
            self._hello_peers.add(event.peer)
        elif isinstance(event, MessageReceived | ItemsGossiped | ExecutorVotesReceived):
            size = count_queued_bytes(event)
            if self.deferred_messages >= MAX_DEFERRED_MESSAGES or self._deferred_bytes + size > MAX_DEFERRED_BYTES:
                self.events_dropped += 1
                return
            self.deferred_messages += 1
            self._deferred_bytes += size
        self._deferred.append(event)

    def end(self) -> tuple[ExecutionEngine | None, tuple[Event, ...]]:
        """Finish the installation and return the engine and the deferred events in arrival order."""
        engine = self.engine
        self.engine = None
        self.is_running = False
        deferred = tuple(self._deferred)
        self.deferred_messages = 0
        self._deferred.clear()
        self._deferred_bytes = 0
        self._hello_peers.clear()
        return engine, deferred
