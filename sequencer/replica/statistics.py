"""Freeze what can be counted about a replica.

Name every table of a replica with its size now and its bound. # I11
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass

from sequencer.interop.attester import ExecutorStatus
from sequencer.replica.components import Components
from sequencer.replica.snapshot_installer import MAX_DEFERRED_MESSAGES
from sequencer.sync.backward_sync import MAX_PROVEN_DIGESTS
from sequencer.types.primitives import Height, TableBounds, View


def collect_bounds(parts: Components, now_ms: int) -> TableBounds:
    """Return (size, bound) of every table; of tables per validator, lane or peer that of the largest one.

    No size is ever above its bound. Some bounds move with the view; both numbers are of now.
    """
    # Who has just started, or lacks headers, knows the one or the other later.
    final_view = min(parts.consensus.head.view, parts.consensus.finalized_view)
    peers = parts.committee.size - (parts.config.index is not None)
    return {
        **parts.consensus.get_bounds(),
        **parts.lanes.get_bounds(now_ms, parts.consensus.view - final_view),
        **parts.mempool.get_bounds(),
        **parts.relay.get_bounds(),
        **parts.certifier.get_bounds(),
        **parts.checks.get_bounds(),
        **parts.evidence.get_bounds(),
        "peers": (len(parts.peers), peers),
        "sync_requests_open": (parts.block_server.syncs_open, peers),
        "backward_sync_digests": (parts.block_sync.backward_sync.size, MAX_PROVEN_DIGESTS),
        "stored_fetches_open": (parts.block_server.fetches_open, peers),
        **parts.attestations.get_bounds(),
        "messages_deferred": (parts.installer.deferred_messages, MAX_DEFERRED_MESSAGES),
        "snapshot_requests_open": (parts.snapshot_server.requests_open, 2 * peers),
    }


@dataclass(frozen=True, slots=True)
class ReplicaStatistics:
    """A snapshot for people and metrics; nothing in the protocol depends on it."""

    role: str
    """validator, observer, executor or full."""
    observer_reason: str | None
    alarm: str | None
    """Why the node stopped signing; None while all is well."""
    view: View
    finalized_view: View
    finalized_height: Height
    """Newest height whose finalized header is connected here."""
    executed_height: Height
    certified_height: Height
    """Newest height whose commitment is certified."""
    is_halted: bool
    """Safe halt: too many scheduled commitments without a certificate."""
    delivery_lag: int
    """Finalized blocks that wait for batches or execution."""
    mempool_size: int
    gossip_published: int
    gossip_received: int
    gossip_included: int
    peers: tuple[int, ...]
    """Connected validators."""
    following: int | None
    """Validator that this full node follows now; None on any other node, and while nobody is there."""
    sync_state: str | None
    """What state sync does, or why it gave up last; None if there is nothing to say."""
    faulty_snapshot_peers: Mapping[int, str]
    """Validators that served a wrong snapshot since the start, and what was wrong."""
    executor: ExecutorStatus | None
    """What this node does as an executor; None on any other node."""
    counters: Mapping[str, int]
    """Limits that were reached and things that were refused, by name."""


def collect_statistics(parts: Components, submissions_rejected: int, messages_rejected: int) -> ReplicaStatistics:
    """Return what can be counted now."""
    mempool = parts.mempool.counters
    lanes = parts.lanes.counters
    return ReplicaStatistics(
        role=parts.role,
        observer_reason=parts.recovered.observer_reason,
        alarm=parts.alarm,
        view=parts.consensus.view,
        finalized_view=parts.consensus.finalized_view,
        finalized_height=parts.consensus.head.height,
        executed_height=parts.engine.height,
        certified_height=parts.certifier.certified_height,
        is_halted=parts.certifier.is_halted,
        delivery_lag=parts.pipeline.lag,
        mempool_size=parts.mempool.size,
        gossip_published=mempool.gossip_published,
        gossip_received=mempool.gossip_received,
        gossip_included=mempool.gossip_included,
        peers=tuple(sorted(parts.peers)),
        following=None if parts.block_sync.rotation is None else parts.block_sync.rotation.peer,
        sync_state=parts.sync_state,
        faulty_snapshot_peers=parts.state_sync.get_faulty_peers(),
        executor=parts.attestations.get_status(),
        counters={
            "items_admitted": mempool.admitted,
            "items_rejected": mempool.rejected,
            "items_expired": mempool.expired,
            "items_displaced": mempool.evicted,
            "items_requeued": mempool.requeued,
            "batches_out_of_window": lanes.batches_out_of_window,
            "batches_rejected": lanes.batches_rejected,
            "batches_pushed": lanes.batches_pushed,
            "fetch_cache_misses": lanes.fetch_cache_misses,
            "views_nullified": parts.consensus.views_nullified,
            **asdict(parts.consensus.counters),
            **parts.lanes.bound_counters,
            "commitment_votes_evicted": parts.certifier.votes_evicted,
            "sync_requests": parts.block_sync.requests_sent,
            "sync_requests_rejected": parts.block_server.requests_rejected,
            "sync_snapshot_rounds": parts.state_sync.counters.rounds,
            "sync_chunks_received": parts.state_sync.counters.chunks_received,
            "sync_chunks_invalid": parts.state_sync.counters.chunks_invalid,
            "sync_snapshots_invalid": parts.state_sync.counters.snapshots_invalid,
            "sync_snapshots_installed": parts.state_sync.counters.snapshots_installed,
            "snapshot_chunks_served": parts.snapshot_server.chunks_served,
            "snapshot_requests_rejected": parts.snapshot_server.requests_rejected,
            "events_dropped_installing": parts.installer.events_dropped,
            **parts.relay.get_counters(),
            "submissions_rejected": submissions_rejected,
            "messages_rejected": messages_rejected,
            **parts.attestations.get_counters(),
            "evidence_held": len(parts.evidence.held),
            "evidence_rejected": parts.evidence.rejected,
            "evidence_corrupt": parts.evidence.corrupt,
            "evidence_undecodable": parts.evidence.undecodable,
        },
    )
