"""How long a view lasts."""

from __future__ import annotations

import pytest

from sequencer.consensus.timeouts import DECAY_FINALIZATIONS, TimeoutBackoff, ViewClock, compute_view_timeout
from sequencer.types.committee import Committee, Validator
from sequencer.types.parameters import Parameters
from tests.support.consensus import (
    COMMITTEE,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    PARAMETERS,
    ROOT,
    ZERO,
    at,
    certify,
    leader_of,
    make_header,
    make_non_leader,
    propose,
)

BASE = PARAMETERS.view_timeout_base_ms
SLOW_MS = 10 * BASE
"""From a proposal's arrival to its finalization, where T_BASE is much too short."""


@pytest.mark.parametrize(
    ("view", "expected"), [(1, BASE), (2, BASE), (4, BASE), (5, BASE * 3 // 2), (7, BASE * 9 // 4)]
)
def test_T1_view_time_grows_only_after_a_whole_row_of_failures(view: int, expected: int) -> None:
    """With F' = 1 two leaders must fail, beyond the two views of normal running, before T grows by half."""
    assert compute_view_timeout(view, 0, COMMITTEE, PARAMETERS) == expected


def test_T1_view_time_is_capped() -> None:
    """However many views failed."""
    assert compute_view_timeout(10**9, 0, COMMITTEE, PARAMETERS) == PARAMETERS.max_view_timeout_ms


def test_T6_finalization_resets_the_view_time() -> None:
    """Beyond patience only the distance to the finalized view counts."""
    assert compute_view_timeout(102, 100, COMMITTEE, PARAMETERS) == BASE


def test_T1_committee_whose_faulty_leaders_can_follow_each_other_waits_longer_to_grow() -> None:
    """F' is measured on the schedule: many small validators within F lead in a row."""
    powers = [6, *[1] * 6]
    committee = Committee(
        0, tuple(Validator(f"v{i}", bytes([i]) * 32, power) for i, power in enumerate(powers)), bytes(32)
    )
    assert committee.max_faulty_leader_run >= 2
    assert compute_view_timeout(5, 0, committee, Parameters()) == BASE


@pytest.mark.parametrize(("work_since_ms", "start_ms"), [(None, 500), (0, 0), (480, 480), (700, 500)])
def test_T2_T3_late_work_leaves_the_leader_its_time(work_since_ms: int | None, start_ms: int) -> None:
    """From the first work, at the latest from the idle time on: 3 T for a proposal, 5 T for a certificate."""
    clock = ViewClock(entered_ms=0, timeout_ms=100, idle_ms=500, work_since_ms=work_since_ms)
    assert clock.compute_deadline(is_proposed=False) == start_ms + 300
    assert clock.compute_deadline(is_proposed=True) == start_ms + 500


def test_T6_needed_patience_is_kept() -> None:
    """The next block does not pay again for learning how slow the network is."""
    patience = TimeoutBackoff()
    patience.on_finalized(2, SLOW_MS, COMMITTEE, PARAMETERS)
    assert (
        compute_view_timeout(3, 2, COMMITTEE, PARAMETERS, patience.exponent) == PARAMETERS.view_timeout_base_ms * 3 // 2
    )


def test_T6_one_dead_leader_teaches_nothing() -> None:
    """Its view is given up once per round; nobody is slow."""
    patience = TimeoutBackoff()
    for _ in range(10):
        patience.on_finalized(1, SLOW_MS, COMMITTEE, PARAMETERS)
    assert patience.exponent == 0


def test_T6_patience_is_given_back_after_calm() -> None:
    """A network that has become quick again is trusted again."""
    patience = TimeoutBackoff()
    patience.on_finalized(2, SLOW_MS, COMMITTEE, PARAMETERS)
    for _ in range(DECAY_FINALIZATIONS):
        patience.on_finalized(0, SLOW_MS, COMMITTEE, PARAMETERS)
    assert patience.exponent == 0


def test_T6_patience_falls_to_what_the_newest_blocks_needed() -> None:
    """While one was away a liar made every block slow; one quick block could be its lie, F'+1 cannot."""
    patience = TimeoutBackoff()
    for _ in range(16):
        patience.on_finalized(2, 60_000 * BASE, COMMITTEE, PARAMETERS)
    patience.on_finalized(0, BASE, COMMITTEE, PARAMETERS)
    assert patience.exponent == 16
    patience.on_finalized(0, 4 * BASE, COMMITTEE, PARAMETERS)
    assert patience.exponent == 2


@pytest.mark.parametrize(("took_ms", "steps"), [(0, 0), (2 * BASE, 0), (2 * BASE + 1, 1), (4 * BASE, 2)])
def test_T6_patience_stays_below_what_the_finalized_block_needed(took_ms: int, steps: int) -> None:
    """However many views a liar makes fail for other reasons, in a quick network T stays small."""
    patience = TimeoutBackoff()
    for _ in range(100):
        patience.on_finalized(4, took_ms, COMMITTEE, PARAMETERS)
    assert patience.exponent == steps


def test_T6_failed_views_before_a_quick_block_teach_nothing() -> None:
    """A silent leader beside one whose proposal was refused: the next block shows that T is long enough."""
    node, parent, ms = make_non_leader(3, 6, 9), ROOT, 0
    for view in range(3, 12, 3):
        for failed in (view - 2, view - 1):
            ms += 60_000
            node.core.on_timer(at(ms))
            node.core.on_certificate(certify(NULLIFY, failed), at(ms))
        parent = make_header(view, parent)
        node.core.on_proposal(leader_of(view), propose(parent), at(ms))
        node.core.on_certificate(certify(FINALIZE, view, parent.digest), at(ms + BASE))
    assert node.core._state.backoff.exponent == 0


def test_T6_view_that_was_given_up_and_finalized_counts_once() -> None:
    """Who is a little late gives up one view per block, which teaches nothing, however long it goes on."""
    node, parent, ms = make_non_leader(1, 2, 3), ROOT, 0
    for view in range(1, 4):
        ms += 60_000
        node.core.on_timer(at(ms))
        assert (NULLIFY, view, ZERO) in node.drain_votes()
        parent = make_header(view, parent)
        node.core.on_certificate(certify(FINALIZE, view, parent.digest), at(ms))
    assert node.core._state.backoff.exponent == 0


def test_T6_liar_that_shows_its_proposal_late_makes_no_block_quick() -> None:
    """Who gets it with the finalization would else think that the network is, and give up honest leaders' views."""
    node = make_non_leader(1, 2)
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.core.on_proposal(leader_of(1), propose(FIRST), at(3_000))
    node.core.on_certificate(certify(FINALIZE, 1, FIRST.digest), at(3_001))
    assert node.core._state.backoff._latencies_ms == [3_000]
