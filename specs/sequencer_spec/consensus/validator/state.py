"""What a validator knows. The methods only read it."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from sequencer_spec.consensus import spam, timeouts, voting
from sequencer_spec.consensus.certifier import Certifier
from sequencer_spec.consensus.host import EPOCH, Host
from sequencer_spec.consensus.lanes import Lanes, SupportedTip
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.peer_messages import LinkReport
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, Proposal
from sequencer_spec.types.vote import Certificate, Vote, VoteKind


class ExecutionResult(NamedTuple):
    """What consensus needs to know about an executed block (E2, L9)."""

    commitment_digest: bytes
    has_outcomes: bool
    items: list[spam.ExecutedItem]


@dataclass
class CurrentView:
    """The state that a validator discards when it leaves a view (C3). Times are monotonic milliseconds."""

    number: int
    leader: int
    entry_certificate: Certificate | None
    entered_ms: int
    timeout_ms: int
    forward_ms: int | None = None
    """When the entry certificate is forwarded to the leader (F1)."""
    is_leader_inactive: bool = False
    started_ms: int | None = None
    """When the validator first knew of a proposal or of batches to order (T2, T3)."""
    resend_ms: int | None = None
    """When the validator resends its vote, once it has given up the view (V11)."""
    has_withheld_vote: bool = False
    """Whether the proposal has omitted an overdue lane (V8)."""


class ValidatorState:
    """The state of a validator between two restarts (R1)."""

    view: CurrentView
    """`events.start` sets the first one."""

    def __init__(self, host: Host, execute_block: Callable[[FinalizedBlock], ExecutionResult]) -> None:
        """Restore the state from the disk (R1). `execute_block` is called for each block from height 1 on."""
        genesis = host.genesis
        disk = host.disk
        self.host = host
        self.committee = genesis.committee
        self.parameters = genesis.parameters

        self.chain = [genesis.header, *(block.header for block in disk.blocks)]
        """The finalized blocks by height, as far as their headers are known."""
        self.headers = {header.digest: header for header in (*self.chain, *disk.headers.values())}
        self.certificates: dict[tuple[VoteKind, int], Certificate] = {
            (FINALIZE, block.header.view): block.finalization for block in disk.blocks if block.finalization
        }
        self.finalized_view = max((view for _, view in self.certificates), default=0)

        self.votes: dict[tuple[VoteKind, int, bytes], dict[int, bytes]] = {}
        """The unverified signatures on each kind, view and digest, by signer (C1)."""
        self.proposals: dict[int, Proposal] = {}
        """The first valid proposal of each view (V2)."""
        self.proposal_ms: dict[int, int] = {}
        """When each view's proposal arrived."""
        self.block_seen_ms: dict[int, int] = {}
        """When each view's proposal or notarization arrived, whichever was first (T6)."""
        self.peer_views: dict[int, int] = {}
        """The highest view that each peer is known to have reached (F1)."""
        self.last_sent_ms: dict[int, dict[object, int]] = {}
        """When the latest rate-limited message was sent, by peer and subject (T4)."""

        self.started_ms = host.now_ms
        self.quorum_view: int | None = None
        """The view in which the validator first had a quorum of confirmations (D3c)."""
        self.report_ms: int | None = None
        """When the next link report is due (F7)."""
        self.has_reported = False
        """Whether the latest link report named a member."""
        self.link_reports: dict[int, LinkReport] = {}
        self.offered: set[object] = set()
        """The proposals and certificates that have been considered for forwarding (F8)."""
        self.forwarders: dict[int, list[int]] = {}
        """The peers that have forwarded each view's proposal."""

        self.closing_time_ms = genesis.time_ms + self.parameters.epoch_ms
        self.has_stopped = False
        """Whether the validator can prove the closing block final, and therefore no longer votes (E4b)."""

        self.entry_times_ms: list[int] = []
        self.first_recent_view = 0
        """The `views_entered` of the first recent view (T5)."""
        self.silent_turns: dict[int, set[int]] = {index: set() for index in range(self.committee.size)}
        """For each leader, the `views_entered` of its views in which it was inactive but had a forwarder (T5b)."""
        self.last_active = dict.fromkeys(range(self.committee.size), 0)
        """The value of `views_entered` at each validator's last verified message (T5)."""
        self.supported_at_entry: dict[int, dict[int, SupportedTip]] = {}
        """The supported tips when the validator entered each view, by view and lane (V8)."""
        self.inclusion_suspended_until = 0
        self.timeout = timeouts.ViewTimeout(
            self.committee, self.parameters.view_timeout_base_ms, self.parameters.max_view_timeout_ms
        )

        self.lanes = Lanes(host, self.chain[-1].cut, self.chain[-1].height)
        self.detector = self.lanes.detector
        self.certifier = Certifier(host)
        self.execute_block = execute_block
        self.executed_items: dict[int, list[spam.ExecutedItem]] = {}
        self.highest_stored_view = max([self.finalized_view, *(view for _, view in self.signed)])

    @property
    def views_entered(self) -> int:
        """The number of views that the validator has entered since it started (T5)."""
        return len(self.entry_times_ms)

    @property
    def signed(self) -> dict[tuple[int, int], bytes]:
        """The digests of the proposals and votes in the vote log, by kind and view (D1)."""
        return self.host.read_log(PROPOSAL, NOTARIZE, NULLIFY, FINALIZE)

    @property
    def finalization(self) -> Certificate | None:
        """The certificate of the finalized view, or None for the genesis (C4)."""
        return self.certificates.get((FINALIZE, self.finalized_view))

    @property
    def is_voting(self) -> bool:
        """Whether the validator still proposes and votes (C2b, D3, E4b)."""
        return self.host.can_sign and not self.has_stopped

    @property
    def is_cut_frozen(self) -> bool:
        """Whether leaders must propose the parent's cut, because delivery or certification lags (O1b, E2d)."""
        undelivered = self.chain[-1].height - len(self.host.disk.blocks)
        return undelivered > self.parameters.max_delivery_lag or self.certifier.is_halted

    def get_digest(self, view: int) -> bytes | None:
        """Return the digest of a view's block if it can be a parent: the finalized one or a notarized one (V3)."""
        if view == 0:
            return self.chain[0].digest
        kind = FINALIZE if view == self.finalized_view else NOTARIZE
        certificate = self.certificates.get((kind, view))
        return None if certificate is None else certificate.digest

    def list_certificates(self, low: int, high: int) -> list[Certificate]:
        """Return the held notarizations and nullifications of the unfinalized views from `low` to `high` (P3, F5)."""
        certificates = []
        for view in range(max(low, self.finalized_view + 1), high + 1):
            for kind in (NULLIFY, NOTARIZE):
                if (kind, view) in self.certificates:
                    certificates.append(self.certificates[kind, view])
        return certificates

    def list_logged_votes(self) -> list[Vote]:
        """Return the logged votes above the finalized view, which a HELLO carries and a restart counts (F5, R1)."""
        if not self.is_voting:
            return []

        votes = []
        for (kind, view), digest in self.signed.items():
            if kind != PROPOSAL and view > self.finalized_view:
                signature = self.host.sign(kind, view, digest)  # Signing again gives the same bytes.
                votes.append(Vote(kind=VoteKind(kind), epoch=EPOCH, view=view, digest=digest, signature=signature))
        return votes

    def note_quorum(self) -> None:
        """Remember the current view if the confirmations have just become a quorum (D3c)."""
        if self.quorum_view is None and self.committee.is_quorum(self.lanes.confirmations):
            self.quorum_view = self.view.number

    def may_have_signed_in(self, view: int) -> bool:
        """Return whether the key may have signed something in this view that the vote log lacks (D3c)."""
        if self.quorum_view is None or self.quorum_view == 1 or self.committee.is_quorum({self.host.index}):
            return False
        return view <= self.quorum_view + 1

    def may_sign(self, kind: int, view: int) -> bool:
        """Return whether the validator may sign a new proposal or vote of this kind for `view` (P1, V1, V11, V12)."""
        if not self.committee.is_quorum(self.lanes.confirmations):  # The disk may be a backup (D3b).
            return False
        if kind in (PROPOSAL, FINALIZE) and self.may_have_signed_in(view):
            return False
        return self.is_voting and voting.may_sign(
            kind=kind,
            view=view,
            current_view=self.view.number,
            finalized_view=self.finalized_view,
            signed=self.signed,
            is_nullified=(NULLIFY, view) in self.certificates,
        )

    def list_uncertified(self) -> list[int]:
        """Return the unfinalized views up to the current one whose certificates may need requesting (P1, C1b)."""
        certified = {view for _, view in self.certificates}
        return [view for view in range(self.finalized_view + 1, self.view.number + 1) if view not in certified]

    def get_lane_limits(self, parent: BlockHeader) -> list[int] | None:
        """Return how far a block may advance each lane, or None if the spam window is not executed yet (L9b)."""
        heights = spam.get_spam_window(parent.height, self.parameters.max_delivery_lag)
        if any(height not in self.executed_items for height in heights):
            return None

        window = []
        for height in heights:
            window.extend(self.executed_items[height])

        limits = []
        for lane in range(self.committee.size):
            is_throttled = spam.is_throttled(lane, window)
            limits.append(1 if is_throttled else self.parameters.max_lane_advance)
        return limits
