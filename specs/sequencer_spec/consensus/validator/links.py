"""How a validator reports its missing links, and helps the peers that report theirs (F7, F8, D3)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec import signatures
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.forwarding import list_hello_certificates
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.encoding import require
from sequencer_spec.peer_messages import ForwardedProposal, LinkReport
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.block import Proposal
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.vote import Certificate

REPORT_INTERVAL_MS = 1_000


def find_unreachable(state: ValidatorState) -> set[int]:
    """Return the other members from which the validator has no HELLO on a current connection (F7)."""
    return set(range(state.committee.size)) - {state.host.index, *state.lanes.receivers}


def needs_reports(state: ValidatorState) -> bool:
    """Return whether the validator still has to hear from a quorum (D3)."""
    return state.host.can_sign and not state.committee.is_quorum(state.lanes.confirmations)


def report_links(state: ValidatorState) -> None:
    """Broadcast a report each second while a member is unreachable, and one more afterwards (F7)."""
    host = state.host
    unreachable = find_unreachable(state)
    if not unreachable and not state.has_reported:
        state.report_ms = None
        return
    if state.report_ms is None:
        state.report_ms = host.now_ms + REPORT_INTERVAL_MS
    if not host.has_passed(state.report_ms):
        return
    report = LinkReport(
        epoch=EPOCH,
        author=host.index,
        unreachable_bitmap=signatures.encode_signers(unreachable),
        needs_reports=needs_reports(state),
        time_ms=host.wall_ms,
        view=state.view.number,
        positions=tuple(lane.top.position for lane in state.lanes.lanes),
    )
    if host.can_sign:  # Reports cannot conflict, so this signature is not logged.
        kind = SignatureKind.LINK_REPORT
        message = signatures.compute_signing_bytes(host.genesis.hash, EPOCH, kind, report.view, report.digest)
        report = replace(report, signature=signatures.sign(host.secret_key, message))
    host.send(None, report)
    state.has_reported = bool(unreachable)
    state.report_ms = None
    report_links(state)


def is_signed(state: ValidatorState, report: LinkReport) -> bool:
    """Return whether a report has its author's valid signature."""
    if report.signature is None:
        return False
    return state.host.verify(report.author, SignatureKind.LINK_REPORT, report.view, report.digest, report.signature)


def on_link_report(state: ValidatorState, peer: int, report: LinkReport) -> None:
    """Serve a peer's own report, or let a forwarded one stand in for its author's HELLO (F8, D3)."""
    require(max([report.author, *report.unreachable]) < state.committee.size, "a report names only members")
    require(len(report.positions) == state.committee.size, "a report has one position per lane")
    if report.author == peer:
        serve_report(state, report)
    elif needs_reports(state):
        require(is_signed(state, report), "a forwarded report is signed by its author")
        is_new = state.host.wall_ms - report.time_ms <= state.host.now_ms - state.started_ms
        is_lane_known = report.positions[state.host.index] <= state.lanes.signed_position
        if is_new and is_lane_known and report.view <= state.view.number:
            state.lanes.confirmations.add(report.author)


def serve_report(state: ValidatorState, report: LinkReport) -> None:
    """Store a report, and send its author what it has missed so far (F8)."""
    previous = state.link_reports.pop(report.author, None)
    if not report.unreachable:
        return
    state.link_reports[report.author] = report
    if previous is None or not report.unreachable <= previous.unreachable:
        proposal = state.proposals.get(state.view.number)
        for message in (*list_hello_certificates(state), proposal, state.host.disk.commitment_certificate):
            forward(state, message, report)
    if report.needs_reports:
        for author in sorted(report.unreachable & state.link_reports.keys()):
            wanted = state.link_reports[author]
            if is_signed(state, wanted):
                state.host.send(report.author, wanted)
            elif wanted.signature is not None:
                del state.link_reports[author]
                state.host.ban(author)


def forward_new(state: ValidatorState) -> None:
    """Offer each new proposal and certificate to the peers that have reported missing links (F8)."""
    for message in (*state.certificates.values(), *state.proposals.values(), state.host.disk.commitment_certificate):
        if message not in state.offered:
            state.offered.add(message)
            for report in state.link_reports.values():
                forward(state, message, report)


def forward(
    state: ValidatorState, message: Proposal | Certificate | CommitmentCertificate | None, report: LinkReport
) -> None:
    """Send a message to a report's author if its missing links may keep the message from it (F8)."""
    if message is None or (isinstance(message, Certificate) and message.view < state.finalized_view):
        return
    if isinstance(message, Proposal):
        if state.committee.get_leader(message.header.view) in report.unreachable:
            state.host.send(report.author, ForwardedProposal(message.header, message.signature))
    elif report.unreachable & {*state.lanes.receivers, *signatures.decode_signers(message.signer_bitmap)}:
        state.host.send(report.author, message)
