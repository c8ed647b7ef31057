"""Which transactions a block of a geth rollup has, and which verdict their receipts give (A38)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import eth_abi.abi
from eth_hash.auto import keccak

from sequencer_spec.ethereum import Transaction, sign_transaction
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Log, list_events
from sequencer_spec.execution.evm.vault import VAULT_ADDRESS, get_requested_advance
from sequencer_spec.types.genesis import Rollup
from sequencer_spec.wrappers import COURIER, COURIER_KEY, PERMIT_GAS, WrappedTransaction, compute_delivery_gas


class Sender(NamedTuple):
    """An account at the parent block."""

    nonce: int
    balance: int
    has_code: bool


class Simulated(NamedTuple):
    """What geth reports about a transaction. `output` is None unless it reverted."""

    is_success: bool
    output: bytes | None
    logs: Sequence[Log]


@dataclass
class OpenBlock:
    """A block and the transactions that it has admitted."""

    rollup: Rollup
    timestamp: int
    base_fee: int
    senders: Mapping[bytes, Sender]
    transactions: list[Transaction] = field(default_factory=list)


def admit_wrapper(block: OpenBlock, legs: Sequence[WrappedTransaction], valid_until: int) -> str:
    """Add a wrapper's transactions, or return the reason for the NO on a bundle, which then adds none."""
    if valid_until == 0:
        for leg in legs:
            _admit(block, leg.transaction)
        return ""
    count = len(block.transactions)
    for position, transaction in _list_transactions(block, legs):
        if valid_until < block.timestamp:
            return f"OUTSIDE_TIMES@legs[{position}].conditions[0]"
        if code := _admit(block, transaction):
            del block.transactions[count:]
            return f"{code}@legs[{position}]"
    return ""


def _admit(block: OpenBlock, transaction: Transaction) -> str:
    sender = block.senders[transaction.sender]
    earlier = [each for each in block.transactions if each.sender == transaction.sender]
    advances = sum(paid.value for paid in block.transactions if (paid.sender, paid.to) == (COURIER, transaction.sender))
    if transaction.sender == COURIER:
        transaction = sign_transaction(replace(transaction, nonce=sender.nonce + len(earlier)), COURIER_KEY)
    for code, is_refused in (
        ("NOT_EOA", sender.has_code),
        ("UNDERPRICED", transaction.max_fee < block.base_fee),
        ("NONCE", transaction.nonce != sender.nonce + len(earlier)),
        (
            "INSUFFICIENT",
            sender.balance + advances < sum(each.gas * each.max_fee + each.value for each in (*earlier, transaction)),
        ),
    ):
        if is_refused:
            return code
    block.transactions.append(transaction)
    return ""


def _list_transactions(block: OpenBlock, legs: Sequence[WrappedTransaction]) -> Iterator[tuple[int, Transaction]]:
    """Yield each leg on the rollup after the courier's transactions for it, which still lack a nonce."""
    courier = Transaction(chain_id=block.rollup.chain_id, max_fee=block.base_fee, to=MAILBOX_ADDRESS, sender=COURIER)
    due: list[Transaction] = []
    for position, rollup, transaction, messages in legs:
        if rollup == block.rollup.id:
            has_delivery = bool(due)
            if messages:
                data = keccak(b"permit(uint256)")[:4] + len(messages).to_bytes(32)
                due.append(replace(courier, gas=PERMIT_GAS, data=data))
            if has_delivery and (wei := get_requested_advance(transaction)):
                vault = block.senders[VAULT_ADDRESS]
                if vault.has_code and vault.balance >= wei:
                    due.append(replace(courier, gas=21_000, to=transaction.sender, value=wei))
            yield from ((position, each) for each in (*due, transaction))
            due = []
        for key, message in messages:
            if message.chain_id == block.rollup.chain_id:
                arguments = eth_abi.abi.encode(["bytes32", "bytes"], [key, message.payload])
                data = keccak(b"deliver(bytes32,bytes)")[:4] + arguments
                due.append(replace(courier, gas=compute_delivery_gas(message), data=data))


def judge_bundle(rollup: Rollup, legs: Sequence[WrappedTransaction], results: Mapping[bytes, Simulated]) -> str:
    """Return the reason for the NO on an admitted bundle, or an empty string. `results` is keyed by hash."""
    untaken: dict[bytes, int] = {}
    for position, leg_rollup, transaction, messages in legs:
        if leg_rollup == rollup.id:
            is_success, output, logs = results[transaction.hash]
            if not is_success and b"Mailbox: undeclared message" not in (output or b""):
                return f"{'HALT' if output is None else 'REVERT'}@legs[{position}]"
            sent = [(key, payload) for key, payload in list_events(logs) if payload is not None]
            if not is_success or sent != [(key, message.payload) for key, message in messages]:
                return f"MESSAGE_MISMATCH@legs[{position}]"
            untaken = {key: sender for key, sender in untaken.items() if (key, None) not in list_events(logs)}
        untaken |= {key: position for key, message in messages if message.chain_id == rollup.chain_id}
    return f"UNTAKEN_MESSAGE@legs[{min(untaken.values())}]" if untaken else ""
