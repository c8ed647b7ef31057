"""The environment of the modelled validator: its key, clocks, disk and network (G5, D1)."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from sequencer_spec import signatures
from sequencer_spec.evidence import Evidence
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import BlockHeader, FinalizedBlock
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.vote import Certificate, VoteKind

EPOCH = 0
HAVE_RECORD = 7
"""The kind of record that names the batch announced at a forked position (L4d). Kinds 1 to 6 are signature kinds."""


class Record(NamedTuple):
    """An entry of the vote log (D1)."""

    kind: int
    epoch: int
    number: int
    digest: bytes


class QuorumSignatures(NamedTuple):
    """The verified votes from which a certificate is formed (C1)."""

    signer_bitmap: bytes
    signatures: tuple[bytes, ...]


@dataclass
class Disk:
    """Everything that survives a restart (R1). A write is durable at once."""

    log: list[Record] = field(default_factory=list)
    certificates: dict[tuple[VoteKind, int], Certificate] = field(default_factory=dict)
    headers: dict[bytes, BlockHeader] = field(default_factory=dict)
    batches: dict[bytes, Batch] = field(default_factory=dict)
    """By digest, in the order of writing."""
    blocks: list[FinalizedBlock] = field(default_factory=list)
    """The delivered blocks from height 1 on."""
    commitment_certificate: CommitmentCertificate | None = None
    evidence: list[Evidence] = field(default_factory=list)
    has_alarm: bool = False
    is_observer: bool = False


@dataclass
class Host:
    """Performs the validator's effects immediately, so their order is the order of the calls (G5)."""

    genesis: Genesis
    index: int
    secret_key: bytes
    disk: Disk
    send: Callable[[int | None, object], None]
    """Sends a message to one peer, or to all of them for None."""
    ban: Callable[[int], None]
    now_ms: int = 0
    """The monotonic clock."""
    wall_offset_ms: int = 0
    deadlines: set[int] = field(default_factory=set)

    @property
    def wall_ms(self) -> int:
        """The wall clock in Unix milliseconds, which block timestamps use (G5c)."""
        return self.genesis.time_ms + self.now_ms + self.wall_offset_ms

    @property
    def can_sign(self) -> bool:
        """Whether the validator has neither raised the alarm nor become an observer (C2b, E2c, D3)."""
        return not (self.disk.has_alarm or self.disk.is_observer)

    def broadcast(self, message: object) -> None:
        """Send a message directly to all other validators (G4)."""
        self.send(None, message)

    def wake_at(self, deadline_ms: int) -> None:
        """Set a timer on the monotonic clock, so that the validator acts again at a future deadline (G5c)."""
        if deadline_ms > self.now_ms:
            self.deadlines.add(deadline_ms)

    def has_passed(self, deadline_ms: int) -> bool:
        """Return whether the monotonic clock has reached a deadline, and set a timer for it if not (G5c)."""
        self.wake_at(deadline_ms)
        return deadline_ms <= self.now_ms

    def log(self, kind: int, number: int, digest: bytes) -> None:
        """Append a record to the vote log, unless it is there already (D1)."""
        record = Record(kind, EPOCH, number, digest)
        if record not in self.disk.log:
            self.disk.log.append(record)

    def read_log(self, *kinds: int) -> dict[tuple[int, int], bytes]:
        """Return the logged digests by kind and number. Records of other epochs are ignored (R1)."""
        records = (record for record in self.disk.log if record.epoch == EPOCH and record.kind in kinds)
        return {(record.kind, record.number): record.digest for record in records}

    def sign(self, kind: int, number: int, digest: bytes) -> bytes:
        """Record a digest in the vote log, and only then return its signature (D1)."""
        self.log(kind, number, digest)
        message = signatures.compute_signing_bytes(
            genesis_hash=self.genesis.hash,
            epoch=EPOCH,
            kind=kind,
            number=number,
            digest=digest,
        )
        return signatures.sign(self.secret_key, message)

    def verify(self, signer: int, kind: int, number: int, digest: bytes, signature: bytes) -> bool:
        """Return whether the validator `signer` has signed this kind, number and digest in the current epoch (G2)."""
        message = signatures.compute_signing_bytes(
            genesis_hash=self.genesis.hash,
            epoch=EPOCH,
            kind=kind,
            number=number,
            digest=digest,
        )
        return signatures.verify(self.genesis.validators[signer].public_key, message, signature)

    def collect_quorum(self, kind: int, number: int, digest: bytes, votes: dict[int, bytes]) -> QuorumSignatures | None:
        """Return the signer bitmap and signatures of a certificate, if the valid votes are a quorum (C1).

        The votes are verified only once they reach a quorum. Invalid ones are removed, and their senders banned.
        """
        if self.genesis.committee.is_quorum(votes):
            for signer in sorted(votes):
                if not self.verify(signer=signer, kind=kind, number=number, digest=digest, signature=votes[signer]):
                    del votes[signer]
                    self.ban(signer)

        if not self.genesis.committee.is_quorum(votes):
            return None
        return QuorumSignatures(
            signer_bitmap=signatures.encode_signers(votes), signatures=tuple(votes[signer] for signer in sorted(votes))
        )
