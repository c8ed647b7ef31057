"""A deterministic model of one validator (P1-P6, V1-V12, C1-C4, F1-F6, T1-T6, O1, D3, R1, E3, E4).

Every input updates what the validator knows. `Validator.act` then does whatever the rules require, as it also does when
a deadline passes. The model omits evidence, pruning, and block and state sync, and it stays in epoch 0.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import NamedTuple

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus import spam, timeouts, voting
from sequencer_spec.consensus.certifier import Certifier
from sequencer_spec.consensus.checkpoints import is_checkpoint
from sequencer_spec.consensus.headers import list_advances
from sequencer_spec.consensus.host import EPOCH, Host
from sequencer_spec.consensus.lanes import Lanes
from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import FLAG_RESERVED, BlockHeader, Cut, FinalizedBlock, Proposal, compute_flags
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

PROTOCOL_VERSION = 11
SUSPENSION_VIEWS_PER_VALIDATOR = 64
MAX_LISTED = 64
"""The limit on the certificates or votes in a HELLO, and on the certificates in a response."""


class Validity(enum.Enum):
    """The result of evaluating a proposal (V10)."""

    VALID = enum.auto()
    PENDING = enum.auto()
    INVALID = enum.auto()


class ExecutionResult(NamedTuple):
    """What consensus needs to know about an executed block (E2, L9)."""

    commitment_digest: bytes
    has_outcomes: bool
    items: list[spam.ExecutedItem]


@dataclass
class CurrentView:
    """The state that a validator discards when it leaves a view. Times are monotonic milliseconds."""

    number: int
    leader: int
    entry_certificate: Certificate | None
    entered_ms: int
    timeout_ms: int
    forward_ms: int | None = None
    is_leader_inactive: bool = False
    started_ms: int | None = None
    """When the validator first knew of a proposal or of batches to order (T2, T3)."""
    resend_ms: int | None = None
    missing_since_ms: int | None = None
    late_lanes: frozenset[int] = frozenset()
    has_withheld_vote: bool = False


class Validator:
    """The state of a validator between two restarts."""

    def __init__(self, host: Host, execute_block: Callable[[FinalizedBlock], ExecutionResult]) -> None:
        """Start from the contents of the disk (R1). `execute_block` is called for each block from height 1 on."""
        genesis, disk = host.genesis, host.disk
        self.host, self.committee, self.parameters = host, genesis.committee, genesis.parameters
        self.chain = [genesis.header, *(block.header for block in disk.blocks)]
        """The finalized blocks by height, as far as their headers are known."""
        self.headers = {header.digest: header for header in (*self.chain, *disk.headers.values())}
        self.certificates: dict[tuple[VoteKind, int], Certificate] = {
            (FINALIZE, block.header.view): block.finalization for block in disk.blocks if block.finalization
        }
        self.finalized_view = max((view for _, view in self.certificates), default=0)
        self.votes: dict[tuple[VoteKind, int, bytes], dict[int, bytes]] = {}
        self.proposals: dict[int, Proposal] = {}
        self.proposal_ms: dict[int, int] = {}
        self.block_seen_ms: dict[int, int] = {}
        self.peer_views: dict[int, int] = {}
        self.last_sent_ms: dict[tuple[object, ...], int] = {}
        self.closing_time_ms = genesis.time_ms + self.parameters.epoch_ms
        self.has_stopped = False
        """Whether the validator can prove the closing block final, and therefore no longer votes (E4)."""
        self.views_entered = 0
        self.last_active = dict.fromkeys(range(self.committee.size), 0)
        self.supported_at_entry: dict[int, dict[int, tuple[int, set[int]]]] = {}
        self.inclusion_suspended_until = 0
        self.timeout = timeouts.ViewTimeout(
            self.committee, self.parameters.view_timeout_base_ms, self.parameters.max_view_timeout_ms
        )
        self.lanes = Lanes(host, self.chain[-1].cut, self.chain[-1].height)
        self.certifier = Certifier(host)
        self.execute_block = execute_block
        self.executed_items: dict[int, list[spam.ExecutedItem]] = {}
        for block in disk.blocks:
            self.execute(block)

        highest_logged = max((view for _, view in self.signed), default=0)
        self.highest_stored_view = max(self.finalized_view, highest_logged)
        self.view = self.begin_view(max(self.finalized_view + 1, highest_logged), None)
        if (NULLIFY, self.view.number) in self.signed:
            self.view.resend_ms = host.now_ms + timeouts.RETRY_TIMEOUTS * self.view.timeout_ms
        for certificate in list(disk.certificates.values()):
            if certificate.view > self.finalized_view:
                self.apply_certificate(certificate)
        for vote in self.list_logged_votes():
            self.count_vote(host.index, vote)

    # What the validator knows

    @property
    def signed(self) -> dict[tuple[int, int], bytes]:
        """The digests of the logged proposals and votes, by kind and view."""
        return self.host.read_log(PROPOSAL, NOTARIZE, NULLIFY, FINALIZE)

    @property
    def finalization(self) -> Certificate | None:
        """The certificate of the finalized view, which the genesis does not have."""
        return self.certificates.get((FINALIZE, self.finalized_view))

    @property
    def is_voting(self) -> bool:
        """Whether the validator still proposes and votes (C2, D3, E4)."""
        return self.host.can_sign and not self.has_stopped

    @property
    def is_cut_frozen(self) -> bool:
        """Whether leaders must propose the parent's cut, because delivery or certification lags (O1, E2)."""
        undelivered = self.chain[-1].height - len(self.host.disk.blocks)
        return undelivered > self.parameters.max_delivery_lag or self.certifier.is_halted

    def get_digest(self, view: int) -> bytes | None:
        """Return the finalized view's block, or the notarized block of a later view."""
        certificate = self.certificates.get((FINALIZE if view == self.finalized_view else NOTARIZE, view))
        return self.chain[0].digest if view == 0 else None if certificate is None else certificate.digest

    def list_certificates(self, low: int, high: int) -> list[Certificate]:
        """Return the notarizations and nullifications of the unfinalized views from `low` to `high`."""
        keys = [
            (kind, view) for view in range(max(low, self.finalized_view + 1), high + 1) for kind in (NULLIFY, NOTARIZE)
        ]
        return [self.certificates[key] for key in keys if key in self.certificates]

    def list_logged_votes(self) -> list[Vote]:
        """Return the validator's votes above the finalized view. Signing them again gives the same bytes."""
        return [
            Vote(VoteKind(kind), EPOCH, view, digest, self.host.sign(kind, view, digest))
            for (kind, view), digest in self.signed.items()
            if kind != PROPOSAL and view > self.finalized_view and self.is_voting
        ]

    def may_sign(self, kind: int, view: int) -> bool:
        """Return whether a new proposal or vote is safe (P1, V1, V11, V12, C4). Restarts never lower the view (R1)."""
        is_open = self.finalized_view < view and self.view.number <= view
        return self.is_voting and is_open and voting.find_conflict(kind, view, self.signed) is None

    def get_lane_limits(self, parent: BlockHeader) -> list[int] | None:
        """Return how far a block may advance each lane, or None if the spam window is not executed yet (L9)."""
        heights = spam.get_spam_window(parent.height, self.parameters.max_delivery_lag)
        if any(height not in self.executed_items for height in heights):
            return None
        window = [item for height in heights for item in self.executed_items[height]]
        lanes = range(self.committee.size)
        return [1 if spam.is_throttled(lane, window) else self.parameters.max_lane_advance for lane in lanes]

    # Inputs

    def on_connected(self, peer: int) -> None:
        """Forget the previous connection to a peer, and send what it may have missed (F5, E2)."""
        self.peer_views.pop(peer, None)
        self.last_sent_ms = {key: sent_ms for key, sent_ms in self.last_sent_ms.items() if key[0] != peer}
        self.lanes.on_disconnected(peer)
        newest = self.list_certificates(0, self.view.number)[1 - MAX_LISTED :]
        hello = messages.Hello(
            PROTOCOL_VERSION,
            self.host.genesis.chain_id,
            EPOCH,
            self.view.number,
            self.chain[-1].height,
            self.finalized_view,
            self.get_digest(self.finalized_view) or ZERO_DIGEST,
            (self.finalization, *newest) if self.finalization else tuple(newest),
            tuple(self.list_logged_votes()[-MAX_LISTED:]),
            self.lanes.make_have(),
        )
        self.host.send(peer, hello)
        if self.view.leader == self.host.index and self.view.number in self.proposals:
            self.host.send(peer, self.proposals[self.view.number])
        if self.host.disk.commitment_certificate is not None:
            self.host.send(peer, self.host.disk.commitment_certificate)

    def on_message(self, peer: int, message: object) -> None:
        """Process a message, and ban its sender if it is invalid. Its earlier valid parts stay in effect (G5)."""
        if messages.get_epoch(message) not in (EPOCH, None):  # E6
            return
        try:
            match message:
                case messages.Hello():
                    self.on_hello(peer, message)
                case Proposal():
                    self.on_proposal(peer, message)
                case Vote():
                    self.on_vote(peer, message)
                case Certificate():
                    self.on_certificate(message)
                case messages.GetCertificates():
                    self.on_get_certificates(peer, message)
                case messages.BlockHeaders():  # A header is only ever looked up by its digest.
                    self.headers |= {header.digest: header for header in message.headers}
                case Batch():
                    self.lanes.on_batch(peer, message)
                case messages.Have():
                    self.lanes.on_have(peer, message)
                case messages.GetBatches():
                    self.lanes.on_get_batches(peer, message)
                case messages.Batches():
                    self.lanes.on_batches(message)
                case CommitmentVote():
                    self.certifier.on_vote(peer, message)
                case CommitmentCertificate():
                    self.certifier.on_certificate(message)
        except InvalidError:
            self.host.ban(peer)

    def on_hello(self, peer: int, hello: messages.Hello) -> None:
        """Process each part as if it had arrived separately (F5)."""
        require(hello.version == PROTOCOL_VERSION, "a peer speaks this protocol version")
        require(hello.chain_id == self.host.genesis.chain_id, "a peer belongs to this network")
        if hello.epoch != EPOCH:  # E6
            return
        for certificate in hello.certificates:
            self.on_certificate(certificate)
        for vote in hello.votes:
            self.on_vote(peer, vote)
        self.lanes.on_have(peer, hello.have, is_hello=True)

    def on_proposal(self, peer: int, proposal: Proposal) -> None:
        """Apply a proposal's certificates, and store it if it is the first of its view (V2, F2, P3)."""
        header, view = proposal.header, proposal.header.view
        self.peer_views[peer] = max(view, self.peer_views.get(peer, 0))
        if not self.is_in_window(peer, view):
            return
        require(peer == self.committee.get_leader(view), "only the leader proposes")
        require(len(header.cut) == self.committee.size, "a cut has one tip per validator")
        require(self.host.verify(peer, PROPOSAL, view, header.digest, proposal.signature), "the leader signs")
        self.last_active[peer] = self.views_entered
        for certificate in proposal.justification:
            self.on_certificate(certificate)
        is_full = len(proposal.justification) >= self.parameters.max_justification_certificates
        if is_full and not self.is_justified(header):
            self.request_certificates(peer, max(header.parent_view, 1), view - 1)
        self.store_proposal(proposal)

    def on_vote(self, peer: int, vote: Vote) -> None:
        """Count a vote as the sender's, and help the sender if it is stuck (G4, C1, F3, F4)."""
        require(vote.epoch == EPOCH, "a vote belongs to the current epoch")
        self.peer_views[peer] = max(vote.view + (vote.kind == FINALIZE), self.peer_views.get(peer, 0))
        if self.host.verify(peer, vote.kind, vote.view, vote.digest, vote.signature):
            self.last_active[peer] = self.views_entered
        if vote.entry_certificate is not None and vote.entry_certificate.view >= self.view.number:
            self.on_certificate(vote.entry_certificate)
        if voting.is_stale(vote.kind, vote.view, vote.is_resend, self.view.number):
            held = self.certificates.get((NOTARIZE, vote.view)) or self.certificates.get((NULLIFY, vote.view))
            response = self.finalization if vote.view <= self.finalized_view else held
            if response is not None and self.is_within_rate(peer, response.view):
                self.host.send(peer, response)
        if self.is_in_window(peer, vote.view):
            self.count_vote(peer, vote)

    def on_certificate(self, certificate: Certificate) -> None:
        """Verify and apply a certificate, unless it is already held or obsolete (C2)."""
        require(certificate.epoch == EPOCH, "a certificate belongs to the current epoch")
        held = self.certificates.get((certificate.kind, certificate.view))
        if certificate.view >= self.finalized_view and (held is None or held.digest != certificate.digest):
            certificate.verify(self.host.genesis.chain_id, self.committee)
            self.apply_certificate(certificate)

    def on_get_certificates(self, peer: int, request: messages.GetCertificates) -> None:
        """Send the newest finalization and the requested certificates above it (P3)."""
        if self.is_within_rate(peer, "response"):
            if self.finalization is not None and self.finalized_view >= request.low:
                self.host.send(peer, self.finalization)
            for certificate in self.list_certificates(request.low, min(request.high, self.view.number))[:MAX_LISTED]:
                self.host.send(peer, certificate)

    def is_in_window(self, peer: int, view: int) -> bool:
        """Return whether messages of a view are stored. Request certificates from a peer that is further ahead (C1)."""
        if view > self.view.number + voting.MAX_FUTURE_VIEWS:
            self.request_certificates(peer, self.finalized_view + 1, view)
            return False
        return view > self.finalized_view

    def request_certificates(self, peer: int, low: int, high: int) -> None:
        """Send GetCertificates, at most once per peer and retry interval (P1, P3, C1)."""
        if self.is_within_rate(peer, "request"):
            self.host.send(peer, messages.GetCertificates(low, high))

    def is_within_rate(self, peer: int, subject: object) -> bool:
        """Allow one message per peer, subject and base retry interval (T4)."""
        last_ms = self.last_sent_ms.get((peer, subject))
        interval_ms = timeouts.RETRY_TIMEOUTS * self.parameters.view_timeout_base_ms
        if last_ms is not None and self.host.now_ms < last_ms + interval_ms:
            return False
        self.last_sent_ms[peer, subject] = self.host.now_ms
        return True

    def store_proposal(self, proposal: Proposal) -> None:
        """Keep the first valid proposal of each view (V2)."""
        view = proposal.header.view
        if view not in self.proposals:
            self.proposals[view], self.proposal_ms[view] = proposal, self.host.now_ms
            self.block_seen_ms.setdefault(view, self.host.now_ms)
            self.headers[proposal.header.digest] = proposal.header

    # Certificates and views

    def count_vote(self, signer: int, vote: Vote) -> None:
        """Store a vote, and form a certificate if it completes a quorum (C1, F6)."""
        if (vote.kind, vote.view) in self.certificates:
            return
        votes = self.votes.setdefault((vote.kind, vote.view, vote.digest), {})
        votes.setdefault(signer, vote.signature)
        if quorum := self.host.collect_quorum(vote.kind, vote.view, vote.digest, votes):
            certificate = Certificate(vote.kind, EPOCH, vote.view, vote.digest, *quorum)
            if vote.kind == NULLIFY:
                self.host.send(None, certificate)
            self.apply_certificate(certificate)

    def apply_certificate(self, certificate: Certificate) -> None:
        """Act on a new valid certificate (C2, C3, C4, V12, D3)."""
        kind, view = certificate.kind, certificate.view
        if any(voting.is_conflicting(certificate, held) for held in self.certificates.values()):
            self.host.disk.has_alarm = True
            return
        self.certificates[kind, view] = certificate
        self.last_active |= dict.fromkeys(certificate.signers, self.views_entered)
        if view > self.finalized_view and self.host.index in certificate.signers:
            self.host.disk.is_observer |= self.signed.get((kind, view)) != certificate.digest
        if kind == NOTARIZE:
            self.block_seen_ms.setdefault(view, self.host.now_ms)
            if self.may_sign(FINALIZE, view) and (NULLIFY, view) not in self.certificates:
                self.cast_vote(FINALIZE, view, certificate.digest)
        if kind == FINALIZE and view > self.finalized_view:
            self.finalize(view)
        if view >= self.view.number:
            self.suspend_inclusion_if_costly()
            self.view = self.begin_view(view + 1, certificate)

    def finalize(self, view: int) -> None:
        """Advance the finalized view, and adapt the timeouts (C4, T1, T6)."""
        current, now_ms = self.view, self.host.now_ms
        nullified = sum((NULLIFY, each) in self.signed for each in range(self.finalized_view + 1, view + 1))
        is_measured = view in self.block_seen_ms and view >= current.number - 1
        self.timeout.on_finalized(nullified, now_ms - self.block_seen_ms[view] if is_measured else None)
        self.finalized_view = view
        timeout_ms = self.timeout.compute(current.number, view)
        if view < current.number and timeout_ms < current.timeout_ms:
            current.entered_ms, current.timeout_ms = now_ms, timeout_ms
            if current.started_ms is not None:
                current.started_ms = now_ms
            if current.resend_ms is not None:
                current.resend_ms = min(current.resend_ms, now_ms + timeouts.RETRY_TIMEOUTS * timeout_ms)
            if current.forward_ms is not None:
                current.forward_ms = min(current.forward_ms, now_ms + timeout_ms // 2)

    def begin_view(self, number: int, entry_certificate: Certificate | None) -> CurrentView:
        """Return the state of a view that the validator enters now (C3, F1, T1, T5, V8)."""
        leader, timeout_ms = self.committee.get_leader(number), self.timeout.compute(number, self.finalized_view)
        view = CurrentView(number, leader, entry_certificate, self.host.now_ms, timeout_ms)
        if entry_certificate is not None and leader != self.host.index:
            view.forward_ms = self.host.now_ms + timeout_ms // 2
        self.supported_at_entry[number] = self.lanes.find_supported()
        self.views_entered += 1
        self.last_active[self.host.index] = self.views_entered
        active = [
            peer for peer, at in self.last_active.items() if timeouts.is_active(self.views_entered, at, self.committee)
        ]
        view.is_leader_inactive = leader not in active and self.committee.is_quorum(active)
        return view

    def suspend_inclusion_if_costly(self) -> None:
        """On leaving a view in which a vote was withheld, suspend the rule if the view failed or was delayed (V8)."""
        view = self.view.number
        if self.view.has_withheld_vote:
            has_failed = (NOTARIZE, view) not in self.certificates and (FINALIZE, view) not in self.certificates
            if has_failed or self.host.now_ms > self.proposal_ms[view] + self.view.timeout_ms:
                self.inclusion_suspended_until = view + SUSPENSION_VIEWS_PER_VALIDATOR * self.committee.size

    # Actions

    def act(self) -> None:
        """Do everything that the rules require now, until nothing changes any more."""
        before = None
        while before != (before := (self.view.number, len(self.certificates), len(self.host.disk.log))):
            self.extend_chain()
            self.stop_if_closed()
            self.deliver()
            self.lanes.act()
            self.propose()
            self.start_timers()
            self.notarize()
            self.nullify()
            self.forward_entry_certificate()
        self.lanes.act()

    def extend_chain(self) -> None:
        """Make the finalized block's ancestors final once their headers are known (C4, D3)."""
        digest, new = self.get_digest(self.finalized_view), []
        while digest in self.headers and self.headers[digest].height > self.chain[-1].height:
            new.append(self.headers[digest])
            digest = self.headers[digest].parent_digest
        for header in reversed(new if digest == self.chain[-1].digest else []):
            if header.is_suffix:  # E4
                break
            is_leader = self.committee.get_leader(header.view) == self.host.index
            has_proposed = any(
                view <= header.view and self.committee.get_leader(view) == self.host.index for view in self.proposals
            )
            self.host.disk.is_observer |= is_leader and header.view > self.highest_stored_view and not has_proposed
            self.host.disk.is_observer |= header.cut[self.host.index].position > self.lanes.own.top.position
            self.chain.append(header)
            self.lanes.on_finalized(header.cut)

    def stop_if_closed(self) -> None:
        """Stop voting once the closing block is provably final, and broadcast the proof (E4)."""
        if self.is_voting and self.chain[-1].is_closing and self.finalized_view >= self.chain[-1].view:
            self.has_stopped = True
            self.host.send(None, self.finalization)

    def deliver(self) -> None:
        """Store and execute the finalized blocks in order, as far as their batches are held (O1, O2, O3)."""
        for header in self.chain[len(self.host.disk.blocks) + 1 :]:
            parent = self.chain[header.height - 1]
            ranges = [(tip, before.position) for tip, before in zip(header.cut, parent.cut, strict=True)]
            missing = [lane for lane, batches in enumerate(ranges) if not self.lanes.holds(*batches)]
            for lane in missing:
                self.lanes.fetch(lane, *ranges[lane])
            if missing:
                return
            held = [self.lanes.follow_parents(*batches)[0] for batches in ranges]
            ordered = (held[lane][position] for lane, position in order_positions(self.committee.seed, header, parent))
            block = FinalizedBlock(header, self.certificates.get((FINALIZE, header.view)), tuple(ordered))
            self.host.disk.blocks.append(block)
            self.execute(block)

    def execute(self, block: FinalizedBlock) -> None:
        """Execute a block, and record what L9 and E2 need to know about the result."""
        header, result = block.header, self.execute_block(block)
        parent, interval_ms = self.chain[header.height - 1], self.parameters.commitment_interval_ms
        self.executed_items[header.height] = result.items
        is_due = is_checkpoint(header, parent, result.has_outcomes, interval_ms)
        self.certifier.on_executed(header.height, result.commitment_digest, is_due)

    def choose_parent(self) -> tuple[int | None, BlockHeader | None]:
        """Return the view of the block that the current view extends, and its header, as far as they are known (P1)."""
        view = voting.choose_parent_view(
            self.view.number,
            self.finalized_view,
            lambda each: (NOTARIZE, each) in self.certificates,
            lambda each: (NULLIFY, each) in self.certificates,
        )
        return view, None if view is None else self.headers.get(self.get_digest(view) or ZERO_DIGEST)

    def propose(self) -> None:
        """As the leader, propose once the time has come, or give up if the parent stays unknown (P1-P6)."""
        view = self.view.number
        if self.view.leader != self.host.index or not self.may_sign(PROPOSAL, view):
            return
        parent_view, parent = self.choose_parent()
        if parent is None:
            for peer in range(self.committee.size):
                if parent_view is None and peer != self.host.index:
                    self.request_certificates(peer, max(self.finalized_view + 1, view - 32), view - 1)
            if self.host.has_passed(self.view.entered_ms + self.view.timeout_ms):
                self.abandon_view()
            return
        is_suffix = parent.is_closing or parent.is_suffix
        cut = parent.cut if is_suffix else self.choose_cut(parent)
        if not is_suffix and not self.host.has_passed(self.compute_proposal_time(parent, cut)):
            return
        time_ms = voting.compute_block_time(parent, self.host.wall_ms)
        flags = compute_flags(parent, time_ms, self.closing_time_ms)
        header = BlockHeader(EPOCH, view, parent.height + 1, parent.view, parent.digest, time_ms, flags, cut)
        anchor = self.finalization if parent.view == self.finalized_view else self.certificates[NOTARIZE, parent.view]
        skipped = [self.certificates[NULLIFY, each] for each in voting.list_skipped_views(view, parent.view)]
        justification = ([anchor, *skipped] if anchor else skipped)[: self.parameters.max_justification_certificates]
        self.host.disk.headers[header.digest] = header
        self.persist_certificates(view - 1)
        proposal = Proposal(header, tuple(justification), self.host.sign(PROPOSAL, view, header.digest))
        self.host.send(None, proposal)
        self.store_proposal(proposal)

    def choose_cut(self, parent: BlockHeader) -> Cut:
        """Return the highest cut that the leader may propose now (P2, L9, O1, E2)."""
        if self.is_cut_frozen:
            return parent.cut
        is_stable = voting.is_stable(self.view.number, self.finalized_view)
        limits = (self.get_lane_limits(parent) if is_stable else None) or [1] * self.committee.size
        return tuple(self.lanes.choose_tip(lane, tip, limits[lane], is_stable) for lane, tip in enumerate(parent.cut))

    def compute_proposal_time(self, parent: BlockHeader, cut: Cut) -> int:
        """Return when the leader proposes this cut (P4)."""
        times = [self.view.entered_ms + self.parameters.idle_ms]
        if cut != parent.cut:
            pace_ms = voting.compute_pace(parent, self.headers.get(parent.parent_digest), self.parameters.pace_ms)
            times.append(self.proposal_ms[parent.view] + pace_ms if parent.view in self.proposal_ms else 0)
        elif self.lanes.is_weakly_held_above(cut) and not self.certifier.is_halted:
            times.append(self.view.entered_ms + self.view.timeout_ms)
        return min(times)

    def start_timers(self) -> None:
        """Start the view's timers if there is a proposal, or a supported tip for the next block (T2, T3)."""
        cut = (self.choose_parent()[1] or self.chain[-1]).cut
        has_batches = any(position > cut[lane].position for lane, (position, _) in self.lanes.find_supported().items())
        has_work = self.view.number in self.proposals or (has_batches and not self.is_cut_frozen)
        if has_work and self.view.started_ms is None:
            self.view.started_ms = self.host.now_ms

    def notarize(self) -> None:
        """Vote for the current view's proposal if it is valid, or give up the view if it never can be (V1, V10)."""
        proposal = self.proposals.get(self.view.number)
        if proposal is None or not self.may_sign(NOTARIZE, self.view.number):
            return
        validity = self.evaluate(proposal.header)
        if validity is Validity.VALID:
            for lane in sorted(self.view.late_lanes):
                self.lanes.on_late(lane)
            self.host.disk.headers[proposal.header.digest] = proposal.header
            self.cast_vote(NOTARIZE, self.view.number, proposal.header.digest)
        elif validity is Validity.INVALID and self.view.resend_ms is None:
            self.abandon_view()

    def is_justified(self, header: BlockHeader) -> bool:
        """Return whether the validator holds the certificates of the parent and of every skipped view (V3)."""
        skipped = voting.list_skipped_views(header.view, header.parent_view)
        is_notarized = self.get_digest(header.parent_view) == header.parent_digest
        return is_notarized and all((NULLIFY, view) in self.certificates for view in skipped)

    def evaluate(self, header: BlockHeader) -> Validity:
        """Apply the rules in the order of V10. The first one that does not hold decides."""
        if header.flags & FLAG_RESERVED or not self.finalized_view <= header.parent_view < header.view:  # V9, V3
            return Validity.INVALID
        if header.parent_view == self.finalized_view and header.parent_digest != self.get_digest(self.finalized_view):
            return Validity.INVALID
        parent = self.headers.get(header.parent_digest)
        if not self.is_justified(header) or parent is None:  # V3, V4
            return Validity.PENDING
        if header.flags != compute_flags(parent, header.time_ms, self.closing_time_ms):  # E3, E4
            return Validity.INVALID
        if header.is_suffix and header.cut != parent.cut:  # E4
            return Validity.INVALID
        if not voting.is_height_valid(header, parent):
            return Validity.INVALID
        if voting.list_invalid_lanes(header, parent, self.parameters.max_lane_advance):
            return Validity.INVALID
        advances, limits = list_advances(header, parent), self.get_lane_limits(parent)
        if max(advances) > 1 and limits is None:  # L9
            return Validity.PENDING
        if limits is not None and any(advance > limit for advance, limit in zip(advances, limits, strict=True)):
            return Validity.INVALID
        if not voting.is_time_valid(header, parent):
            return Validity.INVALID
        delay_ms = voting.compute_vote_delay(header, parent, self.host.wall_ms, self.parameters.max_clock_drift_ms)
        if not self.host.has_passed(self.host.now_ms + delay_ms) or self.fetch_unavailable(header, parent):
            return Validity.PENDING
        if self.omits_overdue_lane(header, parent):
            self.view.has_withheld_vote = True
            return Validity.PENDING
        return Validity.VALID

    def fetch_unavailable(self, header: BlockHeader, parent: BlockHeader) -> bool:
        """Fetch the lanes that are not available and note the late ones. Return whether there are any (V6, L6, L8)."""
        ranges = [(lane, tip, parent.cut[lane].position) for lane, tip in enumerate(header.cut)]
        missing = [each for each in ranges if not self.lanes.is_available(*each)]
        for lane, tip, above in missing:
            if not self.lanes.lanes[lane].is_forked:
                self.lanes.fetch(lane, tip, above)
            if self.view.missing_since_ms is None:
                self.view.missing_since_ms = self.host.now_ms
            if self.host.has_passed(self.view.missing_since_ms + self.parameters.view_timeout_base_ms // 2):
                self.view.late_lanes |= {lane}
        return bool(missing)

    def omits_overdue_lane(self, header: BlockHeader, parent: BlockHeader) -> bool:
        """Return whether the validator must withhold its vote because the block censors a lane (V8)."""
        old_views = [view for view in self.supported_at_entry if view <= header.view - self.parameters.inclusion_views]
        if (
            not old_views
            or self.parameters.inclusion_views == 0
            or not voting.is_stable(header.view, self.finalized_view)
            or self.is_cut_frozen
            or header.is_suffix
            or self.view.leader == self.host.index
            or header.view < self.inclusion_suspended_until
        ):
            return False
        supported = self.lanes.find_supported()
        return any(
            self.view.leader in holders
            and lane in supported
            and header.cut[lane].position == parent.cut[lane].position < min(position, supported[lane][0])
            for lane, (position, holders) in self.supported_at_entry[max(old_views)].items()
        )

    def nullify(self) -> None:
        """Give up the view when it times out or its leader has, and repeat the vote afterwards (V11, T2-T5)."""
        view, has_proposal = self.view, self.view.number in self.proposals
        start_ms = view.entered_ms + self.parameters.idle_ms
        start_ms = start_ms if view.started_ms is None else min(start_ms, view.started_ms)
        deadline_ms = start_ms + timeouts.get_timeout_factor(has_proposal) * view.timeout_ms
        if view.is_leader_inactive and not has_proposal:
            deadline_ms = view.entered_ms
        votes = self.votes.get((NULLIFY, view.number, ZERO_DIGEST), {})
        if view.resend_ms is None and view.leader in votes:
            if self.host.verify(view.leader, NULLIFY, view.number, ZERO_DIGEST, votes[view.leader]):
                deadline_ms = self.host.now_ms
            else:
                del votes[view.leader]
                self.host.ban(view.leader)
        if self.is_voting and self.host.has_passed(deadline_ms if view.resend_ms is None else view.resend_ms):
            self.abandon_view()

    def abandon_view(self) -> None:
        """Vote to nullify the current view, or resend the logged vote that forbids this (V11, T4)."""
        view = self.view.number
        self.view.resend_ms = self.host.now_ms + timeouts.RETRY_TIMEOUTS * self.view.timeout_ms
        self.host.has_passed(self.view.resend_ms)
        kind = FINALIZE if (FINALIZE, view) in self.signed else NULLIFY
        self.cast_vote(kind, view, self.signed.get((kind, view), ZERO_DIGEST))

    def cast_vote(self, kind: VoteKind, view: int, digest: bytes) -> None:
        """Persist, broadcast and count a vote, in that order (V10, V11, V12, F3, L4)."""
        is_resend = (kind, view) in self.signed
        if not is_resend:
            self.persist_certificates(view if kind == FINALIZE else view - 1)
        vote = Vote(kind, EPOCH, view, digest, self.host.sign(kind, view, digest), is_resend)
        self.host.send(None, replace(vote, entry_certificate=self.view.entry_certificate) if kind == NULLIFY else vote)
        if kind != FINALIZE:
            self.lanes.send_pending_have()
        self.count_vote(self.host.index, vote)

    def persist_certificates(self, last_view: int) -> None:
        """Write the certificates that a signature depends on ("Durability and restart")."""
        self.host.disk.certificates |= {(each.kind, each.view): each for each in self.list_certificates(0, last_view)}

    def forward_entry_certificate(self) -> None:
        """Send the leader the certificate that opened the view, unless it is known to be there (F1)."""
        view = self.view
        if view.forward_ms is not None and self.host.has_passed(view.forward_ms):
            view.forward_ms = None
            if self.peer_views.get(view.leader, 0) < view.number and view.number not in self.proposals:
                self.host.send(view.leader, view.entry_certificate)
