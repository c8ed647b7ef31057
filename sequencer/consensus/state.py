"""Name every table of the agreement with its size now and its bound. # I11

Hold what one validator knows and has said in the current epoch; the other parts act on it.

Promises: `effects` are in the order in which they must be performed. Only `view_change` moves
`view`, and only `own_votes` signs.

Count how often bounds of the agreement were reached, for the statistics.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from sequencer.consensus.availability import Availability
from sequencer.consensus.block_tree import MAX_FINALIZED_HEADERS, MAX_UNFINALIZED_HEADERS, BlockTree
from sequencer.consensus.finality import Anchor, FinalityTracker
from sequencer.consensus.forwarding import MAX_TRACKED_RESPONSES, PeerTracker
from sequencer.consensus.header_fetcher import MAX_HEADER_FETCHES, HeaderFetcher
from sequencer.consensus.inclusion import InclusionRule
from sequencer.consensus.timeouts import (
    ADVANCE_TIMEOUT_FACTOR,
    ActivityTracker,
    TimeoutBackoff,
    ViewClock,
    make_view_clock,
)
from sequencer.consensus.view_record import MAX_DIGESTS_PER_SIGNER, ViewRecord
from sequencer.consensus.vote_signer import VoteSigner
from sequencer.crypto.signatures import Verifier
from sequencer.types.block import BlockHeader
from sequencer.types.committee import Committee
from sequencer.types.effects import Effect, OutputQueue, RaiseAlarm, Send
from sequencer.types.evidence import Evidence, SignedDigest
from sequencer.types.parameters import Parameters
from sequencer.types.peer_messages import MAX_CERTIFICATES_PER_RESPONSE, GetCertificates
from sequencer.types.primitives import Digest, TableBounds, ValidatorIndex, View
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Certificate, Vote, VoteKind


@dataclass(slots=True)
class ConsensusCounters:
    """Nothing in the protocol depends on these."""

    votes_beyond_window: int = 0
    """Votes for views too far ahead: only the view that their sender has reached is remembered."""
    votes_redundant: int = 0
    """Votes of which the same or two others of the kind are kept, or whose kind is certified."""
    proposals_beyond_window: int = 0
    proposals_redundant: int = 0
    """Proposals after the first one of their view."""
    proposals_omitting_lane: int = 0
    """Proposals held back because they leave out what has long been supported. # V8"""
    leaders_skipped: int = 0
    """Views given up at once, because their leader was silent. # T5"""
    certificate_requests: int = 0
    """Requests to peers that are ahead, or that proposed without all grounds. # P3 C2"""


MAX_FUTURE_VIEWS = 16
"""Votes and proposals are kept for views up to this far ahead; a certificate may lead further."""
MAX_GAP_VIEWS = MAX_CERTIFICATES_PER_RESPONSE // 2
"""Views whose certificates a leader asks for at once: each may have two, and one answer brings so many. # P1"""
MAX_STABLE_VIEW_GAP = 3
"""Views above the finalized one up to which leaders propose tips that are not supported; 2 is normal. # P2 V8"""


class ConsensusState:
    """One validator's (or follower's) side of the agreement in one epoch."""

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
        self.chain_id = chain_id
        self.committee = committee
        self.parameters = parameters
        self.own_index = own_index
        self.signer = own_votes
        self.verifier = verifier
        self.availability = availability
        self.finality = FinalityTracker(anchor, parameters.retain_heights)
        self.tree: BlockTree = self.finality.tree
        """Headers by digest."""
        self.fetcher = HeaderFetcher(parameters.fetch_retry_ms)
        self.peers = PeerTracker()
        self.backoff = TimeoutBackoff()
        self.records: dict[View, ViewRecord] = {}
        self.effects: OutputQueue[Effect] = OutputQueue()
        for logged in own_votes.logged:
            if logged.number > self.finality.view:
                self.get_record(logged.number).signed[logged.kind] = logged.digest  # R1
        self.view: View
        self.leader: ValidatorIndex
        """Who leads the current view. # E7"""
        self.record: ViewRecord
        """What is known of the current view."""
        self.move_to(max(self.finality.view + 1, own_votes.highest_view))
        self.entry_certificate: Certificate | None = None
        """What let this node enter the view; None in the first one. # F1 F3"""
        self.clock: ViewClock = make_view_clock(self.view, self.finality.view, committee, parameters, 0, 0)
        self.is_cut_frozen = False
        """Set by the replica: propose no batches (safe halt, or delivery lags). # O1"""
        self.is_halted = False
        """Set by the replica: the cut is frozen for a reason that all share. # E2"""
        self.alarm: str | None = None
        """Why this node stopped signing: more than F validators are faulty. # C2"""
        self.unverified_evidence: OutputQueue[Evidence | SignedDigest] = OutputQueue()
        """What was noticed and nobody has verified: see `suspicion`. # X1-X4 X7"""
        self.counters = ConsensusCounters()
        self.activity = ActivityTracker(committee, own_index)
        self.inclusion = InclusionRule(parameters.inclusion_views, committee.size)
        self._uncertified_view: View = 0
        """All between the finalized view and this one are decided; what is decided stays so."""
        self.views_nullified = 0
        """Nullifications seen; for the statistics."""

    @property
    def is_stable(self) -> bool:
        """Tell whether views succeed: only then more is asked and risked than progress needs. # P2 V8"""
        return self.view - self.finality.view <= MAX_STABLE_VIEW_GAP

    def move_to(self, view: View) -> None:
        """Make `view` the current one."""
        self.view = view
        self.leader = self.committee.get_leader(view)
        self.record = self.get_record(view)

    def get_record(self, view: View) -> ViewRecord:
        """Return the record of a view, a new one if nothing was heard of it."""
        record = self.records.get(view)
        if record is None:
            record = self.records[view] = ViewRecord(view)
        return record

    def verify_vote(self, signer: ValidatorIndex, vote: Vote) -> bool:
        """Verify a vote of the channel's peer. # T5"""
        message = compute_signing_bytes(self.chain_id, vote.epoch, SignatureKind(vote.kind), vote.view, vote.digest)
        return self.verifier(self.committee.validators[signer].public_key, message, vote.signature)

    def find_uncertified_view(self) -> View:
        """Return the lowest view above the finalized one of which neither N nor Z is held. # V3"""
        self._uncertified_view = max(self._uncertified_view, self.finality.view + 1)
        while self._is_certified(self._uncertified_view):
            self._uncertified_view += 1
        return self._uncertified_view

    def find_parent_gap(self) -> tuple[View, View]:
        """Return the lowest and the highest view without a certificate that keep a leader from every parent. # P1

        They are less than 32 apart. If none is missing but the finalization itself, both are its view.
        """
        high = self.view - 1
        while high > self.finality.view and self._is_certified(high):
            high -= 1
        below = range(max(self.finality.view + 1, high - MAX_GAP_VIEWS + 1), high)
        return next((view for view in below if not self._is_certified(view)), high), high

    def _is_certified(self, view: View) -> bool:
        record = self.records.get(view)
        return record is not None and record.is_certified

    def find_missing_justification(self, header: BlockHeader) -> View:
        """Return the lowest view of which a vote for `header` lacks a certificate, its own view if of none. # V3

        Of the parent's view that is N, of each skipped one Z: who holds N of a skipped view may still lack its Z.
        """
        for view in range(max(header.parent_view, self.finality.view + 1), header.view):
            kind = VoteKind.NOTARIZE if view == header.parent_view else VoteKind.NULLIFY
            record = self.records.get(view)
            if record is None or record.get_certificate(kind) is None:
                return view
        return header.view

    def exclude_self(self, peers: Iterable[ValidatorIndex]) -> tuple[ValidatorIndex, ...]:
        """Return the peers among `peers`."""
        return tuple(peer for peer in peers if peer != self.own_index)

    def get_or_fetch_header(self, digest: Digest, sources: Iterable[ValidatorIndex], now_ms: int) -> BlockHeader | None:
        """Return a header that a certificate or valid proposal names; ask `sources` if it is not held. # C2 V4"""
        header = self.tree.get(digest)
        if header is None:
            self.fetcher.request(digest, self.exclude_self(sources), now_ms)
        return header

    def request_certificates(self, peer: ValidatorIndex, low: View, high: View, now_ms: int) -> None:
        """Ask a peer for the certificates of the views from `low` to `high`; once per T_RETRY. # P1 P3 C2"""
        if low <= high and self.peers.allow_request(peer, now_ms, self.retry_ms):
            self._send_request(peer, low, high)

    def request_certificates_up_to(self, peer: ValidatorIndex, high: View, now_ms: int) -> None:
        """Ask a peer that is far ahead how it got there; once per T_RETRY. # P1 C2"""
        if self.peers.allow_request(peer, now_ms, self.retry_ms):
            self._send_request(peer, self.find_uncertified_view(), high)

    def _send_request(self, peer: ValidatorIndex, low: View, high: View) -> None:
        self.counters.certificate_requests += 1
        self.effects.append(Send(peer, GetCertificates(low, high)))

    @property
    def retry_ms(self) -> int:
        """T_RETRY."""
        return ADVANCE_TIMEOUT_FACTOR * self.parameters.view_timeout_base_ms

    def stop_signing(self, reason: str) -> None:
        """More than F validators are faulty: sign nothing more and say so. # C2"""
        if self.alarm is None:
            self.alarm = reason
            self.signer.stop()
            self.effects.append(RaiseAlarm(reason))


MAX_FUTURE_VOTES_PER_SIGNER = MAX_FUTURE_VIEWS * (2 * MAX_DIGESTS_PER_SIGNER + 1)
"""In each view of the window notarizes and finalizes for two digests each, and one nullify."""


def compute_bounds(state: ConsensusState) -> TableBounds:
    """Return (size, bound) of every table; of tables per validator that of the largest one."""
    open_views = state.view - state.finality.view + 1
    headers, finalized = state.tree.sizes
    return {
        "future_votes_per_signer": (_count_future_votes(state), MAX_FUTURE_VOTES_PER_SIGNER),
        "future_proposals_per_leader": _count_future_proposals(state),
        "peer_views": (state.peers.peer_count, state.committee.size - (state.own_index is not None)),
        "view_records": (len(state.records), open_views + MAX_FUTURE_VIEWS),
        "certificates": (sum(len(record.certificates) for record in state.records.values()), 3 * open_views),
        "responses_tracked": (state.peers.responses_tracked, MAX_TRACKED_RESPONSES),
        "headers_unfinalized": (headers, MAX_UNFINALIZED_HEADERS),
        "headers_finalized": (finalized, MAX_FINALIZED_HEADERS),
        "header_fetches": (state.fetcher.size, MAX_HEADER_FETCHES),
        "finalizations_waiting": (state.finality.certificates_waiting, MAX_UNFINALIZED_HEADERS),
    }


def _count_future_votes(state: ConsensusState) -> int:
    """Return the votes kept for views above the current one, of the signer that has most there."""
    counts: Counter[ValidatorIndex] = Counter()
    for view, record in state.records.items():
        if view > state.view:
            counts.update(record.count_votes())
    return max((count for signer, count in counts.items() if signer != state.own_index), default=0)


def _count_future_proposals(state: ConsensusState) -> tuple[int, int]:
    """Return proposals kept for views above the current one, and views led there, of the leader with most."""
    kept: Counter[ValidatorIndex] = Counter()
    led: Counter[ValidatorIndex] = Counter()
    for view in range(state.view + 1, state.view + 1 + MAX_FUTURE_VIEWS):
        record = state.records.get(view)
        led[state.committee.get_leader(view)] += 1
        kept[state.committee.get_leader(view)] += record is not None and record.proposal is not None
    return max(kept.values()), max(led.values())
