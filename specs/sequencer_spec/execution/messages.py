"""Track cross-rollup messages (A19).

A `send` operation puts a message into the source rollup's outbox. A later delivery item proves the message against a
recent outbox root and credits the recipient. The `check_*` methods return a reason code or an empty string.

The outbox is the set of undelivered messages in a rollup's state. A bundle is an atomic cross-rollup transaction.
Embedded rollups are those that every node executes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Mapping

from sequencer_spec.encoding import encode
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.vm import OUTBOX, State
from sequencer_spec.merkle import compute_root
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer_spec.types.primitives import Digest, Height, RollupId, StateValue

EMPTY_ROOT = compute_root(())
MAX_ROOTS = 256
"""Size of each rollup's ring buffer of outbox roots, which is indexed by height."""
MAX_IN_FLIGHT = 1_024
"""Limit per source rollup on undelivered messages plus the sends of undecided bundles."""


class MessageTracker:
    """Delivered message ids, in-flight counts and recent outbox roots."""

    def __init__(self, rollups: RollupTable) -> None:
        self.rollups = rollups
        self.delivered: dict[Digest, Height] = {}
        """The height at which each delivery was admitted."""
        self.in_flight: Counter[RollupId] = Counter()
        self.roots: dict[tuple[RollupId, int], tuple[Height, Digest]] = {}
        """The height and outbox root in each slot, keyed by (source rollup, ring buffer index)."""
        self.exports: dict[Digest, CrossRollupMessage] = {}
        """The final exports of secured rollups whose deliveries have not been admitted (W7)."""
        self._newest: dict[RollupId, Digest] = {}

    @property
    def entries(self) -> State:
        """The keys of the system state that track messages, where zero stands for an absent key."""
        entries: State = {f"inbox/{message.hex()}": height for message, height in self.delivered.items()}
        entries |= {f"in_flight/{rollup}": count for rollup, count in self.in_flight.items()}
        entries |= {OUTBOX + key.hex(): encode(message) for key, message in self.exports.items()}
        for (rollup, slot), (height, root) in sorted(self.roots.items(), key=lambda each: each[1]):
            entries |= {f"outbox_root/{rollup}/{slot}": height.to_bytes(8) + root, f"outbox_root/{rollup}": height}
        return entries

    def check_capacity(self, bundle: Bundle, is_waiting: bool) -> str:
        """Check that the outboxes can take the bundle's messages. A bundle that must wait has to leave 1/4 free."""
        sends = count_sends(bundle, self.rollups.secured)
        limit = MAX_IN_FLIGHT * 3 // 4 if is_waiting else MAX_IN_FLIGHT
        full = any(self.in_flight[rollup] + count > limit for rollup, count in sends.items())
        return "OUTBOX_FULL" if full else ""

    def reserve(self, bundle: Bundle) -> None:
        """Reserve outbox capacity for the bundle's messages."""
        self.in_flight.update(count_sends(bundle, self.rollups.secured))

    def release(self, bundle: Bundle) -> None:
        """Release the capacity reserved by an aborted bundle."""
        # This stops at zero, since forged deliveries can use the capacity.
        self.in_flight -= count_sends(bundle, self.rollups.secured)

    def check_delivery(self, delivery: MessageDelivery) -> str:
        """Check that the message is undelivered and is proven against a known outbox root."""
        if delivery.message.id in self.delivered:
            return "DELIVERED"
        if delivery.message.id in self.exports:
            return ""
        source = delivery.message.source
        known = self.roots.get((source, delivery.height % MAX_ROOTS))
        if known is None or known != (delivery.height, delivery.path.compute_root(encode(delivery.message))):
            return "NO_PROOF"
        return "" if self.in_flight[source] > 0 else "DELIVERED"

    def mark_delivered(self, message: CrossRollupMessage, height: Height) -> None:
        """Record a delivery and free the message's outbox capacity."""
        self.delivered[message.id] = height
        self.in_flight[message.source] -= 1
        self.exports.pop(message.id, None)

    def compute_writes(self, message: CrossRollupMessage, destination: State) -> dict[RollupId, dict[str, StateValue]]:
        """Return the writes that remove the message from its outbox and credit the recipient."""
        key = f"balance/{message.asset}/{message.to.hex()}"
        balance = destination.get(key, 0)
        assert isinstance(balance, int)
        writes: dict[RollupId, dict[str, StateValue]] = {message.destination: {key: balance + message.amount}}
        if message.source:  # A deposit has no outbox (B5).
            writes[message.source] = {OUTBOX + message.id.hex(): 0}
        return writes

    def record_root(self, rollup: RollupId, height: Height, root: Digest) -> None:
        """Store an outbox root for later deliveries to be proven against, unless it is empty or secured (W7)."""
        if root != EMPTY_ROOT and rollup not in self.rollups.secured:
            self.roots[rollup, height % MAX_ROOTS] = (height, root)

    def end_block(self, height: Height, states: Mapping[RollupId, State]) -> None:
        """Store the outbox roots of embedded rollups that changed in this block."""
        for rollup, state in states.items():
            if rollup not in self.rollups.external:
                root = compute_outbox_root(state)
                if root != self._newest.get(rollup):
                    self.record_root(rollup, height, root)
                self._newest[rollup] = root


def count_sends(bundle: Bundle, ignored: Container[RollupId] = ()) -> Counter[RollupId]:
    """Return how many messages the bundle sends from each rollup that is not ignored."""
    legs = [leg for leg in bundle.legs if leg.rollup not in ignored]
    return Counter(leg.rollup for leg in legs for operation in leg.operations if operation.name == "send")


def get_outbox(state: State) -> tuple[bytes, ...]:
    """Return the encoded undelivered messages, ordered by id."""
    waiting = sorted(key for key in state if key.startswith(OUTBOX))
    return tuple(bytes(state[key]) for key in waiting if state[key])


def compute_outbox_root(state: State) -> Digest:
    """Return the Merkle root of the outbox."""
    return compute_root(get_outbox(state))
