"""Cases of the voting rules that the conformance vectors do not cover."""

from dataclasses import replace

from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.ordering.consensus.voting_rules import (
    Accept,
    RuleResult,
    Wait,
    check_against_parent,
    check_parent_certified,
)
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


def test_V3_parent_that_differs_from_the_notarized_block_is_not_accepted() -> None:
    assert not isinstance(check_parent(3, DIGEST), Accept)


def test_V3_parent_below_the_finalized_view_is_not_accepted() -> None:
    assert not isinstance(check_parent(3, PARENT.digest, finalized_view=4), Accept)


def test_V6_unavailable_batches_cause_a_wait_that_lists_their_lanes() -> None:
    lanes = FakeLanes()
    lanes.has_batches = False
    header = make_header(1, cut=(ROOT.cut[0], Tip(1, DIGEST), *ROOT.cut[2:]))
    assert check_against_parent(header, ROOT, PARAMETERS, lanes, at(10)) == Wait(
        "batches", missing_batches=((1, ROOT.cut[1]),)
    )
