"""The chain that the peers of a case have finalized, and the objects that they can sign."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import get_address
from sequencer_spec.evidence import Equivocation, SignedDigest
from sequencer_spec.generators import inbox, samples
from sequencer_spec.generators.encrypted_bundles import encrypt_message, get_recipients, make_outer, release_shares
from sequencer_spec.generators.samples import ALICE, BOB, fill, get_encryption_key, get_seed
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.peer_messages import SnapshotChunk, SnapshotManifest, SnapshotOffer
from sequencer_spec.proofs import CertifiedChain
from sequencer_spec.replication.ledger import Ledger
from sequencer_spec.signatures import (
    EQUIVOCATIONS,
    SignatureKind,
    compute_signing_bytes,
    decode_signers,
    encode_signers,
    sign,
)
from sequencer_spec.types.batch import Batch, BatchHeader, compute_payload_hash
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, Tip, compute_flags, make_base_header
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, CommitmentVote
from sequencer_spec.types.encryption import ValidatorShares, pad
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import RegistrationRules, Rollup
from sequencer_spec.types.inbox import InboxBody, extend_hash
from sequencer_spec.types.l1 import L1Config, L1Vote, compute_l1_checkpoint_digest, sign_l1_digest
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.vote import Certificate, VoteKind

ME = 3
"""The validator under test. It leads no finalized block and signs no certificate."""
PEERS = (0, 1, 2)
SIGNERS = (*PEERS, 4)
BLOCK_INTERVAL_MS = 1_000
STAKE_UNIT = Parameters().stake_unit


def get_l1_key(validator: int) -> bytes:
    """Return a validator's secret L1 key."""
    return get_seed(f"l1-v{validator}")


class Network:
    """Validators with two stake units each, by default on a core network and with all batches in lane 0.

    With `has_stake_accounts`, Alice owns v0 and Bob v1.
    """

    block_interval_ms = BLOCK_INTERVAL_MS
    may_lead_next = True
    """Whether the validator under test may lead the view after that of a finalized block."""

    def __init__(
        self,
        has_l1: bool = False,
        rollups: Sequence[Rollup] = (),
        size: int = 4,
        funds: Mapping[bytes, int] = {},
        is_development: bool = False,
        has_open_staking: bool = False,
        has_stake_accounts: bool = False,
        has_encryption: bool = False,
        **parameters: Any,
    ) -> None:
        validators = tuple(
            replace(
                validator,
                account={0: ALICE, 1: BOB}.get(index) if has_stake_accounts else None,
                l1_address=get_address(get_l1_key(index)),
                encryption_key=get_encryption_key(index) if has_encryption else b"",
            )
            for index, validator in enumerate(samples.list_validators(*[2] * size))
        )
        self.genesis = replace(
            samples.GENESIS,
            time_ms=1_800_000_000_000,
            validators=validators,
            rollups=(replace(samples.GENESIS.rollups[0], state=((f"balance/usd/{ALICE.hex()}", 100),)), *rollups),
            fee_balances=tuple(sorted({ALICE: 10**9, BOB: 10**9, **funds}.items())),
            is_development=is_development,
            allowed_validators=None if has_open_staking else (),
            parameters=Parameters(**parameters),
            l1=L1Config(31_337, b"\xcc" * 20) if has_l1 else None,
        )
        if parameters.get("registration_fee"):
            self.genesis = replace(self.genesis, registration=RegistrationRules(None, (1,), 20_000_000, 16 << 30))
        self.blocks: list[FinalizedBlock] = []
        self.ledger = Ledger(self.genesis)
        self.headers = [self.genesis.header]
        self._reserved_views: dict[int, int] = {}
        """The latest view of each epoch that `nullify_until_turn` has given to the validator under test."""
        self.shares: dict[int, list[ValidatorShares]] = {}
        """Those of the peers, by height."""

    def sign_quorum(
        self, kind: int, epoch: int, number: int, digest: bytes, signers: Sequence[int] = SIGNERS
    ) -> tuple[bytes, tuple[bytes, ...]]:
        """Return the bitmap and the signatures of the validators with these ids."""
        members = self.ledger.get_committee(epoch).validators
        indices = [index for index, member in enumerate(members) if member.id in signers]
        message = compute_signing_bytes(self.genesis.hash, epoch, kind, number, digest)
        return encode_signers(indices), tuple(sign(get_seed(members[index].name), message) for index in indices)

    def finalize(
        self, header: BlockHeader, signers: Sequence[int] = SIGNERS, kind: VoteKind = VoteKind.FINALIZE
    ) -> Certificate:
        """Return a certificate for a header, by default its finalization."""
        subject = header.epoch, header.view, header.digest
        return Certificate(kind, *subject, *self.sign_quorum(kind, *subject, signers))

    def make_batch(self, parent: BlockHeader, items: Sequence[bytes], /, **changes: Any) -> Batch:
        """Return the batch that follows the parent's tip."""
        payload = encode(items)
        tip = parent.cut[changes.get("lane", 0)]
        header = BatchHeader(
            epoch=parent.epoch,
            lane=0,
            position=tip.position + 1,
            parent=tip.digest,
            payload_hash=compute_payload_hash(payload),
            payload_bytes=len(payload),
            item_count=len(items),
        )
        header = replace(header, **changes)
        owner = self.ledger.get_committee(parent.epoch).validators[header.lane].name
        return Batch(header, sign(get_seed(owner), header.compute_signing_bytes(self.genesis.hash)), payload)

    def make_lane(self, *, lane: int, length: int, items: Sequence[bytes]) -> list[Batch]:
        """Return the first batches of a lane, each of which has these items."""
        batches: list[Batch] = []
        for _ in range(length):
            parent = self.make_block(self.genesis.header, *batches).header
            batches.append(self.make_batch(parent, items, lane=lane))
        return batches

    def make_block(self, parent: BlockHeader, *batches: Batch, **changes: Any) -> FinalizedBlock:
        """Return a finalized child, which is `block_interval_ms` younger."""
        time_ms = parent.time_ms + self.block_interval_ms
        view = max(parent.view, self._reserved_views.get(parent.epoch, 0)) + 1
        while self.is_own_view(parent.epoch, view) or (
            not self.may_lead_next and self.is_own_view(parent.epoch, view + 1)
        ):
            view += 1
        closing_ms = self.genesis.time_ms + (parent.epoch + 1) * self.genesis.parameters.epoch_ms
        cut = list(parent.cut)
        for batch in batches:
            cut[batch.header.lane] = Tip(cut[batch.header.lane].position + 1, batch.digest)
        header = BlockHeader(
            epoch=parent.epoch,
            view=view,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=time_ms,
            flags=compute_flags(parent, time_ms, closing_ms),
            cut=tuple(cut),
        )
        header = replace(header, **changes)
        return FinalizedBlock(header, self.finalize(header), batches)

    def is_own_view(self, epoch: int, view: int) -> bool:
        """Return whether the validator under test leads a view."""
        committee = self.ledger.get_committee(epoch)
        return committee.validators[committee.get_leader(view)].id == ME

    def nullify_until_turn(self, parent: BlockHeader) -> list[Certificate]:
        """Nullify the views above `parent` that precede the next turn of the validator under test."""
        epoch = parent.epoch
        turn = max(parent.view, self._reserved_views.get(epoch, 0), 1) + 1
        while not self.is_own_view(epoch, turn):
            turn += 1
        self._reserved_views[epoch] = turn
        return [self.nullify(epoch, view) for view in range(parent.view + 1, turn)]

    def nullify(self, epoch: int, view: int) -> Certificate:
        """Return the nullification of a view."""
        subject = epoch, view, ZERO_DIGEST
        return Certificate(VoteKind.NULLIFY, *subject, *self.sign_quorum(VoteKind.NULLIFY, *subject))

    def extend(self, *items: bytes, lane: int = 0) -> FinalizedBlock:
        """Finalize and execute a block."""
        parent = self.headers[-1]
        if parent.is_closing:
            parent = make_base_header(parent, self.ledger.state.committee.size)
        batches = [self.make_batch(parent, items, lane=lane)] if items else []
        block = self.make_block(parent, *batches)
        decryption = self.ledger.begin(block)
        self.shares[block.header.height] = release_shares(decryption, PEERS)
        self.ledger.finish(decryption, self.shares[block.header.height])
        self.blocks.append(block)
        self.headers.append(block.header)
        return block

    def grow(self, count: int) -> list[FinalizedBlock]:
        """Add empty blocks."""
        return [self.extend() for _ in range(count)]

    def make_item(self, *legs: Any, **changes: Any) -> bytes:
        """Return a signed bundle, by default a transfer by Alice."""
        return samples.sign_bundle(samples.make_bundle(*legs, network_id=self.genesis.network_id, **changes)).item_bytes

    def make_inbox_item(self, entries: Sequence[bytes], *, start: int = 0, signers: Sequence[int] = PEERS) -> bytes:
        """Return the certified item that has the inbox's entries from the index `start` on."""
        previous_hash = extend_hash(ZERO_DIGEST, entries[:start])
        body = InboxBody(
            epoch=0, first_index=start, previous_hash=previous_hash, entries=tuple(entries[start:]), signers=()
        )
        return inbox.certify(self.genesis.hash, body, [f"v{signer}" for signer in signers])

    def extend_encrypted(self, *earlier: bytes) -> FinalizedBlock:
        """Add a block with one encrypted transfer after other items, which uses the height as its nonce key."""
        nonce_key = len(self.headers)
        recipients = get_recipients(self.genesis.committee)
        outer = make_outer(self.genesis, nonce_key=nonce_key)
        bundle = encrypt_message(pad(self.make_item(nonce_key=nonce_key)), outer, recipients)
        return self.extend(*earlier, samples.sign_bundle(bundle).item_bytes)

    def certify(self, commitment: Commitment, signers: Sequence[int] = SIGNERS) -> CommitmentCertificate:
        """Return a commitment's certificate from the validators with these ids."""
        subject = commitment.epoch, commitment.height, commitment.digest
        return CommitmentCertificate(*subject, *self.sign_quorum(SignatureKind.COMMITMENT, *subject, signers))

    def certify_height(self, height: int, **changes: Any) -> CommitmentCertificate:
        """Certify the commitment of a height, to which `changes` apply."""
        return self.certify(replace(self.ledger.commitments[height], **changes))

    def sign_digest(self, signer: int, kind: int, number: int, digest: bytes, epoch: int = 0) -> SignedDigest:
        """Return the signature of the validator with this id."""
        bitmap, (signature,) = self.sign_quorum(kind, epoch, number, digest, [signer])
        return SignedDigest(
            kind=kind, epoch=epoch, signer=decode_signers(bitmap)[0], number=number, digest=digest, signature=signature
        )

    def vote(self, signer: int, height: int, **changes: Any) -> CommitmentVote:
        """Return a vote on the commitment of a height, to which `changes` apply."""
        signed = self.certify(replace(self.ledger.commitments[height], **changes), [signer])
        return CommitmentVote(signed.epoch, height, signed.digest, signed.signatures[0])

    def equivocate(self, signer: int, number: int = 7, rule: int = 1, epoch: int = 0) -> Equivocation:
        """Return evidence that the validator with this id has signed two digests for one number."""
        kind = EQUIVOCATIONS[rule][0]
        first = self.sign_digest(signer, kind, number, fill(1), epoch)
        second = self.sign_digest(signer, kind, number, fill(2), epoch)
        return Equivocation(rule, epoch, first.signer, number, (fill(1), first.signature), (fill(2), second.signature))

    def take_snapshot(self) -> tuple[SnapshotOffer, SnapshotChunk]:
        """Return the offer and the only chunk of the newest block's snapshot."""
        data = encode(self.ledger.take_snapshot())
        height = len(self.blocks)
        return SnapshotOffer(height, height, self.make_manifest(data, height)), SnapshotChunk(height, 0, data)

    def end_epoch(self, epoch: int, signers: Sequence[int] = SIGNERS, **changes: Any) -> EpochChange:
        """Return an epoch change without an L1 certificate. `changes` apply to its commitment."""
        closing = next(
            commitment for commitment in self.ledger.commitments if commitment.is_closing and commitment.epoch == epoch
        )
        closing = replace(closing, **changes)
        return EpochChange(closing, self.certify(closing, signers), self.ledger.get_committee(epoch + 1).validators)

    def make_l1_vote(self, validator: int) -> L1Vote:
        """Return a vote on the checkpoint of the newest block."""
        assert self.genesis.l1 is not None
        closing = self.ledger.commitments[-1]
        following = self.ledger.get_committee(closing.epoch + 1).validators
        digest = compute_l1_checkpoint_digest(self.genesis.l1, closing, self.ledger.bridge, following)
        return L1Vote(closing.epoch, sign_l1_digest(get_l1_key(validator), digest))

    def make_manifest(self, data: bytes, height: int, signers: Sequence[int] = SIGNERS) -> SnapshotManifest:
        """Return a manifest whose chain leads to the newest block of the snapshot's epoch."""
        header = self.headers[height]
        commitments = tuple(
            commitment for commitment in self.ledger.commitments[height:] if commitment.epoch == header.epoch
        )
        chain = CertifiedChain(commitments, self.certify(commitments[-1], signers))
        return SnapshotManifest(header, len(data), (hash_tagged(Tag.SNAPSHOT_CHUNK, data),), chain)
