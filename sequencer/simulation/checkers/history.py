"""Record the global history of a simulated run, and collect the violations that checkers report.

A vote exists once it is durable or sent, whichever happens first. A certificate exists once a quorum of votes exists,
even if no node has assembled it. W is the total voting power and F = (W - 1) // 3 is the tolerated Byzantine power.

A lane is one validator's hash chain of batches. A tip is the position and digest of one batch. The vote log is a
validator's write-ahead log of signed messages.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from sequencer.crypto.signatures import Verifier
from sequencer.simulation.runtime.node import Observer
from sequencer.simulation.runtime.scheduler import Scheduler
from sequencer.types.batch import Batch, BatchHeader, decode_payload
from sequencer.types.block import BlockHeader, FinalizedBlock, Proposal
from sequencer.types.genesis import Genesis
from sequencer.types.peer_messages import BlockHeaders, Hello, PeerMessage
from sequencer.types.primitives import Digest, Height, View
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Certificate, Vote, VoteKind
from sequencer_spec.types.committee import Committee, Validator

if TYPE_CHECKING:
    from sequencer.simulation.runtime.node import SimulatedNode
    from sequencer.simulation.runtime.store import StoreRecord

_KIND_BY_RECORD = {
    RecordKind.NOTARIZE: VoteKind.NOTARIZE,
    RecordKind.NULLIFY: VoteKind.NULLIFY,
    RecordKind.FINALIZE: VoteKind.FINALIZE,
}

CertificateListener = Callable[[VoteKind, View, Digest, int], None]
"""Called once per certificate with its kind, view, digest and last voter (-1 if that voter is faulty)."""


@dataclass(frozen=True, slots=True)
class Violation:
    """A violation of a specification rule or invariant."""

    rule: str
    """The id of the rule or invariant, such as "V6" or "I1"."""
    number: int
    """The height, view or lane position concerned, depending on the rule."""
    node: int
    """The responsible validator, or -1 if there is no single one."""
    time_ms: int
    """Simulated time since the start of the run."""
    detail: str


class RunHistory(Observer):
    """All headers, votes, certificates, batches and delivered blocks of one run, across all nodes."""

    sent_types = (Vote, Hello, Proposal, BlockHeaders, Batch)

    def __init__(
        self, scheduler: Scheduler, genesis: Genesis, faulty: Iterable[int] = (), verifier: Verifier | None = None
    ) -> None:
        self.genesis = genesis
        self._verifier = verifier
        self._verified: dict[int, tuple[Certificate, bool]] = {}
        """Verification results by object id. Storing the certificate prevents its id from being reused."""
        self.faulty = set(faulty)
        """Validators exempt from checks, because they are Byzantine or an injected fault has made them unreliable."""
        validators = tuple(Validator(each.name, each.public_key, each.power) for each in genesis.validators)
        self.committee = Committee(0, validators, genesis.chain_id)
        """The specification's thresholds and leader schedule, which are independent of the node's."""
        self.violations: list[Violation] = []
        self.has_failed = False
        """Whether a reported violation has ended the run."""
        self.on_failure: Callable[[], None] | None = None
        """Callback that stops the simulation after a violation."""
        self.is_beyond_fault_power = self.committee.is_weak_quorum(self.faulty)
        """If Byzantine power exceeds F, the run continues until agreement fails. This tests the I1 checker."""
        self.headers: dict[Digest, BlockHeader] = {genesis.header.digest: genesis.header}
        self.batches: dict[Digest, BatchHeader] = {}
        self.holders: dict[Digest, set[int]] = defaultdict(set)
        """Per batch digest: the validators that have stored it durably."""
        self.votes: dict[tuple[VoteKind, View, Digest], set[int]] = defaultdict(set)
        self.certificates: dict[tuple[VoteKind, View], list[Digest]] = {
            (VoteKind.NOTARIZE, 0): [genesis.header.digest],
            (VoteKind.FINALIZE, 0): [genesis.header.digest],
        }
        self.log: dict[Height, FinalizedBlock] = {}
        """The first block that any node stored at each height."""
        self.leader_override: tuple[int, ...] = ()
        """A leader schedule set by a test scenario. If it is empty, the normal schedule applies (E7)."""
        self._scheduler = scheduler
        self._certificate_listeners: list[CertificateListener] = []

    @property
    def now_us(self) -> int:
        """Simulated time since the start of the run."""
        return self._scheduler.now_us

    def report(self, rule: str, number: int, node: int, detail: str) -> None:
        """Record a violation, unless `node` is faulty. See `Violation` for the arguments."""
        if node in self.faulty:
            return
        self.violations.append(Violation(rule, number, node, self._scheduler.now_us // 1_000, detail))
        self.has_failed |= rule in ("I1", "RAISED", "STOPPED") or not self.is_beyond_fault_power
        if self.has_failed and self.on_failure is not None:
            self.on_failure()

    def report_shared(self, rule: str, number: int, detail: str) -> None:
        """Record a violation in a result that all nodes compute, even if a faulty node computed it first."""
        self.report(rule, number, -1, detail)

    def listen(self, listener: CertificateListener) -> None:
        """Call `listener` whenever a set of votes reaches a quorum."""
        self._certificate_listeners.append(listener)

    def has_certificate(self, kind: VoteKind, view: View, digest: Digest | None = None) -> bool:
        """Return whether a quorum has voted for `digest`, or for any one digest if it is None."""
        digests = self.certificates.get((kind, view), ())
        return bool(digests) if digest is None else digest in digests

    def is_quorum(self, validators: Iterable[int]) -> bool:
        """Return whether the validators, which must be distinct, have power of at least W - F (G1)."""
        return self.committee.is_quorum(validators)

    def is_weak_quorum(self, validators: Iterable[int]) -> bool:
        """Return whether the validators, which must be distinct, have power of at least F + 1 (G1)."""
        return self.committee.is_weak_quorum(validators)

    def verify(self, signer: int, message: bytes, signature: bytes) -> bool:
        """Return whether the signature is valid. Without a verifier, every signature is accepted."""
        key = self.genesis.validators[signer].public_key
        return self._verifier is None or self._verifier(key, message, signature)

    def is_signed(self, signer: int, vote: Vote) -> bool:
        """Return whether `signer` signed the vote. Votes from honest validators are not verified."""
        is_honest = signer not in self.faulty
        return is_honest or self.verify(signer, vote.compute_signing_bytes(self.genesis.chain_id), vote.signature)

    def is_signed_by_any(self, vote: Vote) -> bool:
        """Return whether any validator signed the vote."""
        message = vote.compute_signing_bytes(self.genesis.chain_id)
        return any(self.verify(signer, message, vote.signature) for signer in range(len(self.genesis.validators)))

    def is_valid_certificate(self, certificate: Certificate) -> bool:
        """Return whether the certificate has a quorum of signers and only valid signatures (C2)."""
        known = self._verified.get(id(certificate))
        if known is None:
            message = compute_signing_bytes(
                self.genesis.chain_id,
                certificate.epoch,
                SignatureKind(certificate.kind),
                certificate.view,
                certificate.digest,
            )
            pairs = zip(certificate.signers, certificate.signatures, strict=False)
            is_valid = self.is_quorum(set(certificate.signers)) and all(self.verify(s, message, t) for s, t in pairs)
            known = self._verified[id(certificate)] = (certificate, is_valid)
        return known[1]

    def get_items(self, height: Height) -> list[bytes]:
        """Return the encoded items of a delivered block, in order."""
        return [item for batch in self.log[height].batches for item in decode_payload(batch.payload)]

    def get_chain(self, tip: Digest, low: int) -> list[BatchHeader]:
        """Return the batch headers from `tip` down to position `low`, stopping at the first unknown one."""
        chain = []
        header = self.batches.get(tip)
        while header is not None and header.position >= low:
            chain.append(header)
            header = self.batches.get(header.parent)
        return chain

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for item in records:
            if isinstance(item, Batch):
                self._add_batch(node.index, item)
            elif isinstance(item, FinalizedBlock):
                self.headers.setdefault(item.header.digest, item.header)
                self.log.setdefault(item.header.height, item)
                for batch in item.batches:
                    self._add_batch(node.index, batch)
                self._add_own_votes(node.index, item)
        for record in votes:
            if record.kind in _KIND_BY_RECORD and record.epoch == self.genesis.committee.epoch:
                self._add_vote(node.index, _KIND_BY_RECORD[record.kind], record.number, record.digest)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, Vote):
            self._add_vote(node.index, message.kind, message.view, message.digest)
        elif isinstance(message, Hello):
            for vote in message.votes:
                self._add_vote(node.index, vote.kind, vote.view, vote.digest)
        else:
            self.record_headers(message)

    def add_signed(self, node: int, kind: SignatureKind, number: int, digest: Digest) -> None:
        """Record a vote signed by a Byzantine validator, which counts even if it is never sent."""
        if kind in (SignatureKind.NOTARIZE, SignatureKind.NULLIFY, SignatureKind.FINALIZE):
            self._add_vote(node, VoteKind(kind), number, digest)

    def record_headers(self, message: PeerMessage) -> None:
        """Index the block and batch headers in a message by digest."""
        if isinstance(message, Proposal):
            self.headers.setdefault(message.header.digest, message.header)
        elif isinstance(message, BlockHeaders):
            self.headers.update((header.digest, header) for header in message.headers)
        elif isinstance(message, Batch):
            self.batches.setdefault(message.digest, message.header)

    def _add_own_votes(self, node: int, block: FinalizedBlock) -> None:
        """Count the node's own votes in a stored finalization, even if a crash lost their log records.

        The block store is synced before the vote log. The lost records are harmless, because a node never signs at or
        below a finalized view.
        """
        certificate = block.finalization
        if certificate is not None and node in certificate.signers:
            self._add_vote(node, VoteKind.NOTARIZE, certificate.view, certificate.digest)
            self._add_vote(node, VoteKind.FINALIZE, certificate.view, certificate.digest)

    def _add_batch(self, node: int, batch: Batch) -> None:
        self.batches.setdefault(batch.digest, batch.header)
        self.holders[batch.digest].add(node)

    def _add_vote(self, node: int, kind: VoteKind, view: View, digest: Digest) -> None:
        signers = self.votes[kind, view, digest]
        if node in signers:
            return
        signers.add(node)
        if not self.has_certificate(kind, view, digest) and self.is_quorum(signers):
            self.certificates.setdefault((kind, view), []).append(digest)
            for listener in self._certificate_listeners:
                listener(kind, view, digest, -1 if node in self.faulty else node)
