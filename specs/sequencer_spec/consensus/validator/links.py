"""How a validator reports its missing links, and helps the peers that report theirs (F7, F8, D3b)."""

from dataclasses import replace

from sequencer_spec import signatures
from sequencer_spec.consensus.host import EPOCH
from sequencer_spec.consensus.validator.forwarding import list_hello_certificates
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.validator.timers import check_leader_activity
from sequencer_spec.encoding import require
from sequencer_spec.peer_messages import ForwardedProposal, LinkReport
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.block import Proposal
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.vote import Certificate

REPORT_INTERVAL_MS = 1_000


def find_unreachable(state: ValidatorState) -> set[int]:
    """Return the unreachable members, from which the validator has no HELLO on a current connection (F7)."""
    return set(range(state.committee.size)) - {state.host.index, *state.lanes.receivers}


def needs_reports(state: ValidatorState) -> bool:
    """Return whether a quorum has yet to report that it holds no batch that this validator has forgotten (D3b)."""
    return state.host.can_sign and not state.committee.is_quorum(state.lanes.confirmations)


def report_links(state: ValidatorState) -> None:
    """Broadcast a link report each second while a member is unreachable, and one more afterwards (F7)."""
    host = state.host
    unreachable = find_unreachable(state)
    if not unreachable and not state.has_reported:
        state.report_ms = None
        return

    if state.report_ms is None:
        state.report_ms = host.now_ms + REPORT_INTERVAL_MS
    if not host.has_passed(state.report_ms):
        return

    host.broadcast(make_link_report(state, unreachable))
    state.has_reported = bool(unreachable)
    if unreachable:
        state.report_ms = host.now_ms + REPORT_INTERVAL_MS
        host.wake_at(state.report_ms)
    else:
        state.report_ms = None


def make_link_report(state: ValidatorState, unreachable: set[int]) -> LinkReport:
    """Return a report of the validator's missing links, which is signed unless it has stopped signing (F7)."""
    host = state.host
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
        message = signatures.compute_signing_bytes(
            genesis_hash=host.genesis.hash,
            epoch=EPOCH,
            kind=kind,
            number=report.view,
            digest=report.digest,
        )
        report = replace(report, signature=signatures.sign(host.secret_key, message))
    return report


def is_signed(state: ValidatorState, report: LinkReport) -> bool:
    """Return whether a link report has its author's valid signature, without which it is not forwarded (F8d)."""
    if report.signature is None:
        return False
    return state.host.verify(
        signer=report.author,
        kind=SignatureKind.LINK_REPORT,
        number=report.view,
        digest=report.digest,
        signature=report.signature,
    )


def on_link_report(state: ValidatorState, peer: int, report: LinkReport) -> None:
    """Serve a peer's own link report, or count a forwarded one as its author's HELLO (F7, F8d, D3b).

    Like a HELLO, a forwarded report adds to the quorum of D3b only if its author holds no newer batch of this
    validator's lane. Raise `InvalidError`, which bans the peer, if the report is malformed, or if it is forwarded
    without a valid signature while that quorum is incomplete.
    """
    require(max([report.author, *report.unreachable]) < state.committee.size, "a report names only members")
    require(len(report.positions) == state.committee.size, "a report has one position per lane")
    if report.author == peer:
        serve_report(state, report)
        check_leader_activity(state)
    elif needs_reports(state):
        require(is_signed(state, report), "a forwarded report is signed by its author")
        report_age_ms = state.host.wall_ms - report.time_ms
        uptime_ms = state.host.now_ms - state.started_ms
        counts_as_hello = report_age_ms <= uptime_ms and report.view <= state.view.number
        holds_newer_batch = report.positions[state.host.index] > state.lanes.signed_position
        if counts_as_hello and not holds_newer_batch:
            state.lanes.confirmations.add(report.author)
            state.note_quorum()


def serve_report(state: ValidatorState, report: LinkReport) -> None:
    """Store a link report, and forward to its author what the missing links have kept from it so far (F8b).

    A report that names no unreachable member only removes the previous one.
    """
    previous = state.link_reports.pop(report.author, None)
    if not report.unreachable:
        return
    state.link_reports[report.author] = report

    names_new_member = previous is None or not report.unreachable.issubset(previous.unreachable)
    if names_new_member:
        proposal = state.proposals.get(state.view.number)
        for message in (*list_hello_certificates(state), proposal, state.host.disk.commitment_certificate):
            forward(state, message, report)

    if report.needs_reports:
        forward_reports(state, report)


def forward_reports(state: ValidatorState, report: LinkReport) -> None:
    """Forward to a link report's author the validly signed reports of the members that it cannot reach (F8b).

    A stored report with an invalid signature is dropped, and its author is banned.
    """
    for member in sorted(report.unreachable & state.link_reports.keys()):
        wanted = state.link_reports[member]
        if is_signed(state, wanted):
            state.host.send(report.author, wanted)
        elif wanted.signature is not None:
            del state.link_reports[member]
            state.host.ban(member)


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
    else:
        reachable = state.lanes.receivers.keys()
        if report.unreachable & {*reachable, *message.signers}:
            state.host.send(report.author, message)
