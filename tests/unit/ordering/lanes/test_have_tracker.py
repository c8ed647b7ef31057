"""Leaders propose tips that a quorum has announced, and voters accept a weak quorum (L5, V6, P2)."""

from collections.abc import Iterable
from random import Random

import pytest

from sequencer.ordering.lanes.have_tracker import MAX_HAVES_PER_PEER, HaveTracker
from sequencer.ordering.lanes.lane import Lane
from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.host.peer_messages import HaveEntry
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import name_digest, tip
from tests.support.core.lanes import ROOT_CUT, SIGNERS, LanesHarness, have_entry
from tests.support.seeds import with_seeds

CHAIN = SIGNERS.chain(1, 12)
LIMITS = (4, 4, 4, 4)


def node_with_batches(count: int) -> LanesHarness:
    """Return validator 0 with the first batches of lane 1."""
    node = LanesHarness()
    for batch in CHAIN[:count]:
        node.push(batch)
    return node


def propose(node: LanesHarness, before: Tip = ROOT_CUT[1]) -> Tip:
    """Return the supported tip of lane 1 above `before`."""
    parent = (ROOT_CUT[0], before, *ROOT_CUT[2:])
    tip_of_lane = node.lanes.get_proposable_cut(parent, LIMITS, is_stable=False)[1]
    assert node.lanes.has_supported_tips_above(parent) == (tip_of_lane != before)
    return tip_of_lane


def test_L5_tip_held_by_a_quorum_is_proposed() -> None:
    assert propose(node_with_batches(2).have(1, have_entry(CHAIN[1])).have(2, have_entry(CHAIN[1]))) == tip(CHAIN[1])


def test_L5_tip_held_by_less_than_a_quorum_is_not_proposed() -> None:
    assert propose(node_with_batches(2).have(1, have_entry(CHAIN[1]))) == ROOT_CUT[1]


def test_L5_two_haves_from_one_peer_count_once() -> None:
    assert propose(node_with_batches(2).have(1, have_entry(CHAIN[1])).have(1, have_entry(CHAIN[0]))) == ROOT_CUT[1]


def test_L5_tip_that_the_leader_lacks_is_not_proposed() -> None:
    node = node_with_batches(1)
    for peer in (1, 2, 3):
        node.have(peer, have_entry(CHAIN[1]))
    assert propose(node) == ROOT_CUT[1]


def test_L5_earlier_haves_count_once_the_batches_arrive() -> None:
    node = node_with_batches(1).have(1, have_entry(CHAIN[2])).have(2, have_entry(CHAIN[2]))
    assert propose(node.push(CHAIN[1]).push(CHAIN[2])) == tip(CHAIN[2])


def test_L5_quorum_at_different_tips_supports_the_lower_one() -> None:
    assert propose(node_with_batches(4).have(1, have_entry(CHAIN[3])).have(2, have_entry(CHAIN[1]))) == tip(CHAIN[1])


def test_L5_have_for_another_fork_adds_no_support() -> None:
    fork = HaveEntry(1, 2, name_digest("fork"))
    assert propose(node_with_batches(2).have(1, fork).have(2, fork)) == ROOT_CUT[1]


def test_P2_supported_lane_advances_only_up_to_the_limit() -> None:
    assert propose(node_with_batches(9).have(1, have_entry(CHAIN[8])).have(2, have_entry(CHAIN[8]))) == tip(CHAIN[3])


def test_P2_parent_tip_above_the_local_chain_stays_unchanged() -> None:
    before = tip(CHAIN[7])
    assert (
        propose(node_with_batches(3).have(1, have_entry(CHAIN[2])).have(2, have_entry(CHAIN[2])), before=before)
        == before
    )


def test_L5_haves_above_the_floor_survive_finalization() -> None:
    node = node_with_batches(4).have(1, have_entry(CHAIN[3])).have(2, have_entry(CHAIN[1])).finalize(1, tip(CHAIN[1]))
    assert propose(node, before=tip(CHAIN[1])) == tip(CHAIN[1])
    assert propose(node.have(3, have_entry(CHAIN[3])), before=tip(CHAIN[1])) == tip(CHAIN[3])


def test_L5_floor_above_the_local_chain_leaves_nothing_to_propose() -> None:
    node = node_with_batches(2).have(1, have_entry(CHAIN[1])).have(2, have_entry(CHAIN[1])).finalize(1, tip(CHAIN[6]))
    assert propose(node, before=tip(CHAIN[6])) == tip(CHAIN[6])


def test_V6_locally_held_chain_is_available() -> None:
    assert node_with_batches(3).lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1])


def test_V6_held_tip_above_a_gap_is_not_available() -> None:
    node = LanesHarness().fetch(tip(CHAIN[2])).respond(1, CHAIN[2])
    assert not node.lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1])


@pytest.mark.parametrize(("peers", "is_available"), [((1,), False), ((1, 2), True), ((2, 3), True)])
def test_V6_tip_announced_by_a_weak_quorum_of_peers_is_available(peers: tuple[int, ...], is_available: bool) -> None:
    node = LanesHarness()
    for peer in peers:
        node.have(peer, have_entry(CHAIN[2]))
    assert node.lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1]) is is_available


def test_V6_have_for_a_descendant_does_not_count_without_the_linking_batches() -> None:
    node = LanesHarness().have(2, have_entry(CHAIN[3])).have(3, have_entry(CHAIN[3]))
    assert not node.lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1])


def test_V6_have_for_another_digest_does_not_count() -> None:
    fork = HaveEntry(1, 3, name_digest("fork"))
    node = LanesHarness().have(2, fork).have(3, fork)
    assert not node.lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1])


def test_L5_I11_have_flood_evicts_only_the_senders_own_tips() -> None:
    node = LanesHarness().have(2, have_entry(CHAIN[2]))
    node.have(1, have_entry(CHAIN[2]))
    for position in range(4, 12):
        node.have(1, HaveEntry(1, position, name_digest(str(position))))
    assert not node.lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1])
    assert node.have(3, have_entry(CHAIN[2])).lanes.is_available(1, tip(CHAIN[2]), ROOT_CUT[1])


def test_P2_parent_below_the_floor_is_not_advanced_to_a_finalized_position() -> None:
    """After a restart, a leader may extend a parent that is older than its executed head."""
    node = node_with_batches(8).finalize(1, tip(CHAIN[5]))
    for peer in (1, 2):
        node.have(peer, have_entry(CHAIN[7]))
    assert propose(node) == ROOT_CUT[1]
    assert propose(node, before=tip(CHAIN[5])) == tip(CHAIN[7])


@pytest.mark.parametrize(("peers", "expected"), [((1,), False), ((1, 1), False), ((1, 2), True)])
def test_P4_batches_that_the_leader_lacks_count_only_with_a_weak_quorum(peers: tuple[int, ...], expected: bool) -> None:
    node = LanesHarness()
    for peer in peers:
        node.have(peer, have_entry(CHAIN[2]))
    assert node.lanes.has_weakly_held_batches_above(ROOT_CUT) is expected
    assert not node.lanes.has_weakly_held_batches_above((ROOT_CUT[0], tip(CHAIN[2]), *ROOT_CUT[2:]))


@pytest.mark.parametrize(("peers", "expected"), [((), False), ((2,), True)])
def test_P4_leader_counts_itself_towards_the_weak_quorum(peers: tuple[int, ...], expected: bool) -> None:
    node = node_with_batches(1)
    for peer in peers:
        node.have(peer, have_entry(CHAIN[0]))
    assert node.lanes.has_weakly_held_batches_above(ROOT_CUT) is expected
    assert not node.lanes.has_weakly_held_batches_above((ROOT_CUT[0], tip(CHAIN[0]), *ROOT_CUT[2:]))


def test_L5_only_the_haves_that_complete_a_quorum_or_a_weak_quorum_are_reported() -> None:
    lane = Lane(ROOT_CUT[1])
    lane.restore(CHAIN[:1], {})
    tracker = HaveTracker(make_weighted_committee([1] * 100), lane, own_index=0)
    assert [peer for peer in range(1, 100) if tracker.record(peer, tip(CHAIN[0]))] == [33, 66]
    assert [peer for peer in range(1, 100) if tracker.record(peer, tip(CHAIN[1]))] == [34]


def make_weighted_committee(powers: list[int]) -> Committee:
    return Committee(0, tuple(Validator("", bytes(32), power) for power in powers), bytes(32))


@with_seeds(8, default=4)
def test_L5_tracker_agrees_with_a_recount_and_reports_every_change(seed: int) -> None:
    rng = Random(seed)
    lane = Lane(ROOT_CUT[1])
    committee = make_weighted_committee([rng.randint(1, 4) for _ in range(7)])
    tracker = HaveTracker(committee, lane, own_index=0)
    announced: dict[int, list[Tip]] = {peer: [] for peer in range(1, 7)}
    tips = [*map(tip, CHAIN), *(Tip(position, name_digest("fork")) for position in range(1, 13, 3))]

    def find(wanted: Iterable[Tip]) -> set[int]:
        return {peer for each in wanted for peer in announced if each in announced[peer]}

    def recount() -> tuple[int, list[bool], set[Tip]]:
        chain = [tip(batch) for batch in CHAIN[lane.floor.position : lane.top.position]]
        supported = [each.position for at, each in enumerate(chain) if committee.is_quorum({0} | find(chain[at:]))]
        above = [find(each for each in tips if each.position > low) for low in range(13)]
        held = [committee.is_weak_quorum(above[low] | ({0} if lane.top.position > low else set())) for low in range(13)]
        available = {each for each in tips if each not in chain and committee.is_weak_quorum(find([each]))}
        return max(supported, default=lane.floor.position), held, available

    while lane.floor.position < 9:
        before = recount()
        floor = lane.floor.position
        if rng.random() < 0.02:
            lane.advance_floor(tip(CHAIN[floor]))
            tracker.prune(floor + 1)
            assert tracker.holders == find(tips)
            announced = {peer: [each for each in old if each.position > floor + 1] for peer, old in announced.items()}
        elif rng.random() < 0.04 and lane.top.position < 12:
            lane.store(CHAIN[lane.top.position])
            lane.extend()
        else:
            peer = rng.randint(1, 6)
            new = rng.choice([each for each in tips if floor < each.position < floor + 7])
            if new not in announced[peer]:
                announced[peer] = [*announced[peer], new][-MAX_HAVES_PER_PEER:]
            if not tracker.record(peer, new):
                after = recount()
                assert (after[0], after[1][floor:], after[2] - before[2]) == (before[0], before[1][floor:], set())
        if rng.random() < 0.5:  # A query refreshes the tracker, which must also work without one.
            held = [tracker.is_weakly_held_above(low) for low in range(13)]
            available = {each for each in tips if not lane.is_on_chain(*each) and tracker.is_weakly_held(each)}
            assert (tracker.get_supported_position(), held, available) == recount()
