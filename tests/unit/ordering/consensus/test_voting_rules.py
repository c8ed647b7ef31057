"""Each voting rule in isolation, on both sides of its boundary."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.ordering.consensus.voting_rules import (
    Accept,
    Reject,
    RuleResult,
    Wait,
    check_against_parent,
    check_cut,
    check_parent_certified,
    check_time,
    may_finalize,
    may_notarize,
    may_nullify,
)
from sequencer.protocol.chain.block import FLAG_OPTIMISTIC
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Tip, View
from tests.support.core.consensus import NOTARIZE, NULLIFY, PARAMETERS, ROOT, FakeLanes, at, certify, make_header

DIGEST = b"\x07" * 32


def make_record(
    view: View = 5, own: tuple[RecordKind, ...] = (), certificates: tuple[Certificate, ...] = ()
) -> ViewRecord:
    record = ViewRecord(view)
    record.signed.update(dict.fromkeys(own, DIGEST))
    record.certificates.update({certificate.kind: certificate for certificate in certificates})
    return record


def test_V1_first_notarize_vote_in_the_current_view_is_allowed() -> None:
    assert may_notarize(make_record(5), current_view=5, finalized_view=4, highest_logged_view=5)


@pytest.mark.parametrize(
    ("record", "current", "finalized", "logged"),
    [
        (make_record(5), 6, 4, 0),
        (make_record(5), 5, 5, 0),
        (make_record(5), 5, 4, 6),
        (make_record(5, (RecordKind.NOTARIZE,)), 5, 4, 5),
        (make_record(5, (RecordKind.NULLIFY,)), 5, 4, 5),
    ],
    ids=["view is past", "view is finalized", "log is ahead", "notarized already", "nullified already"],
)
def test_V1_R1_any_failed_condition_forbids_a_notarize_vote(
    record: ViewRecord, current: View, finalized: View, logged: View
) -> None:
    assert not may_notarize(record, current, finalized, logged)


@pytest.mark.parametrize(
    ("own", "allowed"),
    [((), True), ((RecordKind.NOTARIZE,), True), ((RecordKind.NULLIFY,), False), ((RecordKind.FINALIZE,), False)],
)
def test_V11_nullify_may_follow_notarize_but_not_finalize_or_nullify(
    own: tuple[RecordKind, ...], allowed: bool
) -> None:
    assert may_nullify(make_record(5, own), current_view=5, finalized_view=4, highest_logged_view=5) is allowed


@pytest.mark.parametrize(
    ("record", "current", "finalized", "logged", "allowed"),
    [
        (make_record(5), 5, 4, 0, True),
        (make_record(5), 3, 2, 0, True),
        (make_record(5), 6, 4, 0, False),
        (make_record(5), 5, 5, 0, False),
        (make_record(5), 5, 4, 6, False),
        (make_record(5, (RecordKind.NULLIFY,)), 5, 4, 5, False),
        (make_record(5, (RecordKind.FINALIZE,)), 5, 4, 5, False),
        (make_record(5, (), (certify(NULLIFY, 5),)), 5, 4, 5, False),
    ],
    ids=["now", "jump", "view left", "finalized", "log ahead", "nullified", "finalized before", "nullification held"],
)
def test_V12_R1_finalize_vote_is_forbidden_once_the_view_is_left_nullified_or_finalized(
    record: ViewRecord, current: View, finalized: View, logged: View, allowed: bool
) -> None:
    assert may_finalize(record, current, finalized, logged) is allowed


PARENT = make_header(3, replace(ROOT, view=2))
RECORDS = {
    3: make_record(3, (), (certify(NOTARIZE, 3, PARENT.digest),)),
    4: make_record(4, (), (certify(NULLIFY, 4),)),
    5: make_record(5, (), (certify(NULLIFY, 5),)),
}


def check_parent(
    parent_view: View, parent_digest: bytes, missing: View | None = None, finalized_view: View = 2
) -> RuleResult:
    """Check the parent of a view 6 proposal. View 3 is notarized, and views 4 and 5 are nullified."""
    header = replace(make_header(6, PARENT), parent_view=parent_view, parent_digest=parent_digest)
    records = {view: record for view, record in RECORDS.items() if view != missing}
    return check_parent_certified(header, finalized_view, ROOT.digest, records.get)


def test_V3_notarized_parent_followed_by_nullified_views_is_accepted() -> None:
    assert isinstance(check_parent(3, PARENT.digest), Accept)


@pytest.mark.parametrize("missing", [3, 4, 5])
def test_V3_any_missing_certificate_makes_the_voter_wait(missing: View) -> None:
    assert isinstance(check_parent(3, PARENT.digest, missing), Wait)


def test_V3_parent_that_differs_from_the_notarized_block_is_not_accepted() -> None:
    assert not isinstance(check_parent(3, DIGEST), Accept)


def test_V3_parent_that_differs_from_the_finalized_block_is_rejected() -> None:
    assert check_parent(2, DIGEST) == Reject("V3")


def test_V3_parent_below_the_finalized_view_is_not_accepted() -> None:
    assert not isinstance(check_parent(3, PARENT.digest, finalized_view=4), Accept)


BEFORE = (Tip(3, b"\x03" * 32), Tip(0, bytes(32)))


@pytest.mark.parametrize(
    ("tip", "allowed"),
    [
        (Tip(3, b"\x03" * 32), True),
        (Tip(7, DIGEST), True),
        (Tip(2, DIGEST), False),
        (Tip(3, DIGEST), False),
        (Tip(8, DIGEST), False),
    ],
    ids=["unchanged", "advanced by 4", "back", "another digest in place", "advanced by 5"],
)
def test_V5_lane_must_stay_unchanged_or_advance_within_the_limit(tip: Tip, allowed: bool) -> None:
    assert isinstance(check_cut((tip, BEFORE[1]), BEFORE, 4), Accept) is allowed


@pytest.mark.parametrize(
    ("time_ms", "expected"),
    [
        (ROOT.time_ms, Reject("V7")),
        (ROOT.time_ms + 1, Accept()),
        (ROOT.time_ms + 600, Accept()),
        (ROOT.time_ms + 601, Wait("timestamp", 101)),
    ],
    ids=["not after the parent", "just after", "at the drift", "beyond the drift"],
)
def test_V7_timestamp_must_follow_the_parent_and_stay_within_the_drift(time_ms: int, expected: RuleResult) -> None:
    assert check_time(make_header(1, time_ms=time_ms), ROOT, 500, at(100)) == expected


def test_V4_wrong_height_is_rejected() -> None:
    header = replace(make_header(1), height=2)
    assert check_against_parent(header, ROOT, PARAMETERS, FakeLanes(), at(10)) == Reject("V4")


def test_V9_header_with_a_flag_is_rejected() -> None:
    header = replace(make_header(1), flags=FLAG_OPTIMISTIC)
    assert check_parent_certified(header, 0, ROOT.digest, lambda view: None) == Reject("V9")


def test_V6_unavailable_batches_cause_a_wait_that_lists_their_lanes() -> None:
    lanes = FakeLanes()
    lanes.has_batches = False
    header = make_header(1, cut=(ROOT.cut[0], Tip(1, DIGEST), *ROOT.cut[2:]))
    assert check_against_parent(header, ROOT, PARAMETERS, lanes, at(10)) == Wait(
        "batches", missing_batches=((1, ROOT.cut[1]),)
    )
