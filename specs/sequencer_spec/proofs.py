"""Proof files and data proofs (proofs.md, "Proof files" and "Data proofs").

`verify_file` raises `InvalidError` unless the proof is valid. The fields of a valid proof are the proven facts.
"""

from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, Any, ClassVar, NamedTuple, TypeAlias

import rlp
from eth_hash.auto import keccak

from sequencer_spec.claims import ETHER, ClaimKind, ClaimProof, SumNode, compute_claim_id, encode_asset_entry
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
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import EvmBundle, SignedBundle
from sequencer_spec.types.outcome import OutcomeLeaf, Status
from sequencer_spec.types.primitives import (
    ADDRESS_BYTES,
    L1_ADDRESS_BYTES,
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
from sequencer_spec.types.transfer import DELIVER_KIND

MAX_PROOF_FILE_BYTES = 4 << 20
KINDS_WITH_LEGS = (SignedBundle.KIND, DELIVER_KIND, EvmBundle.KIND)


def verify_file(data: bytes, layout: Any, genesis: Genesis, light: LightClient | None = None) -> Any:
    """Decode a proof file of the class `layout`, verify it and return it ("Proof files").

    A file from after the first two epochs needs a light client that knows its committee.
    """
    require(len(data) <= MAX_PROOF_FILE_BYTES, "the file is too large")
    proof = decode(data, layout)
    if light is not None and hasattr(proof, "chain") and proof.chain.certificate.epoch < genesis.first_epoch:
        genesis = light.get_genesis(proof.chain.certificate.epoch)  # The file precedes an upgrade (U6).

    proof.verify(genesis)
    if hasattr(proof, "chain"):
        proof.chain.authenticate(light or LightClient(genesis))
    return proof


@dataclass(frozen=True)
class CertifiedChain:
    """The commitments from the proven height to the certified one ("Chain")."""

    commitments: Annotated[tuple[Commitment, ...], Range(1, 4_096)]
    certificate: CommitmentCertificate

    def verify(self, genesis: Genesis) -> Commitment:
        """Check that the commitments lead to the one that the certificate names, and return the first ("Chain")."""
        certificate = self.certificate
        last = self.commitments[-1]
        for commitment in self.commitments:
            require(commitment.genesis_hash == genesis.hash, "a commitment belongs to another network")

        for parent, child in pairwise(self.commitments):
            require(child.height == parent.height + 1, "the heights are not consecutive")
            require(child.parent == parent.digest, "a commitment names another parent")
        require((certificate.height, certificate.digest) == (last.height, last.digest), "the last is not certified")
        return self.commitments[0]

    def authenticate(self, light: LightClient) -> None:
        """Check the certificate, and that all commitments but those of earlier epochs name its committee ("Chain")."""
        committee = light.get_committee(self.certificate.epoch)
        for commitment in self.commitments:
            is_earlier = commitment.epoch < committee.epoch and commitment is not self.commitments[-1]
            is_named = (commitment.epoch, commitment.validators_hash) == (committee.epoch, committee.digest)
            require(is_earlier or is_named, "a commitment names another committee")
        light.accept(self.certificate)


@dataclass(frozen=True)
class PositionProof:
    """The paths from a leaf to its namespace's root, and from the namespace entry to the batch root ("Inclusion")."""

    namespace: RollupId
    leaf_path: MerklePath
    entry_path: MerklePath

    def verify(self, leaf: EnvelopeLeaf | LegLeaf, commitment: Commitment) -> None:
        """Check that a leaf leads to the commitment's batch root through this namespace ("Inclusion")."""
        root = self.leaf_path.compute_root(encode(leaf))
        require(root is not None, "the leaf's path is malformed")
        entry = encode((self.namespace, self.leaf_path.count, root))
        require(self.entry_path.compute_root(entry) == commitment.batch_root, "the leaf is not under the batch root")


EnvelopeKind: TypeAlias = Annotated[int, Range(0, 10)]
Legs: TypeAlias = Annotated[tuple[tuple[Digest, PositionProof], ...], Range(0, MAX_LEGS)]


@dataclass(frozen=True)
class InclusionProof:
    """The proof that a block lists an item and all its legs (A2)."""

    KIND: ClassVar = "ssq-inclusion-1"
    chain: CertifiedChain
    kind: EnvelopeKind
    item_id: Digest
    envelope: PositionProof
    legs: Legs

    def verify(self, genesis: Genesis) -> None:
        """Check that the item's envelope and each of its legs are under the batch root ("Inclusion")."""
        commitment = self.chain.verify(genesis)
        require(self.envelope.namespace == SYSTEM_NAMESPACE, "the envelope must be in namespace 0")
        self.envelope.verify(EnvelopeLeaf(self.kind, self.item_id), commitment)

        require(bool(self.legs) == (self.kind in KINDS_WITH_LEGS), "the kind determines whether there are legs")
        for index, (digest, position) in enumerate(self.legs):
            require(position.namespace != SYSTEM_NAMESPACE, "a leg must not be in namespace 0")
            position.verify(LegLeaf(self.item_id, index, len(self.legs), digest), commitment)


@dataclass(frozen=True)
class Receipt:
    """The proof that an item was included, and had this outcome `decided_after` heights later ("Receipt")."""

    KIND: ClassVar = "ssq-receipt-2"
    chain: CertifiedChain
    decided_after: Annotated[int, Range(0, 256)]
    kind: EnvelopeKind
    outcome: OutcomeLeaf
    outcome_path: MerklePath
    envelope: PositionProof | None
    legs: Legs

    @property
    def item_id(self) -> Digest:
        """The id of the item whose outcome is proven ("Receipt")."""
        return self.outcome.bundle_id

    @property
    def inclusion(self) -> InclusionProof:
        """The inclusion proof within a receipt that has the position of the envelope ("Receipt")."""
        assert self.envelope is not None
        return InclusionProof(
            chain=self.chain,
            kind=self.kind,
            item_id=self.item_id,
            envelope=self.envelope,
            legs=self.legs,
        )

    def verify(self, genesis: Genesis) -> None:
        """Check the item's inclusion if it is given, and that its outcome is under the outcome root ("Receipt")."""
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
    """The proof that these are all the leaves of a namespace in a block ("List")."""

    KIND: ClassVar = "ssq-list-1"
    chain: CertifiedChain
    namespace: RollupId
    leaves: Annotated[tuple[Annotated[bytes, Range(0, 128)], ...], Range(1, MAX_ARRAY_LENGTH)]
    entry_path: MerklePath

    def verify(self, genesis: Genesis) -> None:
        """Check that the leaves are well-formed, and form their namespace's entry under the batch root ("List")."""
        entry = EntryProof(self.namespace, len(self.leaves), compute_root(self.leaves), self.entry_path)
        commitment = self.chain.verify(genesis)
        entry.verify(commitment)
        for leaf in self.leaves:
            decode(leaf, EnvelopeLeaf if self.namespace == SYSTEM_NAMESPACE else LegLeaf)


@dataclass(frozen=True)
class EntryProof:
    """A namespace entry and its path to the batch root ("Proof files")."""

    namespace: RollupId
    count: U64
    root: Digest
    path: MerklePath

    def verify(self, commitment: Commitment) -> None:
        """Check that the namespace entry leads to the commitment's batch root ("List", "Absence")."""
        entry = encode((self.namespace, self.count, self.root))
        require(self.path.compute_root(entry) == commitment.batch_root, "the entry is not under the batch root")


@dataclass(frozen=True)
class AbsenceProof:
    """The proof that the namespaces between two adjacent entries are empty in a block ("Absence")."""

    KIND: ClassVar = "ssq-absence-1"
    chain: CertifiedChain
    before: EntryProof | None
    after: EntryProof | None

    def verify(self, genesis: Genesis) -> None:
        """Check that the batch root has no entry in the gap, and that the gap holds a namespace ("Absence")."""
        commitment = self.chain.verify(genesis)
        before = self.before
        after = self.after
        for entry in (before, after):
            if entry is not None:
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
        """Return the network's namespaces within the gap, which the proof shows to be empty ("Absence")."""
        namespaces = [SYSTEM_NAMESPACE, *(rollup.id for rollup in genesis.rollups)]
        if self.before is not None:
            namespaces = [namespace for namespace in namespaces if namespace > self.before.namespace]
        if self.after is not None:
            namespaces = [namespace for namespace in namespaces if namespace < self.after.namespace]
        return namespaces


def _verify_execution_entry(entry: tuple[object, ...], path: MerklePath, commitment: Commitment) -> None:
    """Check that an execution entry leads to the commitment's exec root ("State", "Data proofs")."""
    require(path.compute_root(encode(entry)) == commitment.exec_root, "the entry is not under the exec root")


@dataclass(frozen=True)
class KeyProof:
    """A key's value, and the rest of its namespace's execution entry ("State")."""

    namespace: RollupId
    key: StateKey
    value: StoredValue | None
    tree: TreeProof
    resolved_height: Height
    receipt_root: Digest
    entry_path: MerklePath


@dataclass(frozen=True)
class StateProof:
    """The proof that a key has a value, or is absent, at a height ("State")."""

    KIND: ClassVar = "ssq-state-1"
    chain: CertifiedChain
    key_proof: KeyProof

    def verify(self, genesis: Genesis) -> None:
        """Check that the tree proof yields the value, and that its state root is under the exec root ("State")."""
        proof = self.key_proof
        require(proof.tree.get_value(proof.key) == proof.value, "the tree proof yields another value")

        state_root = proof.tree.compute_root(proof.key)
        entry = ExecutionEntry(proof.namespace, proof.resolved_height, state_root, proof.receipt_root)
        commitment = self.chain.verify(genesis)
        _verify_execution_entry(entry, proof.entry_path, commitment)


@dataclass(frozen=True)
class SolvencyProof:
    """The proof that an account's balances are counted in a total that equals the asset's supply (S8)."""

    KIND: ClassVar = "ssq-solvency-1"
    chain: CertifiedChain
    asset: str
    account: bytes
    balances: Annotated[tuple[tuple[RollupId, ClaimProof], ...], Range(1, 256)]
    asset_path: MerklePath
    deposits: KeyProof

    def verify(self, genesis: Genesis) -> None:
        """Check that the account's balances are in a certified sum tree whose total is the asset's supply (S8)."""
        commitment = self.chain.verify(genesis)
        root = self._verify_balances()
        claims_root = self.asset_path.compute_root(encode_asset_entry(self.asset, root))
        require(claims_root == commitment.claims_root, "the tree is not under the claims root")

        deposits = self.deposits
        is_deposits_key = deposits.namespace == SYSTEM_NAMESPACE and deposits.key == "ether_deposited"
        require(is_deposits_key, "the key is not that of the deposits")
        require(not isinstance(deposits.value, bytes), "the deposits are not an amount")
        StateProof(self.chain, deposits).verify(genesis)

        supplies = compute_supplies(genesis, int(deposits.value or 0))
        require(root.sum == supplies[self.asset], "the total is wrong")

    def _verify_balances(self) -> SumNode:
        """Check that a solvency proof's claims are the account's balances in one sum tree, and return its root (S8)."""
        if len(self.account) == L1_ADDRESS_BYTES and self.asset == ETHER:
            key = f"a/{self.account.hex()}"
        else:
            require(len(self.account) == ADDRESS_BYTES, "the account is malformed")
            key = f"balance/{self.asset}/{self.account.hex()}"
        require(is_ascending(rollup for rollup, _ in self.balances), "the rollups must ascend")

        roots = set()
        for rollup, proof in self.balances:
            is_balance = proof.claim.kind == ClaimKind.BALANCE and proof.claim.id == compute_claim_id(rollup, key)
            require(is_balance, "a claim is not the account's balance")
            roots.add(proof.compute_root())

        require(len(roots) == 1, "the claims are in different trees")
        return roots.pop()


@dataclass(frozen=True)
class CommittedEvmBlock:
    """An EVM block in Ethereum's encodings ("Effects")."""

    header: bytes
    transactions: tuple[bytes, ...]
    receipts: tuple[bytes, ...]


@dataclass(frozen=True)
class EffectsProof:
    """The proof of the receipts of an Ethereum transaction and of all its system transactions (A46)."""

    KIND: ClassVar = "ssq-effects-1"
    chain: CertifiedChain
    transaction_hash: Digest
    entries: tuple[ExecutionEntry, ...]
    blocks: tuple[CommittedEvmBlock, ...]

    def verify(self, genesis: Genesis) -> None:
        """Check that these are all the EVM blocks of the height, and that one has the transaction ("Effects")."""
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
        """Return the hash of the block that each embedded EVM rollup sealed at the height, by chain id ("Effects")."""
        chain_ids = {rollup.id: rollup.chain_id for rollup in genesis.rollups if rollup.is_embedded_evm}
        sealed = {}
        for entry in self.entries:
            if entry.namespace in chain_ids and entry.receipt_root != compute_root([]):
                sealed[chain_ids[entry.namespace]] = entry.receipt_root
        return sealed

    def list_transactions(self, genesis: Genesis) -> list[Digest]:
        """Return the hash of the proven transaction, followed by those of its system transactions ("Effects").

        The list is empty if no block has the transaction, or if it is a system transaction itself.
        """
        hashes = {}
        for chain_id, block in zip(self._map_sealed(genesis), self.blocks, strict=True):
            hashes[chain_id] = [keccak(transaction) for transaction in block.transactions]

        for chain_id, block_hashes in hashes.items():
            for source_hash in block_hashes:
                if self.transaction_hash in _list_system_transactions(hashes, chain_id, source_hash):
                    return []

        for chain_id, block_hashes in hashes.items():
            if self.transaction_hash in block_hashes:
                return [self.transaction_hash, *_list_system_transactions(hashes, chain_id, self.transaction_hash)]
        return []


def _list_system_transactions(
    hashes: dict[int, list[Digest]], source_chain_id: int, source_hash: Digest
) -> list[Digest]:
    """Return the system transactions that one transaction has left among each chain's transaction hashes (A46)."""
    found = []
    for chain_id, block_hashes in hashes.items():
        system_hash = keccak(encode_system_transaction(chain_id, source_chain_id, source_hash))
        if system_hash in block_hashes:
            found.append(system_hash)
    return found


@dataclass(frozen=True)
class CertificateFile:
    """The proof that enough executors have signed an attestation (A9)."""

    KIND: ClassVar = "ssq-certificate-2"
    attestation: Attestation
    signer_bitmap: ExecutorBitmap
    differences: ListDifferences
    signatures: ExecutorSignatures

    def verify(self, genesis: Genesis) -> None:
        """Check that the file's signatures form an executor certificate for its attestation (A9)."""
        signers = decode_signers(self.signer_bitmap)
        certificate = ExecutorCertificate(self.attestation, signers, self.signatures, self.differences)
        certificate.check_differences()
        try:
            check_certificate(certificate, genesis)
        except RejectedError as error:
            raise InvalidError(error.reason) from error


@dataclass(frozen=True)
class CommittedBundle:
    """A bundle whose legs on other rollups are replaced by their digests ("Data proofs")."""

    KIND: ClassVar = 1
    payer: Address
    nonce_key: U64
    sequence: U64
    valid_from: Height
    valid_until: U64
    deps: Deps
    legs: Annotated[tuple[Leg | Digest, ...], Range(0, MAX_LEGS)]
    no_wait: bool
    no_verdict: bool
    max_price: Annotated[int, Range(1, 2**32 - 1)]

    def compute_id(self, network_id: Digest) -> Digest:
        """Return the bundle id, for which a leg's digest serves as well as the leg (A1, "Data proofs")."""
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.deps)
        digests = [leg.digest if isinstance(leg, Leg) else leg for leg in self.legs]
        options = (self.no_wait, self.no_verdict, self.max_price)
        return hash_tagged(Tag.BUNDLE, network_id, encode((*terms, digests, *options)))


@dataclass(frozen=True)
class AbortedBundle:
    """A bundle that published nothing, and its legs on the data rollup ("Data proofs")."""

    KIND: ClassVar = 2
    id: Digest
    leg_indices: Annotated[tuple[LegIndex, ...], Range(1, MAX_LEGS)]


class PublishedLeg(NamedTuple):
    """A leg of a committed bundle, whose entries are in the stream of its data rollup (A23)."""

    bundle_id: Digest
    leg_index: int
    leg: Leg


@dataclass(frozen=True)
class DataProof:
    """The proof that these are all the bundles that were decided on a data rollup at one height (A23)."""

    entry: ExecutionEntry
    path: MerklePath
    bundles: tuple[CommittedBundle | AbortedBundle, ...]

    def verify(self, rollup: RollupId, commitment: Commitment, network_id: Digest) -> list[PublishedLeg]:
        """Check that the bundles give a data rollup's receipt root under a trusted commitment (A23).

        Return the bundle id, the index and the content of each leg that published entries.
        """
        require(self.entry.namespace == rollup, "the entry names another rollup")
        _verify_execution_entry(self.entry, self.path, commitment)

        receipts = []
        published = []
        for bundle in self.bundles:
            if isinstance(bundle, AbortedBundle):
                receipts += [encode((bundle.id, index, Status.ABORT, ())) for index in bundle.leg_indices]
                continue
            bundle_id = bundle.compute_id(network_id)
            for index, leg in enumerate(bundle.legs):
                if not isinstance(leg, Leg):
                    continue
                receipts.append(encode((bundle_id, index, Status.COMMIT, ())))
                if leg.entries:
                    published.append(PublishedLeg(bundle_id, index, leg))

        require(compute_root(receipts) == self.entry.receipt_root, "the receipts do not have the entry's root")
        return published
