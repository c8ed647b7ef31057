"""Fix the protocol's limits and times; they are part of the genesis, so all nodes share them."""

from __future__ import annotations

from dataclasses import astuple, dataclass, fields

from sequencer.codec import U64_MAX, Fields
from sequencer.errors import DecodeError

MAX_ITEM_BYTES = 65_536
"""Bytes of one encoded item."""
MAX_BATCH_ITEMS = 4_096
"""Items of one batch."""
MAX_LEGS = 16
"""Legs of one bundle."""
MAX_COMMITTEE_SIZE = 128
"""Validators of one epoch."""
MAX_BATCH_PAYLOAD_BYTES = 1 << 20
"""Bytes of one payload that a decoder takes; the largest B_MAX."""
MAX_JUSTIFICATION_CERTIFICATES = 64
"""Certificates of one proposal that a decoder takes; the largest MAX_JUST."""
MAX_LANE_ADVANCE = 16
"""Batches per lane and block that a decoder takes; the largest W_ADV."""
MAX_INCLUSION_VIEWS = 1_000
"""Largest T_INCL; for each view what was supported is remembered."""
MAX_LANE_WINDOW = 256
"""Largest W_LANE and W_SLACK; so many batches, and own signatures on them, are remembered."""
MAX_LANES_MEMORY_BYTES = 64 << 20
"""LANE_MEM: bytes of pushed batches, and as much again of delivered ones, that all lanes together keep in memory;
each lane has an equal share. Of pushed ones more come when some are delivered, delivered ones by catch-up. # L3 L7"""
BATCH_OVERHEAD_BYTES = 1_024
"""What a batch costs in memory beside its payload: without it empty batches would be kept by the million."""
MAX_UNDECIDED_PER_ROLLUP = 65_535
"""Largest `max_pending_items_per_rollup`; memory grows with it."""


@dataclass(frozen=True, slots=True)
class Parameters:
    """Every configurable protocol constant (`specs/ordering.md`, Parameters); integers only."""

    view_timeout_base_ms: int = 100
    """T_BASE, the assumed message delay bound Δ; 1..60,000."""
    max_view_timeout_ms: int = 2_000
    """T_MAX, cap of T(v); from the base to an hour."""
    pace_ms: int = 40
    """T_PACE: a leader proposes at the earliest this long after it got the parent; 0..twice T_BASE."""
    idle_ms: int = 500
    """T_IDLE: with nothing to order, a leader proposes an empty block this long after entering; 1..60,000."""
    max_batch_delay_ms: int = 20
    """T_BATCH: a lane flushes this long after its first waiting item; 1..10,000."""
    have_interval_ms: int = 10
    """T_HAVE: shortest time between two HAVE messages that travel alone; 1..10,000."""
    batch_target_bytes: int = 131_072
    """B_TARGET: a lane flushes when this much waits; 1..1 MiB."""
    max_batch_bytes: int = 262_144
    """B_MAX: largest payload of a batch; one item at least, at most 1 MiB and a lane's share of LANE_MEM."""
    lane_window: int = 64
    """W_LANE: an owner creates batches up to this far above its finalized position; 1..256."""
    lane_window_slack: int = 16
    """W_SLACK: receivers accept this much more; 1..256."""
    max_lane_advance: int = 4
    """W_ADV: batches that one block may add per lane; 1..16."""
    inclusion_views: int = 4
    """T_INCL: what is supported for this many views must be included; 0 switches V8 off; 0..1,000."""
    tip_age_ms: int = 0
    """T_AGE: an unsupported tip is proposed at the earliest this long after its leader got it; 0..60,000."""
    max_clock_drift_ms: int = 500
    """T_DRIFT: how far a proposal's time may lie ahead of the voter's wall clock; 1..3,600,000."""
    max_justification_certificates: int = 32
    """MAX_JUST: certificates that a proposal carries; 1..64."""
    fetch_retry_ms: int = 250
    """T_FETCH: after this long a fetch goes to the next peers; 1..60,000."""
    gossip_delay_ms: int = 2_000
    """T_GOSSIP: an admitted transaction that is not final by then is gossiped; 1..3,600,000."""
    rank_delay_ms: int = 1_000
    """A validator of rank j includes what was gossiped after j times this, unless it was executed; 0..3,600,000."""
    commitment_interval_ms: int = 200
    """Validators sign the commitment of the first block in each interval of block time; 1..3,600,000."""
    max_uncertified_commitments: int = 32
    """After so many scheduled heights without a certificate leaders propose empty blocks; 1..256."""
    retain_heights: int = 10_000
    """RETAIN: heights for which blocks and batches are kept; 1..10^9."""
    max_delivery_lag: int = 32
    """MAX_LAG: a leader whose own delivery lags further stops advancing cuts; 1..1,024."""
    snapshot_interval_heights: int = 1_000
    """C_CK: a state snapshot is saved at every multiple of this; 1..10^9."""
    fee_base: int = 1_000
    """Fee of every admitted bundle."""
    fee_per_rollup_height: int = 10
    """Fee per touched rollup and height pending."""
    fee_per_operation: int = 1
    """Fee per operation."""
    max_joint_bundles_per_rollup: int = 256
    """Undecided bundles per rollup that touch a split rollup and more than one rollup; 1..65,535. # A3"""
    max_pending_items_per_rollup: int = 4_096
    """All undecided bundles per rollup; at least the above, at most 65,535. # A3"""

    def to_value(self) -> tuple[int, ...]:
        """Return the array that the genesis hashes, in field order."""
        return astuple(self)

    @classmethod
    def from_value(cls, value: object, path: str) -> Parameters:
        """Read the array; raises `DecodeError` naming the field."""
        read = Fields(value, path)
        parameters = cls(**{field.name: read.uint(field.name, U64_MAX) for field in fields(cls)})
        read.finish()
        parameters.verify(path)
        return parameters

    def verify(self, path: str = "parameters") -> None:
        """Refuse values with which the protocol cannot run; raises `DecodeError` naming the field."""
        may_be_zero = {
            "pace_ms",
            "tip_age_ms",
            "inclusion_views",
            "rank_delay_ms",
            "fee_base",
            "fee_per_rollup_height",
            "fee_per_operation",
        }
        for field in fields(self):
            if getattr(self, field.name) == 0 and field.name not in may_be_zero:
                raise DecodeError(f"{path}.{field.name}", "must be at least 1")
        if self.max_batch_bytes < MAX_ITEM_BYTES + 16:
            raise DecodeError(f"{path}.max_batch_bytes", f"must hold one item of {MAX_ITEM_BYTES} bytes")
        if self.pace_ms > 2 * self.view_timeout_base_ms:
            # A view is given up 3 T after there was work; its leader must be allowed to propose before.
            raise DecodeError(f"{path}.pace_ms", "must not be above twice view_timeout_base_ms")
        for name, limit in _LARGEST.items():
            if getattr(self, name) > limit:
                raise DecodeError(f"{path}.{name}", f"must be at most {limit}")
        if not self.max_joint_bundles_per_rollup <= self.max_pending_items_per_rollup <= MAX_UNDECIDED_PER_ROLLUP:
            detail = f"must be in max_joint_bundles_per_rollup..{MAX_UNDECIDED_PER_ROLLUP}"
            raise DecodeError(f"{path}.max_pending_items_per_rollup", detail)
        if self.max_view_timeout_ms < self.view_timeout_base_ms:
            raise DecodeError(f"{path}.max_view_timeout_ms", "must not be below view_timeout_base_ms")


_MINUTE_MS = 60_000
_HOUR_MS = 60 * _MINUTE_MS
_LARGEST = {
    "view_timeout_base_ms": _MINUTE_MS,
    "max_view_timeout_ms": _HOUR_MS,
    "idle_ms": _MINUTE_MS,
    "max_batch_delay_ms": 10_000,
    "have_interval_ms": 10_000,
    "batch_target_bytes": MAX_BATCH_PAYLOAD_BYTES,
    "max_batch_bytes": MAX_BATCH_PAYLOAD_BYTES,
    "lane_window": MAX_LANE_WINDOW,
    "lane_window_slack": MAX_LANE_WINDOW,
    "max_justification_certificates": MAX_JUSTIFICATION_CERTIFICATES,
    "max_lane_advance": MAX_LANE_ADVANCE,
    "inclusion_views": MAX_INCLUSION_VIEWS,
    "tip_age_ms": _MINUTE_MS,
    "max_clock_drift_ms": _HOUR_MS,
    "fetch_retry_ms": _MINUTE_MS,
    "gossip_delay_ms": _HOUR_MS,
    "rank_delay_ms": _HOUR_MS,
    "commitment_interval_ms": _HOUR_MS,
    "max_uncertified_commitments": 256,
    "retain_heights": 10**9,
    "max_delivery_lag": 1_024,
    "snapshot_interval_heights": 10**9,
}
"""Above these, what one validator rightly sends would be no message for the others, memory would have no bound, or the
network would stand still for longer than anybody waits."""
