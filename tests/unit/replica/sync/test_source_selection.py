"""A node takes its blocks from the peer that supplies them first, and switches when that one fails."""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, SyncRequest, SyncResponse
from sequencer.protocol.host.response_timer import MIN_BYTES_PER_SECOND, SOLE_SENDER_BYTES_PER_SECOND
from sequencer.replica.sync.block_sync import (
    BUSY_CHECK_MS,
    LARGE_RESPONSE_BLOCKS,
    MAX_RESPONSE_MS,
    MIN_BLOCKED_MS,
    MIN_REQUEST_INTERVAL_MS,
    RESPONSE_TIMEOUT_MS,
    BlockSync,
)
from sequencer.replica.sync.source_selection import (
    COMPARISON_INTERVAL_MS,
    MAX_COMPARED_PEERS,
    RATE_MEMORY_MS,
    SourceSelector,
)
from tests.support.core.committee import VERIFY, SigningCommittee, at
from tests.unit.replica.sync.test_block_sync import BLOCKS, make_sync

GROUP = SigningCommittee()


def make_follower(*peers: int) -> BlockSync:
    """Return the block sync of a full node that is connected to `peers`."""
    sync = BlockSync(GROUP.network_id, GROUP.committee, VERIFY, is_continuous=True)
    for peer in peers:
        sync.on_connected(peer)
    return sync


def poll(sync: BlockSync, now_ms: int, delivered: int = 0, finalized: int = 0, blocked: int | None = None) -> int:
    """Poll and return the peer to which a request is sent, or -1 if there is none."""
    send = sync.poll(delivered, blocked, at(now_ms), finalized)
    return -1 if send is None else send.peer


def compare(sync: BlockSync, now_ms: int, delivered: int = 0) -> list[int]:
    """Return the peers that get a copy of the open request."""
    return [send.peer for send in sync.poll_comparison(delivered, at(now_ms))]


def respond(sync: BlockSync, peer: int, blocks: list[FinalizedBlock], newest: int = 0) -> None:
    sync.verify_response(peer, SyncResponse(tuple(blocks), None, newest=newest), GROUP.root)


def start_comparison(is_member: bool = False) -> BlockSync:
    """Return a block sync that has asked its source, validator 1, and then validator 2 for the first block."""
    sync = make_sync(100, 100, 100) if is_member else make_follower(1, 2, 3)
    assert poll(sync, 0) == 1
    assert sync.get_timer(None) == COMPARISON_INTERVAL_MS
    assert compare(sync, COMPARISON_INTERVAL_MS - 1) == []
    assert compare(sync, COMPARISON_INTERVAL_MS) == [2]
    return sync


def test_R2_full_node_requests_blocks_as_soon_as_a_peer_connects() -> None:
    assert make_follower().poll(5, None, at(0), 5) is None
    assert make_follower(2).poll(5, None, at(0), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS))


def test_R2_responsive_validator_is_polled_at_the_rate_limit() -> None:
    sync = make_follower(0, 1, 2, 3)
    requested = []
    for now_ms in range(0, 10 * MIN_REQUEST_INTERVAL_MS, 10):
        requested.append(poll(sync, now_ms))
        sync.verify_response(0, SyncResponse(tuple(BLOCKS), None), GROUP.root)
    assert [peer for peer in requested if peer >= 0] == [0] * 10


def test_R2c_empty_response_switches_validators() -> None:
    sync = make_follower(0, 1, 2, 3)
    assert poll(sync, 0) == 0
    sync.verify_response(0, SyncResponse((), None), GROUP.root)
    assert poll(sync, MIN_REQUEST_INTERVAL_MS) == 1


def test_I14_follower_slows_down_while_no_validator_has_blocks() -> None:
    sync = make_follower(0, 1, 2, 3)
    requests = 0
    for now_ms in range(0, 10_000, 10):
        if (peer := poll(sync, now_ms)) >= 0:
            requests += 1
            sync.verify_response(peer, SyncResponse((), None), GROUP.root)
    assert 50 <= requests <= 55


def test_R2c_timeout_switches_validators() -> None:
    sync = make_follower(0, 1, 2)
    assert [poll(sync, n * RESPONSE_TIMEOUT_MS) for n in range(5)] == [0, 1, 2, 0, 1]


def test_R2c_disconnection_switches_validators() -> None:
    sync = make_follower(0, 1)
    assert poll(sync, 0) == 0
    sync.on_disconnected(0)
    assert poll(sync, MIN_REQUEST_INTERVAL_MS) == 1


@pytest.mark.parametrize("is_member", [False, True])
@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_R2c_peer_that_supplies_a_block_first_gets_the_next_request(is_member: bool, first: int, second: int) -> None:
    sync = start_comparison(is_member)
    respond(sync, first, BLOCKS[:1])
    respond(sync, second, BLOCKS[:1])  # The block has not been executed yet.
    assert poll(sync, COMPARISON_INTERVAL_MS + 1, delivered=1) == first


@pytest.mark.parametrize("is_member", [False, True])
def test_R2c_source_that_answers_first_but_with_fewer_blocks_is_replaced(is_member: bool) -> None:
    sync = start_comparison(is_member)
    respond(sync, 1, BLOCKS[:1])
    assert poll(sync, COMPARISON_INTERVAL_MS + 1, delivered=1) == 1
    respond(sync, 2, BLOCKS)
    assert poll(sync, COMPARISON_INTERVAL_MS + 20, delivered=3) == 2


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_R2c_peer_that_answers_first_but_omits_the_batches_loses_the_comparison(first: int, second: int) -> None:
    sync = start_comparison()
    respond(sync, first, [replace(block, batches=()) for block in BLOCKS])
    respond(sync, second, BLOCKS)
    assert sync.followed_peer == second


def test_R2c_peer_that_wins_a_comparison_and_then_withholds_cannot_postpone_the_next() -> None:
    sync = start_comparison()
    respond(sync, 2, BLOCKS[:1], newest=1_000_000)
    assert poll(sync, 2 * COMPARISON_INTERVAL_MS - 1, delivered=1) == 2
    assert compare(sync, 2 * COMPARISON_INTERVAL_MS, delivered=1) == [3]


@pytest.mark.parametrize(("peers", "per_comparison"), [(1, 0), (4, 1), (7, 2), (31, MAX_COMPARED_PEERS)])
def test_R2c_comparisons_take_all_other_peers_in_turn(peers: int, per_comparison: int) -> None:
    sync = make_follower(*range(peers))
    assert poll(sync, 0) == 0
    rounds = [compare(sync, number * COMPARISON_INTERVAL_MS) for number in range(1, 11)]
    assert {len(compared) for compared in rounds} == {per_comparison}
    assert {peer for compared in rounds for peer in compared} == set(range(1, peers))


def test_R2c_overtaken_source_cannot_take_its_place_back_with_a_late_response() -> None:
    sync = start_comparison()
    respond(sync, 2, BLOCKS[:1])
    assert poll(sync, COMPARISON_INTERVAL_MS + 1, delivered=1) == 2
    respond(sync, 1, BLOCKS)
    assert sync.followed_peer == 2


def receive_until_next_request(
    sync: BlockSync, peer: int, rate: int, *, start_ms: int = 0, end_ms: int = 100_000, lag_ms: int = 100_000
) -> int | None:
    """Let a peer send `rate` bytes per second, and return the time of the next request up to `end_ms`, if any."""
    head_time_ms = at(start_ms).wall_ms - lag_ms
    for now_ms in range(start_ms + BUSY_CHECK_MS, end_ms + 1, BUSY_CHECK_MS):
        if rate:
            sync.on_bytes(peer, rate * BUSY_CHECK_MS // 1_000, head_time_ms, at(now_ms))
        if poll(sync, now_ms) >= 0 or compare(sync, now_ms):
            return now_ms
    return None


def start_request() -> BlockSync:
    """Return a full node's block sync that has asked validator 1 at time 0."""
    sync = make_follower(1, 2, 3)
    assert poll(sync, 0) == 1
    return sync


def make_large_response() -> list[FinalizedBlock]:
    headers = [GROUP.child(GROUP.root)]
    while len(headers) < LARGE_RESPONSE_BLOCKS:
        headers.append(GROUP.child(headers[-1]))
    last = headers.pop()
    finalization = GROUP.certify(VoteKind.FINALIZE, last.view, last.digest)
    return [*(FinalizedBlock(header, None, ()) for header in headers), FinalizedBlock(last, finalization, ())]


def test_R2c_request_is_not_repeated_while_its_response_can_still_be_arriving() -> None:
    assert receive_until_next_request(start_request(), 1, 2 * SOLE_SENDER_BYTES_PER_SECOND) == MAX_RESPONSE_MS


def test_R2c_trickle_of_bytes_hardly_postpones_the_comparison() -> None:
    assert receive_until_next_request(start_request(), 1, 8_000) == COMPARISON_INTERVAL_MS + BUSY_CHECK_MS


def test_R2c_first_source_that_sends_just_above_the_minimum_rate_is_soon_compared() -> None:
    assert receive_until_next_request(start_request(), 1, MIN_BYTES_PER_SECOND + 1_000) == 1_400


@pytest.mark.parametrize("lag_ms", [3_000, 100_000])
def test_R2c_node_with_a_slow_link_makes_one_copy_and_then_accepts_that_rate(lag_ms: int) -> None:
    sync = make_follower(*range(31))
    assert poll(sync, 0) == 0
    senders = [0]
    for now_ms in range(100, 30_000, 100):
        for peer in senders:
            sync.on_bytes(peer, 10_000 // len(senders), at(0).wall_ms - lag_ms, at(now_ms))
        assert poll(sync, now_ms) == -1
        senders += compare(sync, now_ms)
    assert senders == [0, 1]
    respond(sync, 0, make_large_response())
    assert receive_until_next_request(sync, poll(sync, 30_000), 100_000, start_ms=30_000, end_ms=60_000) is None


def test_R2c_slow_source_alone_cannot_lower_the_required_rate() -> None:
    sync = start_request()
    assert receive_until_next_request(sync, 1, 70_000) == 1_400
    respond(sync, 1, make_large_response())
    assert receive_until_next_request(sync, poll(sync, 1_400), 70_000, start_ms=1_400) == 2_800


def test_R2c_source_that_falls_silent_in_a_response_is_compared_after_one_interval() -> None:
    sync = start_request()
    assert receive_until_next_request(sync, 1, 1_000_000, end_ms=3_000) is None
    assert receive_until_next_request(sync, 1, 0, start_ms=3_000) == 3_000 + COMPARISON_INTERVAL_MS


def test_R2c_bytes_of_a_peer_that_was_not_asked_postpone_nothing() -> None:
    assert receive_until_next_request(start_request(), 2, 1_000_000) == COMPARISON_INTERVAL_MS


@pytest.mark.parametrize(("lag_ms", "expected_ms"), [(300, COMPARISON_INTERVAL_MS), (5_000, 5_000)])
def test_R2c_bytes_postpone_a_comparison_no_longer_than_the_node_was_behind(lag_ms: int, expected_ms: int) -> None:
    assert receive_until_next_request(start_request(), 1, 400_000, lag_ms=lag_ms) == expected_ms


@pytest.mark.parametrize(("rate", "expected_ms"), [(0, 2_000), (100_000, 2_100), (2_000_000, None)])
def test_R2c_after_a_large_response_the_next_peer_is_compared_only_if_much_slower(
    rate: int, expected_ms: int | None
) -> None:
    sync = start_request()
    assert receive_until_next_request(sync, 1, 3_000_000, end_ms=1_000) is None
    respond(sync, 1, make_large_response())
    assert poll(sync, 1_000) == 2
    assert receive_until_next_request(sync, 2, rate, start_ms=1_000, end_ms=3_000) == expected_ms


def test_R2c_copy_that_is_arriving_is_not_requested_again_when_the_source_disconnects() -> None:
    sync = start_comparison()
    assert receive_until_next_request(sync, 2, 400_000, start_ms=1_000, end_ms=3_000) is None
    sync.on_disconnected(1)
    assert receive_until_next_request(sync, 2, 400_000, start_ms=3_000, end_ms=5_000) is None
    respond(sync, 2, BLOCKS[:1])
    assert sync.followed_peer == 2


def test_R2c_source_that_a_large_response_has_overtaken_loses_its_next_turn() -> None:
    sync = make_follower(1, 2)
    assert poll(sync, 0) == 1
    assert compare(sync, 1_000) == [2]
    assert receive_until_next_request(sync, 2, 400_000, start_ms=1_000, end_ms=3_000) is None
    respond(sync, 2, make_large_response())
    assert poll(sync, 3_000) == 2


@pytest.mark.parametrize(("start_ms", "turns"), [(0, [3, 4, 1]), (RATE_MEMORY_MS, [2, 3, 4])])
def test_R2c_large_requests_skip_a_slower_peer_until_its_rate_is_forgotten(start_ms: int, turns: list[int]) -> None:
    peers = [1, 2, 3, 4]
    selector = SourceSelector()
    assert selector.choose(peers, now_ms=0) == 1
    for peer, rate in ((1, 400_000), (2, 200_000), (3, 350_000)):
        selector.record_rate(peer, rate, now_ms=0)
    for number, peer in enumerate(turns, start=1):
        selector.rotate_if_due(peers, start_ms + number * COMPARISON_INTERVAL_MS)
        assert selector.source == peer


def test_R2c_time_in_which_the_node_executes_a_large_response_does_not_count_against_its_source() -> None:
    sync = start_request()
    respond(sync, 1, make_large_response())
    assert poll(sync, 500) == 1
    assert receive_until_next_request(sync, 1, 0, start_ms=5_000) == 5_000 + COMPARISON_INTERVAL_MS


def test_fast_source_cannot_make_a_full_node_believe_that_it_is_behind_after_a_comparison() -> None:
    sync = start_comparison()
    respond(sync, 1, BLOCKS, newest=1_000)
    assert sync.is_behind(3)
    respond(sync, 2, BLOCKS, newest=3)
    assert not sync.is_behind(3)


def test_R2_full_node_pauses_requests_while_blocks_await_delivery() -> None:
    sync = make_follower(0)
    assert poll(sync, 0, delivered=3, finalized=9, blocked=0) == -1
    assert sync.get_timer(0) == MIN_BLOCKED_MS
    assert poll(sync, MIN_BLOCKED_MS, delivered=3, finalized=9, blocked=0) == 0


def test_full_node_timer_always_advances_after_a_poll() -> None:
    for peers in ((), (0,), (0, 1)):
        for blocked in (None, 0):
            sync = make_follower(*peers)
            now_ms = 0
            for _ in range(20):
                poll(sync, now_ms, finalized=0 if blocked is None else 4, blocked=blocked)
                compare(sync, now_ms)
                timer = sync.get_timer(blocked)
                if timer is None:
                    break
                assert timer > now_ms
                now_ms = timer


def test_I14_follower_switches_after_an_invalid_message_of_its_peer_but_not_of_another() -> None:
    sync = make_follower(0, 1)
    assert poll(sync, 0) == 0
    sync.on_faulty(1)
    assert sync.followed_peer == 0
    respond(sync, 0, BLOCKS)
    sync.on_faulty(0)
    assert poll(sync, MIN_REQUEST_INTERVAL_MS, delivered=3) == 1


def test_R2_executor_that_stops_being_idle_repeats_its_request_once() -> None:
    sync = make_follower(2)
    sync.idle_rollup = 7
    assert sync.poll(5, None, at(0), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS, idle_rollup=7))
    assert sync.poll(5, None, at(20), 5) is None
    sync.idle_rollup = 0
    assert sync.poll(5, None, at(40), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS))
    assert sync.poll(5, None, at(60), 5) is None
