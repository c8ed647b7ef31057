"""Peers cannot make the lanes store or request unbounded amounts of data (I11, L3, L6)."""

import pytest

from sequencer.ordering.lanes import state
from sequencer.ordering.lanes.batch_fetcher import MAX_BATCH_FETCHES, MAX_REQUESTS_PER_PEER, BatchFetcher
from sequencer.ordering.lanes.lane import MAX_FORK_BATCHES, MAX_REORDER_BATCHES
from sequencer.protocol.host.peer_messages import HaveEntry
from sequencer.protocol.parameters import BATCH_OVERHEAD_BYTES
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import PARAMETERS, at, name_digest, tip
from tests.support.core.lanes import SIGNERS, LanesHarness, have_entry

CHAIN = SIGNERS.chain(1, 90)


def test_I11_pushed_batches_stop_at_the_window_and_reorder_buffer_bounds() -> None:
    node = LanesHarness()
    for batch in CHAIN:
        node.push(batch)
    fork = SIGNERS.chain(2, 80, "gap")
    for batch in fork[1:]:
        node.push(batch)
    bounds = node.lanes.get_bounds(0)
    window = PARAMETERS.lane_window + PARAMETERS.lane_window_slack
    assert (bounds["lane_chain"], bounds["lane_reorder_buffer"]) == (
        (window, window),
        (MAX_REORDER_BATCHES, MAX_REORDER_BATCHES),
    )


def make_low_memory_node(monkeypatch: pytest.MonkeyPatch, batches: int) -> LanesHarness:
    """Return a node whose budget per lane fits `batches` small batches and one of maximum size."""
    size = len(CHAIN[0].payload) + BATCH_OVERHEAD_BYTES + 1
    monkeypatch.setattr(state, "MAX_LANES_MEMORY_BYTES", 4 * (batches * size + PARAMETERS.max_batch_bytes))
    return LanesHarness()


def test_L3b_buffered_batches_leave_capacity_for_their_missing_parent(monkeypatch: pytest.MonkeyPatch) -> None:
    node = make_low_memory_node(monkeypatch, 2)
    for batch in CHAIN[1:5]:
        node.push(batch)
    assert (node.lanes.get_bounds(0)["lane_reorder_buffer"][0], node.lanes.counters.batches_over_budget) == (2, 2)
    assert node.push(CHAIN[0]).announced_position() == 3


def test_L3_batch_over_the_memory_budget_is_accepted_after_a_delivery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "MAX_LANES_MEMORY_BYTES", 4 * 3 * (len(CHAIN[0].payload) + BATCH_OVERHEAD_BYTES))
    node = LanesHarness()
    for batch in CHAIN[:4]:
        node.push(batch)
    seen, bound = node.lanes.get_bounds(0)["lane_pushed_bytes"]
    assert (seen, node.announced_position(), node.lanes.counters.batches_over_budget) == (bound, 3, 1)
    node.finalize(1, tip(CHAIN[0]))
    cut = tuple(tip(CHAIN[0]) if lane == 1 else Tip(0, bytes(32)) for lane in range(4))
    node.lanes.on_delivered(cut)
    assert node.push(CHAIN[3]).announced_position() == 4


def test_L6b_requests_beyond_the_per_peer_limit_are_postponed() -> None:
    fetcher = BatchFetcher(250)
    for number in range(MAX_BATCH_FETCHES + 5):
        fetcher.request(1, Tip(1, name_digest(str(number))), 0, (2,), 0)
    sends = fetcher.poll(lambda lane, missing, floor: missing, 0)
    assert ([send.peer for send in sends], fetcher.rejected) == ([2] * MAX_REQUESTS_PER_PEER, 5)
    assert (fetcher.count_requests(1)[2], fetcher.postponed) == (
        MAX_REQUESTS_PER_PEER,
        MAX_BATCH_FETCHES - MAX_REQUESTS_PER_PEER,
    )


def test_I11_floods_of_haves_and_forks_stay_within_their_bounds() -> None:
    node = LanesHarness()
    for number in range(1, 200):
        node.have(2, HaveEntry(3, number, name_digest(str(number))))
    for number in range(MAX_FORK_BATCHES + 10):
        far = SIGNERS.batch(1, 7, name_digest(str(number)))
        node.fetch(tip(far)).respond(1, far).exhaust_fetches()
    bounds = node.have(3, have_entry(CHAIN[0])).lanes.get_bounds(node.now_ms)
    assert bounds["lane_forks"] == (MAX_FORK_BATCHES, MAX_FORK_BATCHES)
    assert bounds["haves_per_peer"][0] == bounds["haves_per_peer"][1]
    assert all(seen <= bound for seen, bound in bounds.values()), bounds


@pytest.mark.parametrize(("final", "expected"), [(0, (90, 90)), (4, (86, 86)), (30, (60, 80))])
def test_I11_L4_R1_bound_on_a_restored_chain_shrinks_as_it_is_finalized(final: int, expected: tuple[int, int]) -> None:
    node = LanesHarness()
    node.lanes.restore(CHAIN, ())
    if final:
        node.finalize(1, tip(CHAIN[final - 1]))
    assert node.lanes.get_bounds(0)["lane_chain"] == expected


def test_I11_restored_chain_does_not_raise_the_bound_of_other_lanes() -> None:
    node = LanesHarness()
    node.lanes.restore(CHAIN, ())
    node.lanes.add_verified(SIGNERS.chain(2, 81), at(0))
    assert node.lanes.get_bounds(0)["lane_chain"] == (81, 80)
