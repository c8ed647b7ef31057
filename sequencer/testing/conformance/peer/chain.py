"""The chain that the scripted validators build, with the keys of everyone but the node under test."""

import secrets
from collections.abc import Sequence
from dataclasses import replace
from itertools import count

from p2p.addresses import compute_peer_id
from sequencer.execution.engine.startup import start_engine
from sequencer.node.genesis.network import GenesisOptions, NetworkSpec, create_network
from sequencer.node.genesis.rollups import parse_rollups
from sequencer.node.home.home import VALIDATOR_HOSTS
from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash, decode_payload, encode_payload
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock, Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.host import peer_messages as wire
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.item import check_item
from sequencer.protocol.primitives import Digest, Signature, Tip, ValidatorIndex
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes, encode_signers
from sequencer.sdk.builder import Account
from sequencer.testing.devnet.network import remove_extensions
from sequencer.testing.devnet.traffic.signer import TrafficPayer, TrafficSigner

POWERS = (8, 24, *(1,) * 16)
"""The voting power of each validator.

A quorum needs 33, which is one more than the node and the leader have. The others form one without the node.
"""
NODE, LEADER, VOTER, ABSENT = range(4)
"""The node under test, the validator that proposes to it, one that completes a quorum, and one that stays offline."""
SPARES = range(ABSENT + 1, len(POWERS))
"""Each of these validators connects in at most one case, because a ban outlasts that case."""
SCRIPTED = range(LEADER, len(POWERS))
EXTERNAL_ROLLUP = 2
PARAMETERS = {
    "idle_ms": 50,
    "rank_delay_ms": 0,
    "inclusion_views": 0,
    "commitment_interval_ms": 1,
    "jail_min_views": 10**9,
    # A case ends an epoch with a timestamp in the future, so that none waits for the clock.
    "epoch_ms": 1_200_000,
    "max_clock_drift_ms": 3_600_000,
}
STEP_WORK = 1_000


def make_network(view_timeout_ms: int) -> NetworkSpec:
    """Return a new core network in which the node has the highest peer ids, so that the other validators dial it."""
    parameters = PARAMETERS | dict.fromkeys(("view_timeout_base_ms", "max_view_timeout_ms"), view_timeout_ms)
    entries = [f"{name}={value}" for name, value in parameters.items()]
    config = GenesisOptions("conformance", parse_rollups("alpha,beta:executors=1"), parameters=entries)
    network = create_network(config, [f"val{index}" for index in range(len(POWERS))])
    seeds = sorted((secrets.token_bytes(32) for _ in POWERS for _ in VALIDATOR_HOSTS), key=compute_peer_id)
    keys = []
    validators = []
    for own, validator, power in zip(network.keys, network.genesis.validators, POWERS, strict=True):
        hosts = [seeds.pop() for _ in VALIDATOR_HOSTS]
        votes, data, public = map(compute_peer_id, hosts)
        keys.append(replace(own, votes=hosts[0], data=hosts[1], open=hosts[2]))
        validators.append(replace(validator, power=power, votes=votes, data=data, open=public))
    genesis = remove_extensions(replace(network.genesis, validators=tuple(validators)))
    # No executor runs. The external rollup only makes the node subscribe to verdicts.
    return replace(network, keys=tuple(keys), genesis=genesis, executors=())


class ScriptedChain:
    """Signs, finalizes and executes blocks, and answers requests for them. It sends nothing itself."""

    def __init__(self, network: NetworkSpec) -> None:
        self.genesis = genesis = network.genesis
        self.committee = genesis.committee
        self.head = genesis.header
        self.view = 1
        self.closing_time_ms = genesis.time_ms + genesis.parameters.epoch_ms
        self.blocks: list[FinalizedBlock] = []
        self.changes: list[EpochChange] = []
        self._certificates: list[Certificate] = []
        """The head's finalization, unless it is a base header, and the nullifications above it."""
        self._engine = start_engine(genesis)
        self._batches: dict[Digest, Batch] = {}
        self._signers = {
            key_set.public_key: Ed25519Signer(key_set.consensus) for own in network.keys for key_set in own.key_sets
        }
        self._account = Account(network.accounts[0].seed)
        self._nonce_keys = count()

    @property
    def justification(self) -> tuple[Certificate, ...]:
        """The certificates that justify a child of the head in the current view (P3)."""
        return tuple(
            sorted(
                self._certificates, key=lambda certificate: (certificate.kind is VoteKind.NULLIFY, -certificate.view)
            )
        )

    def _sign(self, signer: ValidatorIndex, kind: int, number: int, digest: Digest) -> Signature:
        message = compute_signing_bytes(self.genesis.hash, self.committee.epoch, SignatureKind(kind), number, digest)
        return self._signers[self.genesis.validators[signer].public_key].sign(message)

    def get_index(self, validator: ValidatorIndex) -> ValidatorIndex:
        """Return the current index of the validator with this index in the genesis."""
        return self.committee.get_index(self.genesis.validators[validator].name)

    def _sign_together(
        self, signers: Sequence[ValidatorIndex], kind: int, number: int, digest: Digest
    ) -> tuple[bytes, tuple[Signature, ...]]:
        signatures = tuple(self._sign(signer, kind, number, digest) for signer in sorted(signers, key=self.get_index))
        return encode_signers(map(self.get_index, signers)), signatures

    def make_vote(self, kind: VoteKind, digest: Digest = ZERO_DIGEST, signer: ValidatorIndex = LEADER) -> Vote:
        entry = self._certificates[-1] if self._certificates and kind is VoteKind.NULLIFY else None
        signature = self._sign(signer, kind, self.view, digest)
        return Vote(kind, self.committee.epoch, self.view, digest, signature, entry_certificate=entry)

    def certify(
        self, kind: VoteKind, digest: Digest = ZERO_DIGEST, signers: Sequence[ValidatorIndex] = SCRIPTED
    ) -> Certificate:
        """Return a certificate of the current view, without applying it."""
        signed = self._sign_together(signers, kind, self.view, digest)
        return Certificate(kind, self.committee.epoch, self.view, digest, *signed)

    def make_item(self) -> bytes:
        """Return a new, valid bundle that depends on no other."""
        payer = TrafficPayer(self._account, next(self._nonce_keys), 0)
        write = Operation("set", ("kv/conformance", payer.nonce_key + 1))
        leg = Leg(self.genesis.rollups[0].id, self._account.address, (), (write,), None)
        return TrafficSigner(self.genesis).sign([leg], payer).item.item_bytes

    def make_batch(self, owner: ValidatorIndex, *, is_served: bool = True) -> Batch:
        """Return the batch after the owner's finalized one, with one bundle."""
        lane = self.get_index(owner)
        payload = encode_payload([self.make_item()])
        tip = self.head.cut[lane]
        digest = compute_payload_hash(payload)
        header = BatchHeader(
            epoch=self.committee.epoch,
            lane=lane,
            position=tip.position + 1,
            parent=tip.digest,
            payload_hash=digest,
            payload_bytes=len(payload),
            item_count=1,
        )
        batch = Batch(header, self._sign(owner, SignatureKind.BATCH_HEADER, header.position, header.digest), payload)
        if is_served:
            self._batches[batch.digest] = batch
        return batch

    def make_header(self, batch: Batch | None = None) -> BlockHeader:
        """Return a child of the head for the current view."""
        head = self.head
        cut = list(self.head.cut)
        if batch is not None:
            cut[batch.header.lane] = Tip(batch.header.position, batch.digest)
        return BlockHeader(
            epoch=head.epoch,
            view=self.view,
            height=head.height + 1,
            parent_view=head.view,
            parent_digest=head.digest,
            time_ms=head.time_ms + 1,
            flags=0,
            cut=(*cut,),
        )

    def make_proposal(self, header: BlockHeader, signer: ValidatorIndex = LEADER) -> Proposal:
        signature = self._sign(signer, SignatureKind.PROPOSAL, header.view, header.digest)
        return Proposal(header, self.justification, signature)

    def make_hello(self) -> wire.Hello:
        head = self.head
        have = wire.Have((), tuple(tip.position for tip in head.cut), (), head.epoch)
        return wire.Hello(
            genesis_hash=self.genesis.hash,
            epoch=head.epoch,
            view=self.view,
            finalized_height=head.height,
            finalized_view=head.view,
            finalized_digest=head.digest,
            certificates=tuple(self._certificates),
            votes=(),
            have=have,
            newest_epoch=head.epoch,
        )

    def nullify(self) -> Certificate:
        """End the current view without a block."""
        self._certificates.append(self.certify(VoteKind.NULLIFY))
        self.view += 1
        return self._certificates[-1]

    def skip_to(self, leader: ValidatorIndex) -> list[Certificate]:
        """Nullify the current view, which an earlier step may have used, and all up to the next one of `leader`."""
        nullifications = [self.nullify()]
        while self.committee.get_leader(self.view) != self.get_index(leader):
            nullifications.append(self.nullify())
        return nullifications

    def finalize(self, header: BlockHeader) -> tuple[Certificate, CommitmentCertificate]:
        """Finalize and execute a block of at most one batch, and enter the next view or epoch.

        Return the block's finalization and the certificate of its commitment.
        """
        engine = self._engine
        finalization = self.certify(VoteKind.FINALIZE, header.digest)
        batches = tuple(self._batches[tip.digest] for tip in header.cut if tip not in self.head.cut)
        items = [item for batch in batches for item in decode_payload(batch.payload)]
        engine.begin(header, [(item, check_item(item, self.genesis.item_rules, verify_ed25519)) for item in items])
        while not engine.step(STEP_WORK):
            pass
        commitment = engine.finish().commitment
        signed = self._sign_together(SCRIPTED, SignatureKind.COMMITMENT, header.height, commitment.digest)
        certificate = CommitmentCertificate(header.epoch, header.height, commitment.digest, *signed)
        self.blocks.append(FinalizedBlock(header, finalization, batches))
        self._certificates = [] if header.is_closing else [finalization]
        if header.is_closing:
            self.committee = engine.state.committees.get_committee(header.epoch + 1)
            self.changes.append(EpochChange(commitment, certificate, self.committee.validators))
            self.closing_time_ms = header.time_ms + self.genesis.parameters.epoch_ms
        self.head = header.get_base(self.committee.size)
        self.view = self.head.view + 1
        return finalization, certificate

    def answer(self, request: wire.PeerMessage) -> wire.PeerMessage | None:
        """Return a correct validator's response, or None if the message needs none or asks for an unknown header."""
        match request:
            case wire.SyncRequest(first, limit):
                blocks = self.blocks[max(first, 1) - 1 :][:limit]
                blocks = [block for block in blocks if block.header.epoch == blocks[0].header.epoch]
                if blocks and blocks[-1].header.is_closing:
                    change = self.changes[blocks[-1].header.epoch]
                else:
                    change = None
                return wire.SyncResponse(tuple(blocks), None, 0, len(self.blocks), change)
            case wire.GetBlockHeaders(digest, limit):
                headers = [block.header for block in reversed(self.blocks)]
                for index, header in enumerate(headers):
                    if header.digest == digest:
                        return wire.BlockHeaders(
                            tuple(other for other in headers[index:][:limit] if other.epoch == header.epoch)
                        )
            case wire.GetBatches(lane, digest, low):
                batches = []
                while (batch := self._batches.get(digest)) and batch.header.position >= low:
                    batches.append(batch)
                    digest = batch.header.parent
                return wire.Batches(lane, tuple(batches))
            case wire.GetEpochChanges(first):
                return wire.EpochChanges(tuple(self.changes[first:]))
            case wire.GetSnapshot():
                return wire.SnapshotOffer(min(1, len(self.blocks)), len(self.blocks), None)
            case _:
                pass
        return None
