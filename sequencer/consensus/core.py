"""Run one view after the other: hand each event to the part that it concerns, then bring all to rest.

Promises: `take_effects` returns effects in the order in which they must be performed, every
signature behind the record that it rests on; `take_finalized` returns each finalized header
once, by height. A peer's wrong message raises `PeerError` and changes nothing that counts.
"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.consensus import voting_rules as rules
from sequencer.consensus.availability import Availability
from sequencer.consensus.block_tree import get_linked_prefix
from sequencer.consensus.equivocation import find_conflicts, inspect_vote
from sequencer.consensus.finality import Anchor, FinalizedHeader
from sequencer.consensus.forwarding import (
    ALL_VIEWS,
    collect_certificates,
    collect_hello_certificates,
    find_exit_certificate,
)
from sequencer.consensus.leader import Leader
from sequencer.consensus.state import MAX_FUTURE_VIEWS, ConsensusCounters, ConsensusState, compute_bounds
from sequencer.consensus.view_change import ViewChange
from sequencer.consensus.vote_signer import VoteSigner
from sequencer.consensus.voter import Voter
from sequencer.crypto.signatures import Verifier
from sequencer.errors import PeerError
from sequencer.types.block import BlockHeader, Proposal
from sequencer.types.committee import Committee
from sequencer.types.effects import Effect, OutputQueue, Send
from sequencer.types.evidence import Evidence, SignedDigest
from sequencer.types.parameters import Parameters
from sequencer.types.peer_messages import MAX_CERTIFICATES_PER_RESPONSE, BlockHeaders, GetBlockHeaders, GetCertificates
from sequencer.types.primitives import Digest, Height, Instant, TableBounds, ValidatorIndex, View, get_earliest
from sequencer.types.recovery import RecordKind
from sequencer.types.vote import Certificate, Vote, VoteKind


@dataclass(frozen=True, slots=True)
class ConsensusOutput:
    """The results of consensus that the replica has not consumed yet."""

    effects: OutputQueue[Effect]
    finalized: OutputQueue[FinalizedHeader]
    """Newly finalized headers in order of height."""
    evidence: OutputQueue[Evidence | SignedDigest]
    """Unverified evidence and suspicious signatures, for the evidence pool."""


class Consensus:
    """One validator's (or follower's) view of the agreement in one epoch."""

    def __init__(
        self,
        chain_id: Digest,
        committee: Committee,
        parameters: Parameters,
        own_index: ValidatorIndex | None,
        own_votes: VoteSigner,
        verifier: Verifier,
        availability: Availability,
        anchor: Anchor,
    ) -> None:
        self._state = ConsensusState(
            chain_id, committee, parameters, own_index, own_votes, verifier, availability, anchor
        )
        self.output = ConsensusOutput(self._state.effects, self._state.finality.output, self._state.unverified_evidence)
        self._view_change = ViewChange(self._state)
        self._voter = Voter(self._state, self._view_change)
        self._leader = Leader(self._state, self._voter)

    # --- what the replica reads ---------------------------------------------------------

    @property
    def view(self) -> View:
        """The current view."""
        return self._state.view

    @property
    def alarm(self) -> str | None:
        """Why this node stopped signing; None while all is well. # C2"""
        return self._state.alarm

    @property
    def views_nullified(self) -> int:
        """Nullifications seen; for the statistics."""
        return self._state.views_nullified

    @property
    def counters(self) -> ConsensusCounters:
        """How often bounds were reached."""
        return self._state.counters

    def get_bounds(self) -> TableBounds:
        """Return (size, bound) of every table. # I11"""
        return compute_bounds(self._state)

    @property
    def head(self) -> BlockHeader:
        """Newest header handed out as finalized (or executed before the start)."""
        return self._state.tree.head

    def is_due(self, now: Instant) -> bool:
        """Tell whether time alone may let this node act: a proposal waits for its time, which comes early when the
        wall clock jumps, so every input tests it again; or the time to propose or to fetch has come. # V7 P4
        """
        if self._state.clock.recheck_ms is not None:
            return True
        due_ms = get_earliest(self._state.clock.propose_ms, self._state.fetcher.get_timer())
        return due_ms is not None and now.mono_ms >= due_ms

    @property
    def is_finalized_chain_complete(self) -> bool:
        """Tell whether the newest finalized block and all its ancestors were handed out."""
        return self._state.finality.is_chain_complete

    @property
    def finalized_view(self) -> View:
        """Newest view known to be finalized."""
        return self._state.finality.view

    @property
    def finalized_digest(self) -> Digest:
        """Block of the newest finalized view."""
        return self._state.finality.digest

    @property
    def finalization(self) -> Certificate | None:
        """F certificate of the newest finalized view; None at genesis."""
        return self._state.finality.certificate

    def get_finalizers(self) -> tuple[tuple[ValidatorIndex, ...], Height]:
        """Return who finalized the newest finalized view, and its height; 0 while its header is not held."""
        certificate, header = self._state.finality.certificate, self._state.tree.get(self._state.finality.digest)
        return ((), 0) if certificate is None or header is None else (certificate.signers, header.height)

    def freeze_cut(self, is_halted: bool, is_lagging: bool) -> bool:
        """Propose no batches in a safe halt or while this node's delivery lags; tell whether that is new. # O1 E2"""
        state, is_frozen = self._state, is_halted or is_lagging
        is_new = (state.is_halted, state.is_cut_frozen) != (is_halted, is_frozen)
        state.is_halted, state.is_cut_frozen = is_halted, is_frozen
        return is_new

    def find_conflicts(self, statement: SignedDigest) -> list[SignedDigest]:
        """Return what is held here of the statement's signer and view that may exclude it."""
        return find_conflicts(self._state, statement)

    def get_timer(self) -> int | None:
        """Return the monotonic millisecond at which `on_timer` must be called."""
        state, clock = self._state, self._state.clock
        closing_ms = clock.get_next_timeout(state.record.proposal is not None) if state.signer.can_sign else None
        return get_earliest(clock.recheck_ms, clock.propose_ms, clock.forward_ms, state.fetcher.get_timer(), closing_ms)

    def get_hello_certificates(self) -> tuple[Certificate, ...]:
        """Return F of the finalized view, then the newest N and Z above it, ascending. # F5"""
        state = self._state
        return collect_hello_certificates(state.records, state.finality.view, state.finality.certificate)

    def get_hello_votes(self) -> tuple[Vote, ...]:
        """Return the own logged votes above the finalized view. # F5"""
        return self._state.signer.collect_hello_votes(self._state.records, self.finalized_view)

    def get_own_proposal(self) -> Proposal | None:
        """Return what this validator has proposed in the current view: who connects now could else not vote. # F5"""
        state = self._state
        return state.record.proposal if state.leader == state.own_index else None

    # --- events -------------------------------------------------------------------------

    def start(self, now: Instant) -> None:
        """Begin where the log ends: own votes count again, timers run. # R1"""
        state = self._state
        self._view_change.enter_view(state.view, None, now)
        if RecordKind.NULLIFY in state.record.signed:
            state.clock.start_retry(now.mono_ms)
        for certificate in state.signer.logged_certificates:
            if certificate.view > state.finality.view:
                self._view_change.apply(certificate, now)
        self._view_change.recount_logged(now)
        self._advance(now)

    def on_proposal(self, peer: ValidatorIndex, proposal: Proposal, now: Instant) -> None:
        """A leader proposed a block. # V2 P3"""
        state, header = self._state, proposal.header
        self._verify_epoch(header.epoch)
        state.peers.record_view(peer, header.view)
        if not state.finality.view < header.view <= state.view + MAX_FUTURE_VIEWS:
            if header.view > state.view:
                state.counters.proposals_beyond_window += 1
                state.request_certificates_up_to(peer, header.view, now.mono_ms)
            return
        # mutant: non_leader_proposal.1
        if peer != state.committee.get_leader(header.view):
            raise PeerError(f"validator {peer} proposed in view {header.view} of another leader")
        rules.verify_proposal(proposal, state.chain_id, state.committee, state.verifier)
        state.activity.record_verified((peer,))
        self._accept_justification(proposal, now)
        if len(proposal.justification) >= state.parameters.max_justification_certificates:
            state.request_certificates(
                peer, state.find_missing_justification(header), header.view - 1, now.mono_ms
            )  # P3
        self._leader.store_proposal(proposal, now)
        self._advance(now)

    def on_vote(self, peer: ValidatorIndex, vote: Vote, now: Instant) -> bool:
        """A validator voted; its channel says who it is. Tell whether anything follows from it. # G4 C1 F3 F4"""
        self._verify_epoch(vote.epoch)
        self._state.activity.record_unverified(peer, vote)
        # Who finalizes a view holds its notarization, so it has moved on. # V12 C3
        self._state.peers.record_view(peer, vote.view + (vote.kind is VoteKind.FINALIZE))
        is_news = self.is_due(now)
        if vote.entry_certificate is not None and vote.entry_certificate.view + 1 > self.view:
            is_news = True
            self._view_change.verify_and_apply(vote.entry_certificate, now)
        if vote.view < self.view and (vote.kind is VoteKind.NULLIFY or vote.is_resend):
            self._respond_to_stale_vote(peer, vote.view, now)
            is_news = True
        # mutant: future_views_unbounded
        if self.finalized_view < vote.view <= self.view + MAX_FUTURE_VIEWS:
            is_news |= self._view_change.count_vote(peer, vote, now)
        elif vote.view == self.finalized_view and vote.view in self._state.records:
            inspect_vote(self._state, self._state.records[vote.view], peer, vote)  # X3
        elif vote.view > self.view:
            self._state.counters.votes_beyond_window += 1
            self._state.request_certificates_up_to(peer, vote.view, now.mono_ms)
        if is_news:
            self._advance(now)
        return is_news or bool(self._state.unverified_evidence or self._state.effects)

    def on_certificate(self, certificate: Certificate, now: Instant) -> bool:
        """A peer or the catch-up handed in a certificate; tell whether anything follows from it.

        Raises `PeerError` if it is wrong. # C2
        """
        self._verify_epoch(certificate.epoch)
        is_news = self._view_change.verify_and_apply(certificate, now) or self.is_due(now)
        if is_news:
            self._advance(now)
        return is_news

    def on_get_certificates(self, peer: ValidatorIndex, request: GetCertificates, now: Instant) -> None:
        """A peer lacks certificates; answer with what is held of the range, the newest finalization first. # P3"""
        state = self._state
        if not state.peers.allow_response(peer, ALL_VIEWS, now.mono_ms, state.retry_ms):
            return
        low, high = max(state.finality.view + 1, request.low), min(request.high, state.view + MAX_FUTURE_VIEWS)
        above = collect_certificates(state.records, low, high, MAX_CERTIFICATES_PER_RESPONSE)
        final = state.finality.certificate
        if final is not None and final.view >= request.low:
            state.effects.append(Send(peer, final))
        state.effects.extend(Send(peer, certificate) for certificate in above)

    def on_get_blocks(self, peer: ValidatorIndex, request: GetBlockHeaders) -> None:
        """A peer lacks a header; answer from it downwards as far as asked and held."""
        headers = self._state.tree.get_ancestors(request.digest, request.count)
        if headers:
            self._state.effects.append(Send(peer, BlockHeaders(headers)))

    def on_block_headers(self, reply: BlockHeaders, now: Instant) -> None:
        """Headers came; only a chain that starts with a wanted digest is kept."""
        if reply.headers and self._state.fetcher.is_requested(reply.headers[0].digest):
            self.add_headers(get_linked_prefix(reply.headers), now)

    def add_headers(self, headers: tuple[BlockHeader, ...], now: Instant) -> None:
        """Keep headers that digests or certificates vouch for, and go on with them."""
        for header in headers:
            self._state.tree.add(header)
            self._state.fetcher.on_received(header.digest)
        self._advance(now)

    def on_finalized_chain(self, last: FinalizedHeader, now: Instant) -> None:
        """Catch-up added the headers from the head up to this block, which is proven to be final. # R2"""
        self._state.finality.extend_chain_to(last)
        self._advance(now)

    def on_disconnected(self, peer: ValidatorIndex) -> None:
        """What the peer was told may be lost."""
        self._state.peers.remove_peer(peer)

    def on_timer(self, now: Instant) -> None:
        """A time came: give the view up, say it again, forward, fetch. # T2 T3 T4 F1"""
        state, is_moved = self._state, self.is_due(now)
        if state.signer.can_sign and now.mono_ms >= state.clock.get_next_timeout(state.record.proposal is not None):
            is_moved = True
            state.counters.leaders_skipped += state.clock.is_leader_inactive and state.clock.retry_ms is None
            self._voter.abandon_view(state.record, now)
        if state.clock.forward_ms is not None and now.mono_ms >= state.clock.forward_ms:
            self._forward_entry_certificate()
        if is_moved:
            self._advance(now)

    def recheck(self, now: Instant) -> None:
        """Lanes, clocks or the frozen flag changed: test again what waits."""
        self._advance(now)

    # --- inside -------------------------------------------------------------------------

    def _advance(self, now: Instant) -> None:
        """Do what the state allows until the view stands still."""
        state, view = self._state, 0
        while view != state.view:
            view = state.view
            self._view_change.extend_finalized_chain(now)
            self._leader.start_timeout_if_work(now)
            self._leader.try_propose(now)
            self._voter.try_notarize(now)
            self._voter.follow_leader_nullify(now)
        state.effects.extend(state.fetcher.poll(now.mono_ms))

    def _accept_justification(self, proposal: Proposal, now: Instant) -> None:
        """Take each certificate as if it had come by itself: those before a wrong one have their effect. # F2"""
        try:
            for certificate in proposal.justification:
                self._view_change.verify_and_apply(certificate, now)
        except PeerError:
            self._advance(now)
            raise

    def _forward_entry_certificate(self) -> None:
        """Tell the leader how we got here, unless it shows that it knows. # F1"""
        state = self._state
        state.clock.forward_ms = None
        is_informed = state.peers.get_peer_view(state.leader) >= state.view
        # mutant: no_certificate_forwarding.1, entry_not_forwarded
        if state.entry_certificate is not None and not is_informed and state.record.proposal is None:
            state.effects.append(Send(state.leader, state.entry_certificate))

    def _respond_to_stale_vote(self, peer: ValidatorIndex, view: View, now: Instant) -> None:
        """Show a peer that is stuck in an old view the way out of it. # F4"""
        state = self._state
        certificate = find_exit_certificate(state.records, view, state.finality.view, state.finality.certificate)
        # mutant: no_certificate_forwarding.2, stale_vote_ignored
        if certificate is None:
            return
        if state.peers.allow_response(peer, certificate.view, now.mono_ms, state.retry_ms):
            state.effects.append(Send(peer, certificate))

    def _verify_epoch(self, epoch: int) -> None:
        if epoch != self._state.committee.epoch:
            raise PeerError(f"message is of epoch {epoch}, not {self._state.committee.epoch}")
