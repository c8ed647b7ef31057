"""Prove which transactions are final, block by block, with one certificate for many blocks.

The tracker takes blocks in order of height. It recomputes each block's batch root and
outcome root from the listed leaves, links each commitment to the one before, and calls
everything up to a certified commitment final once that certificate is verified against
the genesis. It does no IO and trusts no node.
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
"""What RPC says of an item that has no outcome in its block."""
_WITHOUT_OUTCOME = (ItemKind.VERDICTS, ItemKind.HEARTBEAT, ItemKind.ROOT)
"""Kinds of items that take effect without an outcome of their own."""
MAX_UNCERTIFIED_BLOCKS = 4_096
"""Blocks that wait for a certificate; a node that lists more without one is refused."""


@dataclass(frozen=True, slots=True)
class FinalTransaction:
    """One item of a final block."""

    item_id: Digest
    index: int | None
    """Place among the block's items; None for the outcome of an item that was listed undecided, here or before."""
    status: Status
    """COMMIT and ABORT of bundles and deliveries are proven; PENDING, INADMISSIBLE are what the node says."""
    reason: str
    """Proven for ABORT; of an inadmissible item it is only what the node says."""


@dataclass(frozen=True, slots=True)
class FinalBlock:
    """A block whose commitment is covered by a verified certificate."""

    height: Height
    time_ms: int
    commitment: Digest
    certified_height: Height
    transactions: tuple[FinalTransaction, ...]
    """Items in order, then what was ordered before and is decided here; what was ordered twice appears twice."""


@dataclass(frozen=True, slots=True)
class _Unproven:
    commitment: Commitment
    transactions: tuple[FinalTransaction, ...]


class FinalityTracker:
    """Turns what one node (or several in turn) lists into what the committee signed."""

    def __init__(self, genesis: Genesis, verifier: Verifier, next_height: Height = 1) -> None:
        """Blocks are expected from `next_height` ≥ 1 on; nothing before it is looked at."""
        self._genesis = genesis
        self._verifier = verifier
        self._unproven: deque[_Unproven] = deque()
        self._parent: Commitment | None = None
        self._proven: Commitment | None = None
        self.next_height = next_height

    def reset(self) -> None:
        """Forget blocks that wait for a certificate, to take them from another node."""
        self.next_height -= len(self._unproven)
        self._unproven.clear()
        self._parent = self._proven

    def add_block(self, block: BlockResponse) -> None:
        """Take the block of `next_height`; raises `VerificationError` if it contradicts itself or its parent."""
        commitment = _read_commitment(block.commitment.bytes)
        self._verify_place(commitment)
        _verify_roots(block, commitment)
        if len(self._unproven) >= MAX_UNCERTIFIED_BLOCKS:
            raise VerificationError(f"finality: {MAX_UNCERTIFIED_BLOCKS} blocks without a certificate")
        self._unproven.append(_Unproven(commitment, _list_transactions(block, commitment.height)))
        self._parent = commitment
        self.next_height += 1

    def add_certificate(self, data: bytes) -> tuple[FinalBlock, ...]:
        """Return what becomes final by this certificate; one that covers nothing new is not looked at further."""
        certificate = _read_certificate(data)
        if not self._unproven or certificate.height < self._unproven[0].commitment.height:
            return ()
        if certificate.height >= self.next_height:
            return ()
        covered = certificate.height - self._unproven[0].commitment.height
        if self._unproven[covered].commitment.digest != certificate.digest:
            raise VerificationError(f"certificate: names another commitment than that of height {certificate.height}")
        try:
            certificate.verify(self._genesis.chain_id, self._genesis.get_committee(certificate.epoch), self._verifier)
        except PeerError as error:
            raise VerificationError(f"certificate: {error}") from None
        self._proven = self._unproven[covered].commitment
        return tuple(_make_final(self._unproven.popleft(), certificate.height) for _ in range(covered + 1))

    def _verify_place(self, commitment: Commitment) -> None:
        committee = self._genesis.get_committee(commitment.epoch)
        if commitment.height != self.next_height:
            raise VerificationError(f"chain: height {commitment.height} instead of {self.next_height}")
        if commitment.chain_id != self._genesis.chain_id:
            raise VerificationError(f"chain: height {commitment.height} is of another network")
        if (commitment.epoch, commitment.validators_hash) != (committee.epoch, committee.digest):
            raise VerificationError(f"chain: height {commitment.height} names another committee")
        if self._parent is not None and commitment.parent != self._parent.digest:
            raise VerificationError(f"chain: height {commitment.height} does not follow the one before")


def _read_commitment(data: bytes) -> Commitment:
    try:
        return decode(data, Commitment, "commitment")
    except DecodeError as error:
        raise VerificationError(f"chain: {error}") from None


def _read_certificate(data: bytes) -> CommitmentCertificate:
    try:
        return decode(data, CommitmentCertificate, "certificate")
    except DecodeError as error:
        raise VerificationError(f"certificate: {error}") from None


def _verify_roots(block: BlockResponse, commitment: Commitment) -> None:
    """Recompute batch root and outcome root from what is listed."""
    rows = [
        encode_namespace_entry(entry.id, len(entry.leaves), compute_root(entry.leaves))
        for entry in block.rollups
        if entry.leaves
    ]
    if compute_root(rows) != commitment.batch_root:
        raise VerificationError(f"batch: the leaves of height {commitment.height} do not give its batch root")
    outcomes = [OutcomeLeaf(leaf.id, Status[leaf.outcome], leaf.reason).to_bytes() for leaf in block.outcomes]
    if compute_root(outcomes) != commitment.outcome_root:
        raise VerificationError(f"outcome: the outcomes of height {commitment.height} do not give its outcome root")


def _list_transactions(block: BlockResponse, height: Height) -> tuple[FinalTransaction, ...]:
    """Join the envelopes, which fix the order, with the outcomes; the results only say which copy was taken in."""
    # Entries without leaves are not covered by the batch root, so they must not hide the real one.
    envelopes = next((entry.leaves for entry in block.rollups if entry.id == SYSTEM_NAMESPACE and entry.leaves), ())
    if len(envelopes) != len(block.results):
        raise VerificationError(f"batch: height {height} lists {len(block.results)} results of {len(envelopes)} items")
    outcomes = {leaf.id: (Status[leaf.outcome], leaf.reason) for leaf in block.outcomes}
    transactions = []
    for index, (leaf, result) in enumerate(zip(envelopes, block.results, strict=True)):
        kind, item_id = _read_envelope(leaf)
        if result.id != item_id:
            raise VerificationError(f"batch: result {index} of height {height} is of another item")
        if result.status in _UNDECIDED:
            told = (_UNDECIDED[result.status], result.reason)
        elif kind in _WITHOUT_OUTCOME:
            told = (Status.COMMIT, result.reason)
        elif item_id in outcomes:
            told = outcomes.pop(item_id)
        else:
            raise VerificationError(f"outcome: result {index} of height {height} has no outcome")
        transactions.append(FinalTransaction(item_id, index, *told))
    late = [FinalTransaction(item_id, None, *told) for item_id, told in outcomes.items()]
    return (*transactions, *late)


def _read_envelope(leaf: bytes) -> tuple[int, Digest]:
    """Return the item's kind and id."""
    try:
        return decode_envelope_leaf(leaf)
    except DecodeError as error:
        raise VerificationError(f"batch: {error}") from None


def _make_final(unproven: _Unproven, certified_height: Height) -> FinalBlock:
    commitment = unproven.commitment
    return FinalBlock(commitment.height, commitment.time_ms, commitment.digest, certified_height, unproven.transactions)
