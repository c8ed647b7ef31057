"""The view timeout, its deadlines and its backoff (T1-T3, T6)."""

import pytest

from sequencer.ordering.consensus.timeouts import DECAY_FINALIZATIONS, TimeoutBackoff, ViewClock, compute_view_timeout
from sequencer.protocol.committee import Committee, Validator
from tests.support.core.consensus import (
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
"""A block latency for which the base timeout is much too short."""


def test_T6_finalization_resets_timeout_growth() -> None:
    assert compute_view_timeout(102, 100, COMMITTEE, PARAMETERS) == BASE


def test_T1_timeout_grows_later_if_more_faulty_leaders_can_be_consecutive() -> None:
    powers = [6, *[1] * 6]
    committee = Committee(
        0, tuple(Validator(f"v{i}", bytes([i]) * 32, power) for i, power in enumerate(powers)), bytes(32)
    )
    assert committee.max_faulty_leader_run >= 2
    assert compute_view_timeout(5, 0, committee, PARAMETERS) == BASE


@pytest.mark.parametrize(("work_since_ms", "start_ms"), [(None, 500), (0, 0), (480, 480), (700, 500)])
def test_T2_T3_deadlines_start_at_the_first_work_or_the_end_of_the_idle_interval(
    work_since_ms: int | None, start_ms: int
) -> None:
    clock = ViewClock(entered_ms=0, timeout_ms=100, idle_ms=500, work_since_ms=work_since_ms)
    assert clock.compute_deadline(is_proposed=False) == start_ms + 300
    assert clock.compute_deadline(is_proposed=True) == start_ms + 500


def test_T6_single_failed_views_do_not_raise_the_backoff() -> None:
    backoff = TimeoutBackoff()
    for _ in range(10):
        backoff.on_finalized(1, SLOW_MS, COMMITTEE, PARAMETERS)
    assert backoff.exponent == 0


def test_T6_backoff_decays_after_enough_finalizations_without_growth() -> None:
    backoff = TimeoutBackoff()
    backoff.on_finalized(2, SLOW_MS, COMMITTEE, PARAMETERS)
    for _ in range(DECAY_FINALIZATIONS):
        backoff.on_finalized(0, SLOW_MS, COMMITTEE, PARAMETERS)
    assert backoff.exponent == 0


def test_T6_backoff_falls_to_the_median_recent_latency_but_not_after_one_fast_block() -> None:
    backoff = TimeoutBackoff()
    for _ in range(16):
        backoff.on_finalized(2, 60_000 * BASE, COMMITTEE, PARAMETERS)
    backoff.on_finalized(0, BASE, COMMITTEE, PARAMETERS)
    assert backoff.exponent == 16
    backoff.on_finalized(0, 4 * BASE, COMMITTEE, PARAMETERS)
    assert backoff.exponent == 2


@pytest.mark.parametrize(("latency_ms", "exponent"), [(0, 0), (2 * BASE, 0), (2 * BASE + 1, 1), (4 * BASE, 2)])
def test_T6_backoff_rises_no_further_than_block_latency_requires(latency_ms: int, exponent: int) -> None:
    backoff = TimeoutBackoff()
    for _ in range(100):
        backoff.on_finalized(4, latency_ms, COMMITTEE, PARAMETERS)
    assert backoff.exponent == exponent


def test_T6_failed_views_before_a_fast_block_do_not_raise_the_backoff() -> None:
    node = make_non_leader(3, 6, 9)
    parent = ROOT
    ms = 0
    for view in range(3, 12, 3):
        for failed in (view - 2, view - 1):
            ms += 60_000
            node.core.on_timer(at(ms))
            node.core.on_certificate(certify(NULLIFY, failed), at(ms))
        parent = make_header(view, parent)
        node.core.on_proposal(leader_of(view), propose(parent), at(ms))
        node.core.on_certificate(certify(FINALIZE, view, parent.digest), at(ms + BASE))
    assert node.core._state.backoff.exponent == 0


def test_T6_abandoned_view_that_is_finalized_counts_only_once() -> None:
    node = make_non_leader(1, 2, 3)
    parent = ROOT
    ms = 0
    for view in range(1, 4):
        ms += 60_000
        node.core.on_timer(at(ms))
        assert (NULLIFY, view, ZERO) in node.drain_votes()
        parent = make_header(view, parent)
        node.core.on_certificate(certify(FINALIZE, view, parent.digest), at(ms))
    assert node.core._state.backoff.exponent == 0


def test_T6_latency_counts_from_the_notarization_if_the_proposal_arrives_later() -> None:
    node = make_non_leader(1, 2)
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.core.on_proposal(leader_of(1), propose(FIRST), at(3_000))
    node.core.on_certificate(certify(FINALIZE, 1, FIRST.digest), at(3_001))
    assert node.core._state.backoff._latencies_ms == [3_000]
