"""Cases for link reports and for forwarding across missing links (F7, F8, D3)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.peer_messages import ForwardedProposal, LinkReport
from sequencer_spec.signatures import SignatureKind, encode_signers
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.commitment import CommitmentCertificate

IDLE_MS = 20_000
"""No view times out within a case."""


def make_report(scenario: Scenario, author: int, unreachable: Iterable[int], **changes: Any) -> LinkReport:
    """Return the signed, current report of a validator in view 1 that holds no batches."""
    report = LinkReport(0, author, encode_signers(unreachable), False, scenario.run.host.wall_ms, 1, (0, 0, 0, 0))
    report = replace(report, **changes)
    return replace(report, signature=scenario.sign(author, SignatureKind.LINK_REPORT, report.view, report.digest))


def report_missing(scenario: Scenario, author: int, *unreachable: int, **changes: Any) -> Scenario:
    """Deliver a peer's own report."""
    return scenario.receive(author, make_report(scenario, author, unreachable, **changes))


def make_forwarded(scenario: Scenario, header: BlockHeader, signer: int) -> ForwardedProposal:
    """Return a forwarded proposal with the signature of `signer`."""
    return ForwardedProposal(header, scenario.sign(signer, PROPOSAL, header.view, header.digest))


def list_cases() -> list[Case]:
    """Return all cases. In each, `a` leads view 1."""
    suite = Suite("consensus links")
    add_reports(suite)
    add_forwarding(suite)
    add_forwarded_proposals(suite)
    add_confirmations(suite)
    return suite.list_cases()


def add_reports(suite: Suite) -> None:
    """Add the cases in which the validator lacks a link."""
    s = suite.case("A missing link is reported each second, and its return once", "F7.1 F7.2 F7.3", idle_ms=IDLE_MS)
    s.push(s.batch(s.b)).step({"disconnect": s.a})
    s.expect_after(1_000, "link_report").expect_sent("unreachable", [s.a])
    s.expect_after(1_000, "link_report")
    s.connect(s.a).hello(s.a)
    s.expect_after(1_000, "link_report").expect_sent("unreachable", [])
    s.wait(3_000).expect()

    s = suite.negative("A link that returns within a second is not reported", "F7.4", idle_ms=IDLE_MS)
    s.step({"disconnect": s.a}).wait(999).connect(s.a).hello(s.a).wait(3_000).expect()

    s = suite.case("A connection without a HELLO is no link", "F7.1", idle_ms=IDLE_MS)
    s.connect(s.b).expect_after(1_000, "link_report").expect_sent("unreachable", [s.b])

    s = suite.case("A validator that has not heard a quorum asks for reports", "F7.1 F7.3", idle_ms=IDLE_MS)
    s.boot(offline=(s.a, s.b)).expect_after(1_000, "link_report").expect_sent("needs_reports", True)

    s = suite.negative("A report that does not fit the committee is refused", "F7.5")
    report_missing(s, s.a, 4).expect(banned=[s.a])
    report_missing(s, s.b, s.c, positions=(0, 0, 0)).expect(banned=[s.b])
    s.receive(s.c, make_report(s, 4, [s.a])).expect(banned=[s.c])


def add_forwarding(suite: Suite) -> None:
    """Add the cases in which a peer lacks a link."""
    s = suite.case("A peer that cannot reach the leader gets the proposal and its certificates", "F8.1 F8.2")
    report_missing(s, s.b, s.a).expect()
    s.propose(block := s.block(1)).expect("notarize forwarded_proposal")
    s.vote([s.a, s.b], NOTARIZE, block).expect("finalize certificate")
    s.vote([s.a, s.b], FINALIZE, block).expect("certificate")

    s = suite.case("A certificate is forwarded even if the unreachable validator has not signed it", "F8.2")
    report_missing(s, s.b, s.c)
    s.propose(block := s.block(1)).expect("notarize")
    s.vote([s.a, s.b], NOTARIZE, block).expect("finalize certificate")

    s = suite.case("A certificate is forwarded if its signer is unreachable for both validators", "F8.2")
    report_missing(s.boot(offline=[s.c]), s.b, s.c)
    s.certify(NULLIFY, 1).expect("certificate")

    s = suite.case("A commitment certificate is forwarded", "F8.2")
    quorum = samples.sign_quorum(SignatureKind.COMMITMENT, 1, samples.fill(1), sorted(s.others), genesis=s.genesis)
    report_missing(s, s.b, s.c)
    s.receive(s.a, CommitmentCertificate(0, 1, samples.fill(1), *quorum)).expect("commitment_certificate")

    s = suite.negative("Nothing is forwarded because of a validator that is down", "F8.5")
    report_missing(s.boot(offline=[s.c]), s.b, s.c)
    s.propose(block := s.block(1)).expect("notarize")
    s.vote([s.a, s.b], NOTARIZE, block).expect("finalize")

    s = suite.case("A new report is answered with what its author has missed", "F8.3 F8.5", idle_ms=IDLE_MS)
    s.commit().certify(NULLIFY, 2).propose(s.block(3))
    report_missing(s, s.a, s.c).expect("certificate forwarded_proposal").expect_count("sent", 3)
    report_missing(s.wait(1_000), s.a, s.c).expect()

    s = suite.negative("Forwarding ends with an empty report or with the connection", "F8.5", idle_ms=IDLE_MS)
    report_missing(s, s.b, s.a)
    report_missing(s, s.c, s.a)
    report_missing(s.wait(1_000), s.b)
    s.connect(s.c).hello(s.c).propose(s.block(1)).expect("notarize")

    s = suite.case("A peer that needs reports gets the signed ones of its unreachable validators", "F8.4")
    report_missing(s, s.a, s.c)
    s.receive(s.b, replace(make_report(s, s.b, [s.c]), signature=None))
    report_missing(s, s.c, s.a, s.b, needs_reports=True).expect("link_report").expect_sent("author", s.a)


def add_forwarded_proposals(suite: Suite) -> None:
    """Add the cases in which the validator receives a proposal from another peer than its leader."""
    s = suite.case("A forwarded proposal gets a vote, and is forwarded further", "F8.6 F8.1")
    report_missing(s.boot(offline=[s.a]), s.c, s.a)
    forwarded = make_forwarded(s, s.block(1), s.a)
    s.receive(s.b, forwarded).expect("notarize forwarded_proposal")
    s.receive(s.c, forwarded).expect()

    s = suite.negative("A forwarder is not asked for batches while the leader is reachable", "L6", observe="fetches")
    s.receive(s.b, make_forwarded(s, s.block(1, None, s.batch(s.c)), s.a))
    s.expect_after(150, "fetch").expect_sent("to", s.a, s.c)

    s = suite.case("A forwarded proposal waits for its certificates", "F8.6")
    s.receive(s.c, make_forwarded(s, s.block(2), s.b)).expect()
    s.certify(NULLIFY, 1).expect("notarize")

    s = suite.negative("A forwarded proposal without the leader's signature is refused", "F8.7")
    s.receive(s.b, make_forwarded(s, s.block(1), s.b)).expect(banned=[s.b])

    s = suite.negative("A leader ignores a forwarded proposal for its own view", "F8.8", leads=1)
    s.receive(s.b, make_forwarded(s, s.block(1), s.me)).expect()


def add_confirmations(suite: Suite) -> None:
    """Add the cases in which a validator with an old disk hears only `a` directly."""

    def restart_late(scenario: Scenario) -> Scenario:
        scenario.boot(offline=(scenario.b, scenario.c)).step({"wall_offset": 60_000}).restart()
        return scenario.propose(scenario.block(1)).expect()

    s = restart_late(suite.case("A forwarded report completes the quorum that a restarted validator needs", "F8.9"))
    s.receive(s.a, make_report(s, s.b, [s.me])).expect("notarize")

    s = restart_late(suite.negative("A report from before the restart confirms nothing", "F8.9"))
    s.receive(s.a, make_report(s, s.b, [s.me], time_ms=s.run.host.wall_ms - 1)).expect()

    s = restart_late(suite.negative("A report from a later view confirms nothing", "F8.9"))
    s.receive(s.a, make_report(s, s.b, [s.me], view=2)).expect()

    s = restart_late(suite.negative("A report of a forgotten batch confirms nothing", "F8.9"))
    s.receive(s.a, make_report(s, s.b, [s.me], positions=(1, 1, 1, 1))).expect()

    s = restart_late(suite.negative("A forwarded report that has been altered is refused", "F8.10"))
    s.receive(s.a, replace(make_report(s, s.b, [s.me], time_ms=0), time_ms=s.run.host.wall_ms)).expect(banned=[s.a])
