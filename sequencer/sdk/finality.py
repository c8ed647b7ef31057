"""Light-client verification of a run of blocks, used by `Client.follow_final`. This module does no I/O.

Each block has a commitment, which contains the Merkle root of its items (the batch root), the root of its outcomes and
the hash of the previous commitment. The tracker recomputes both roots from untrusted RPC data and checks the hash
chain. One certificate, a quorum of validator signatures on a commitment, then makes that block and all earlier ones
final.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from sequencer.api.results import BlockResponse
from sequencer.codec import decode
from sequencer.crypto.merkle import compute_root
from sequencer.crypto.signatures import Verifier
from sequencer.errors import DecodeError, PeerError, VerificationError
from sequencer.types.commitment import Commitment, CommitmentCertificate
from sequencer.types.genesis import Genesis
from sequencer.types.item import ItemKind
from sequencer.types.leaves import decode_envelope_leaf, encode_namespace_entry
from sequencer.types.outcome import OutcomeLeaf, Status
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest, Height

_UNDECIDED = {"pending": Status.PENDING, "inadmissible": Status.INADMISSIBLE}
"""The reported statuses that need no matching outcome in the block."""
_WITHOUT_OUTCOME = (ItemKind.VERDICTS, ItemKind.HEARTBEAT, ItemKind.ROOT)
"""The kinds of executor certificates, which take effect without adding a leaf to the outcome tree."""
MAX_UNCERTIFIED_BLOCKS = 4_096
"""Bounds the memory that a node can make the tracker use by withholding certificates."""


@dataclass(frozen=True, slots=True)
class FinalTransaction:
    """An item that a final block ordered or decided."""

    item_id: Digest
    index: int | None
    """The index in the block. None for the outcome of an item that was earlier reported as undecided."""
    status: Status
    """COMMIT and ABORT are proven for bundles and message deliveries. Other statuses are the node's report."""
    reason: str
    """Proven only for ABORT."""


@dataclass(frozen=True, slots=True)
class FinalBlock:
    """A block whose commitment is covered by a verified certificate."""

    height: Height
    time_ms: int
    commitment: Digest
    certified_height: Height
    transactions: tuple[FinalTransaction, ...]
    """The block's items in order, including duplicates, followed by the outcomes of earlier items."""


@dataclass(frozen=True, slots=True)
class _UncertifiedBlock:
    commitment: Commitment
    transactions: tuple[FinalTransaction, ...]


class FinalityVerifier:
    """Checks consecutive blocks from untrusted nodes, and releases them once a valid certificate covers them."""

    def __init__(self, genesis: Genesis, verifier: Verifier, next_height: Height = 1) -> None:
        """Start at `next_height`, which is at least 1. Earlier blocks are not needed."""
        self._genesis = genesis
        self._verifier = verifier
        self._uncertified: deque[_UncertifiedBlock] = deque()
        self._parent: Commitment | None = None
        self._last_final: Commitment | None = None
        self.next_height = next_height

    def reset(self) -> None:
        """Discard the uncertified blocks, so that they can be fetched again from another node."""
        self.next_height -= len(self._uncertified)
        self._uncertified.clear()
        self._parent = self._last_final

    def add_block(self, block: BlockResponse) -> None:
        """Add the block at `next_height`. Raise `VerificationError` if it does not match its roots or its parent."""
        commitment = _read_commitment(block.commitment.bytes)
        self._verify_chain(commitment)
        _verify_roots(block, commitment)
        if len(self._uncertified) >= MAX_UNCERTIFIED_BLOCKS:
            raise VerificationError(
                f"finality: {MAX_UNCERTIFIED_BLOCKS} blocks without a certificate", check="chain.length"
            )
        self._uncertified.append(_UncertifiedBlock(commitment, _list_transactions(block, commitment.height)))
        self._parent = commitment
        self.next_height += 1

    def add_certificate(self, data: bytes) -> tuple[FinalBlock, ...]:
        """Verify an encoded certificate and return the blocks that it makes final, or raise `VerificationError`.

        A certificate is ignored unless its height is that of an added, uncertified block.
        """
        certificate = _read_certificate(data)
        if not self._uncertified or certificate.height < self._uncertified[0].commitment.height:
            return ()
        if certificate.height >= self.next_height:
            return ()
        covered = certificate.height - self._uncertified[0].commitment.height
        if self._uncertified[covered].commitment.digest != certificate.digest:
            raise VerificationError(
                f"the certificate does not match the commitment at height {certificate.height}",
                check="certificate.digest",
            )
        try:
            certificate.verify(self._genesis.chain_id, self._genesis.get_committee(certificate.epoch), self._verifier)
        except PeerError as error:
            raise VerificationError(f"certificate: {error}", check=error.check) from None
        self._last_final = self._uncertified[covered].commitment
        return tuple(_make_final(self._uncertified.popleft(), certificate.height) for _ in range(covered + 1))

    def _verify_chain(self, commitment: Commitment) -> None:
        committee = self._genesis.get_committee(commitment.epoch)
        if commitment.height != self.next_height:
            raise VerificationError(
                f"block height is {commitment.height}, expected {self.next_height}", check="chain.height"
            )
        if commitment.chain_id != self._genesis.chain_id:
            raise VerificationError(f"block {commitment.height} belongs to another network", check="chain.chain_id")
        if (commitment.epoch, commitment.validators_hash) != (committee.epoch, committee.digest):
            raise VerificationError(f"block {commitment.height} has another committee", check="chain.committee")
        if self._parent is not None and commitment.parent != self._parent.digest:
            raise VerificationError(
                f"block {commitment.height} does not extend the previous block", check="chain.parent"
            )


def _read_commitment(data: bytes) -> Commitment:
    try:
        return decode(data, Commitment, "commitment")
    except DecodeError as error:
        raise VerificationError(f"chain: {error}", check="decode") from None


def _read_certificate(data: bytes) -> CommitmentCertificate:
    try:
        return decode(data, CommitmentCertificate, "certificate")
    except DecodeError as error:
        raise VerificationError(f"certificate: {error}", check="decode") from None


def _verify_roots(block: BlockResponse, commitment: Commitment) -> None:
    entries = [
        encode_namespace_entry(entry.id, len(entry.leaves), compute_root(entry.leaves))
        for entry in block.rollups
        if entry.leaves
    ]
    if compute_root(entries) != commitment.batch_root:
        raise VerificationError(
            f"batch: the leaves of height {commitment.height} do not match its batch root", check="batch.root"
        )
    outcomes = [OutcomeLeaf(leaf.id, Status[leaf.outcome], leaf.reason).to_bytes() for leaf in block.outcomes]
    if compute_root(outcomes) != commitment.outcome_root:
        raise VerificationError(
            f"outcome: the outcomes of height {commitment.height} do not match its outcome root", check="outcome.root"
        )


def _list_transactions(block: BlockResponse, height: Height) -> tuple[FinalTransaction, ...]:
    """Pair each item with its proven outcome.

    The envelopes (the leaves of namespace 0) prove the kind, id and order of the items. The node's unproven `results`
    only select which copy of a duplicated item gets the outcome. Unmatched outcomes are appended, so none can be
    hidden.
    """
    # Entries without leaves are not covered by the batch root, so they must not hide the real one.
    envelopes = next((entry.leaves for entry in block.rollups if entry.id == SYSTEM_NAMESPACE and entry.leaves), ())
    if len(envelopes) != len(block.results):
        raise VerificationError(
            f"batch: height {height} lists {len(block.results)} results for {len(envelopes)} items",
            check="results.count",
        )
    outcomes = {leaf.id: (Status[leaf.outcome], leaf.reason) for leaf in block.outcomes}
    transactions = []
    for index, (leaf, result) in enumerate(zip(envelopes, block.results, strict=True)):
        kind, item_id = _read_envelope(leaf)
        if result.id != item_id:
            raise VerificationError(
                f"batch: result {index} of height {height} has the wrong item id", check="results.id"
            )
        if result.status in _UNDECIDED:
            outcome = (_UNDECIDED[result.status], result.reason)
        elif kind in _WITHOUT_OUTCOME:
            outcome = (Status.COMMIT, result.reason)
        elif item_id in outcomes:
            outcome = outcomes.pop(item_id)
        else:
            raise VerificationError(
                f"outcome: result {index} of height {height} has no outcome", check="results.outcome"
            )
        transactions.append(FinalTransaction(item_id, index, *outcome))
    late = [FinalTransaction(item_id, None, *outcome) for item_id, outcome in outcomes.items()]
    return (*transactions, *late)


def _read_envelope(leaf: bytes) -> tuple[int, Digest]:
    """Return the item's kind and id."""
    try:
        return decode_envelope_leaf(leaf)
    except DecodeError as error:
        raise VerificationError(f"batch: {error}", check="decode") from None


def _make_final(block: _UncertifiedBlock, certified_height: Height) -> FinalBlock:
    commitment = block.commitment
    return FinalBlock(commitment.height, commitment.time_ms, commitment.digest, certified_height, block.transactions)
