"""Pass ready transactions to this validator's lane, in sequence order (A6, O7).

Several validators receive a gossiped transaction. Each waits in proportion to its rank for the transaction's nonce key,
so that usually only one includes it.
"""

from collections import OrderedDict
from collections.abc import Callable

from sequencer.ordering.mempool.entry import EntryState, MempoolEntry
from sequencer.ordering.mempool.interface import AddToLane, MempoolCounters
from sequencer.ordering.mempool.queues import TransactionQueues
from sequencer.protocol.primitives import Height, Instant, QueueKey

LANE_RETRY_MS = 50
"""How long to wait before retrying a full lane."""


class LaneHandover:
    """Moves transactions from `READY` to `IN_LANE`. Times are monotonic."""

    def __init__(
        self,
        *,
        queues: TransactionQueues,
        add_to_lane: AddToLane | None,
        counters: MempoolCounters,
        set_timer: Callable[[int, MempoolEntry], None],
    ) -> None:
        self._queues = queues
        self.add_to_lane = add_to_lane
        """None on a node without a lane, whose transactions stay ready until a block has them."""
        self._counters = counters
        self._set_timer = set_timer
        self.retry_ms = 0
        """The time until which the lane is assumed to be full."""
        self.waiting: OrderedDict[QueueKey, None] = OrderedDict()
        """The nonce keys that wait for room in the lane, in service order."""

    def pass_ready(self, key: QueueKey, next_height: Height, now: Instant) -> list[QueueKey]:
        """Pass a nonce key's ready transactions to the lane, and return their other keys, which may now advance."""
        queue = self._queues.nonce_keys[key]
        others: list[QueueKey] = []
        while queue.first_held < queue.first_unready:
            for entry in queue.slots[queue.first_held]:
                if not entry.is_held:
                    continue
                is_due = self._wait_for_turn(entry, now) and next_height >= entry.signed.valid_from
                if not (is_due and self._try_add(key, entry, now)):
                    return others
                if len(entry.nonce_keys) > 1:
                    others += [other for other in entry.nonce_keys if other != key]
            queue.first_held += 1
        return others

    def _wait_for_turn(self, entry: MempoolEntry, now: Instant) -> bool:
        """Keep a timer for this validator's turn, and return whether that has come."""
        turn = entry.turn
        if turn is None:
            return True
        if turn.delay_ms and turn.due_ms < entry.ready_ms + turn.delay_ms:
            # Every validator unparks it after the same block, so the ranks must take their turns from there.
            turn.due_ms = entry.ready_ms + turn.delay_ms
            if now.mono_ms < turn.due_ms:
                self._set_timer(turn.due_ms, entry)
        return now.mono_ms >= turn.due_ms

    def _try_add(self, key: QueueKey, entry: MempoolEntry, now: Instant) -> bool:
        if self.add_to_lane is None:
            return False
        for other, first in entry.nonce_keys.items():
            if self._queues.nonce_keys[other].first_held < first:
                return False
        if now.mono_ms < self.retry_ms:
            self.waiting[key] = None
            return False
        if not self.add_to_lane(entry.id, entry.signed.item_bytes, now):
            self.retry_ms = now.mono_ms + LANE_RETRY_MS
            self.waiting[key] = None
            self.waiting.move_to_end(key, last=False)
            return False
        self._queues.make_ready(entry, now.mono_ms)  # Validators may have ignored it before this node had a lane.
        self._queues.set_state(entry, EntryState.IN_LANE)
        if entry.is_gossiped:
            self._counters.gossip_included += 1
        return True
