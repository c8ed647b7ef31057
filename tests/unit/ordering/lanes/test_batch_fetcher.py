"""Fetching the batches that a proposal or finalized block names, and serving such requests (L6)."""

from dataclasses import replace

import pytest

from sequencer.ordering.lanes.batch_fetcher import (
    MAX_ATTEMPT_FACTOR,
    MAX_BATCH_FETCHES,
    MAX_DELIVERY_ATTEMPTS,
    BatchFetcher,
)
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.peer_messages import (
    MAX_BATCHES_PER_RESPONSE,
    MAX_MESSAGE_BYTES,
    MAX_SYNC_BLOCKS,
    Batches,
    GetBatches,
)
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import Tip
from sequencer.protocol.signing import SignatureKind
from tests.support.core.committee import INVALID_SIGNATURE, PARAMETERS, at, name_digest, tip
from tests.support.core.lanes import FETCH_MS, HAVE_MS, ROOT_CUT, SIGNERS, LanesHarness, have_entry

CHAIN = SIGNERS.chain(1, 40)
FIVE = CHAIN[:5]


@pytest.mark.parametrize("is_delivery", [False, True])
def test_L6_fetch_waits_while_the_push_may_be_in_flight(is_delivery: bool) -> None:
    node = LanesHarness().hello(1)
    if is_delivery:
        node.lanes.fetch_for_delivery(1, tip(FIVE[0]), 0, (2,), 0)
    else:
        node.lanes.fetch(1, tip(FIVE[0]), ROOT_CUT[1], (2,), 0)
    due_ms = PARAMETERS.view_timeout_base_ms // 2
    assert (node.advance_to(due_ms - 1).requested, node.advance_to(due_ms).requested) == ([], [(2, FIVE[0].digest)])


@pytest.mark.parametrize("evidence", ["disconnected", "later push", "finalized in hello"])
def test_L6_fetch_starts_at_once_if_the_push_cannot_arrive(evidence: str) -> None:
    node = LanesHarness().hello(1, delivered=(0, int(evidence == "finalized in hello"), 0, 0))
    if evidence == "disconnected":
        node.lanes.on_disconnected(1)
    elif evidence == "later push":
        node.push(FIVE[1])
    node.lanes.fetch_for_delivery(1, tip(FIVE[0]), 0, (2,), 0)
    assert node.step().requested == [(2, FIVE[0].digest)]


def test_L6_fetch_for_delivery_starts_immediately() -> None:
    node = LanesHarness()
    node.lanes.fetch_for_delivery(1, tip(FIVE[4]), 0, (2, 3), 0)
    assert node.step().requested == [(2, FIVE[4].digest), (3, FIVE[4].digest)]


@pytest.mark.parametrize(("lane", "peers"), [(1, [1, 2]), (3, [0, 3])])
def test_L6b_follower_asks_the_owner_of_a_lane_and_the_next_member(lane: int, peers: list[int]) -> None:
    node = LanesHarness(index=None)
    node.lanes.fetch_for_delivery(lane, tip(SIGNERS.batch(lane, 1)), 0, range(4), 0)
    assert [peer for peer, _ in node.step().requested] == peers


def test_L6_have_alone_starts_no_fetch() -> None:
    node = LanesHarness()
    for peer in (1, 2, 3):
        node.have(peer, have_entry(FIVE[4]))
    assert node.advance_to(10_000).requested == []


def test_L6_held_chain_is_not_requested() -> None:
    assert LanesHarness().push(CHAIN[0]).fetch(tip(CHAIN[0])).requested == []


def test_L6_push_during_the_delay_cancels_the_fetch() -> None:
    node = LanesHarness()
    node.lanes.fetch(1, tip(CHAIN[0]), ROOT_CUT[1], (1, 2), 0)
    assert node.push(CHAIN[0]).advance_to(HAVE_MS).requested == []


def test_L6_repeating_a_partly_completed_fetch_sends_no_new_request() -> None:
    node = LanesHarness()
    node.lanes.fetch_for_delivery(1, tip(FIVE[4]), 0, (2, 3), 0)
    node.step().respond(1, FIVE[4], FIVE[3]).advance_to(0)
    repeated = []
    for _ in range(3):
        node.lanes.fetch_for_delivery(1, tip(FIVE[4]), 0, (2, 3), 0)
        repeated += node.advance_to(0).requested
    assert repeated == []


def test_L6_only_the_missing_range_is_requested() -> None:
    node = LanesHarness().fetch(tip(FIVE[4])).respond(1, FIVE[4], FIVE[3])
    requests = node.sent(1, GetBatches) + node.sent(2, GetBatches) + node.sent(3, GetBatches)
    assert {(r.tip_digest, r.low, r.high) for r in requests} == {(FIVE[2].digest, 1, 3)}


def test_I14_fetches_for_the_same_batch_share_requests_and_sources() -> None:
    node = LanesHarness()
    node.lanes.fetch_for_delivery(1, tip(CHAIN[3]), 0, (2, 3), 0)
    node.lanes.fetch_for_delivery(1, tip(CHAIN[4]), 0, (0,), 0)
    first = [peer for peer, digest in node.step().requested if digest == CHAIN[3].digest]
    later = [peer for peer, _ in node.respond(1, CHAIN[4]).requested]
    retries = [[peer for peer, _ in node.advance_to(FETCH_MS * n).requested] for n in (1, 2)]
    assert (first, later, retries) == ([2, 3], [], [[0, 2], [0, 3]])


def test_I14_response_for_a_fork_does_not_trigger_an_early_retry() -> None:
    fork = SIGNERS.chain(1, 8, label="fork")
    node = LanesHarness()
    node.lanes.fetch_for_delivery(1, tip(CHAIN[7]), 0, (2, 3), 0)
    node.lanes.fetch_for_delivery(1, tip(fork[7]), 0, (2, 3), 0)
    node.step()
    requested = [digest for batch in reversed(fork) for _, digest in node.respond(1, batch).requested]
    assert CHAIN[7].digest not in requested
    assert (2, CHAIN[7].digest) in node.advance_to(FETCH_MS).requested


def test_L6_long_chain_is_requested_in_parts() -> None:
    request = LanesHarness().fetch(tip(CHAIN[39])).sent(1, GetBatches)[0]
    assert (request.low, request.high) == (40 - MAX_BATCHES_PER_RESPONSE + 1, 40)


def test_L6b_peers_rotate_on_each_retry() -> None:
    node = LanesHarness().fetch(tip(FIVE[4]), sources=(1, 2, 3))
    requested = [[peer for peer, _ in node.advance_to(HAVE_MS + FETCH_MS * n).requested] for n in (1, 2, 3)]
    assert requested == [[1, 3], [2, 3], [1, 2]]


def test_L6b_fetch_without_responses_ends_at_the_attempt_limit() -> None:
    node = LanesHarness().fetch(tip(FIVE[4]))
    for attempt in range(1, MAX_DELIVERY_ATTEMPTS + 2):
        node.advance_to(HAVE_MS + FETCH_MS * attempt)
    assert (node.requested, node.lanes.get_timer()) == ([], None)


def test_L6b_delivery_prefers_the_peers_that_responded_last() -> None:
    fetcher = BatchFetcher(FETCH_MS)
    fetcher.request(1, tip(FIVE[0]), 0, (2, 3, 4, 5), 0, is_delivery=True)
    first = [[send.peer for send in fetcher.poll(lambda lane, missing, floor: missing, n * FETCH_MS)] for n in (0, 1)]
    fetcher.on_batches_received(1)
    fetcher.poll(lambda lane, missing, floor: None, FETCH_MS + 1)
    fetcher.request(1, tip(FIVE[1]), 1, (2, 3, 4, 5), FETCH_MS + 1, is_delivery=True)
    then = [send.peer for send in fetcher.poll(lambda lane, missing, floor: missing, FETCH_MS + 1)]
    assert (first, then) == ([[2, 3], [4, 5]], [4, 5])


@pytest.mark.parametrize(("sender", "expected_ms"), [(2, MAX_ATTEMPT_FACTOR * FETCH_MS), (4, FETCH_MS)])
def test_L6b_only_bytes_of_an_asked_peer_postpone_the_next_attempt(sender: int, expected_ms: int) -> None:
    fetcher = BatchFetcher(FETCH_MS)
    fetcher.request(1, tip(FIVE[0]), 0, (2, 3, 4, 5), 0)
    requested_at = []
    for now_ms in range(expected_ms + 1):
        fetcher.on_bytes(sender, 1_000, now_ms)
        if fetcher.poll(lambda lane, missing, floor: missing, now_ms):
            requested_at.append(now_ms)
    assert requested_at == [0, expected_ms]


@pytest.mark.parametrize(("rate", "second_ms"), [(0, 500), (64_000, 700), (300_000, 4_000)])
def test_L6b_staggered_fetch_asks_a_second_peer_once_the_first_is_too_slow(rate: int, second_ms: int) -> None:
    fetcher = BatchFetcher(500)
    fetcher.request(1, tip(FIVE[0]), 0, (2, 3, 4, 5), 0, is_delivery=True, is_staggered=True)
    requests: list[tuple[int, int]] = []
    for now_ms in range(0, second_ms + 1, 100):
        fetcher.on_bytes(2, rate // 10, now_ms)
        requests += [(now_ms, send.peer) for send in fetcher.poll(lambda lane, missing, floor: missing, now_ms)]
    assert requests == [(0, 2), (second_ms, 3)]


def test_L6b_staggered_fetch_is_not_repeated_because_its_response_waited_behind_another() -> None:
    fetcher = BatchFetcher(500)
    for floor in (0, 1):
        fetcher.request(1, tip(FIVE[floor]), floor, (2, 3), 0, is_delivery=True, is_staggered=True)
    held: set[Tip] = set()
    sends = []
    for now_ms in range(0, 6_000, 100):
        fetcher.on_bytes(2, 30_000, now_ms)
        if now_ms == 3_000:
            held.add(tip(FIVE[0]))
            fetcher.on_batches_received(1)
        sends += fetcher.poll(lambda lane, missing, floor: None if missing in held else missing, now_ms)
    assert [send.peer for send in sends] == [2, 2]


def test_R2_pause_for_block_sync_holds_back_fetches_for_delivery_but_not_for_votes() -> None:
    fetcher = BatchFetcher(FETCH_MS)
    fetcher.set_delivery_paused(True, 0)
    fetcher.request(1, tip(FIVE[0]), 0, (2,), 0, is_delivery=True)
    assert fetcher.get_timer() is None
    fetcher.request(2, tip(FIVE[1]), 0, (3,), 0)
    assert [send.peer for send in fetcher.poll(lambda lane, missing, floor: missing, 0)] == [3]
    fetcher.set_delivery_paused(False, 1)
    assert fetcher.get_timer() == 2
    assert [send.peer for send in fetcher.poll(lambda lane, missing, floor: missing, 2)] == [2]


def test_L6_invented_tips_do_not_starve_a_fetch_for_delivery() -> None:
    """A Byzantine leader proposes nonexistent tips of lanes 1 and 2 every 650 ms."""
    fetcher = BatchFetcher(FETCH_MS)
    requested = 0
    for now_ms in range(0, 15_000, 5):
        if now_ms % 650 == 0:
            for lane in (1, 2):
                fetcher.request(lane, Tip(4, name_digest(f"made up {now_ms}")), 0, (lane, 3), now_ms)
        if now_ms >= 10_000:
            fetcher.request(3, tip(FIVE[4]), 0, (1, 2, 3), now_ms, is_delivery=True)
        sends = fetcher.poll(lambda lane, missing, floor: missing, now_ms)
        requested += sum(isinstance(send.message, GetBatches) and send.message.lane == 3 for send in sends)
    assert requested == 2 * 5_000 // FETCH_MS


def test_L6_tip_that_names_a_held_batch_at_the_wrong_position_is_not_fetched() -> None:
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[1])
    assert node.fetch(Tip(3, CHAIN[1].digest)).requested == []


def test_L4_fetched_chain_is_announced_once_its_last_gap_closes() -> None:
    node = LanesHarness().fetch(tip(FIVE[4])).respond(1, FIVE[4], FIVE[3])
    before = node.announced()
    after = node.respond(1, FIVE[2], FIVE[1], FIVE[0]).announced()
    assert (before, after) == (None, have_entry(FIVE[4]))


def test_L4_fetched_batches_are_persisted_before_the_have() -> None:
    node = LanesHarness().fetch(tip(FIVE[1])).respond(1, FIVE[1], FIVE[0])
    assert set(node.persisted) == {FIVE[0].digest, FIVE[1].digest}
    assert [type(effect).__name__ for effect in node.effects] == ["PersistBatch", "PersistBatch", "Broadcast"]


def test_L6c_unrequested_batches_are_ignored() -> None:
    assert LanesHarness().respond(1, *reversed(FIVE)).effects == []


def test_L6c_response_that_starts_below_the_requested_tip_is_ignored() -> None:
    assert LanesHarness().fetch(tip(FIVE[4])).respond(1, FIVE[3], FIVE[2]).persisted == []


FORGED = replace(SIGNERS.batch(1, 1, items=(b"forged",)), signature=INVALID_SIGNATURE)


def sign_for_epoch(batch: Batch, epoch: int) -> Batch:
    """Return the batch with a valid owner signature for another epoch."""
    header = replace(batch.header, epoch=epoch)
    signature = SIGNERS.sign(header.lane, SignatureKind.BATCH_HEADER, header.position, header.digest, epoch)
    return replace(batch, header=header, signature=signature)


@pytest.mark.parametrize(
    ("batch", "check"),
    [
        (FORGED, "batch.signature"),
        (replace(FIVE[0], payload=b"\x90"), "batch.payload"),
        (sign_for_epoch(FIVE[0], 1), "batch.epoch"),
    ],
)
def test_L6c_invalid_fetched_batch_raises_peer_error_and_is_not_stored(batch: Batch, check: str) -> None:
    node = LanesHarness().fetch(tip(batch))
    with pytest.raises(PeerError) as caught:
        node.respond(1, batch)
    assert caught.value.check == check
    assert (node.step().effects, node.announced()) == ([], None)


def test_L6c_response_that_is_not_a_chain_raises_peer_error() -> None:
    with pytest.raises(PeerError) as caught:
        LanesHarness().fetch(tip(FIVE[4])).respond(1, FIVE[4], FIVE[2])
    assert caught.value.check == "batches.chain"


def test_L6c_batch_signed_for_an_unrequested_position_is_not_stored() -> None:
    """A batch at a far higher position would never be pruned from disk."""
    far = SIGNERS.batch(1, 2**40)
    assert LanesHarness().fetch(Tip(5, far.digest)).respond(1, far).persisted == []


def test_L6c_batches_below_the_requested_range_are_not_stored() -> None:
    node = LanesHarness().fetch(tip(FIVE[4]), floor=tip(FIVE[2])).respond(1, *reversed(FIVE))
    assert node.persisted == [FIVE[4].digest, FIVE[3].digest]


def test_L6_fetch_with_a_wrong_position_does_not_block_the_correct_one() -> None:
    node = LanesHarness().fetch(Tip(3, FIVE[0].digest)).fetch(tip(FIVE[0]))
    assert [request.high for request in node.sent(1, GetBatches)] == [1]
    assert node.respond(1, FIVE[0]).persisted == [FIVE[0].digest]


def test_L6_forked_lane_is_fetched_for_delivery_but_not_for_a_vote() -> None:
    node = LanesHarness()
    node.lanes.freeze(1)
    assert node.fetch(tip(FIVE[4])).requested == []
    node.lanes.fetch_for_delivery(1, tip(FIVE[4]), 0, (2, 3), node.now_ms)
    assert node.step().requested == [(2, FIVE[4].digest), (3, FIVE[4].digest)]


def test_L6c_response_for_another_lane_is_ignored() -> None:
    assert LanesHarness().fetch(tip(FIVE[4])).respond(2, FIVE[4]).effects == []


def test_I11_outstanding_fetches_are_bounded() -> None:
    node = LanesHarness()
    for number in range(MAX_BATCH_FETCHES + 10):
        node.lanes.fetch(1, Tip(1, name_digest(str(number))), ROOT_CUT[1], (1,), 0)
    assert node.advance_to(HAVE_MS).lanes.get_bounds(HAVE_MS)["batch_fetches"] == (
        MAX_BATCH_FETCHES,
        MAX_BATCH_FETCHES,
    )


def test_L6_fetch_for_a_vote_evicts_only_fetches_from_earlier_views() -> None:
    node = LanesHarness()
    for number in range(MAX_BATCH_FETCHES + 10):
        node.lanes.fetch(1, Tip(1, name_digest(str(number))), ROOT_CUT[1], (1,), 0)
    node.lanes.fetch(2, tip(FIVE[0]), ROOT_CUT[2], (3,), 0)
    assert FIVE[0].digest not in [digest for _, digest in node.advance_to(HAVE_MS).requested]
    node.lanes.on_view_entered()
    node.lanes.fetch(2, tip(FIVE[0]), ROOT_CUT[2], (3,), HAVE_MS)
    assert (3, FIVE[0].digest) in node.advance_to(2 * HAVE_MS).requested


def test_O1_fetch_for_delivery_evicts_a_fetch_for_a_vote() -> None:
    node = LanesHarness().hello(1)
    for number in range(MAX_BATCH_FETCHES + 10):
        node.lanes.fetch(1, Tip(1, name_digest(str(number))), ROOT_CUT[1], (1,), 0)
    node.lanes.on_disconnected(1)
    node.lanes.fetch_for_delivery(1, tip(FIVE[0]), 0, (2,), 0)
    assert node.step().requested == [(2, FIVE[0].digest)]


# Serving requests


def request_batches(node: LanesHarness, lane: int, tip_digest: bytes, low: int, high: int) -> list[int]:
    """Send the node a batch request and return the positions in its response."""
    node.lanes.on_get_batches(3, GetBatches(lane, tip_digest, low, high))
    return [b.header.position for response in node.step().sent(3, Batches) for b in response.batches]


def node_with_batches(count: int) -> LanesHarness:
    node = LanesHarness()
    for batch in CHAIN[:count]:
        node.push(batch)
    return node


def test_L6_response_lists_batches_from_the_tip_downwards() -> None:
    assert request_batches(node_with_batches(5), 1, CHAIN[3].digest, 2, 4) == [4, 3, 2]


def test_L6_request_for_an_unknown_batch_counts_as_a_cache_miss() -> None:
    node = node_with_batches(2)
    assert (request_batches(node, 1, CHAIN[3].digest, 1, 4), node.lanes.counters.fetch_cache_misses) == ([], 1)


def test_L6_request_with_a_wrong_position_gets_no_response() -> None:
    assert request_batches(node_with_batches(5), 1, CHAIN[3].digest, 1, 5) == []


def test_L6_request_for_an_unknown_lane_raises_peer_error() -> None:
    with pytest.raises(PeerError) as caught:
        request_batches(node_with_batches(1), 4, CHAIN[0].digest, 1, 1)
    assert caught.value.check == "get_batches.lane"


def test_L6_response_above_the_message_limit_is_truncated_to_the_newest_batches() -> None:
    chain = SIGNERS.chain(2, 1)
    for position in range(2, 8):
        chain.append(SIGNERS.batch(2, position, chain[-1].digest, [bytes(65_000)] * 16))
    node = LanesHarness(parameters=replace(PARAMETERS, max_batch_bytes=1 << 20))
    node.lanes.add_verified(chain, at(0))
    assert MAX_MESSAGE_BYTES // len(chain[-1].payload) == 4
    assert request_batches(node, 2, chain[-1].digest, 1, 7) == [7, 6, 5, 4]
    assert request_batches(node, 2, chain[2].digest, 1, 3) == [3, 2, 1]


def test_R2_batches_of_a_full_sync_response_are_not_evicted() -> None:
    chain = SIGNERS.chain(1, MAX_SYNC_BLOCKS * PARAMETERS.max_lane_advance)
    node = LanesHarness()
    node.lanes.add_verified(chain, at(0))
    assert node.lanes.get_chain(1, tip(chain[-1]), 0) == chain


def test_L6b_fetch_for_delivery_tries_every_peer_of_the_largest_committee() -> None:
    fetcher = BatchFetcher(250)
    requested = set[int]()
    fetcher.request(1, tip(FIVE[4]), 0, range(1, MAX_COMMITTEE_SIZE), 0, is_delivery=True, is_staggered=True)
    for attempt in range(MAX_DELIVERY_ATTEMPTS):
        requested |= {send.peer for send in fetcher.poll(lambda lane, missing, floor: missing, 250 * attempt)}
    assert requested == set(range(1, MAX_COMMITTEE_SIZE))
