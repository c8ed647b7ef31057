"""The messages that nodes exchange, and the checks that precede their handling (messages.md)."""

from dataclasses import dataclass, replace
from typing import Annotated, Any, TypeAlias

from sequencer_spec.encoding import U32, U64, DecodeError, Range, convert, decode, encode, is_ascending, require
from sequencer_spec.evidence import Evidence, SignedDigest
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.proofs import CertifiedChain
from sequencer_spec.pvss import SHARE_BYTES
from sequencer_spec.signatures import decode_signers
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, Proposal
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.encryption import MAX_SHARES, ValidatorShares
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.inbox import RangeVote
from sequencer_spec.types.l1 import L1Vote
from sequencer_spec.types.primitives import Digest, Epoch, Height, Position, RollupId, Signature, ValidatorIndex, View
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

MAX_FETCHED_BATCHES = 16


@dataclass(frozen=True)
class Have:
    """Acknowledges the batches that the sender has stored (L4)."""

    entries: Annotated[tuple[tuple[ValidatorIndex, Position, Digest], ...], Range(0, 128)]
    delivered: Annotated[tuple[Position, ...], Range(0, 128)]
    late: Annotated[tuple[ValidatorIndex, ...], Range(0, 128)]
    epoch: Epoch = 0

    def validate(self) -> None:
        """Check that the late lanes are in ascending order ("Have")."""
        require(is_ascending(self.late), "late lanes must be strictly ascending")


@dataclass(frozen=True)
class Hello:
    """The first message on a connection and in an epoch (F5, E6)."""

    genesis_hash: Digest
    epoch: Epoch
    view: View
    finalized_height: Height
    finalized_view: View
    finalized_digest: Digest
    certificates: Annotated[tuple[Certificate, ...], Range(0, 64)]
    votes: Annotated[tuple[Vote, ...], Range(0, 64)]
    have: Have
    newest_epoch: Epoch = 0


@dataclass(frozen=True)
class LinkReport:
    """Names the members that a validator cannot reach, and says how far it has come (F7)."""

    epoch: Epoch
    author: ValidatorIndex
    unreachable_bitmap: Annotated[bytes, Range(0, 16)]
    needs_reports: bool
    time_ms: U64
    view: View
    positions: Annotated[tuple[Position, ...], Range(0, 128)]
    signature: Signature | None = None

    def validate(self) -> None:
        """Check that the bitmap of unreachable members is canonical ("LinkReport")."""
        require(not self.unreachable_bitmap.endswith(b"\0"), "a bitmap must not end with a zero byte")

    @property
    def unreachable(self) -> set[int]:
        """The indices of the members that the author cannot reach (F7)."""
        return set(decode_signers(self.unreachable_bitmap))

    @property
    def digest(self) -> bytes:
        """The digest that the author of the link report signs (F7)."""
        return hash_tagged(Tag.LINK_REPORT, encode(replace(self, signature=None)))


@dataclass(frozen=True)
class ForwardedProposal:
    """The proposal of a leader that the receiver cannot reach (F8)."""

    header: BlockHeader
    signature: Signature


@dataclass(frozen=True)
class GetBlockHeaders:
    """Requests a header and its ancestors (C4)."""

    digest: Digest
    count: Annotated[int, Range(0, 64)]


@dataclass(frozen=True)
class BlockHeaders:
    """The requested headers, newest first (C4)."""

    headers: Annotated[tuple[BlockHeader, ...], Range(0, 64)]


@dataclass(frozen=True)
class GetCertificates:
    """Requests the certificates of a range of views (P3)."""

    low: View
    high: View
    epoch: Epoch = 0

    def validate(self) -> None:
        """Check that the request names at least one view, and not view 0 ("GetCertificates")."""
        require(1 <= self.low <= self.high, "the range must start at 1 or above and must not be empty")


@dataclass(frozen=True)
class GetBatches:
    """Requests a batch and its predecessors (L6)."""

    lane: ValidatorIndex
    tip_digest: Digest
    low: Position
    high: Position
    epoch: Epoch = 0

    def validate(self) -> None:
        """Check that the request names 1 to 16 positions of the lane ("GetBatches")."""
        count = self.high - self.low + 1
        require(self.low >= 1 and 1 <= count <= MAX_FETCHED_BATCHES, "the range must have 1..16 positions")


@dataclass(frozen=True)
class Batches:
    """The requested batches, newest first (L6)."""

    lane: ValidatorIndex
    batches: Annotated[tuple[Batch, ...], Range(0, MAX_FETCHED_BATCHES)]


@dataclass(frozen=True)
class SyncRequest:
    """Requests consecutive finalized blocks (R2)."""

    from_height: Height
    count: Annotated[int, Range(0, 32)]
    idle_rollup: RollupId = 0


@dataclass(frozen=True)
class DecryptionShares:
    """The sender's decryption shares for a finalized block (H7)."""

    epoch: Epoch
    height: Height
    shares: Annotated[bytes, Range(0, SHARE_BYTES * MAX_SHARES)]


@dataclass(frozen=True)
class BlockShares:
    """The shares that the sender has stored with a block (H10)."""

    height: Height
    shares: Annotated[tuple[ValidatorShares, ...], Range(0, 128)]


@dataclass(frozen=True)
class HeadProof:
    """The sender's newest block with a finalization, and epoch changes that lead to its committee (R2)."""

    header: BlockHeader
    finalization: Certificate
    changes: Annotated[tuple[EpochChange, ...], Range(0, 32)] = ()

    def validate(self) -> None:
        """Check that the certificate is a finalization that names the header ("HeadProof")."""
        certificate = self.finalization
        require(certificate.kind == VoteKind.FINALIZE, "not a finalization")
        require(certificate.epoch == self.header.epoch and certificate.view == self.header.view, "another view")
        require(certificate.digest == self.header.digest, "another block")


@dataclass(frozen=True)
class SyncResponse:
    """The requested blocks, and the range of heights that the sender stores (R2)."""

    blocks: Annotated[tuple[FinalizedBlock, ...], Range(0, 513)]
    commitment: CommitmentCertificate | None
    oldest: Height
    newest: Height
    epoch_change: EpochChange | None = None
    first_shares: BlockShares | None = None
    head: HeadProof | None = None


@dataclass(frozen=True)
class GetEpochChanges:
    """Requests the proofs that consecutive epochs have ended (E6b)."""

    first: Epoch


@dataclass(frozen=True)
class EpochChanges:
    """The requested epoch changes, in order of epoch (E6b)."""

    changes: Annotated[tuple[EpochChange, ...], Range(0, 32)]


@dataclass(frozen=True)
class GetSnapshot:
    """Requests the manifest of the newest certified snapshot (R2e)."""

    above: Height


@dataclass(frozen=True)
class SnapshotManifest:
    """Describes a snapshot. The chain authenticates the header, but not the size or the chunks (R2f)."""

    header: BlockHeader
    size: Annotated[int, Range(0, 1 << 30)]
    chunks: Annotated[tuple[Digest, ...], Range(1, 4_096)]
    chain: CertifiedChain


@dataclass(frozen=True)
class SnapshotOffer:
    """The requested manifest, and the range of heights that the sender stores (R2f)."""

    oldest: Height
    newest: Height
    manifest: SnapshotManifest | None


@dataclass(frozen=True)
class GetSnapshotChunk:
    """Requests one chunk of an offered snapshot (R2f)."""

    height: Height
    index: U32


@dataclass(frozen=True)
class SnapshotChunk:
    """The requested chunk of a snapshot (R2f)."""

    height: Height
    index: U32
    data: Annotated[bytes, Range(0, 262_144)]


@dataclass(frozen=True)
class GetStateNodes:
    """Requests nodes of a large state by path and digest (R2i)."""

    height: Height
    namespace: RollupId
    nodes: Annotated[tuple[tuple[Annotated[bytes, Range(0, 64)], Digest], ...], Range(1, 1_024)]


@dataclass(frozen=True)
class StateNodes:
    """The SHA-256 hash of a request for a large state's tree nodes, and the preimages of its first nodes (R2i)."""

    request: Digest
    preimages: Annotated[tuple[Annotated[bytes, Range(0, 512 << 10)], ...], Range(0, 1_024)]


@dataclass(frozen=True)
class EvidenceMessage:
    """Evidence that the receiver must verify (X1-X7)."""

    evidence: Evidence


Message: TypeAlias = (
    Hello
    | Have
    | Proposal
    | Vote
    | Certificate
    | GetBlockHeaders
    | BlockHeaders
    | CommitmentVote
    | CommitmentCertificate
    | Batch
    | GetBatches
    | Batches
    | SyncRequest
    | SyncResponse
    | GetSnapshot
    | SnapshotOffer
    | GetSnapshotChunk
    | SnapshotChunk
    | EvidenceMessage
    | SignedDigest
    | GetCertificates
    | GetEpochChanges
    | EpochChanges
    | L1Vote
    | RangeVote
    | DecryptionShares
    | GetStateNodes
    | StateNodes
    | LinkReport
    | ForwardedProposal
    | BlockShares
)

MESSAGES: dict[str, dict[int, type]] = {
    "votes": {
        1: Hello,
        2: Have,
        3: Proposal,
        4: Vote,
        5: Certificate,
        6: GetBlockHeaders,
        7: BlockHeaders,
        8: CommitmentVote,
        9: CommitmentCertificate,
        21: SignedDigest,
        22: GetCertificates,
        25: L1Vote,
        26: RangeVote,
        27: DecryptionShares,
        30: LinkReport,
        31: ForwardedProposal,
        32: BlockShares,
    },
    "data": {
        10: Batch,
        11: GetBatches,
        12: Batches,
        13: SyncRequest,
        14: SyncResponse,
        15: GetSnapshot,
        16: SnapshotOffer,
        17: GetSnapshotChunk,
        18: SnapshotChunk,
        20: EvidenceMessage,
        23: GetEpochChanges,
        24: EpochChanges,
        28: GetStateNodes,
        29: StateNodes,
    },
}
"""The body of each message, by stream and number."""
SIZE_LIMITS = {"votes": 1 << 20, "data": 4 << 20}


def decode_message(data: bytes, stream: str) -> Any:
    """Return the body of a message, or raise `DecodeError` if it is malformed or does not suit its stream ("Limits").

    The lower limits on requests and on decryption shares need no check here, because no valid message exceeds them.
    """
    require(len(data) <= SIZE_LIMITS[stream], "the message exceeds the stream's limit", DecodeError)
    number, body = decode(data, tuple[U64, Any])
    require(number in MESSAGES[stream], "the stream has no message with this number", DecodeError)
    return convert(body, MESSAGES[stream][number])


def get_epoch(message: Message) -> Epoch | None:
    """Return the only epoch in which a node processes the message, or None if it does so in any epoch (E6)."""
    match message:
        case (
            Hello()
            | GetBlockHeaders()
            | SyncRequest()
            | SyncResponse()
            | BlockShares()
            | GetSnapshot()
            | SnapshotOffer()
            | GetSnapshotChunk()
            | SnapshotChunk()
            | GetStateNodes()
            | StateNodes()
            | EvidenceMessage()
            | GetEpochChanges()
            | EpochChanges()
        ):
            return None
        case Batch() | Proposal() | ForwardedProposal():
            return message.header.epoch
        case Batches():
            return message.batches[0].header.epoch if message.batches else None
        case BlockHeaders():
            return message.headers[0].epoch if message.headers else None
        case (
            Vote()
            | Have()
            | CommitmentVote()
            | Certificate()
            | CommitmentCertificate()
            | GetCertificates()
            | GetBatches()
            | SignedDigest()
            | L1Vote()
            | RangeVote()
            | DecryptionShares()
            | LinkReport()
        ):
            return message.epoch
