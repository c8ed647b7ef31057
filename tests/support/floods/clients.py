"""Floods of client submissions and gossip that try to exhaust a validator's mempool and request queues (I11)."""

from sequencer.protocol.host.events import ItemsGossiped
from tests.support.floods.harness import ACCOUNTS, FloodHarness

NONCE_KEYS = 16
"""The number of independent sequences of transactions per account."""
LARGE_BUNDLE_OPERATIONS = 60
"""The number of operations that brings a bundle close to the item size limit."""


def _make_burst(harness: FloodHarness) -> list[bytes]:
    """Return items of one payer that fill an admission window, followed by those of another that overdraw it."""
    return [harness.make_item(0, 0, 5)] * 1_200 + [harness.make_item(1, 0, 5)] * 800


def _isolate_victim(harness: FloodHarness) -> None:
    victim = harness.victim.index
    harness.simulation.network.partition(
        [(min(victim, peer), max(victim, peer)) for peer in harness.lanes if peer != victim]
    )


def submit_burst(harness: FloodHarness) -> None:
    """Submit 2,000 requests before any of them can be validated."""
    for request, item in enumerate(_make_burst(harness), 1):
        harness.victim.submit(request, (item,))
    harness.check_bounds()


def submit_with_sequence_gaps(harness: FloodHarness) -> None:
    """Submit sequence numbers 1 to 25 on many nonce keys. They all wait for number 0, which never arrives."""
    request = 0
    for account in range(ACCOUNTS):
        for nonce_key in range(NONCE_KEYS):
            request += 1
            items = tuple(harness.make_item(account, nonce_key, sequence) for sequence in range(1, 26))
            harness.victim.submit(request, items)
            if nonce_key % 8 == 7:  # A larger burst would exceed the admission window.
                harness.advance(20)


def submit_large_with_sequence_gaps(harness: FloodHarness) -> None:
    """Submit transactions close to the size limit that wait for number 0, which never arrives."""
    for account in range(ACCOUNTS):
        items = tuple(harness.make_item(account, nonce_key, 1, LARGE_BUNDLE_OPERATIONS) for nonce_key in range(2))
        harness.victim.submit(account + 1, items)
        harness.advance(20)


def submit_faster_than_batching(harness: FloodHarness) -> None:
    """Repeat transactions faster than the victim seals batches. Each response waits until its batch is durable."""
    _isolate_victim(harness)  # The batch interval applies only while a batch is not finalized (rule L1).
    items = [harness.make_item(account, 0, 0) for account in range(ACCOUNTS)]
    for request in range(9_000):
        harness.victim.submit(request + 1, (items[request % ACCOUNTS],))
        if request % 500 == 0:
            harness.advance(20)


def gossip_burst(harness: FloodHarness) -> None:
    """Deliver 2,000 gossip messages before any of them can be validated."""
    for item in _make_burst(harness):
        harness.victim.handle(ItemsGossiped((item,)))
    harness.check_bounds()
