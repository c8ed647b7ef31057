"""A test committee that signs votes, certificates, proposals and batches with the simulator's fast fake signatures."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache

from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.genesis import Genesis, GenesisValidator, Rollup, RollupKind
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer.protocol.crypto.signatures import SCHEME
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Cut, Digest, Instant, Tip
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes, encode_signers
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme, SimulatedSigner

TOKEN_SCHEME = SimulatedScheme()
VERIFY = TOKEN_SCHEME.make_verifier()
START_MS = 1_000_000
"""Wall clock at monotonic time 0, and the genesis time."""
PARAMETERS = Parameters(
    fee_per_byte=0,
    fee_per_work=0,
    fee_per_state_byte=0,
    view_timeout_base_ms=100,
    pace_ms=40,
    batch_interval_ms=20,
    have_interval_ms=10,
    batch_target_bytes=131_072,
    max_batch_bytes=262_144,
    fetch_retry_ms=250,
)
"""Fixed timing and sizes, so that tuning the defaults does not change the schedules of unit tests."""
INVALID_SIGNATURE = bytes(64)


def at(mono_ms: int) -> Instant:
    """Return the instant at which both clocks have run for `mono_ms`."""
    return Instant(mono_ms, START_MS + mono_ms)


def name_digest(name: str) -> Digest:
    """Return a deterministic digest derived from `name`."""
    return hash_tagged(Tag.ITEM, name.encode())


@lru_cache(maxsize=64)
def make_genesis(powers: tuple[int, ...] = (1, 1, 1, 1), parameters: Parameters = PARAMETERS) -> Genesis:
    """Return a genesis with one validator per power, one key-value rollup and four funded payers."""
    host = "peer"
    return Genesis(
        protocol_version=PROTOCOL_VERSION,
        name="core",
        time_ms=START_MS,
        scheme=SCHEME,
        validators=tuple(
            GenesisValidator(f"v{index}", make_signer(index).public_key, power, host, host, host)
            for index, power in enumerate(powers)
        ),
        rollups=(Rollup(1, "alpha", "key_value", RollupKind.EMBEDDED, ()),),
        fee_balances=tuple(sorted((make_payer(number), 10**9) for number in range(4))),
        parameters=parameters,
    )


@lru_cache(maxsize=256)
def make_signer(index: int) -> SimulatedSigner:
    """Return the consensus key of validator `index`."""
    return TOKEN_SCHEME.make_signer(f"validator {index}")


def make_payer(number: int) -> bytes:
    """Return the address of a funded account."""
    return TOKEN_SCHEME.make_signer(f"payer {number}").public_key


@dataclass(frozen=True)
class SigningCommittee:
    """Builds protocol objects signed by any committee member."""

    genesis: Genesis = field(default_factory=make_genesis)

    @property
    def committee(self) -> Committee:
        return self.genesis.committee

    @property
    def network_id(self) -> Digest:
        return self.genesis.network_id

    @property
    def root(self) -> BlockHeader:
        return self.genesis.header

    def find_view(self, leader: int, above: int = 0) -> int:
        """Return the first view above `above` that `leader` leads."""
        return next(view for view in range(above + 1, above + 10_000) if self.committee.get_leader(view) == leader)

    def sign(self, index: int, kind: SignatureKind, number: int, digest: Digest, epoch: int = 0) -> bytes:
        """Return the signature of validator `index` on a digest at a view, position or height."""
        return make_signer(index).sign(compute_signing_bytes(self.network_id, epoch, kind, number, digest))

    def vote(self, index: int, kind: VoteKind, view: int, digest: Digest = ZERO_DIGEST) -> Vote:
        """Return the signed vote of validator `index` in epoch 0."""
        return Vote(kind, 0, view, digest, self.sign(index, SignatureKind(kind), view, digest))

    def certify(
        self, kind: VoteKind, view: int, digest: Digest = ZERO_DIGEST, signers: Sequence[int] = (0, 1, 2)
    ) -> Certificate:
        """Return a certificate with the votes of `signers` in epoch 0."""
        signatures = tuple(self.sign(index, SignatureKind(kind), view, digest) for index in signers)
        return Certificate(kind, 0, view, digest, encode_signers(signers), signatures)

    def child(
        self, parent: BlockHeader, view: int | None = None, cut: Cut | None = None, step_ms: int = 40
    ) -> BlockHeader:
        """Return a header on `parent`, by default of the next view and with the same cut."""
        return replace(
            parent,
            view=parent.view + 1 if view is None else view,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + step_ms,
            cut=parent.cut if cut is None else cut,
        )

    def propose(self, header: BlockHeader, *justification: Certificate, leader: int | None = None) -> Proposal:
        """Return a proposal signed by `leader`, by default the leader of the header's view."""
        signer = self.committee.get_leader(header.view) if leader is None else leader
        signature = self.sign(signer, SignatureKind.PROPOSAL, header.view, header.digest)
        return Proposal(header, justification, signature)

    def batch(self, lane: int, position: int, parent: Digest = ZERO_DIGEST, items: Sequence[bytes] = (b"x",)) -> Batch:
        """Return a batch signed by the owner of its lane."""
        payload = encode_payload(items)
        header = BatchHeader(
            epoch=0,
            lane=lane,
            position=position,
            parent=parent,
            payload_hash=compute_payload_hash(payload),
            payload_bytes=len(payload),
            item_count=len(items),
        )
        return Batch(header, self.sign(lane, SignatureKind.BATCH_HEADER, position, header.digest), payload)

    def chain(
        self, lane: int, count: int, label: str = "", first: int = 1, parent: Digest = ZERO_DIGEST
    ) -> list[Batch]:
        """Return `count` linked batches of a lane."""
        batches: list[Batch] = []
        for position in range(first, first + count):
            batches.append(self.batch(lane, position, parent, (f"{label}{lane}/{position}".encode(),)))
            parent = batches[-1].digest
        return batches

    def commitment_vote(self, index: int, height: int, digest: Digest) -> CommitmentVote:
        """Return the vote of validator `index` for a commitment in epoch 0."""
        return CommitmentVote(0, height, digest, self.sign(index, SignatureKind.COMMITMENT, height, digest))

    def commitment_certificate(
        self, height: int, digest: Digest, signers: Sequence[int] = (0, 1, 2)
    ) -> CommitmentCertificate:
        """Return the certificate of `signers` for a commitment in epoch 0."""
        signatures = tuple(self.sign(index, SignatureKind.COMMITMENT, height, digest) for index in signers)
        return CommitmentCertificate(0, height, digest, encode_signers(signers), signatures)


def tip(batch: Batch) -> Tip:
    """Return the batch's position and digest."""
    return Tip(batch.header.position, batch.digest)


def set_tip(cut: Cut, lane: int, value: Tip) -> Cut:
    """Return `cut` with one lane's tip replaced."""
    return (*cut[:lane], value, *cut[lane + 1 :])
