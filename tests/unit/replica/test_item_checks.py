"""Sharing and eviction of the results of stateless item checks."""

from msgspec.structs import replace

from sequencer.protocol.chain.batch import Batch, BatchHeader, encode_payload
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.replica.item_checks import GossipCheck, ItemChecks
from tests.support.core.mempool import make_bundle

MALFORMED = Rejection(Reason.MALFORMED, "item")


def make_batch(position: int, *items: bytes, lane: int = 1) -> Batch:
    payload = encode_payload(items) if items else b"noise"
    return Batch(BatchHeader(0, lane, position, bytes(32), bytes(32), len(payload), len(items)), bytes(64), payload)


def complete(checks: ItemChecks) -> list[bytes]:
    """Respond to all requests and return the items that they named."""
    requests = checks.output.drain()
    for request in requests:
        checks.on_checked(request.request, (MALFORMED,) * len(request.items))
    return [item for request in requests for item in request.items]


def test_batch_is_checked_once_and_cached_until_released() -> None:
    checks = ItemChecks({})
    batch = make_batch(1, b"x")
    checks.check_batch(batch)
    checks.check_batch(batch)
    assert (complete(checks), checks.require_batch(batch)) == ([b"x"], ((b"x", MALFORMED),))
    checks.release(batch.digest)
    assert checks.require_batch(batch) is None


def test_batch_without_items_needs_no_check() -> None:
    assert ItemChecks({}).require_batch(make_batch(1)) == ()


def test_items_known_from_the_mempool_or_another_batch_are_not_checked_again() -> None:
    signed = make_bundle()
    checks = ItemChecks({signed.item_bytes: signed})
    batch = make_batch(2, b"y", signed.item_bytes, b"x", b"y")
    checks.check_batch(make_batch(1, b"x"))
    complete(checks)
    checks.check_batch(batch)
    assert complete(checks) == [b"y"]
    assert [result for _, result in checks.require_batch(batch) or ()] == [MALFORMED, signed, MALFORMED, MALFORMED]


def test_known_bundle_with_another_signature_is_checked() -> None:
    signed = make_bundle()
    checks = ItemChecks({signed.item_bytes: signed})
    forged = replace(signed, signatures=(b"f" * 64,)).item_bytes
    assert (checks.start(GossipCheck((forged,), (), 0)), complete(checks)) == (None, [forged])


def test_results_of_the_wrong_length_are_ignored() -> None:
    checks = ItemChecks({})
    batch = make_batch(1, b"x")
    checks.check_batch(batch)
    assert (checks.on_checked(checks.output.drain()[0].request, ()), checks.require_batch(batch)) == (None, None)


def test_O9_lane_with_many_batches_holds_up_neither_other_lanes_nor_the_next_block() -> None:
    checks = ItemChecks({}, 4)
    flood = [make_batch(number, b"%d" % number) for number in range(1, 50)]
    for batch in (*flood, make_batch(1, b"other", lane=2)):
        checks.check_batch(batch)
    checks.require_batch(flood[-1])
    assert (complete(checks), complete(checks)) == ([b"1", b"other", b"49"], [b"2"])


def test_O9_lane_whose_decoded_results_fill_its_share_waits_until_they_are_released() -> None:
    checks = ItemChecks({}, 4, max_bytes=40_000)
    first = make_batch(1, *[b"x"] * 10)
    checks.check_batch(first)
    checks.check_batch(make_batch(2, b"y"))
    assert (complete(checks), complete(checks)) == ([b"x"], [])
    checks.release(first.digest)
    assert complete(checks) == [b"y"]


def test_I11_cache_discards_results_that_do_not_fit_but_a_larger_block_still_completes() -> None:
    checks = ItemChecks({}, max_bytes=3_000)
    block = [make_batch(1, bytes([n]), lane=n) for n in (1, 2, 3)]
    for batch in block:
        checks.check_batch(batch)
    complete(checks)
    assert [checks.require_batch(batch) is None for batch in block] == [False, True, True]
    complete(checks)
    assert all(map(checks.require_batch, block))
