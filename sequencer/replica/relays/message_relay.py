"""Deliver cross-rollup messages without involving a client (A19).

A message waits in its source rollup's outbox until the log contains a delivery, which is the message with a Merkle
proof against a recent outbox root. The step loop polls the relay after each executed block. Nodes that execute the
source build the deliveries, and validators take turns putting them in their lanes. Validators do not have the state of
external rollups, so executors gossip those deliveries to them.

A validator's rank is its position in a message's order of turns.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Protocol

from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.host.effects import PublishItems
from sequencer.protocol.items.cross_rollup import MessageDelivery
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Rejection
from sequencer.protocol.primitives import Digest, Height, Instant, RollupId, TableBounds
from sequencer.replica.relays.ranked_inclusion import InclusionCandidate, RankedInclusion

MAX_RELAYED_PER_SOURCE = 128
"""The number of messages per source rollup that are relayed at once, oldest first."""
MAX_GOSSIPED_DELIVERIES = 1_024
"""The limit on stored gossiped deliveries, divided equally among the external rollups."""
REGOSSIP_HEIGHTS = 16
"""An undelivered message is gossiped again after this many blocks."""
DELIVERY_HEIGHTS_PER_RANK = 8
"""Blocks between successive validators' turns. Deliveries have no deadline, so a long delay can avoid duplicates."""
RETRY_HEIGHTS = 64
"""Inclusion restarts after this many blocks, in case the destination was full or a lane stalled."""
RANKS_PER_ATTEMPT = RETRY_HEIGHTS // DELIVERY_HEIGHTS_PER_RANK
"""The number of validators that get a turn in one attempt. The next attempt continues with the following ranks."""


class Outboxes(Protocol):
    """The relay's view of the rollups' outboxes after the latest executed block."""

    @property
    def height(self) -> Height: ...
    def get_undelivered(self) -> Mapping[RollupId, Sequence[Digest]]: ...
    def prove_message(self, source: RollupId, message_id: Digest) -> MessageDelivery | None: ...
    def check_delivery(self, delivery: MessageDelivery) -> Rejection | None: ...
    def get_in_flight(self, source: RollupId) -> int: ...
    def get_reserve(self, source: RollupId, asset: str) -> int: ...


@dataclass(slots=True)
class RelayCounters:
    """Event counts for the replica's statistics."""

    gossiped: int = 0
    """Gossiped deliveries that were stored."""
    gossiped_dropped: int = 0
    """Gossiped deliveries dropped because their source had reached its limit."""


class MessageRelay:
    """Builds, gossips and includes the deliveries of undelivered messages."""

    def __init__(
        self, outboxes: Outboxes, external_sources: Iterable[RollupId], inclusion: RankedInclusion, max_lag: int
    ) -> None:
        """The relay pauses while more than `max_lag` finalized blocks are unexecuted."""
        self._max_lag = max_lag
        self._outboxes = outboxes
        self._external_sources = frozenset(external_sources)
        self._inclusion = inclusion
        self._state_changed = False
        self._local: dict[Digest, MessageDelivery] = {}
        self._gossiped: dict[Digest, MessageDelivery] = {}
        self._published: dict[Digest, Height] = {}
        """The height at which each message was last gossiped."""
        self.counters = RelayCounters()

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        return {"deliveries_gossiped": (len(self._gossiped), MAX_GOSSIPED_DELIVERIES)}

    def get_counters(self) -> dict[str, int]:
        """Return event counts for the replica's statistics."""
        return {
            "deliveries_gossiped": self.counters.gossiped,
            "deliveries_dropped": self.counters.gossiped_dropped,
            "deliveries_included": self._inclusion.included,
        }

    def rebind(self, outboxes: Outboxes, external_sources: Iterable[RollupId]) -> None:
        """Switch to the state of a snapshot or of a new epoch (R2, E5)."""
        self._external_sources = frozenset(external_sources)
        self._outboxes = outboxes
        self._state_changed = True
        self._local.clear()

    def on_gossiped(self, checked: Sequence[CheckedItem]) -> None:
        """Store the valid deliveries from external rollups and ignore all other items.

        A source is limited to its number of messages in flight and to its reserves. Byzantine executors could otherwise
        fill this lane with invented messages that are valid one by one but not together.
        """
        counts = Counter(delivery.message.source for delivery in self._gossiped.values())
        amounts: Counter[tuple[RollupId, str]] = Counter()
        for stored in self._gossiped.values():
            amounts[stored.message.source, stored.message.asset] += stored.message.amount
        for delivery in checked:
            if not isinstance(delivery, MessageDelivery) or delivery.message.id in self._gossiped:
                continue  # A second proof of one message would be included as a separate item.
            source, asset, amount = delivery.message.source, delivery.message.asset, delivery.message.amount
            if source not in self._external_sources or not self._is_valid(delivery):
                continue
            share = MAX_GOSSIPED_DELIVERIES // len(self._external_sources)
            # mutant: delivery_reserve_unchecked.2
            is_overdrawn = amounts[source, asset] + amount > self._outboxes.get_reserve(source, asset)
            if is_overdrawn or counts[source] >= min(share, self._outboxes.get_in_flight(source)):
                self.counters.gossiped_dropped += 1
                continue
            counts[source] += 1
            amounts[source, asset] += amount
            self.counters.gossiped += 1
            self._gossiped[delivery.message.id] = delivery

    def on_executed(self) -> None:
        """Make the next `poll` examine the outboxes."""
        self._state_changed = True

    def poll(self, lag: int, now: Instant) -> list[PublishItems]:
        """Put due deliveries in this validator's lane and return those to gossip.

        `lag` is the number of unexecuted finalized blocks. A node that lags too far does nothing, because the messages
        it sees have probably been delivered.
        """
        if not self._state_changed or lag > self._max_lag:
            return []
        self._state_changed = False
        self._local = self._prove_local()
        self._gossiped = {message_id: item for message_id, item in self._gossiped.items() if self._is_valid(item)}
        deliveries = {**self._gossiped, **self._local}
        height = self._outboxes.height
        size = self._inclusion.committee_size
        self._inclusion.include(
            [_make_candidate(delivery, height, size) for delivery in deliveries.values()], height, now
        )
        return self._publish([item for item in self._local.values() if item.message.source in self._external_sources])

    def _prove_local(self) -> dict[Digest, MessageDelivery]:
        """Return a delivery for each message that this node can prove, reusing proofs that are still valid.

        A node without a lane skips embedded rollups, whose messages every validator can prove.
        """
        proven: dict[Digest, MessageDelivery] = {}
        for source, message_ids in self._outboxes.get_undelivered().items():
            if not self._inclusion.has_lane and source not in self._external_sources:
                continue
            for message_id in islice(message_ids, MAX_RELAYED_PER_SOURCE):
                delivery = self._local.get(message_id)
                if delivery is None or not self._is_valid(delivery):
                    delivery = self._outboxes.prove_message(source, message_id)
                if delivery is not None:
                    proven[message_id] = delivery
        return proven

    def _is_valid(self, delivery: MessageDelivery) -> bool:
        return self._outboxes.check_delivery(delivery) is None

    def _publish(self, deliveries: Sequence[MessageDelivery]) -> list[PublishItems]:
        height = self._outboxes.height
        last = {item.message.id: self._published.get(item.message.id, -REGOSSIP_HEIGHTS) for item in deliveries}
        due = [item for item in deliveries if height - last[item.message.id] >= REGOSSIP_HEIGHTS]
        last.update((item.message.id, height) for item in due)
        self._published = last
        return [PublishItems(tuple(item.item_bytes for item in due))] if due else []


def _make_candidate(delivery: MessageDelivery, height: Height, committee_size: int) -> InclusionCandidate:
    """Build a candidate whose id changes every `RETRY_HEIGHTS` blocks, so that inclusion is retried."""
    message_id = delivery.message.id
    attempt = (height + message_id[0]) // RETRY_HEIGHTS  # The id staggers the retries of different messages.
    item_id = hash_tagged(Tag.ITEM, attempt.to_bytes(8, "big"), delivery.item_bytes)
    rank_offset = attempt * RANKS_PER_ATTEMPT if committee_size > RANKS_PER_ATTEMPT else 0
    return InclusionCandidate(message_id, item_id, delivery.item_bytes, rank_offset=rank_offset)
