"""What peers can make the lanes keep and ask is bounded, and `get_bounds` says how near that is. # I11 L3 L6"""

from __future__ import annotations

import pytest

from sequencer.lanes import state
from sequencer.lanes.batch_fetcher import MAX_BATCH_FETCHES, MAX_REQUESTS_PER_PEER, BatchFetcher
from sequencer.lanes.lane import MAX_FORK_BATCHES, MAX_REORDER_BATCHES
from sequencer.types.parameters import BATCH_OVERHEAD_BYTES
from sequencer.types.peer_messages import HaveEntry
from sequencer.types.primitives import Tip
from tests.support.committee import PARAMETERS, at, name_digest, tip
from tests.support.lanes import SIGNERS, LanesHarness, have_entry

CHAIN = SIGNERS.chain(1, 90)


def test_I11_pushed_batches_fill_the_window_of_their_lane() -> None:
    """W_LANE + W_SLACK batches and four early ones, and nothing of what follows."""
    holder = LanesHarness()
    for batch in CHAIN:
        holder.push(batch)
    fork = SIGNERS.chain(2, 80, "gap")
    for batch in fork[1:]:
        holder.push(batch)
    bounds = holder.lanes.get_bounds(0)
    window = PARAMETERS.lane_window + PARAMETERS.lane_window_slack
    assert (bounds["lane_chain"], bounds["lane_reorder_buffer"]) == (
        (window, window),
        (MAX_REORDER_BATCHES, MAX_REORDER_BATCHES),
    )


def make_tight_holder(monkeypatch: pytest.MonkeyPatch, batches: int) -> LanesHarness:
    """Return validator 0 with memory for so many small batches per lane beside the room for the largest."""
    size = len(CHAIN[0].payload) + BATCH_OVERHEAD_BYTES + 1
    monkeypatch.setattr(state, "MAX_LANES_MEMORY_BYTES", 4 * (batches * size + PARAMETERS.max_batch_bytes))
    return LanesHarness()


def test_L3_early_batches_leave_room_for_the_one_they_wait_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """LANE_MEM holds two of them beside the largest batch; when the gap closes all of them stand on the chain."""
    holder = make_tight_holder(monkeypatch, 2)
    for batch in CHAIN[1:5]:
        holder.push(batch)
    assert (holder.lanes.get_bounds(0)["lane_reorder_buffer"][0], holder.lanes.counters.batches_over_budget) == (2, 2)
    assert holder.push(CHAIN[0]).announced_position() == 3


def test_L3_batch_beyond_the_share_of_memory_comes_again_after_delivery(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is refused while the lane's share is full of undelivered ones."""
    monkeypatch.setattr(state, "MAX_LANES_MEMORY_BYTES", 4 * 3 * (len(CHAIN[0].payload) + BATCH_OVERHEAD_BYTES))
    holder = LanesHarness()
    for batch in CHAIN[:4]:
        holder.push(batch)
    seen, bound = holder.lanes.get_bounds(0)["lane_pushed_bytes"]
    assert (seen, holder.announced_position(), holder.lanes.counters.batches_over_budget) == (bound, 3, 1)
    holder.finalize(1, tip(CHAIN[0]))
    cut = tuple(tip(CHAIN[0]) if lane == 1 else Tip(0, bytes(32)) for lane in range(4))
    holder.lanes.on_delivered(cut)
    assert holder.push(CHAIN[3]).announced_position() == 4


def test_L6_one_peer_is_asked_at_most_so_much_at_once() -> None:
    """The rest waits T_FETCH; progress on one makes room."""
    fetch = BatchFetcher(250)
    for number in range(MAX_BATCH_FETCHES + 5):
        fetch.request(1, Tip(1, name_digest(str(number))), 0, (2,), 0)
    sends = fetch.poll(lambda lane, wanted, floor: wanted, 0)
    assert ([send.peer for send in sends], fetch.rejected) == ([2] * MAX_REQUESTS_PER_PEER, 5)
    assert (fetch.count_requests(1)[2], fetch.postponed) == (
        MAX_REQUESTS_PER_PEER,
        MAX_BATCH_FETCHES - MAX_REQUESTS_PER_PEER,
    )


def test_I11_words_of_a_peer_and_forks_stay_within_their_bounds() -> None:
    """A thousand HAVEs and fetched forks push out their own kind."""
    holder = LanesHarness()
    for number in range(1, 200):
        holder.have(2, HaveEntry(3, number, name_digest(str(number))))
    for number in range(MAX_FORK_BATCHES + 10):
        far = SIGNERS.batch(1, 7, name_digest(str(number)))
        holder.fetch(tip(far)).respond(1, far).exhaust_fetches()
    bounds = holder.have(3, have_entry(CHAIN[0])).lanes.get_bounds(holder.now_ms)
    assert bounds["lane_forks"] == (MAX_FORK_BATCHES, MAX_FORK_BATCHES)
    assert bounds["haves_per_peer"][0] == bounds["haves_per_peer"][1]
    assert all(seen <= bound for seen, bound in bounds.values()), bounds


@pytest.mark.parametrize(("final", "expected"), [(0, (90, 90)), (4, (86, 86)), (30, (60, 80))])
def test_I11_chain_from_the_store_is_within_a_bound_that_falls_with_finality(
    final: int, expected: tuple[int, int]
) -> None:
    """Who has lost a block starts below batches that it has vouched for, however many they are. # L4 R1"""
    holder = LanesHarness()
    holder.lanes.restore(CHAIN, ())
    if final:
        holder.finalize(1, tip(CHAIN[final - 1]))
    assert holder.lanes.get_bounds(0)["lane_chain"] == expected


def test_I11_chain_from_the_store_excuses_no_other_lane() -> None:
    """The control: a shorter chain that nothing accounts for is above its bound."""
    holder = LanesHarness()
    holder.lanes.restore(CHAIN, ())
    holder.lanes.add_verified(SIGNERS.chain(2, 81), at(0))
    assert holder.lanes.get_bounds(0)["lane_chain"] == (81, 80)
