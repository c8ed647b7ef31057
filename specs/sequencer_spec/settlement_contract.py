"""The settlement contract, with one function per rule (l1-contract.md, and U5 of continuation.md).

A function raises `InvalidError` to reject its call, and the caller then discards every change. Amounts are in gwei
unless wei are named.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.claims import ClaimKind, Sibling, SumNode
from sequencer_spec.encoding import require
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.inbox import CHECKPOINT, DEPOSIT, FORCED_ITEM, FREEZE, extend_hash
from sequencer_spec.types.l1 import recover_l1_signer
from sequencer_spec.types.primitives import Digest, L1Address

GWEI = 10**9
BASE_PRICE_WEI = 10_000 * GWEI
MAX_SUPPLY = 2**62 - 1
SIGNATURE_BYTES = 65


class Checkpoint(NamedTuple):
    """The state after an epoch's closing block (B1)."""

    epoch: int
    height: int
    commitment: Digest
    ether_root: Digest
    ether_total: int
    inbox_count: int
    inbox_hash: Digest
    next_committee_hash: Digest


class Leaf(NamedTuple):
    """A claim as a caller presents it, whose kind and amount can be invalid."""

    kind: int
    id: Digest
    payee: L1Address
    amount: int


@dataclass(frozen=True)
class Call:
    """The circumstances of a call."""

    sender: L1Address
    wei: int
    time: int
    """The timestamp of the L1 block in seconds."""
    send: Callable[[L1Address, int], None]
    """Pays wei from the contract. The recipient can call the contract before this returns."""


@dataclass
class Contract:
    """The contract's storage."""

    chain_id: int
    address: L1Address
    committee_hash: Digest
    freeze_delay: int
    epochs: int = 0
    """The number of accepted checkpoints."""
    height: int = 0
    consumed: int = 0
    """The number of entries that the latest checkpoint covers."""
    tree: SumNode = field(default_factory=lambda: SumNode(ZERO_DIGEST, 0))
    entries: list[bytes] = field(default_factory=list)
    entry_times: list[int] = field(default_factory=list)
    entry_fees_wei: list[int] = field(default_factory=list)
    backlog: int = 0
    backlog_time: int = 0
    paid: Counter[tuple[Digest, L1Address]] = field(default_factory=Counter)
    refunded: set[int] = field(default_factory=set)
    is_frozen: bool = False


def hash_checkpoint(contract: Contract, checkpoint: Checkpoint) -> Digest:
    """Return the hash that validators sign (B1)."""
    return _hash_words(contract.chain_id, contract.address, *checkpoint)


def post_checkpoint(
    contract: Contract, call: Call, fields: Checkpoint, committee: Sequence[bytes], signers: int, signatures: bytes
) -> None:
    """Accept the next checkpoint (B2)."""
    checkpoint = Checkpoint(*fields)
    covered = contract.entries[: checkpoint.inbox_count]
    require(not contract.is_frozen, "frozen")
    require(checkpoint.epoch == contract.epochs, "wrong epoch")
    require(checkpoint.height > contract.height, "stale height")
    require(checkpoint.inbox_count >= contract.consumed, "stale inbox count")
    require(checkpoint.inbox_count == len(covered), "unknown inbox count")
    require(checkpoint.inbox_hash == extend_hash(ZERO_DIGEST, covered), "wrong inbox hash")
    require(checkpoint.ether_total == sum_deposits(covered), "wrong total")
    verify_quorum(contract, hash_checkpoint(contract, checkpoint), committee, signers, signatures)
    fees_wei = sum(contract.entry_fees_wei[contract.consumed : len(covered)])
    contract.epochs, contract.height, contract.consumed = checkpoint.epoch + 1, checkpoint.height, len(covered)
    contract.tree = SumNode(checkpoint.ether_root, checkpoint.ether_total)
    contract.committee_hash = checkpoint.next_committee_hash
    _append(contract, call, CHECKPOINT, checkpoint.epoch.to_bytes(8) + checkpoint.height.to_bytes(8))
    if fees_wei:
        call.send(call.sender, fees_wei // 2)


def verify_quorum(
    contract: Contract, digest: Digest, committee: Sequence[bytes], signers: int, signatures: bytes
) -> None:
    """Check that a quorum of the expected committee has signed (B2). A member is an address and a 12-byte power."""
    require(keccak(b"".join(committee)) == contract.committee_hash, "wrong committee")
    require(signers >> len(committee) == 0, "unknown signer")
    members = [member for index, member in enumerate(committee) if signers >> index & 1]
    require(len(signatures) == SIGNATURE_BYTES * len(members), "wrong number of signatures")
    for position, member in enumerate(members):
        signature = signatures[SIGNATURE_BYTES * position :][:SIGNATURE_BYTES]
        require(recover_l1_signer(digest, signature) == member[:20], "wrong signature")
    power, total = (sum(int.from_bytes(member[20:]) for member in group) for group in (members, committee))
    require(power >= total - (total - 1) // 3, "no quorum")


def deposit(contract: Contract, call: Call, rollup: int, recipient: bytes, amount: int) -> None:
    """Append a deposit to the inbox ("Inbox entries and fees")."""
    require(not contract.is_frozen, "frozen")
    require(amount > 0, "empty deposit")
    require(sum_deposits(contract.entries) + amount <= MAX_SUPPLY, "supply overflow")
    fee = add_load(contract, call, 1)
    _append(contract, call, DEPOSIT, call.sender + rollup.to_bytes(4) + recipient + amount.to_bytes(8), fee)
    _collect(call, amount * GWEI + fee)


def force(contract: Contract, call: Call, item: bytes) -> None:
    """Append a forced item to the inbox ("Inbox entries and fees")."""
    require(not contract.is_frozen, "frozen")
    require(1 <= len(item) <= 4_096, "wrong item size")
    units = 16 + len(item) // 32
    fee = units * add_load(contract, call, units)
    _append(contract, call, FORCED_ITEM, call.sender + item, fee)
    _collect(call, fee)


def add_load(contract: Contract, call: Call, units: int) -> int:
    """Add an entry's units to the backlog, and return the price in wei that applied before."""
    backlog = max(0, contract.backlog - (call.time - contract.backlog_time))
    contract.backlog, contract.backlog_time = backlog + units, call.time
    return BASE_PRICE_WEI << backlog // 256


def withdraw(contract: Contract, call: Call, leaf: Leaf, path: Sequence[Sibling]) -> None:
    """Pay a withdrawal, before or after the freeze (B6)."""
    require(Leaf(*leaf).kind == ClaimKind.WITHDRAWAL, "not a withdrawal")
    pay_claim(contract, call, Leaf(*leaf), path)


def pay_claim(contract: Contract, call: Call, leaf: Leaf, path: Sequence[Sibling]) -> None:
    """Pay the part of a claim that has not been paid (B6)."""
    root = compute_root(leaf, path)
    require(root.digest == contract.tree.digest, "wrong root")
    require(root.total == contract.tree.total, "wrong sum")
    due = leaf.amount - contract.paid[leaf.id, leaf.payee]
    require(due > 0, "already paid")
    require(contract.paid.total() + due <= contract.tree.total, "insolvent")
    contract.paid[leaf.id, leaf.payee] = leaf.amount
    call.send(leaf.payee, due * GWEI)


def compute_root(leaf: Leaf, path: Sequence[Sibling]) -> SumNode:
    """Return the node to which a path leads (B6, S4)."""
    node = SumNode(
        sha256(bytes([0, leaf.kind]) + leaf.id + leaf.payee + leaf.amount.to_bytes(16)).digest(), leaf.amount
    )
    for digest, total, is_left in path:
        left, right = (SumNode(digest, total), node) if is_left else (node, SumNode(digest, total))
        require(left.total + right.total < 2**128, "sum overflow")
        data = b"\1" + left.digest + left.total.to_bytes(16) + right.digest + right.total.to_bytes(16)
        node = SumNode(sha256(data).digest(), left.total + right.total)
    return node


def freeze(contract: Contract, call: Call) -> None:
    """Freeze the contract once the oldest waiting entry is old enough (B9)."""
    require(not contract.is_frozen, "frozen")
    waiting = contract.entry_times[contract.consumed :]
    require(waiting and call.time >= waiting[0] + contract.freeze_delay, "too early")
    contract.is_frozen = True
    _append(contract, call, FREEZE, b"")


def exit_claim(contract: Contract, call: Call, leaf: Leaf, path: Sequence[Sibling]) -> None:
    """Pay a claim of any kind after the freeze (B10)."""
    require(contract.is_frozen, "not frozen")
    pay_claim(contract, call, Leaf(*leaf), path)


def refund(contract: Contract, call: Call, index: int, entry: bytes) -> None:
    """Return a waiting deposit after the freeze (B10)."""
    require(contract.is_frozen, "not frozen")
    require(index >= contract.consumed, "not waiting")
    require(contract.entries[index : index + 1] == [entry], "wrong entry")
    require(entry[0] == DEPOSIT, "not a deposit")
    require(index not in contract.refunded, "already refunded")
    contract.refunded.add(index)
    call.send(entry[1:21], sum_deposits([entry]) * GWEI)


def hash_approval(contract: Contract, genesis_hash: Digest, committee_hash: Digest) -> Digest:
    """Return the hash that validators sign to approve a continuation (U5)."""
    return _hash_words(contract.chain_id, contract.address, contract.epochs, genesis_hash, committee_hash)


def hand_over(
    contract: Contract,
    call: Call,
    genesis_hash: Digest,
    committee_hash: Digest,
    committee: Sequence[bytes],
    signers: int,
    signatures: bytes,
) -> None:
    """Expect the checkpoints of a continuation from now on (U5)."""
    require(not contract.is_frozen, "frozen")
    require(committee_hash != contract.committee_hash, "same committee")
    verify_quorum(contract, hash_approval(contract, genesis_hash, committee_hash), committee, signers, signatures)
    contract.committee_hash = committee_hash


def sum_deposits(entries: Sequence[bytes]) -> int:
    """Return the amount that the entries deposit."""
    return sum(int.from_bytes(entry[57:]) for entry in entries if entry[0] == DEPOSIT)


def _append(contract: Contract, call: Call, kind: int, body: bytes, fee_wei: int = 0) -> None:
    contract.entries.append(bytes([kind]) + body)
    contract.entry_times.append(call.time)
    contract.entry_fees_wei.append(fee_wei)


def _collect(call: Call, cost_wei: int) -> None:
    require(call.wei >= cost_wei, "too little value")
    if call.wei > cost_wei:
        call.send(call.sender, call.wei - cost_wei)


def _hash_words(*values: int | bytes) -> Digest:
    """Hash the ABI encoding of static values."""
    return keccak(b"".join(each.to_bytes(32) if isinstance(each, int) else each.rjust(32, b"\0") for each in values))
