"""Turn votes into certificates, and certificates into the next view and finality. # C1 C2 C3 C4

Own votes pass through here too: they are logged, sent and counted like everybody's, and the
moment at which a notarization is first held is the one moment to finalize. # V12
"""

from __future__ import annotations

from sequencer.consensus import voting_rules as rules
from sequencer.consensus.equivocation import inspect_certificate, inspect_vote
from sequencer.consensus.state import ConsensusState
from sequencer.consensus.timeouts import compute_view_timeout, make_view_clock
from sequencer.consensus.view_record import ViewRecord, find_safety_violation
from sequencer.consensus.vote_signer import attach_entry_certificate
from sequencer.types.block import BlockHeader
from sequencer.types.effects import BanPeer, Broadcast
from sequencer.types.primitives import Digest, Instant, ValidatorIndex, View
from sequencer.types.recovery import RecordKind
from sequencer.types.vote import Certificate, Vote, VoteKind


class ViewChange:
    """Counts votes and moves from view to view."""

    def __init__(self, state: ConsensusState) -> None:
        self._state = state

    # --- votes --------------------------------------------------------------------------

    def count_vote(self, peer: ValidatorIndex, vote: Vote, now: Instant) -> bool:
        """Keep a peer's vote, unverified, and certify if it completes a strong set; tell if it changes more. # C1"""
        record = self._state.get_record(vote.view)
        inspect_vote(self._state, record, peer, vote)
        if record.get_certificate(vote.kind) is not None or not record.add_vote(peer, vote, is_verified=False):
            self._state.counters.votes_redundant += 1
            return False
        is_decided = self._try_certify(record, vote.kind, vote.digest, now)
        is_leader = peer == self._state.committee.get_leader(vote.view)
        return is_decided or (is_leader and vote.kind is VoteKind.NULLIFY)  # that one is followed # V11

    def cast_vote(
        self, record: ViewRecord, kind: VoteKind, digest: Digest, now: Instant, header: BlockHeader | None = None
    ) -> None:
        """Log, send and count an own vote. # V10 V11 V12"""
        state = self._state
        vote = state.signer.cast(record, kind, digest, state.effects, header)
        sent = (
            attach_entry_certificate(vote, state.entry_certificate, is_resend=False)
            if kind is VoteKind.NULLIFY
            else vote
        )
        # mutant: vote_before_persist
        state.effects.append(Broadcast(sent))
        self._count_own(record, vote, now)

    def recount_logged(self, now: Instant) -> None:
        """Count own votes from before the start again. # R1 F5"""
        if not self._state.signer.can_sign:
            return
        for record in list(self._state.records.values()):
            for vote in self._state.signer.sign_logged_votes(record):
                self._count_own(record, vote, now)

    def _count_own(self, record: ViewRecord, vote: Vote, now: Instant) -> None:
        assert self._state.own_index is not None  # whoever can sign has an index
        record.add_vote(self._state.own_index, vote, is_verified=True)
        self._try_certify(record, vote.kind, vote.digest, now)

    def _try_certify(self, record: ViewRecord, kind: VoteKind, digest: Digest, now: Instant) -> bool:
        state = self._state
        certificate, wrong = record.assemble_certificate(kind, digest, state.chain_id, state.committee, state.verifier)
        for signer in wrong:
            state.effects.append(BanPeer(signer, f"wrong signature on a vote of view {record.view}"))
        if certificate is None:
            return bool(wrong)
        # mutant: nullification_not_broadcast
        if kind is VoteKind.NULLIFY:
            state.effects.append(Broadcast(certificate))  # F6
        self.apply(certificate, now)
        return True

    # --- certificates -------------------------------------------------------------------

    def verify_and_apply(self, certificate: Certificate, now: Instant) -> bool:
        """Verify a certificate from outside and apply it, unless it says nothing new; tell whether it does. # C2"""
        state = self._state
        if certificate.view < state.finality.view:
            return False
        record = state.records.get(certificate.view)
        if record is not None and record.has_certificate(certificate):
            return False
        # mutant: certificate_unverified
        certificate.verify(state.chain_id, state.committee, state.verifier)
        self.apply(certificate, now)
        return True

    def apply(self, certificate: Certificate, now: Instant) -> None:
        """Take in a verified certificate: vote, move on, finalize. # C3 C4"""
        record = self._state.get_record(certificate.view)
        inspect_certificate(self._state, record, certificate)
        contradiction = find_safety_violation(record, certificate)
        if contradiction is not None:
            self._state.stop_signing(contradiction)
            return
        if record.has_certificate(certificate):
            return
        record.certificates[certificate.kind] = certificate
        self._state.activity.record_verified(certificate.signers)
        if certificate.kind is not VoteKind.FINALIZE and certificate.view > self._state.finality.view:
            self._state.signer.add_justification(certificate)
        if certificate.kind is VoteKind.NOTARIZE:
            self._on_notarized(record, certificate, now)
        elif certificate.kind is VoteKind.NULLIFY:
            self._state.views_nullified += 1
        else:
            self._on_finalized(record, certificate, now)
        if certificate.view >= self._state.view:
            # mutant: view_skipped
            self.enter_view(certificate.view + 1, certificate, now)

    def _on_notarized(self, record: ViewRecord, certificate: Certificate, now: Instant) -> None:
        """Finalize at this moment or never; learn the header that the certificate names. # V12 C2"""
        state = self._state
        highest_view = state.signer.highest_view
        if state.signer.can_sign and rules.may_finalize(record, state.view, state.finality.view, highest_view):
            self.cast_vote(record, VoteKind.FINALIZE, certificate.digest, now)
        record.mark_seen(now.mono_ms)
        state.tree.pin(certificate.digest)
        state.get_or_fetch_header(certificate.digest, certificate.signers, now.mono_ms)

    def _on_finalized(self, record: ViewRecord, certificate: Certificate, now: Instant) -> None:
        """Learn from the views that it took, and forget what is below. # C4 T6"""
        passed = range(self._state.finality.view + 1, certificate.view + 1)
        given_up = sum(
            RecordKind.NULLIFY in other.signed for view, other in self._state.records.items() if view in passed
        )
        is_late = certificate.view < self._state.view - 1  # others were certified since: votes were missing, not time
        took_ms = 0 if record.seen_ms is None or is_late else now.mono_ms - record.seen_ms
        self._state.backoff.on_finalized(given_up, took_ms, self._state.committee, self._state.parameters)
        self._state.finality.advance(certificate)
        self._state.signer.prune_justification(self._state.finality.view)
        for view in [view for view in self._state.records if view < self._state.finality.view]:
            del self._state.records[view]
        if certificate.view < self._state.view:
            self._shorten_view(now)

    def _shorten_view(self, now: Instant) -> None:
        """Give the current view no more time than it would have had, were it entered now. # T1"""
        state = self._state
        timeout_ms = compute_view_timeout(
            state.view, state.finality.view, state.committee, state.parameters, state.backoff.exponent
        )
        state.clock.shorten(timeout_ms, now.mono_ms)

    # --- views --------------------------------------------------------------------------

    def enter_view(self, view: View, entry: Certificate | None, now: Instant) -> None:
        """Enter `view` by `entry`. # C3"""
        state = self._state
        self._suspend_inclusion_if_costly(now)
        state.move_to(view)
        state.availability.on_view_entered()
        state.entry_certificate = entry
        state.clock = make_view_clock(
            view, state.finality.view, state.committee, state.parameters, state.backoff.exponent, now.mono_ms
        )
        if entry is not None and state.leader != state.own_index:
            state.clock.forward_ms = now.mono_ms + state.clock.timeout_ms // 2
        if state.inclusion.is_enabled:
            state.inclusion.on_view_entered(view, state.availability.get_supported_tips())
        state.activity.on_view_entered()
        state.clock.is_leader_inactive = state.signer.can_sign and state.activity.is_inactive(
            state.leader, lambda vote: state.verify_vote(state.leader, vote)
        )

    def _suspend_inclusion_if_costly(self, now: Instant) -> None:
        """Ask for no lane for a while if that lost the view that ends, or held it up, whoever gave it up first. # V8"""
        state, record = self._state, self._state.record
        if record.omitted_lane is None:
            return
        is_lost = not record.certificates.keys() & {VoteKind.NOTARIZE, VoteKind.FINALIZE}
        if is_lost or now.mono_ms - record.proposal_received_ms > state.clock.timeout_ms:
            state.inclusion.suspend(record.view)

    def extend_finalized_chain(self, now: Instant) -> None:
        """Hand out the finalized chain once all its headers are held. # C4"""
        state = self._state
        if state.finality.is_chain_complete:
            return
        missing = state.finality.extend_chain()
        if missing is not None:
            signers = state.finality.certificate.signers if state.finality.certificate else ()
            state.fetcher.request(missing, state.exclude_self(signers), now.mono_ms)
            return
        state.fetcher.cancel_all()  # nobody may hold what was skipped; what is needed is wanted again at once
