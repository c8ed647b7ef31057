"""Exactly-once delivery of cross-rollup messages (A19).

The `send` operation puts a message into the source rollup's outbox. A delivery is a later log item that proves the
message against a recorded outbox root and credits the recipient. The coordinator calls this module to check and
apply deliveries. All bookkeeping is in the system state, so every node agrees on it:

    outbox_root/<rollup>/<height mod 256>   the height (8 bytes) followed by the outbox root at that height
    outbox_root/<rollup>                    the latest recorded height
    inbox/<hex message id>                  the height of the delivery; never pruned, which prevents replay
    in_flight/<rollup>                      the number of undelivered sends of committed and pending bundles
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Mapping

from sequencer.execution.messaging import reserves
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.items.assets import make_balance_key, make_outbox_key
from sequencer.protocol.items.bundle import SEND, Bundle
from sequencer.protocol.items.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Digest, Height, ReadState, RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import VM

OUTBOX_ROOT_SLOTS = 256
"""The size of each rollup's ring buffer of outbox roots."""
MAX_IN_FLIGHT = 1_024
"""The maximum number of undelivered messages per source rollup."""
EMPTY_OUTBOX_ROOT = compute_root(())
NO_SENDS: Mapping[RollupId, int] = {}


def make_delivered_key(message_id: Digest) -> str:
    """Return the key whose presence marks a message as delivered."""
    return f"inbox/{message_id.hex()}"


def make_latest_root_key(rollup: RollupId) -> str:
    """Return the key of the latest height with a recorded outbox root."""
    return f"outbox_root/{rollup}"


def make_root_key(rollup: RollupId, height: Height) -> str:
    """Return the key of the ring buffer slot for `height`."""
    return f"outbox_root/{rollup}/{height % OUTBOX_ROOT_SLOTS}"


def record_outbox_root(system: Journal, rollup: RollupId, height: Height, root: Digest) -> None:
    """Record a root that deliveries can prove against. An empty outbox is skipped because it proves nothing."""
    if root == EMPTY_OUTBOX_ROOT:
        return
    system.set(make_root_key(rollup, height), height.to_bytes(8, "big") + root)
    system.set(make_latest_root_key(rollup), height)


def get_outbox_root(read: ReadState, rollup: RollupId, height: Height) -> Digest | None:
    """Return the rollup's outbox root at `height`, or None if it was never recorded or has been overwritten."""
    recorded = read(make_root_key(rollup, height))
    if not isinstance(recorded, bytes) or recorded[:8] != height.to_bytes(8, "big"):
        return None
    return recorded[8:]


def get_latest_root_height(read: ReadState, rollup: RollupId) -> Height | None:
    """Return the latest height with a recorded outbox root, if any."""
    height = read(make_latest_root_key(rollup))
    return height if isinstance(height, int) else None


def check_delivery(read: ReadState, delivery: MessageDelivery) -> Rejection | None:
    """Return a rejection if the message was already delivered, has an invalid proof or overdraws its source."""
    message = delivery.message
    # mutant: message_delivered_twice
    if read(make_delivered_key(message.id)) is not None:
        return Rejection(Reason.DELIVERED, "item.body.message", "was already delivered")
    if read(make_outbox_key(message.id)) is not None:  # It is a final export (W7).
        return None
    root = get_outbox_root(read, message.source, delivery.height)
    if root is None:
        detail = f"no outbox root of rollup {message.source} at height {delivery.height} is recorded"
        return Rejection(Reason.NO_PROOF, "item.body.height", detail)
    if delivery.path.compute_root(message.to_bytes()) != root:
        return Rejection(Reason.NO_PROOF, "item.body.path", "does not lead to the outbox root")
    # Deliveries are free, so Byzantine executors must not be able to certify more messages than were paid for.
    if not get_in_flight(read, message.source):
        detail = f"rollup {message.source} has no messages in flight"
        return Rejection(Reason.DELIVERED, "item.body.message.source", detail)
    reserve = int(read(reserves.make_reserve_key(message.source, message.asset)) or 0)
    # mutant: delivery_reserve_unchecked.1
    if message.amount > reserve:
        detail = f"exceeds the {reserve} {message.asset} that rollup {message.source} holds"
        return Rejection(Reason.RESERVE, "item.body.message.amount", detail)
    return None


def record_delivery(system: Journal, message: CrossRollupMessage, height: Height) -> None:
    """Mark the message as delivered, so that later copies are rejected, and debit its source's reserve."""
    system.set(make_delivered_key(message.id), height)
    _change_in_flight(system, message.source, -1)
    if system.get(export_key := make_outbox_key(message.id)) is None:
        reserves.record_departure(system, message)
    else:  # An export has left the reserve when it became final.
        system.set(export_key, None)


def apply_delivery(vms: Mapping[RollupId, VM], message: CrossRollupMessage) -> None:
    """Remove the message from its source and credit its recipient, skipping any rollup that is not in `vms`."""
    if message.source in vms:
        vms[message.source].remove_message(message.id)
    if message.destination in vms:
        vms[message.destination].credit_message(message)


def make_credit_key(message: CrossRollupMessage) -> str:
    """Return the only key that a delivery writes on the destination rollup."""
    return make_balance_key(message.asset, message.to)


def count_sends(bundle: Bundle, secured: Container[RollupId] = ()) -> Mapping[RollupId, int]:
    """Count the bundle's `send` operations by source rollup. Those of a `secured` rollup count only once final (W7)."""
    legs = (leg for leg in bundle.legs if leg.rollup not in secured) if bundle.send_count else ()
    sources = [leg.rollup for leg in legs for operation in leg.operations if operation.name == SEND]
    return Counter(sources) if sources else NO_SENDS


def check_sends(read: ReadState, sends: Mapping[RollupId, int], would_wait: bool) -> Rejection | None:
    """Return an OUTBOX_FULL rejection if the sends would exceed a source's in-flight limit.

    A bundle that would wait may use only three quarters of the limit. Otherwise it could block all other senders until
    its deadline for the price of the base fee.
    """
    max_in_flight = MAX_IN_FLIGHT * 3 // 4 if would_wait else MAX_IN_FLIGHT
    for rollup, count in sorted(sends.items()):
        in_flight = get_in_flight(read, rollup)
        if in_flight + count > max_in_flight:
            detail = f"rollup {rollup} has {in_flight} messages in flight and the limit is {max_in_flight}"
            return Rejection(Reason.OUTBOX_FULL, "item.body.legs", detail)
    return None


def reserve_sends(system: Journal, sends: Mapping[RollupId, int]) -> None:
    """Count the sends of a committed or pending bundle as in flight."""
    for rollup, count in sorted(sends.items()):
        _change_in_flight(system, rollup, count)


def release_sends(system: Journal, sends: Mapping[RollupId, int]) -> None:
    """Release the reservation of a pending bundle that aborted."""
    for rollup, count in sorted(sends.items()):
        _change_in_flight(system, rollup, -count)


def make_in_flight_key(rollup: RollupId) -> str:
    """Return the key of a source rollup's count of undelivered messages."""
    return f"in_flight/{rollup}"


def get_in_flight(read: ReadState, rollup: RollupId) -> int:
    """Return the number of messages from the rollup that are reserved or sent but not yet delivered."""
    value = read(make_in_flight_key(rollup))
    return value if isinstance(value, int) else 0


def _change_in_flight(system: Journal, rollup: RollupId, change: int) -> None:
    """Adjust the count. It is clamped at zero because forged deliveries can consume another bundle's reservation."""
    system.set(make_in_flight_key(rollup), max(get_in_flight(system.get, rollup) + change, 0))
