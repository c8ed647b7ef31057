"""Light-client verification of a run of blocks, used by `Client.follow_final`. This module does no I/O.

Each block has a commitment, which contains the Merkle root of its items (the batch root), the root of its outcomes and
the hash of the previous commitment. The verifier recomputes both roots from untrusted RPC data and checks the hash
chain. One certificate, a quorum of validator signatures on a commitment, then makes that block and all earlier ones
final.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

import msgspec

from sequencer.api.stream import BlockMessage
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate, describe_foreign_commitment
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import U64, decode, encode
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.display import readable
from sequencer.protocol.errors import DecodeError, PeerError, VerificationError
from sequencer.protocol.items.attestation import AttestationKind
from sequencer.protocol.items.item import ItemKind
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light.client import LightClient
from sequencer.protocol.light.data import Publication, verify_data
from sequencer.protocol.light.outcomes import read_status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId
from sequencer.sdk.verification.epoch_sync import get_time_ms

_WITHOUT_OUTCOME = (*AttestationKind, ItemKind.ACCUSATION, ItemKind.INBOX)
"""The kinds of item that take effect without adding a leaf to the outcome tree."""
MAX_UNCERTIFIED_BLOCKS = 4_096
MAX_UNCERTIFIED_BYTES = 256 << 20
"""Bounds the memory that a node can make the verifier use by withholding certificates."""
_TRANSACTION_BYTES = 200
"""The approximate memory of a `FinalTransaction` without its reason."""
_ENVELOPE_DECODER = msgspec.msgpack.Decoder(tuple[int, bytes])
"""The batch root authenticates the envelopes, so they need none of the codec's slower checks."""


@readable("status", "reason")
class FinalTransaction(msgspec.Struct, frozen=True, gc=False):
    """An item that a final block ordered or decided."""

    item_id: Digest
    index: int | None
    """The index in the block. None for the outcome of an item that was earlier reported as undecided."""
    status: Status
    """PENDING and INADMISSIBLE are the node's report. The others are proven for bundles and deliveries (A21)."""
    reason: str
    """Proven only for ABORT."""
    kind: int | None = None
    """The `ItemKind`, or 0 for an invalid item. None if `index` is None."""


class NamespaceEntry(NamedTuple):
    """The number and Merkle root of a namespace's leaves in a block."""

    namespace: RollupId
    leaf_count: U64
    root: Digest


@readable("height", "transactions", "publications")
@dataclass(frozen=True, slots=True)
class FinalBlock:
    """A block whose commitment is covered by a verified certificate."""

    height: Height
    time_ms: int
    commitment: Digest
    certified_height: Height
    transactions: tuple[FinalTransaction, ...]
    """The block's items in order, including duplicates, followed by the outcomes of earlier items.

    When a single rollup is followed, these are only the block's outcomes (on all rollups), without indices.
    """
    leaves: tuple[bytes, ...] = ()
    """The Merkle leaves of the followed namespace, proven to be complete and in order."""
    entries: tuple[NamespaceEntry, ...] = ()
    """One for each namespace that has leaves."""
    publications: tuple[Publication, ...] = ()
    """If a data rollup is followed, all its entries that committed at this height, in order (A23)."""


class FinalityVerifier:
    """Checks consecutive blocks from untrusted nodes, and releases them once a valid certificate covers them."""

    def __init__(self, light: LightClient, next_height: Height = 1, namespace: RollupId = SYSTEM_NAMESPACE) -> None:
        """Follow a rollup, or all items, from `next_height`, which is at least 1. Earlier blocks are not needed."""
        self.light = light
        self._genesis = light.genesis
        self._uncertified: list[FinalBlock] = []
        self._uncertified_bytes = 0
        self._parent: Commitment | None = None
        self._last_final: Commitment | None = None
        self.next_height = next_height
        self.namespace = namespace

    def reset(self) -> None:
        """Discard the uncertified blocks, so that they can be fetched again from another node."""
        self.next_height -= len(self._uncertified)
        self._uncertified = []
        self._uncertified_bytes = 0
        self._parent = self._last_final

    def add(self, message: BlockMessage) -> tuple[FinalBlock, ...]:
        """Add the block at `next_height`, and return the blocks that its certificate makes final, if it has one.

        Raises:
            VerificationError: The block does not match its roots, its parent or its certificate.
            UnknownEpochError: The light client must advance first. The block can then be added again.
        """
        commitment = message.commitment
        self._verify_chain(commitment)
        entries = tuple(map(_read_entry, message.entries))
        _verify_roots(message, entries, self.namespace)
        publications = self._verify_data(message)
        version = self.light.get_genesis(commitment.epoch).protocol_version
        transactions = _list_transactions(
            message=message,
            envelopes=message.leaves if self.namespace == SYSTEM_NAMESPACE else (),
            namespaces=[entry.namespace for entry in entries],
            version=version,
            genesis=self.light.genesis,
        )
        if message.certificate is None:
            self._reserve(len(encode(message)) + _TRANSACTION_BYTES * len(transactions))
        else:
            self._verify_certificate(message.certificate, commitment)
            self.light.accept(message.certificate, commitment.time_ms, get_time_ms())
        height = commitment.height
        self._uncertified.append(
            FinalBlock(
                height=height,
                time_ms=commitment.time_ms,
                commitment=commitment.digest,
                certified_height=0,
                transactions=transactions,
                leaves=message.leaves,
                entries=entries,
                publications=publications,
            )
        )
        self._parent = commitment
        self.next_height += 1
        if message.certificate is None:
            return ()
        final = tuple(replace(block, certified_height=height) for block in self._uncertified)
        self._uncertified = []
        self._uncertified_bytes = 0
        self._last_final = commitment
        return final

    def _verify_data(self, message: BlockMessage) -> tuple[Publication, ...]:
        if self.namespace is None or not self._genesis.item_rules.takes_entries(self.namespace):
            return ()
        if message.commitment.height < self._genesis.get_first_height(self.namespace):
            return ()
        if message.data is None:
            raise VerificationError(f"data: is missing at height {message.commitment.height}", check="data")
        return verify_data(message.data, self.namespace, message.commitment, self._genesis.network_id)

    def _reserve(self, size: int) -> None:
        self._uncertified_bytes += size
        if len(self._uncertified) >= MAX_UNCERTIFIED_BLOCKS or self._uncertified_bytes > MAX_UNCERTIFIED_BYTES:
            raise VerificationError("finality: too many blocks lack a certificate", check="chain.length")

    def _verify_certificate(self, certificate: CommitmentCertificate, commitment: Commitment) -> None:
        if (certificate.height, certificate.digest) != (commitment.height, commitment.digest):
            raise VerificationError(
                f"the certificate does not match the commitment at height {commitment.height}",
                check="certificate.digest",
            )
        try:
            certificate.verify(commitment.genesis_hash, self.light.get_committee(commitment.epoch), self.light.verifier)
        except PeerError as error:
            raise VerificationError(f"certificate: {error}", check=error.check) from None

    def _verify_chain(self, commitment: Commitment) -> None:
        committee = self.light.get_committee(commitment.epoch)
        if commitment.height != self.next_height:
            raise VerificationError(
                f"block height is {commitment.height}, expected {self.next_height}", check="chain.height"
            )
        if commitment.genesis_hash != self.light.get_genesis(commitment.epoch).hash:
            raise VerificationError(describe_foreign_commitment(commitment), check="chain.genesis_hash")
        if (commitment.epoch, commitment.validators_hash) != (committee.epoch, committee.digest):
            raise VerificationError(f"block {commitment.height} has another committee", check="chain.committee")
        if self._parent is not None and commitment.parent != self._parent.digest:
            raise VerificationError(
                f"block {commitment.height} does not extend the previous block", check="chain.parent"
            )


def _verify_roots(message: BlockMessage, entries: tuple[NamespaceEntry, ...], namespace: RollupId) -> None:
    commitment = message.commitment
    leaves = message.leaves
    where = f"of height {commitment.height}"
    if compute_root(message.entries) != commitment.batch_root:
        raise VerificationError(f"batch: the entries {where} do not match its batch root", check="batch.root")
    # A namespace without leaves has no entry, so the complete list of entries also proves absence.
    expected = [NamespaceEntry(namespace, len(leaves), compute_root(leaves))] if leaves else []
    if [entry for entry in entries if entry.namespace == namespace] != expected:
        raise VerificationError(f"batch: the leaves {where} do not match their entry", check="batch.leaves")
    if compute_root([leaf.to_bytes() for leaf in message.outcomes]) != commitment.outcome_root:
        raise VerificationError(f"outcome: the outcomes {where} do not match its outcome root", check="outcome.root")


def _read_entry(entry: bytes) -> NamespaceEntry:
    try:
        return decode(entry, NamespaceEntry, "entry")
    except DecodeError as error:
        raise VerificationError(f"batch: {error}", check="decode") from None


def _list_transactions(
    message: BlockMessage, envelopes: tuple[bytes, ...], namespaces: list[RollupId], version: int, genesis: Genesis
) -> tuple[FinalTransaction, ...]:
    """Pair each item with its proven outcome.

    The envelopes (the leaves of namespace 0) prove the kind, id and order of the items. The node's unproven `undecided`
    list only selects which copy of a duplicated item gets the outcome. Unmatched outcomes are appended, so none can be
    hidden. `namespaces` are those that have leaves in the block, and `version` is its protocol version.
    """
    undecided = {item.position: (item.status, item.reason) for item in message.undecided}
    if any(status not in (Status.PENDING, Status.INADMISSIBLE) for status, _ in undecided.values()):
        raise VerificationError("undecided: a status must be PENDING or INADMISSIBLE", check="results.status")
    try:
        items = list(map(_ENVELOPE_DECODER.decode, envelopes))
    except msgspec.DecodeError as error:
        raise VerificationError(f"batch: invalid envelope: {error}", check="decode") from None
    outcomes = {leaf.bundle_id: leaf for leaf in message.outcomes}
    transactions = []
    for index, (kind, item_id) in enumerate(items):
        if index in undecided:
            status, reason = undecided[index]
        elif kind in _WITHOUT_OUTCOME:
            status = Status.COMMIT
            reason = ""
        elif item_id in outcomes:
            leaf = outcomes.pop(item_id)
            # An untrusted node selects this copy, but every copy of a bundle has its legs listed in the block.
            status = read_status(leaf, version, genesis, namespaces if kind == ItemKind.BUNDLE else ())
            reason = leaf.abort_reason
        else:
            raise VerificationError(
                f"outcome: item {index} of height {message.commitment.height} has no outcome", check="results.outcome"
            )
        transactions.append(FinalTransaction(item_id, index, status, reason, kind))
    late = [
        FinalTransaction(item_id, None, read_status(leaf, version, genesis, None), leaf.abort_reason)
        for item_id, leaf in outcomes.items()
    ]
    return (*transactions, *late)
