"""Offline verification of evidence files."""

import pytest

from sequencer.protocol.chain.evidence import Evidence, encode_evidence
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.light import EvidenceSummary, verify_file
from tests.support.core.committee import VERIFY
from tests.support.errors import raises
from tests.unit.protocol.chain.test_evidence import (
    ALL_EVIDENCE,
    EVIDENCE_NAMES,
    VALIDATORS,
    make_equivocation,
    make_invalid_batch,
    make_invalid_proposal,
)


def test_X1_evidence_file_identifies_the_offender_and_view() -> None:
    summary = verify_file(encode_evidence(make_equivocation()), VALIDATORS.genesis, VERIFY)
    assert isinstance(summary, EvidenceSummary)
    assert (summary.rule, summary.name, summary.number_kind, summary.number) == ("X1", "v1", "view", 7)
    assert len(summary.digests) == 2


@pytest.mark.parametrize("evidence", ALL_EVIDENCE, ids=EVIDENCE_NAMES)
def test_every_kind_of_evidence_has_a_description(evidence: Evidence) -> None:
    summary = verify_file(encode_evidence(evidence), VALIDATORS.genesis, VERIFY)
    assert isinstance(summary, EvidenceSummary)
    assert summary.offence


def test_X7_summary_reports_a_view_for_proposals_and_a_position_for_batches() -> None:
    summaries = [
        verify_file(encode_evidence(found), VALIDATORS.genesis, VERIFY)
        for found in (make_invalid_proposal(), make_invalid_batch())
    ]
    assert [summary.number_kind for summary in summaries if isinstance(summary, EvidenceSummary)] == [
        "view",
        "position",
    ]


def test_evidence_file_with_a_trailing_byte_is_rejected() -> None:
    with raises(VerificationError, "evidence"):
        verify_file(encode_evidence(make_equivocation()) + b"\0", VALIDATORS.genesis, VERIFY)
