"""Report a replica's status, counters and table sizes.

The node publishes the status and counters through RPC and metrics. The simulator checks the table sizes against their
limits (I11). The protocol depends on neither.

A lane is one validator's hash chain of batches. A commitment holds the Merkle roots that result from executing a block.
A checkpoint is a height whose execution result the validators sign. An observer is a validator that lost its record of
signed votes and no longer signs. Executors are dedicated nodes that run an external rollup in place of the validators.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass

from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import Epoch, Height, TableBounds, View
from sequencer.replica.attestation.attester import ExecutorStatus
from sequencer.replica.components import Components
from sequencer.replica.snapshot_installer import MAX_DEFERRED_MESSAGES
from sequencer.replica.sync.backward_sync import MAX_PROVEN_DIGESTS

MAX_PEERS = 5 * MAX_COMMITTEE_SIZE
"""The host connects the members of up to four committees and as many seed peers as one can have (E6)."""


def collect_bounds(components: Components, now_ms: int) -> TableBounds:
    """Return the current (size, limit) of each in-memory table.

    For a table that exists per peer or lane, the largest instance is reported. Some limits grow with the number of
    unfinalized views.
    """
    # Either value can trail the other after a restart or while headers are missing.
    final_view = min(components.consensus.head.view, components.consensus.finalized_view)
    peers = len(components.make_membership().validators) - (components.index is not None)
    return {
        **components.consensus.get_bounds(),
        **components.lanes.get_bounds(now_ms, components.consensus.view - final_view),
        **components.mempool.get_bounds(),
        **components.relay.get_bounds(),
        **components.inbox.get_bounds(),
        **components.certifier.get_bounds(),
        **components.shares.get_bounds(),
        **components.checks.get_bounds(),
        **components.evidence.get_bounds(),
        "peers": (len(components.peers), MAX_PEERS),
        "sync_requests_open": (components.block_server.syncs_open, peers),
        "backward_sync_digests": (components.block_sync.backward_sync.size, MAX_PROVEN_DIGESTS),
        "stored_fetches_open": (components.block_server.fetches_open, peers),
        **components.attestations.get_bounds(),
        "messages_deferred": (components.installer.deferred_messages, MAX_DEFERRED_MESSAGES),
        "snapshot_requests_open": (components.snapshot_server.requests_open, 2 * peers),
    }


@dataclass(frozen=True, slots=True)
class ReplicaStatistics:
    """The status and counters of a replica at one moment."""

    role: str
    """One of "validator", "observer", "executor" and "full"."""
    observer_reason: str | None
    alarm: str | None
    """The safety violation that made the node stop signing, if any."""
    clock_skew_ms: int | None
    """The local wall clock minus block time, or None while that is unknown."""
    epoch: Epoch
    view: View
    finalized_view: View
    finalized_height: Height
    """The greatest finalized height up to which the node has every header."""
    executed_height: Height
    certified_height: Height
    """The greatest height whose commitment a quorum has signed."""
    checkpoint_height: Height
    """The greatest height that has or awaits a certificate. Empty blocks need none while block time stands still."""
    is_halted: bool
    """Whether the node proposes only empty blocks because too many checkpoints are uncertified."""
    is_behind: bool
    """Whether peers claim to be well above the executed height."""
    delivery_lag: int
    """The number of finalized blocks that have not been executed."""
    admission_limit: int
    admission_backlog: int
    mempool_size: int
    gossip_published: int
    gossip_received: int
    gossip_included: int
    peers: tuple[int, ...]
    """The ids of the connected validators."""
    following: int | None
    """The validator from which this full node is fetching blocks, if any."""
    sync_state: str | None
    """The progress or last failure of state sync in readable form, if there is any."""
    faulty_snapshot_peers: Mapping[int, str]
    """The validators that have served an invalid snapshot since startup, with the reason for each."""
    executor: ExecutorStatus | None
    """Set only on an executor of an external rollup."""
    counters: Mapping[str, int]
    """Event counts by name."""
    inbox_halt_reason: str | None = None
    """Why the node no longer signs segments of the L1 inbox, if it has stopped (B7)."""
    key_mismatch: str | None = None
    """Which keys of this validator are not the registered ones, if any (H7, E5)."""


def collect_epoch_counters(components: Components) -> dict[str, int]:
    """Return the counters of the components that are rebuilt for each epoch and snapshot."""
    lanes = components.lanes.counters
    return {
        "batches_out_of_window": lanes.batches_out_of_window,
        "batches_rejected": lanes.batches_rejected,
        "batches_pushed": lanes.batches_pushed,
        "fetch_cache_misses": lanes.fetch_cache_misses,
        "views_nullified": components.consensus.views_nullified,
        **asdict(components.consensus.counters),
        **asdict(components.shares.counters),
        **components.lanes.bound_counters,
        "commitment_votes_evicted": components.certifier.votes_evicted,
        "evidence_rejected": components.evidence.rejected,
        "evidence_corrupt": components.evidence.corrupt,
        "evidence_undecodable": components.evidence.undecodable,
    }


def collect_statistics(components: Components, own_counters: Counter[str]) -> ReplicaStatistics:
    """Combine the components' statistics with the counters of `Replica` and of its earlier components."""
    mempool = components.mempool.counters
    return ReplicaStatistics(
        role=components.role,
        observer_reason=components.observer_reason,
        clock_skew_ms=components.clock_skew.skew_ms,
        alarm=components.alarm,
        epoch=components.committee.epoch,
        view=components.consensus.view,
        finalized_view=components.consensus.finalized_view,
        finalized_height=components.consensus.head.height,
        executed_height=components.engine.height,
        certified_height=components.certifier.certified_height,
        checkpoint_height=components.certifier.checkpoint_height,
        is_halted=components.certifier.is_halted,
        is_behind=components.block_sync.is_behind(components.engine.height),
        delivery_lag=components.pipeline.lag,
        admission_limit=components.mempool.client_window.limit,
        admission_backlog=components.mempool.client_window.used,
        mempool_size=components.mempool.size,
        gossip_published=mempool.gossip_published,
        gossip_received=mempool.gossip_received,
        gossip_included=mempool.gossip_included,
        peers=tuple(sorted(components.peers)),
        following=None if components.block_sync.rotation is None else components.block_sync.rotation.peer,
        sync_state=components.sync_state,
        faulty_snapshot_peers=components.state_sync.get_faulty_peers(),
        executor=components.attestations.get_status(),
        inbox_halt_reason=components.inbox.halt_reason,
        key_mismatch=components.key_mismatch,
        counters={
            "items_admitted": mempool.admitted,
            "items_rejected": mempool.rejected,
            "items_expired": mempool.expired,
            "items_evicted": mempool.evicted,
            "items_requeued": mempool.requeued,
            **{name: count + own_counters[name] for name, count in collect_epoch_counters(components).items()},
            "sync_requests": components.block_sync.requests_sent,
            "sync_requests_rejected": components.block_server.requests_rejected,
            "sync_snapshot_rounds": components.state_sync.counters.rounds,
            "sync_chunks_received": components.state_sync.counters.chunks_received,
            "sync_chunks_invalid": components.state_sync.counters.chunks_invalid,
            "sync_snapshots_invalid": components.state_sync.counters.snapshots_invalid,
            "sync_snapshots_installed": components.state_sync.counters.snapshots_installed,
            "snapshot_chunks_served": components.snapshot_server.chunks_served,
            "snapshot_requests_rejected": components.snapshot_server.requests_rejected,
            "events_dropped_installing": components.installer.events_dropped,
            **components.relay.get_counters(),
            "submissions_rejected": own_counters["submissions_rejected"],
            "messages_rejected": own_counters["messages_rejected"],
            **components.attestations.get_counters(),
            "evidence_held": len(components.evidence.held),
        },
    )
