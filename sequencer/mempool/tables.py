"""Know what the held transactions of a payer may cost, without looking at each again for every new one. # A17

Describe one transaction that a mempool holds.

Remember what became of transactions that left this mempool without having been ordered. # A18

Kept in memory only, for the newest: whoever asks later learns from the log what took their place.

Remember when to look at a transaction again, and forget those that left. # I11
"""

from __future__ import annotations

import enum
import heapq
from collections import OrderedDict
from collections.abc import Container
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from sequencer.types.bundle import MAX_CHANNEL, Bundle
from sequencer.types.item import SignedBundle
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import Address, Digest, Height

_MIN_SWEEP_SIZE = 1_024
"""Tickets that are never swept: sweeping costs more than they do."""


class TimerQueue:
    """Tickets (when, id) in the order of time, or of height; one id may have several.

    A transaction that leaves early leaves its tickets behind. They are swept out whenever the
    number of tickets has doubled, so there are at most twice as many as are of use.
    """

    def __init__(self) -> None:
        self._timers: list[tuple[int, int, Digest]] = []
        self._counter = 0
        self._sweep_at = _MIN_SWEEP_SIZE

    @property
    def next_due(self) -> int | None:
        """Return when the next ticket is due."""
        return self._timers[0][0] if self._timers else None

    def add(self, at: int, item_id: Digest, held: Container[Digest]) -> None:
        """Look at `item_id` again at `at`; `held` are the ids whose tickets are of use."""
        if len(self._timers) >= self._sweep_at:
            self._sweep(held)
        self._counter += 1
        heapq.heappush(self._timers, (at, self._counter, item_id))

    def pop_due(self, limit: int) -> list[Digest]:
        """Return the ids whose time or height has come, each once, in the order of their tickets."""
        due: dict[Digest, None] = {}
        while self._timers and self._timers[0][0] <= limit:
            due[heapq.heappop(self._timers)[2]] = None
        return list(due)

    def _sweep(self, held: Container[Digest]) -> None:
        kept: dict[tuple[int, Digest], int] = {}
        for at, ticket, item_id in sorted(self._timers):
            if item_id in held:
                kept.setdefault((at, item_id), ticket)
        self._timers = [(at, ticket, item_id) for (at, item_id), ticket in kept.items()]  # sorted, so it is a heap
        self._sweep_at = max(_MIN_SWEEP_SIZE, 2 * len(self._timers))


MAX_DROPPED_TXS = 8_192
"""Departures remembered; the oldest is forgotten first."""


class DropReason(enum.Enum):
    """Why a transaction left."""

    REPLACED = "replaced"
    """Another one of the same payer, channel and sequence took its place."""
    EXPIRED = "expired"
    """Its window passed."""


class DroppedTx(NamedTuple):
    """How and when a transaction left."""

    reason: DropReason
    height: Height
    """Newest executed height then."""
    replaced_by: Digest | None
    """What took its place."""


class DroppedTxs:
    """The newest departures by bundle id."""

    def __init__(self) -> None:
        self._dropped: OrderedDict[Digest, DroppedTx] = OrderedDict()

    def add(self, bundle_id: Digest, departure: DroppedTx) -> None:
        """Remember it; a later one takes over."""
        self._dropped.pop(bundle_id, None)
        self._dropped[bundle_id] = departure
        if len(self._dropped) > MAX_DROPPED_TXS:
            self._dropped.popitem(last=False)

    def get(self, bundle_id: Digest) -> DroppedTx | None:
        """Return it; None for what never left like that, or is forgotten."""
        return self._dropped.get(bundle_id)

    @property
    def size(self) -> int:
        """Return how many are remembered."""
        return len(self._dropped)


ChannelKey: TypeAlias = tuple[Address, int]
"""A payer's public key and one of its channels."""


class EntryStage(enum.Enum):
    """How far a held transaction has come."""

    HELD = "held"
    """Waits for its predecessor, for room, or for its turn by rank."""
    IN_LANE = "laned"
    """Handed to the own lane."""


@dataclass(slots=True)
class MempoolEntry:
    """One transaction from admission until it is executed or expired."""

    signed: SignedBundle
    admitted_ms: int
    is_gossiped: bool
    """It came by gossip, so it is included by rank and not gossiped again, unless a client sends it too."""
    include_ms: int
    """Not handed to the lane before this time."""
    gossip_ms: int | None
    """When it is gossiped, or without an own lane at least judged again; None if never."""
    stage: EntryStage = EntryStage.HELD
    is_inadmissible: bool = False
    """Without an own lane: it could not have been taken in when it was judged last."""
    id: Digest = field(init=False)
    """The bundle's id."""
    channel_key: ChannelKey = field(init=False)
    """The payer's channel."""
    sequence: int = field(init=False)
    """The place in the payer's channel."""

    def __post_init__(self) -> None:
        bundle = self.signed.bundle
        self.id, self.channel_key, self.sequence = bundle.id, (bundle.payer, bundle.channel), bundle.sequence


class FeeReservations:
    """What the newest transaction of each held sequence may cost, and the sum of each channel."""

    def __init__(self, parameters: Parameters) -> None:
        self._parameters = parameters
        self._by_sequence: dict[ChannelKey, dict[int, int]] = {}
        self._totals: dict[ChannelKey, int] = {}

    def update(self, channel_key: ChannelKey, sequence: int, newest: Bundle | None) -> None:
        """Count `newest` for a sequence, instead of what counted before; None if nothing is held there."""
        holds = self._by_sequence.setdefault(channel_key, {})
        self._totals[channel_key] = self._totals.get(channel_key, 0) - holds.pop(sequence, 0)
        if newest is not None:
            holds[sequence] = self._compute_max_fee(newest)
            self._totals[channel_key] += holds[sequence]
        if not holds:
            del self._by_sequence[channel_key], self._totals[channel_key]

    def compute_pending_fees(self, bundle: Bundle) -> int:
        """Return what the payer's held transactions may cost that need not wait for this one, in all channels."""
        own = self._by_sequence.get((bundle.payer, bundle.channel), {})
        total = sum(hold for sequence, hold in own.items() if sequence < bundle.sequence)
        others = (channel for channel in range(MAX_CHANNEL + 1) if channel != bundle.channel)
        return total + sum(self._totals.get((bundle.payer, channel), 0) for channel in others)

    def _compute_max_fee(self, bundle: Bundle) -> int:
        """Return the most that a bundle can cost: what is kept of the deposit until it is decided."""
        rent = self._parameters.fee_per_rollup_height * len(bundle.rollups) * bundle.decide_within
        return self._parameters.fee_base + self._parameters.fee_per_operation * bundle.operation_count + rent
