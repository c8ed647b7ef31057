"""Sign scheduled commitments, collect the others' signatures, and compare. # E2 L7

Validators sign the commitment of the first block in each interval of block time. A strong
set is a certificate; commitments are chained, so it covers every height below. A certificate
that differs from what was executed here means that somebody computes wrongly: stop signing.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import pairwise

from sequencer.crypto.signatures import Signer, Verifier
from sequencer.errors import InvariantViolation, PeerError
from sequencer.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer.types.committee import Committee
from sequencer.types.effects import (
    BanPeer,
    Broadcast,
    Effect,
    OutputQueue,
    PersistVote,
    RaiseAlarm,
    Send,
    StoreCommitmentCertificate,
)
from sequencer.types.evidence import Equivocation, SignedDigest, find_equivocation
from sequencer.types.executed import ExecutedBlock
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import Digest, Height, Signature, TableBounds, ValidatorIndex
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.signing import SignatureKind, compute_signing_bytes, encode_signers

MAX_HEIGHTS_AHEAD = 512
"""Votes are kept for heights up to this far above the newest executed one."""
MAX_OPEN_HEIGHTS = 64
"""Heights for which the votes of one signer are kept; nobody pushes out another's."""
SPAN_HEIGHTS = 1_024
"""Of so many heights the lowest vote goes last: a certificate must come to each span, however long none could be
made, or what was executed in it would be too far below one to be proven."""
MAX_OWN_DIGESTS = 2_048
"""Own commitment digests remembered for comparison."""
MAX_LOGGED_DIGESTS = MAX_OWN_DIGESTS + 256 + 4_096
"""Own signed digests: of the heights remembered, and what the vote log brings back: carried over, and of a segment."""
MAX_RESENT_VOTES = 8
"""Own newest votes without a certificate that a reconnected peer is sent."""

_KIND = SignatureKind.COMMITMENT


@dataclass(frozen=True, slots=True)
class CertifierOutput:
    """The results of the certifier that the replica has not consumed yet."""

    effects: OutputQueue[Effect] = field(default_factory=OutputQueue)
    evidence: OutputQueue[Equivocation | SignedDigest] = field(default_factory=OutputQueue)
    """Unverified evidence and suspicious signatures, for the evidence pool."""


class CommitmentCertifier:
    """Signatures on commitments of one epoch."""

    def __init__(
        self,
        chain_id: Digest,
        committee: Committee,
        parameters: Parameters,
        own_index: ValidatorIndex | None,
        signer: Signer | None,
        verifier: Verifier,
        certificate: CommitmentCertificate | None,
        logged: dict[Height, Digest],
    ) -> None:
        self._chain_id = chain_id
        self._committee = committee
        self._parameters = parameters
        self._own_index = own_index
        self._signer = signer
        self._verifier = verifier
        self.certificate = certificate
        """Newest certificate."""
        self._logged = dict(sorted(logged.items())[-MAX_LOGGED_DIGESTS:])
        self._own: OrderedDict[Height, Digest] = OrderedDict()
        self._uncertified: list[Height] = []
        self._votes: list[dict[Height, tuple[Digest, Signature]]] = [{} for _ in committee.validators]
        self._ahead = {} if certificate is None else {certificate.height: certificate}
        """Certificates to compare with what is executed, as soon as it is; after a restart the stored one again."""
        self._executed: Height = 0
        self.votes_evicted = 0
        """Votes on commitments given up for newer ones of their signer; for the statistics."""
        self.output = CertifierOutput()
        self.alarm: str | None = None

    @property
    def certified_height(self) -> Height:
        """Return the newest certified height, 0 before the first."""
        return 0 if self.certificate is None else self.certificate.height

    @property
    def _settled_height(self) -> Height:
        """At or below this nothing is signed any more: whoever keeps up holds a certificate that covers it. # E2"""
        return self.certified_height - self._parameters.max_delivery_lag

    @property
    def is_halted(self) -> bool:
        """Tell whether too many scheduled heights lack a certificate: leaders propose empty blocks. # E2"""
        return len(self._uncertified) >= self._parameters.max_uncertified_commitments

    def get_certifiers(self) -> tuple[tuple[ValidatorIndex, ...], Height]:
        """Return who signed the newest certificate, and its height; 0 before the first."""
        return ((), 0) if self.certificate is None else (self.certificate.signers, self.certificate.height)

    def stop(self) -> None:
        """Sign nothing more."""
        self._signer = None

    def on_replayed(self, executed: ExecutedBlock) -> None:
        """A stored block was executed again; it must give what was signed. # D1"""
        height, digest = executed.header.height, executed.commitment.digest
        logged = self._logged.get(height)
        if logged is not None and logged != digest:
            raise InvariantViolation(f"executing block {height} again gives another commitment than the one signed")
        self._remember(executed)
        self._compare_ahead()

    def on_restored(self, height: Height, digest: Digest) -> None:
        """Execution stands on a snapshot: what was signed and certified must agree with it. # D1 R2"""
        if self._logged.get(height, digest) != digest:
            raise InvariantViolation(f"the snapshot of height {height} has another commitment than the one signed")
        self._executed = height
        self._own[height] = digest
        self._compare_ahead()

    def start(self) -> None:
        """Sign what is not certified yet; signed again it is the same bytes. # R1"""
        self._ahead = {height: held for height, held in self._ahead.items() if height > self._executed}
        for height in self._list_open():
            self._vote(height, self._own[height])

    def on_executed(self, executed: ExecutedBlock) -> None:
        """A block was executed and is durable before whatever follows: sign its commitment if scheduled."""
        self._remember(executed)
        height, digest = executed.header.height, executed.commitment.digest
        self._compare_ahead()
        # Also below a certificate: others may lack it, and a signature of a liar in it, and need this one instead.
        # mutant: commitment_off_schedule, late_commitment_unsigned
        if executed.is_checkpoint and height > self._settled_height:
            self._vote(height, digest)

    def on_vote(self, peer: ValidatorIndex, vote: CommitmentVote) -> bool:
        """A validator signed a commitment; its channel says who it is. Tell whether anything follows from it. # G4"""
        if vote.epoch != self._committee.epoch:
            raise PeerError(f"commitment vote is of epoch {vote.epoch}, not {self._committee.epoch}")
        if not self.certified_height <= vote.height <= self._executed + MAX_HEIGHTS_AHEAD:
            return False
        known = self._votes[peer].get(vote.height) or (self._own.get(vote.height),)
        if vote.height == self.certified_height or known[0] not in (None, vote.digest):
            self._notice(SignedDigest(_KIND, vote.epoch, peer, vote.height, vote.digest, vote.signature))
        if vote.height > self.certified_height:
            self._count(peer, vote.height, vote.digest, vote.signature)
        return bool(self.output.effects or self.output.evidence)

    def on_certificate(self, certificate: CommitmentCertificate) -> None:
        """A peer handed in a certificate; raises `PeerError` if it is wrong."""
        if certificate.height <= self.certified_height:
            return
        # mutant: commitment_certificate_unverified
        certificate.verify(self._chain_id, self._committee, self._verifier)
        self._accept(certificate)

    def send_recent(self, peer: ValidatorIndex) -> None:
        """A peer reconnected and may have missed votes: send the newest certificate and own open votes. # F5"""
        if self.certificate is not None:
            self.output.effects.append(Send(peer, self.certificate))
        if self._signer is None:
            return
        for height in self._list_open():
            if self._logged.get(height) == self._own[height]:
                self.output.effects.append(Send(peer, self._sign(height, self._own[height])))

    def get_bounds(self) -> TableBounds:
        """Return (size, bound) of every table; of the votes those of the signer with most. # I11"""
        return {
            "commitment_votes_per_signer": (max(map(len, self._votes)), MAX_OPEN_HEIGHTS),
            "commitments_ahead": (len(self._ahead), MAX_OPEN_HEIGHTS),
            "own_commitments": (len(self._own), MAX_OWN_DIGESTS),
            "commitments_logged": (len(self._logged), MAX_LOGGED_DIGESTS),
        }

    def find_conflicts(self, statement: SignedDigest) -> list[SignedDigest]:
        """Return the signer's other signatures on the commitment of that height, verified or not. # X6"""
        signer, height, rivals = statement.signer, statement.number, []
        if signer < len(self._votes) and height in self._votes[signer]:
            rivals.append(SignedDigest(_KIND, statement.epoch, signer, height, *self._votes[signer][height]))
        held = self.certificate
        if held is not None and held.height == height and signer in held.signers:
            signature = held.signatures[held.signers.index(signer)]
            rivals.append(SignedDigest(_KIND, held.epoch, signer, height, held.digest, signature))
        return [rival for rival in rivals if rival.digest != statement.digest]

    def _list_open(self) -> list[Height]:
        """Return the newest heights that lack a certificate, as far as their digests are remembered."""
        return [height for height in self._uncertified[-MAX_RESENT_VOTES:] if height in self._own]

    def _notice(self, statement: SignedDigest) -> None:
        """Compare a signature with its signer's others of that height; show one that is odd to everybody. # X6"""
        rivals = self.find_conflicts(statement)
        found = (find_equivocation(statement, rival) for rival in rivals)
        self.output.evidence.extend(pair for pair in found if pair is not None)
        if not rivals and self._own.get(statement.number, statement.digest) != statement.digest:
            self.output.evidence.append(statement)

    def _remember(self, executed: ExecutedBlock) -> None:
        self._executed = executed.header.height
        self._own[self._executed] = executed.commitment.digest
        if executed.is_checkpoint and self._executed > self.certified_height:
            self._uncertified.append(self._executed)
            # Certificates are cumulative: one on a newer height serves for what is let go here. # E2
            del self._uncertified[: -self._parameters.max_uncertified_commitments]
        if len(self._own) > MAX_OWN_DIGESTS:
            forgotten, _ = self._own.popitem(last=False)
            self._logged.pop(forgotten, None)  # no height is signed again that far back

    def _vote(self, height: Height, digest: Digest) -> None:
        """Log, sign and send the own signature, and count it if it is still of use here."""
        # mutant: commitments_unsigned
        if self._signer is None or self._own_index is None:
            return
        if self._logged.get(height, digest) != digest:
            raise InvariantViolation(f"block {height} gives another commitment than the one signed before")  # X6
        if height not in self._logged:
            record = VoteRecord(RecordKind.COMMITMENT, self._committee.epoch, height, digest)
            self.output.effects.append(PersistVote(record))
            self._logged[height] = digest
        vote = self._sign(height, digest)
        self.output.effects.append(Broadcast(vote))
        if height > self.certified_height:
            self._count(self._own_index, height, digest, vote.signature)

    def _sign(self, height: Height, digest: Digest) -> CommitmentVote:
        assert self._signer is not None  # callers ask first
        message = compute_signing_bytes(self._chain_id, self._committee.epoch, SignatureKind.COMMITMENT, height, digest)
        return CommitmentVote(self._committee.epoch, height, digest, self._signer.sign(message))

    def _count(self, signer: ValidatorIndex, height: Height, digest: Digest, signature: Signature) -> None:
        votes = self._votes[signer]
        if height in votes:
            return
        votes[height] = (digest, signature)
        if len(votes) > MAX_OPEN_HEIGHTS:
            self.votes_evicted += 1
            del votes[_choose_least_useful(votes)]
        self._assemble(height, digest)

    def _assemble(self, height: Height, digest: Digest) -> None:
        held = {signer: votes[height] for signer, votes in enumerate(self._votes) if height in votes}
        signers = [signer for signer, (voted, _) in held.items() if voted == digest]
        if not self._committee.is_quorum(signers):
            return
        message = compute_signing_bytes(self._chain_id, self._committee.epoch, SignatureKind.COMMITMENT, height, digest)
        right = []
        for signer in signers:
            # mutant: commitments_unverified
            if self._verifier(self._committee.validators[signer].public_key, message, held[signer][1]):
                right.append(signer)
            else:
                del self._votes[signer][height]
                self.output.effects.append(BanPeer(signer, f"wrong signature on the commitment of height {height}"))
        if self._committee.is_quorum(right):
            signatures = tuple(held[signer][1] for signer in right)
            self._accept(
                CommitmentCertificate(self._committee.epoch, height, digest, encode_signers(right), signatures)
            )

    def _accept(self, certificate: CommitmentCertificate) -> None:
        if certificate.height <= self._executed:
            self._compare(certificate)
        elif len(self._ahead) < MAX_OPEN_HEIGHTS:
            self._ahead[certificate.height] = certificate
        for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
            vote = self._votes[signer].get(certificate.height)
            if vote is not None and vote[0] != certificate.digest:
                self._notice(
                    SignedDigest(_KIND, certificate.epoch, signer, certificate.height, certificate.digest, signature)
                )
        if self.alarm is not None:
            return
        self.certificate = certificate
        self.output.effects.append(StoreCommitmentCertificate(certificate))
        self._uncertified = [height for height in self._uncertified if height > certificate.height]
        for votes in self._votes:
            for height in [height for height in votes if height <= certificate.height]:
                del votes[height]
        for height in [height for height in self._logged if height <= self._settled_height]:
            del self._logged[height]

    def _compare_ahead(self) -> None:
        """Compare what was just executed with the certificate that came before it."""
        ahead = self._ahead.pop(self._executed, None)
        if ahead is not None:
            self._compare(ahead)

    def _compare(self, certificate: CommitmentCertificate) -> None:
        """A strong set computed another commitment than this node: stop and say so. # E2"""
        own = self._own.get(certificate.height)
        if own is not None and own != certificate.digest:
            self.alarm = f"a strong set certified another commitment at height {certificate.height}"
            self.stop()
            self.output.effects.append(RaiseAlarm(self.alarm))


def _choose_least_useful(heights: Iterable[Height]) -> Height:
    """Return the lowest height that is not the first of its span; the lowest of all if each is. Never the highest."""
    ascending = sorted(heights)[:-1]
    spans = (height // SPAN_HEIGHTS for height in ascending)
    doubled = (height for height, (before, span) in zip(ascending[1:], pairwise(spans), strict=True) if before == span)
    return next(doubled, ascending[0])
