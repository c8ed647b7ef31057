"""Validation of pushed batches, and their announcement in HAVE messages (L3, L4)."""

from dataclasses import replace

import pytest

from sequencer.ordering.lanes.lane import MAX_FORK_BATCHES, MAX_REORDER_BATCHES
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import Broadcast, PersistBatch
from sequencer.protocol.host.peer_messages import Have
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import INVALID_SIGNATURE, PARAMETERS, name_digest, tip
from tests.support.core.lanes import HAVE_MS, SIGNERS, LanesHarness, have_entry

CHAIN = SIGNERS.chain(1, 90)
WINDOW = PARAMETERS.lane_window + PARAMETERS.lane_window_slack


def test_L4_batch_is_persisted_before_the_have() -> None:
    effects = LanesHarness().push(CHAIN[0]).effects
    kinds = [type(e.message) if isinstance(e, Broadcast) else type(e) for e in effects]
    assert kinds == [PersistBatch, Have]


@pytest.mark.parametrize(
    ("batch", "peer", "check"),
    [
        pytest.param(CHAIN[0], 2, "batch.lane", id="not the owner"),
        pytest.param(replace(CHAIN[0], header=replace(CHAIN[0].header, epoch=1)), 1, "batch.epoch", id="epoch"),
        pytest.param(replace(CHAIN[0], signature=INVALID_SIGNATURE), 1, "batch.signature", id="signature"),
        pytest.param(replace(CHAIN[0], payload=b"\x90"), 1, "batch.payload", id="payload"),
        pytest.param(
            replace(CHAIN[0], header=replace(CHAIN[0].header, item_count=2)), 1, "batch.signature", id="header changed"
        ),
        pytest.param(SIGNERS.batch(1, 1, items=[bytes(65_000)] * 5), 1, "batch.payload", id="too large"),
    ],
)
def test_L3_invalid_batch_raises_peer_error_and_is_not_stored(batch: Batch, peer: int, check: str) -> None:
    node = LanesHarness()
    with pytest.raises(PeerError) as caught:
        node.push(batch, peer)
    assert caught.value.check == check
    assert (node.step().effects, node.announced()) == ([], None)


@pytest.mark.parametrize(
    ("floor", "position", "is_in_window"), [(0, WINDOW, True), (0, WINDOW + 1, False), (5, 5, False)]
)
def test_L3_batch_outside_the_window_is_dropped_and_counted(floor: int, position: int, is_in_window: bool) -> None:
    node = LanesHarness()
    if floor:
        node.finalize(1, tip(CHAIN[floor - 1]))
    node.push(CHAIN[position - 1])
    assert node.lanes.counters.batches_out_of_window == (0 if is_in_window else 1)


def test_L3_duplicate_batch_is_stored_once() -> None:
    node = LanesHarness().push(CHAIN[0])
    assert node.push(CHAIN[0]).persisted == []


def test_L3_X5_second_digest_for_a_position_is_not_stored() -> None:
    node = LanesHarness().push(CHAIN[0])
    node.push(SIGNERS.batch(1, 1, items=(b"fork",)))
    assert (node.persisted, node.announced(), node.lanes.counters.batches_rejected) == (
        [],
        have_entry(CHAIN[0]),
        1,
    )


def test_L4_batch_above_a_gap_is_neither_persisted_nor_announced() -> None:
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[2])
    assert (node.persisted, node.announced()) == ([], have_entry(CHAIN[0]))


def test_L3b_full_reorder_buffer_rejects_batches() -> None:
    node = LanesHarness()
    for batch in CHAIN[1 : MAX_REORDER_BATCHES + 3]:
        node.push(batch)
    assert node.lanes.counters.batches_rejected == 2


def test_L3b_buffered_batch_is_announced_when_its_parent_is_fetched() -> None:
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[2])
    node.fetch(tip(CHAIN[1]), floor=tip(CHAIN[0])).respond(1, CHAIN[1])
    assert node.announced() == have_entry(CHAIN[2])


def test_L3b_buffered_batch_is_announced_when_its_parent_is_finalized() -> None:
    node = LanesHarness().push(CHAIN[2]).finalize(1, tip(CHAIN[1]))
    assert node.announced() == have_entry(CHAIN[2])


def test_L4b_second_have_waits_for_the_have_interval() -> None:
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[1])
    assert (node.haves, node.lanes.get_timer()) == ([], HAVE_MS)


def test_L4b_delayed_have_names_only_the_newest_tip() -> None:
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[1]).push(CHAIN[2]).advance_to(HAVE_MS)
    assert [have.entries for have in node.haves] == [(have_entry(CHAIN[2]),)]


def test_L4_full_node_sends_no_have() -> None:
    node = LanesHarness(index=None).push(CHAIN[0])
    assert (node.haves, node.lanes.make_full_have().entries) == ([], ())


def test_L4_restored_batches_are_announced_again() -> None:
    node = LanesHarness()
    node.lanes.restore([CHAIN[2], CHAIN[0], CHAIN[1]])
    assert node.announced() == have_entry(CHAIN[2])


def test_L4_restored_batch_above_a_gap_is_not_announced() -> None:
    node = LanesHarness()
    node.lanes.restore([CHAIN[0], CHAIN[2]])
    assert node.announced() == have_entry(CHAIN[0])


def test_L4_long_restored_chain_is_not_evicted_as_forks() -> None:
    chain = SIGNERS.chain(2, MAX_FORK_BATCHES + 50)
    node = LanesHarness()
    node.lanes.restore(chain)
    assert node.lanes.get_chain(2, tip(chain[-1]), 0) == chain


def test_L4_finalization_retains_the_batches_above_the_floor() -> None:
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[1]).push(CHAIN[2]).finalize(1, tip(CHAIN[1]))
    assert node.announced() == have_entry(CHAIN[2])


def test_O2_finalizing_a_fork_retains_the_batches_above_its_position() -> None:
    fork = SIGNERS.batch(1, 1, items=(b"fork",))
    node = LanesHarness().push(CHAIN[0]).push(CHAIN[1]).finalize(1, tip(fork))
    assert (node.announced(), node.push(CHAIN[2]).announced()) == (have_entry(CHAIN[1]), have_entry(CHAIN[2]))


def test_O2_lane_continues_from_a_finalized_tip_that_the_node_lacks() -> None:
    node = LanesHarness().push(CHAIN[0]).finalize(1, tip(CHAIN[9])).push(CHAIN[10])
    assert node.announced() == have_entry(CHAIN[10])


def test_L7_delivered_batches_remain_available_for_fetches() -> None:
    node = LanesHarness().push(CHAIN[0]).finalize(1, tip(CHAIN[0]))
    node.lanes.on_delivered((Tip(0, bytes(32)), tip(CHAIN[0]), Tip(0, bytes(32)), Tip(0, bytes(32))))
    assert node.lanes.get_chain(1, tip(CHAIN[0]), 0) == [CHAIN[0]]


def test_I11_forks_above_the_floor_are_bounded() -> None:
    node = LanesHarness()
    forks = [SIGNERS.batch(1, 2, name_digest(str(n)), (b"%d" % n,)) for n in range(MAX_FORK_BATCHES + 20)]
    for fork in forks:
        node.fetch(tip(fork)).respond(1, fork).exhaust_fetches()
    held = [fork for fork in forks if node.lanes.is_available(1, tip(fork), Tip(1, name_digest("floor")))]
    assert len(held) == MAX_FORK_BATCHES


@pytest.mark.parametrize("delivered", [(), (0,) * 3, (0,) * 5])
def test_L4_have_with_the_wrong_lane_count_raises_peer_error(delivered: tuple[int, ...]) -> None:
    with pytest.raises(PeerError) as caught:
        LanesHarness().have(1, delivered=delivered)
    assert caught.value.check == "have.delivered"


def test_L4_have_for_an_unknown_lane_raises_peer_error() -> None:
    with pytest.raises(PeerError) as caught:
        LanesHarness().have(1, have_entry(replace(CHAIN[0], header=replace(CHAIN[0].header, lane=4))))
    assert caught.value.check == "have.lane"
