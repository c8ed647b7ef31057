"""Optimistic tips, which a leader proposes before a quorum has announced them, and lane penalties (P2, L8)."""

import pytest

from sequencer.ordering.lanes.reputation import (
    COMPLAINT_WINDOW_BLOCKS,
    MAX_PENALTY_BLOCKS,
    MIN_PENALTY_BLOCKS,
    LaneReputation,
)
from sequencer.protocol.host.peer_messages import Have
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import tip
from tests.support.core.lanes import NO_FLOORS, ROOT_CUT, SIGNERS, LanesHarness, have_entry

CHAIN = SIGNERS.chain(1, 12)
LIMITS = (4, 4, 4, 4)


def node_with_batches(count: int) -> LanesHarness:
    """Return validator 0 with the first `count` batches of lane 1 and no HAVEs from peers."""
    node = LanesHarness()
    for batch in CHAIN[:count]:
        node.push(batch)
    return node


def propose(node: LanesHarness, is_stable: bool = True) -> Tip:
    """Return the tip of lane 1 that the node would propose."""
    return node.lanes.get_proposable_cut(ROOT_CUT, LIMITS, is_stable)[1]


def finalize_empty_blocks(node: LanesHarness, blocks: int) -> LanesHarness:
    for _ in range(blocks):
        node.finalize(2, ROOT_CUT[2])
    return node


def complain(node: LanesHarness, *peers: int) -> LanesHarness:
    """Make `peers` report that lane 1 delayed their votes."""
    for peer in peers:
        node.receive_have(peer, Have((), NO_FLOORS, (1,)))
    return node


def test_P2_tip_of_a_trusted_lane_is_proposed_as_soon_as_it_is_held() -> None:
    assert propose(node_with_batches(2)) == tip(CHAIN[1])


def test_P2_only_supported_tips_are_proposed_while_views_fail() -> None:
    node = node_with_batches(2)
    assert propose(node, is_stable=False) == ROOT_CUT[1]
    node.have(1, have_entry(CHAIN[0])).have(2, have_entry(CHAIN[0]))
    assert propose(node, is_stable=False) == tip(CHAIN[0])


def test_P2_optimistic_tip_respects_the_lane_limit() -> None:
    node = node_with_batches(9)
    cuts = [node.lanes.get_proposable_cut(ROOT_CUT, (4, limit, 4, 4), True) for limit in (4, 1)]
    assert [cut[1] for cut in cuts] == [tip(CHAIN[3]), tip(CHAIN[0])]


@pytest.mark.parametrize(("peers", "is_penalized"), [((2,), False), ((2, 2), False), ((2, 3), True)])
def test_L8_lane_is_penalized_only_on_a_weak_quorum_of_complaints(peers: tuple[int, ...], is_penalized: bool) -> None:
    assert propose(complain(node_with_batches(2), *peers)) == (ROOT_CUT[1] if is_penalized else tip(CHAIN[1]))


def test_L8_expired_complaints_do_not_count() -> None:
    node = finalize_empty_blocks(complain(node_with_batches(2), 2), COMPLAINT_WINDOW_BLOCKS)
    assert propose(complain(node, 3)) == tip(CHAIN[1])


def test_L8_locally_late_lane_is_penalized_and_reported_in_one_have() -> None:
    node = node_with_batches(2)
    node.advance_to(1_000)
    node.lanes.report_late(1)
    reported = [have.late for have in node.advance_to(2_000).haves]
    assert (propose(node), reported, node.advance_to(3_000).haves) == (ROOT_CUT[1], [(1,)], [])


def test_L8_supported_tip_of_a_penalized_lane_is_proposed() -> None:
    node = complain(node_with_batches(2), 2, 3).have(1, have_entry(CHAIN[1])).have(2, have_entry(CHAIN[1]))
    assert propose(node) == tip(CHAIN[1])


def test_L8_lane_is_trusted_again_when_its_penalty_ends() -> None:
    node = finalize_empty_blocks(complain(node_with_batches(2), 2, 3), MIN_PENALTY_BLOCKS - 1)
    before = propose(node)
    assert (before, propose(finalize_empty_blocks(node, 1))) == (ROOT_CUT[1], tip(CHAIN[1]))


def pass_blocks(reputation: LaneReputation, blocks: int) -> int:
    """Finalize `blocks` blocks and return for how many of them lane 1 was penalized."""
    penalized = 0
    for _ in range(blocks):
        penalized += not reputation.is_trusted(1)
        reputation.on_block()
    return penalized


def test_L8_repeated_offences_double_the_penalty_up_to_a_cap() -> None:
    reputation = LaneReputation(SIGNERS.committee)
    lengths = []
    for _ in range(8):
        reputation.on_late(1)
        length = 0
        while not reputation.is_trusted(1):
            length += pass_blocks(reputation, 1)
        lengths.append(length)
    assert lengths == [64, 128, 256, 512, 1_024, 2_048, 4_096, MAX_PENALTY_BLOCKS]


def test_L8_offence_during_a_penalty_has_no_effect() -> None:
    reputation = LaneReputation(SIGNERS.committee)
    for _ in range(5):
        reputation.on_late(1)
    assert (pass_blocks(reputation, 1_000), reputation.penalties) == (64, 1)


def test_L8_penalty_halves_for_each_period_without_an_offence() -> None:
    reputation = LaneReputation(SIGNERS.committee)
    reputation.on_late(1)
    pass_blocks(reputation, 64)
    reputation.on_late(1)
    pass_blocks(reputation, 128 + 128)
    reputation.on_late(1)
    again = pass_blocks(reputation, 1_000)
    reputation.on_late(1)
    assert (again, pass_blocks(reputation, 1_000)) == (128, 64)


def test_X5_L8b_forked_lane_is_not_proposed_even_if_supported() -> None:
    node = node_with_batches(1).push(SIGNERS.chain(1, 1, "fork")[0])
    node.have(1, have_entry(CHAIN[0])).have(2, have_entry(CHAIN[0]))
    assert propose(finalize_empty_blocks(node, 100)) == ROOT_CUT[1]
