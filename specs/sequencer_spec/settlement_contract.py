"""The settlement contract, with one function per rule (l1-contract.md, and U5 of upgrades.md).

A function raises `InvalidError` to reject its call, and the caller then discards every change. Amounts are in gwei
unless wei are named.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.claims import LEAF_PREFIX, SUM_BYTES, ClaimKind, Sibling, SumNode, join_nodes
from sequencer_spec.encoding import require
from sequencer_spec.ethereum import encode_words
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.inbox import (
    CHECKPOINT,
    DEPOSIT,
    FORCED_ITEM,
    FREEZE,
    GWEI_FIELD,
    MAX_FORCED_ITEM_BYTES,
    SENDER_FIELD,
    extend_hash,
    get_entry_kind,
)
from sequencer_spec.types.l1 import recover_l1_signer
from sequencer_spec.types.primitives import L1_ADDRESS_BYTES, Digest, L1Address

GWEI = 10**9
BASE_PRICE_WEI = 10_000 * GWEI
MAX_SUPPLY = 2**62 - 1
SIGNATURE_BYTES = 65
FORCED_ITEM_UNITS = 16
FORCED_BYTES_PER_UNIT = 32
UNITS_PER_PRICE_DOUBLING = 256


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
    """A claim as a caller presents it, whose kind and amount can be invalid (B6)."""

    kind: int
    id: Digest
    payee: L1Address
    amount: int


@dataclass(frozen=True)
class Call:
    """The sender, the value and the time of a call to the contract."""

    sender: L1Address
    wei: int
    time: int
    """The timestamp of the L1 block in seconds."""
    send: Callable[[L1Address, int], None]
    """Pays wei from the contract. The recipient can call the contract before this returns."""


@dataclass
class Contract:
    """The contract's storage: its latest checkpoint (B2), its inbox (B3) and what it has paid (B6)."""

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
    excess: int = 0
    excess_time: int = 0
    paid: Counter[tuple[Digest, L1Address]] = field(default_factory=Counter)
    refunded: set[int] = field(default_factory=set)
    is_frozen: bool = False


def hash_checkpoint(contract: Contract, checkpoint: Checkpoint) -> Digest:
    """Return the hash that validators sign for a checkpoint, which also covers the chain and the contract (B1)."""
    return keccak(encode_words([contract.chain_id, contract.address, *checkpoint]))


def post_checkpoint(
    contract: Contract, call: Call, fields: Checkpoint, committee: Sequence[bytes], signers: int, signatures: bytes
) -> None:
    """Accept the next epoch's checkpoint if it matches the inbox and a quorum has signed it (B2).

    The checkpoint is appended to the inbox (B3), and the caller receives half of the fees of the newly covered entries.
    """
    checkpoint = Checkpoint(*fields)
    covered = contract.entries[: checkpoint.inbox_count]
    require(not contract.is_frozen, "frozen")
    require(checkpoint.epoch == contract.epochs, "wrong epoch")
    require(checkpoint.height > contract.height, "stale height")
    require(checkpoint.inbox_count >= contract.consumed, "stale inbox count")
    require(checkpoint.inbox_count == len(covered), "unknown inbox count")
    require(checkpoint.inbox_hash == extend_hash(ZERO_DIGEST, covered), "wrong inbox hash")
    require(checkpoint.ether_total == sum_deposits(covered), "wrong total")
    verify_quorum(
        contract=contract,
        digest=hash_checkpoint(contract, checkpoint),
        committee=committee,
        signers=signers,
        signatures=signatures,
    )

    fees_wei = sum(contract.entry_fees_wei[contract.consumed : len(covered)])
    contract.epochs = checkpoint.epoch + 1
    contract.height = checkpoint.height
    contract.consumed = len(covered)
    contract.tree = SumNode(checkpoint.ether_root, checkpoint.ether_total)
    contract.committee_hash = checkpoint.next_committee_hash

    _append(contract, call, CHECKPOINT, checkpoint.epoch.to_bytes(8) + checkpoint.height.to_bytes(8))
    if fees_wei > 0:
        call.send(call.sender, fees_wei // 2)


def verify_quorum(
    contract: Contract, digest: Digest, committee: Sequence[bytes], signers: int, signatures: bytes
) -> None:
    """Check that a quorum of the expected committee has signed (B2). A member is an address and a 12-byte power."""
    require(keccak(b"".join(committee)) == contract.committee_hash, "wrong committee")
    require(signers >> len(committee) == 0, "unknown signer")
    members = [member for index, member in enumerate(committee) if signers & (1 << index)]

    require(len(signatures) == SIGNATURE_BYTES * len(members), "wrong number of signatures")
    for position, member in enumerate(members):
        start = SIGNATURE_BYTES * position
        signature = signatures[start : start + SIGNATURE_BYTES]
        require(recover_l1_signer(digest, signature) == member[:L1_ADDRESS_BYTES], "wrong signature")

    signed_power = sum(int.from_bytes(member[L1_ADDRESS_BYTES:]) for member in members)
    total_power = sum(int.from_bytes(member[L1_ADDRESS_BYTES:]) for member in committee)
    fault_power = (total_power - 1) // 3
    require(signed_power >= total_power - fault_power, "no quorum")


def deposit(contract: Contract, call: Call, rollup: int, recipient: bytes, amount: int) -> None:
    """Append a deposit to the inbox ("Inbox entries and fees")."""
    require(not contract.is_frozen, "frozen")
    require(amount > 0, "empty deposit")
    require(sum_deposits(contract.entries) + amount <= MAX_SUPPLY, "supply overflow")

    fee_wei = add_load(contract, call, units=1)
    body = call.sender + rollup.to_bytes(4) + recipient + amount.to_bytes(8)
    _append(contract, call, kind=DEPOSIT, body=body, fee_wei=fee_wei)
    _collect(call, amount * GWEI + fee_wei)


def force(contract: Contract, call: Call, item: bytes) -> None:
    """Append a forced item to the inbox ("Inbox entries and fees")."""
    require(not contract.is_frozen, "frozen")
    require(1 <= len(item) <= MAX_FORCED_ITEM_BYTES, "wrong item size")

    units = FORCED_ITEM_UNITS + len(item) // FORCED_BYTES_PER_UNIT
    price_wei = add_load(contract, call, units)
    fee_wei = units * price_wei
    _append(contract, call, kind=FORCED_ITEM, body=call.sender + item, fee_wei=fee_wei)
    _collect(call, fee_wei)


def add_load(contract: Contract, call: Call, units: int) -> int:
    """Add an entry's units to the excess, and return the earlier price in wei ("Inbox entries and fees")."""
    elapsed_seconds = call.time - contract.excess_time
    excess = max(0, contract.excess - elapsed_seconds)
    contract.excess = excess + units
    contract.excess_time = call.time

    doublings = excess // UNITS_PER_PRICE_DOUBLING
    return BASE_PRICE_WEI << doublings


def withdraw(contract: Contract, call: Call, leaf: Leaf, path: Sequence[Sibling]) -> None:
    """Pay a withdrawal, before or after the freeze (B6)."""
    require(Leaf(*leaf).kind == ClaimKind.WITHDRAWAL, "not a withdrawal")
    pay_claim(contract, call, Leaf(*leaf), path)


def pay_claim(contract: Contract, call: Call, leaf: Leaf, path: Sequence[Sibling]) -> None:
    """Pay the part of a claim that has not been paid (B6)."""
    root = compute_root(leaf, path)
    require(root.digest == contract.tree.digest, "wrong root")
    require(root.sum == contract.tree.sum, "wrong sum")

    due = leaf.amount - contract.paid[leaf.id, leaf.payee]
    require(due > 0, "already paid")
    require(contract.paid.total() + due <= contract.tree.sum, "insolvent")

    contract.paid[leaf.id, leaf.payee] = leaf.amount
    call.send(leaf.payee, due * GWEI)


def compute_root(leaf: Leaf, path: Sequence[Sibling]) -> SumNode:
    """Return the root to which a presented claim's path leads, unless a sum overflows 128 bits (B6, S4)."""
    claim = bytes([leaf.kind]) + leaf.id + leaf.payee + leaf.amount.to_bytes(SUM_BYTES)
    node = SumNode(sha256(LEAF_PREFIX + claim).digest(), leaf.amount)

    for digest, sibling_sum, is_left in path:
        require(node.sum + sibling_sum < 2**128, "sum overflow")
        sibling = SumNode(digest, sibling_sum)
        node = join_nodes(sibling, node) if is_left else join_nodes(node, sibling)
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
    """Refund a waiting deposit to its sender after the freeze, once (B10)."""
    require(contract.is_frozen, "not frozen")
    require(index >= contract.consumed, "not waiting")
    require(index < len(contract.entries) and contract.entries[index] == entry, "wrong entry")
    require(get_entry_kind(entry) == DEPOSIT, "not a deposit")
    require(index not in contract.refunded, "already refunded")

    contract.refunded.add(index)
    call.send(entry[SENDER_FIELD], sum_deposits([entry]) * GWEI)


def hash_approval(contract: Contract, genesis_hash: Digest, committee_hash: Digest) -> Digest:
    """Return the hash that validators sign to approve a continuation (U5)."""
    return keccak(encode_words([contract.chain_id, contract.address, contract.epochs, genesis_hash, committee_hash]))


def hand_over(
    contract: Contract,
    call: Call,
    genesis_hash: Digest,
    committee_hash: Digest,
    committee: Sequence[bytes],
    signers: int,
    signatures: bytes,
) -> None:
    """Hand the contract over to the committee of a continuation that a quorum has approved (U5)."""
    require(not contract.is_frozen, "frozen")
    require(committee_hash != contract.committee_hash, "same committee")
    verify_quorum(
        contract=contract,
        digest=hash_approval(contract, genesis_hash, committee_hash),
        committee=committee,
        signers=signers,
        signatures=signatures,
    )
    contract.committee_hash = committee_hash


def sum_deposits(entries: Sequence[bytes]) -> int:
    """Return the sum of the deposits among inbox entries, which a checkpoint's total must equal (B2)."""
    return sum(int.from_bytes(entry[GWEI_FIELD]) for entry in entries if get_entry_kind(entry) == DEPOSIT)


def _append(contract: Contract, call: Call, kind: int, body: bytes, fee_wei: int = 0) -> None:
    """Append an entry to the inbox, and record its time and its fee (B3)."""
    contract.entries.append(bytes([kind]) + body)
    contract.entry_times.append(call.time)
    contract.entry_fees_wei.append(fee_wei)


def _collect(call: Call, cost_wei: int) -> None:
    """Check that a call pays for its entry, and return any value above that ("Inbox entries and fees")."""
    require(call.wei >= cost_wei, "too little value")
    if call.wei > cost_wei:
        call.send(call.sender, call.wei - cost_wei)
