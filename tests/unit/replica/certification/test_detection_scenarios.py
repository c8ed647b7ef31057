"""A replica finds conflicting signatures wherever they come from, and shares a suspicious half (X1-X4)."""

import pytest

from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.consensus.detection import report_signature
from sequencer_spec.generators.consensus.scenario import Scenario

pytestmark = pytest.mark.usefixtures("real_node")


@pytest.mark.parametrize(
    ("rule", "first", "second", "source"),
    [
        (*offence, source)
        for offence in [
            ("X1", NOTARIZE, NOTARIZE),
            ("X2", FINALIZE, FINALIZE),
            ("X3", NULLIFY, FINALIZE),
            ("X3", FINALIZE, NULLIFY),
        ]
        for source in ("first certified", "second certified", "second reported")
    ],
)
def test_X1_X2_X3_conflicting_votes_are_evidence_if_one_is_certified_or_reported(rule, first, second, source):
    scenario = Scenario(observe="evidence")
    offender = scenario.peer2
    first_subject = 1 if first == NULLIFY else scenario.make_block(view=1)
    second_subject = 1 if second == NULLIFY else scenario.make_rival_block()
    if source == "first certified":
        scenario.certify(first, first_subject)
    else:
        scenario.vote([offender], first, first_subject)
    if source == "second reported":
        digest = scenario.make_vote(offender, second, second_subject).digest
        report_signature(scenario, second, signer=offender, number=1, digest=digest)
    elif source == "second certified":
        scenario.certify(second, second_subject)
    else:
        scenario.vote([offender], second, second_subject)
    scenario.expect("evidence")
    scenario.expect_sent("kind", f"{rule} {offender}")


def test_X1_vote_that_completes_evidence_is_not_also_shared():
    scenario = Scenario(observe="evidence")
    block = scenario.propose_block(view=1)
    scenario.vote([scenario.peer2], NOTARIZE, block)
    scenario.vote([scenario.peer2], NOTARIZE, scenario.make_rival_block())
    scenario.expect("evidence")


def test_X4_vote_for_another_block_is_shared_with_the_proposal_whatever_else_its_signer_voted():
    scenario = Scenario(observe="evidence")
    scenario.propose_block(view=1)
    scenario.vote([scenario.peer2], NULLIFY, 1)
    scenario.nullify_views(1)
    scenario.vote([scenario.peer2], NOTARIZE, scenario.make_rival_block())
    scenario.expect_sent("kind", f"NOTARIZE {scenario.peer2}", f"PROPOSAL {scenario.peer1}")


def test_X4_proposal_is_shared_if_an_earlier_vote_names_another_block():
    scenario = Scenario(observe="evidence")
    scenario.vote([scenario.peer2], NOTARIZE, scenario.make_rival_block())
    scenario.propose_block(view=1)
    scenario.expect("signed_digest")


def test_X4_proposal_is_shared_if_a_certificate_names_another_block():
    scenario = Scenario(observe="evidence")
    scenario.propose_block(view=1)
    scenario.certify(NOTARIZE, scenario.make_rival_block())
    scenario.expect("signed_digest")
