"""Proof files and data proofs (objects.md, "Proof files" and "Data proofs").

`verify_file` raises `InvalidError` unless the proof is valid. The fields of a valid proof are the proven facts.
"""

from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, Any, ClassVar, TypeAlias

import rlp
from eth_hash.auto import keccak

from sequencer_spec.claims import ETHER, ClaimKind, ClaimProof, compute_claim_id, encode_asset_entry
from sequencer_spec.encoding import MAX_ARRAY_LENGTH, U64, InvalidError, Range, decode, encode, is_ascending, require
from sequencer_spec.evm_blocks import Header, compute_trie_root
from sequencer_spec.evm_calls import encode_system_transaction
from sequencer_spec.execution.claims import compute_supplies
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.item_checks import RejectedError, check_certificate
from sequencer_spec.light_client import LightClient
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.signatures import decode_signers
from sequencer_spec.state_tree import TreeProof
from sequencer_spec.types.attestation import (
    Attestation,
    ExecutorBitmap,
    ExecutorCertificate,
    ExecutorSignatures,
    ListDifferences,
)
from sequencer_spec.types.bundle import Deps, Leg
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, EnvelopeLeaf, ExecutionEntry, LegLeaf
from sequencer_spec.types.genesis import EVM_VM, Genesis, RollupKind
from sequencer_spec.types.outcome import OutcomeLeaf, Status
from sequencer_spec.types.primitives import (
    MAX_LEGS,
    SYSTEM_NAMESPACE,
    Address,
    Digest,
    Height,
    LegIndex,
    RollupId,
    StateKey,
    StoredValue,
)

MAX_PROOF_FILE_BYTES = 4 << 20
KINDS_WITH_LEGS = (1, 5, 7)


def verify_file(data: bytes, layout: Any, genesis: Genesis, light: LightClient | None = None) -> Any:
    """Decode a file of the given class, verify it and return it. `light` knows the committees after epoch 1."""
    require(len(data) <= MAX_PROOF_FILE_BYTES, "the file is too large")
    proof = decode(data, layout)
    proof.verify(genesis)
    if hasattr(proof, "chain"):
        proof.chain.authenticate(light or LightClient(genesis))
    return proof


@dataclass(frozen=True)
class CertifiedChain:
    """The commitments from the proven height to the certified one."""

    commitments: Annotated[tuple[Commitment, ...], Range(1, 4_096)]
    certificate: CommitmentCertificate

    def verify(self, genesis: Genesis) -> Commitment:
        """Return the first commitment, after checking that the chain leads to the certificate's subject."""
        certificate, last = self.certificate, self.commitments[-1]
        for each in self.commitments:
            require(each.genesis_hash == genesis.hash, "a commitment belongs to another network")
        for parent, child in pairwise(self.commitments):
            require(child.height == parent.height + 1, "the heights are not consecutive")
            require(child.parent == parent.digest, "a commitment names another parent")
        require((certificate.height, certificate.digest) == (last.height, last.digest), "the last is not certified")
        return self.commitments[0]

    def authenticate(self, light: LightClient) -> None:
        """Check the certificate. Commitments of earlier epochs need only their hashes."""
        committee = light.get_committee(self.certificate.epoch)
        for each in self.commitments:
            is_earlier = each.epoch < committee.epoch and each is not self.commitments[-1]
            is_named = (each.epoch, each.validators_hash) == (committee.epoch, committee.digest)
            require(is_earlier or is_named, "a commitment names another committee")
        light.accept(self.certificate)


@dataclass(frozen=True)
class Position:
    """The paths from a leaf to its namespace's root, and from the namespace entry to the batch root."""

    namespace: RollupId
    leaf_path: MerklePath
    entry_path: MerklePath

    def verify(self, leaf: EnvelopeLeaf | LegLeaf, commitment: Commitment) -> None:
        root = self.leaf_path.compute_root(encode(leaf))
        require(root is not None, "the leaf's path is malformed")
        entry = encode((self.namespace, self.leaf_path.count, root))
        require(self.entry_path.compute_root(entry) == commitment.batch_root, "the leaf is not under the batch root")


EnvelopeKind: TypeAlias = Annotated[int, Range(0, 10)]
Legs: TypeAlias = Annotated[tuple[tuple[Digest, Position], ...], Range(0, MAX_LEGS)]


@dataclass(frozen=True)
class InclusionProof:
    """A block lists an item and all its legs (A2)."""

    KIND: ClassVar = "ssq-inclusion-1"
    chain: CertifiedChain
    kind: EnvelopeKind
    item_id: Digest
    envelope: Position
    legs: Legs

    def verify(self, genesis: Genesis) -> None:
        commitment = self.chain.verify(genesis)
        require(self.envelope.namespace == SYSTEM_NAMESPACE, "the envelope must be in namespace 0")
        self.envelope.verify(EnvelopeLeaf(self.kind, self.item_id), commitment)
        require(bool(self.legs) == (self.kind in KINDS_WITH_LEGS), "the kind determines whether there are legs")
        for index, (digest, position) in enumerate(self.legs):
            require(position.namespace != SYSTEM_NAMESPACE, "a leg must not be in namespace 0")
            position.verify(LegLeaf(self.item_id, index, len(self.legs), digest), commitment)


@dataclass(frozen=True)
class Receipt:
    """An item was included, and had this outcome `decided_after` heights later."""

    KIND: ClassVar = "ssq-receipt-2"
    chain: CertifiedChain
    decided_after: Annotated[int, Range(0, 256)]
    kind: EnvelopeKind
    outcome: OutcomeLeaf
    outcome_path: MerklePath
    envelope: Position | None
    legs: Legs

    @property
    def item_id(self) -> Digest:
        return self.outcome.bundle_id

    @property
    def inclusion(self) -> InclusionProof:
        assert self.envelope is not None
        return InclusionProof(self.chain, self.kind, self.item_id, self.envelope, self.legs)

    def verify(self, genesis: Genesis) -> None:
        if self.envelope is None:
            self.chain.verify(genesis)
            require(not (self.decided_after or self.kind or self.legs), "only the outcome is proven")
        else:
            self.inclusion.verify(genesis)
        require(self.decided_after < len(self.chain.commitments), "the chain ends before the decision")
        root = self.chain.commitments[self.decided_after].outcome_root
        require(self.outcome_path.compute_root(encode(self.outcome)) == root, "the outcome is not under the root")


@dataclass(frozen=True)
class ListProof:
    """These are all the leaves of a namespace in a block."""

    KIND: ClassVar = "ssq-list-1"
    chain: CertifiedChain
    namespace: RollupId
    leaves: Annotated[tuple[Annotated[bytes, Range(0, 128)], ...], Range(1, MAX_ARRAY_LENGTH)]
    entry_path: MerklePath

    def verify(self, genesis: Genesis) -> None:
        entry = EntryProof(self.namespace, len(self.leaves), compute_root(self.leaves), self.entry_path)
        entry.verify(self.chain.verify(genesis))
        for leaf in self.leaves:
            decode(leaf, EnvelopeLeaf if self.namespace == SYSTEM_NAMESPACE else LegLeaf)


@dataclass(frozen=True)
class EntryProof:
    """A namespace entry and its path to the batch root."""

    namespace: RollupId
    count: U64
    root: Digest
    path: MerklePath

    def verify(self, commitment: Commitment) -> None:
        entry = encode((self.namespace, self.count, self.root))
        require(self.path.compute_root(entry) == commitment.batch_root, "the entry is not under the batch root")


@dataclass(frozen=True)
class AbsenceProof:
    """The namespaces between two adjacent entries are empty in a block."""

    KIND: ClassVar = "ssq-absence-1"
    chain: CertifiedChain
    before: EntryProof | None
    after: EntryProof | None

    def verify(self, genesis: Genesis) -> None:
        commitment, before, after = self.chain.verify(genesis), self.before, self.after
        for entry in filter(None, (before, after)):
            entry.verify(commitment)
        if before and after:
            require(after.path.index == before.path.index + 1, "the entries must be consecutive")
        elif after:
            require(after.path.index == 0, "the entry after the gap must be the first")
        elif before:
            require(before.path.index == before.path.count - 1, "the entry before the gap must be the last")
        else:
            require(commitment.batch_root == compute_root([]), "the block must be empty")
        require(self.list_namespaces(genesis), "the gap must contain a namespace of the genesis")

    def list_namespaces(self, genesis: Genesis) -> list[RollupId]:
        """Return the network's namespaces within the gap."""
        low, high = self.before.namespace if self.before else -1, self.after.namespace if self.after else 2**32
        return [each for each in (SYSTEM_NAMESPACE, *(rollup.id for rollup in genesis.rollups)) if low < each < high]


def _verify_execution_entry(entry: tuple[object, ...], path: MerklePath, commitment: Commitment) -> None:
    require(path.compute_root(encode(entry)) == commitment.exec_root, "the entry is not under the exec root")


@dataclass(frozen=True)
class KeyProof:
    """A key's value, and the rest of its namespace's execution entry."""

    namespace: RollupId
    key: StateKey
    value: StoredValue | None
    tree: TreeProof
    resolved_height: Height
    receipt_root: Digest
    entry_path: MerklePath


@dataclass(frozen=True)
class StateProof:
    """A key has a value, or is absent, at a height."""

    KIND: ClassVar = "ssq-state-1"
    chain: CertifiedChain
    key_proof: KeyProof

    def verify(self, genesis: Genesis) -> None:
        proof = self.key_proof
        require(proof.tree.get_value(proof.key) == proof.value, "the tree proof yields another value")
        roots = (proof.tree.compute_root(proof.key), proof.receipt_root)
        entry = ExecutionEntry(proof.namespace, proof.resolved_height, *roots)
        _verify_execution_entry(entry, proof.entry_path, self.chain.verify(genesis))


@dataclass(frozen=True)
class SolvencyProof:
    """An account's balances are counted in a total that equals the asset's supply (S8)."""

    KIND: ClassVar = "ssq-solvency-1"
    chain: CertifiedChain
    asset: str
    account: bytes
    balances: Annotated[tuple[tuple[RollupId, ClaimProof], ...], Range(1, 256)]
    asset_path: MerklePath
    deposits: KeyProof

    def verify(self, genesis: Genesis) -> None:
        commitment, root = self.chain.verify(genesis), self.balances[0][1].compute_root()
        require(len(self.account) == 32 or (len(self.account), self.asset) == (20, ETHER), "the account is malformed")
        require(is_ascending(rollup for rollup, _ in self.balances), "the rollups must ascend")
        key = ("a/" if len(self.account) == 20 else f"balance/{self.asset}/") + self.account.hex()
        for rollup, proof in self.balances:
            expected = (ClaimKind.BALANCE, compute_claim_id(rollup, key))
            require((proof.claim.kind, proof.claim.id) == expected, "a claim is not the account's balance")
            require(proof.compute_root() == root, "the claims are in different trees")
        claims_root = self.asset_path.compute_root(encode_asset_entry(self.asset, root))
        require(claims_root == commitment.claims_root, "the tree is not under the claims root")
        deposits = self.deposits
        require((deposits.namespace, deposits.key) == (0, "ether_deposited"), "the key is not that of the deposits")
        require(not isinstance(deposits.value, bytes), "the deposits are not an amount")
        StateProof(self.chain, deposits).verify(genesis)
        require(root.total == compute_supplies(genesis, int(deposits.value or 0))[self.asset], "the total is wrong")


@dataclass(frozen=True)
class CommittedEvmBlock:
    """An EVM block in Ethereum's encodings."""

    header: bytes
    transactions: tuple[bytes, ...]
    receipts: tuple[bytes, ...]


@dataclass(frozen=True)
class EffectsProof:
    """These are the receipts of an Ethereum transaction and of all its system transactions (A46)."""

    KIND: ClassVar = "ssq-effects-1"
    chain: CertifiedChain
    transaction_hash: Digest
    entries: tuple[ExecutionEntry, ...]
    blocks: tuple[CommittedEvmBlock, ...]

    def verify(self, genesis: Genesis) -> None:
        exec_root = self.chain.verify(genesis).exec_root
        require(compute_root([encode(entry) for entry in self.entries]) == exec_root, "the entries have another root")
        hashes = [keccak(block.header) for block in self.blocks]
        require(hashes == list(self._map_sealed(genesis).values()), "the height sealed other blocks")
        for block in self.blocks:
            header = Header(*rlp.decode(block.header))
            require(all(block.transactions + block.receipts), "a transaction or a receipt is empty")
            require(compute_trie_root(block.transactions) == header.transactions_root, "the transactions are wrong")
            require(compute_trie_root(block.receipts) == header.receipts_root, "the receipts are wrong")
        require(bool(self.list_transactions(genesis)), "no block has such an ordinary transaction")

    def _map_sealed(self, genesis: Genesis) -> dict[int, Digest]:
        """Return the hash of the block that each chain sealed, by chain id."""
        embedded = (each for each in genesis.rollups if each.vm == EVM_VM and each.kind is RollupKind.EMBEDDED)
        chain_ids = {each.id: each.chain_id for each in embedded}
        sealed = (each for each in self.entries if each.namespace in chain_ids)
        return {
            chain_ids[each.namespace]: each.receipt_root for each in sealed if each.receipt_root != compute_root([])
        }

    def list_transactions(self, genesis: Genesis) -> list[Digest]:
        """Return the hash of the transaction followed by those of its system transactions, or none if it is absent."""
        chains = zip(self._map_sealed(genesis), self.blocks, strict=True)
        hashes = {chain_id: list(map(keccak, block.transactions)) for chain_id, block in chains}

        def list_system_transactions(source: int, digest: Digest) -> list[Digest]:
            candidates = ((key, keccak(encode_system_transaction(key, source, digest))) for key in hashes)
            return [candidate for key, candidate in candidates if candidate in hashes[key]]

        system = [found for key in hashes for each in hashes[key] for found in list_system_transactions(key, each)]
        for source, own in hashes.items():
            if self.transaction_hash in own and self.transaction_hash not in system:
                return [self.transaction_hash, *list_system_transactions(source, self.transaction_hash)]
        return []


@dataclass(frozen=True)
class CertificateFile:
    """Enough executors have signed an attestation (A9)."""

    KIND: ClassVar = "ssq-certificate-2"
    attestation: Attestation
    signer_bitmap: ExecutorBitmap
    differences: ListDifferences
    signatures: ExecutorSignatures

    def verify(self, genesis: Genesis) -> None:
        signers = decode_signers(self.signer_bitmap)
        certificate = ExecutorCertificate(self.attestation, signers, self.signatures, self.differences)
        certificate.check_differences()
        try:
            check_certificate(certificate, genesis)
        except RejectedError as error:
            raise InvalidError(error.reason) from error


@dataclass(frozen=True)
class CommittedBundle:
    """A bundle whose legs on other rollups are replaced by their digests."""

    KIND: ClassVar = 1
    payer: Address
    nonce_key: U64
    sequence: U64
    valid_from: Height
    valid_until: U64
    decide_within: U64
    deps: Deps
    legs: Annotated[tuple[Leg | Digest, ...], Range(0, MAX_LEGS)]
    no_wait: bool
    max_price: Annotated[int, Range(1, 2**32 - 1)]

    def compute_id(self, network_id: Digest) -> Digest:
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.decide_within)
        digests = [leg.digest if isinstance(leg, Leg) else leg for leg in self.legs]
        return hash_tagged(Tag.BUNDLE, network_id, encode((*terms, self.deps, digests, self.no_wait, self.max_price)))


@dataclass(frozen=True)
class AbortedBundle:
    """A bundle that published nothing, and its legs on the data rollup."""

    KIND: ClassVar = 2
    id: Digest
    leg_indices: Annotated[tuple[LegIndex, ...], Range(1, MAX_LEGS)]


@dataclass(frozen=True)
class DataProof:
    """These are all the bundles that were decided on a data rollup at one height (A23)."""

    entry: ExecutionEntry
    path: MerklePath
    bundles: tuple[CommittedBundle | AbortedBundle, ...]

    def verify(self, rollup: RollupId, commitment: Commitment, network_id: Digest) -> list[tuple[Digest, int, Leg]]:
        """Return the bundle id, index and content of each leg that published entries under a trusted commitment."""
        require(self.entry.namespace == rollup, "the entry names another rollup")
        _verify_execution_entry(self.entry, self.path, commitment)
        receipts, published = [], []
        for bundle in self.bundles:
            if isinstance(bundle, AbortedBundle):
                receipts += [encode((bundle.id, index, Status.ABORT, ())) for index in bundle.leg_indices]
                continue
            bundle_id = bundle.compute_id(network_id)
            for index, leg in enumerate(bundle.legs):
                if isinstance(leg, Leg):
                    receipts.append(encode((bundle_id, index, Status.COMMIT, ())))
                    published += [(bundle_id, index, leg)] if leg.entries else []
        require(compute_root(receipts) == self.entry.receipt_root, "the receipts do not have the entry's root")
        return published
