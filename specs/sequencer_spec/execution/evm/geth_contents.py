"""Which transactions a block of a geth rollup has, and which verdict their receipts give (A38e)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import eth_abi.abi
from eth_hash.auto import keccak

from sequencer_spec.ethereum import Transaction, sign_transaction
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Log, list_sent, list_taken
from sequencer_spec.execution.evm.vault import VAULT_ADDRESS, get_requested_advance
from sequencer_spec.execution.layout import SELECTOR_BYTES, WORD_BYTES
from sequencer_spec.types.genesis import Rollup
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.wrappers import COURIER, COURIER_KEY, PERMIT_GAS, WrappedTransaction, compute_delivery_gas

DELIVER_SELECTOR = keccak(b"deliver(bytes32,bytes)")[:SELECTOR_BYTES]
PERMIT_SELECTOR = keccak(b"permit(uint256)")[:SELECTOR_BYTES]
ADVANCE_GAS = 21_000


class Sender(NamedTuple):
    """An account at the parent block, against which its transactions are admitted (A38e)."""

    nonce: int
    balance: int
    has_code: bool


class Simulated(NamedTuple):
    """What geth reports about a transaction. `output` is None unless it reverted (A38g)."""

    is_success: bool
    output: bytes | None
    logs: Sequence[Log]


@dataclass
class OpenBlock:
    """A block and the transactions that it has admitted (A38e)."""

    rollup: Rollup
    timestamp: int
    base_fee: int
    senders: Mapping[bytes, Sender]
    transactions: list[Transaction] = field(default_factory=list)


def admit_wrapper(block: OpenBlock, legs: Sequence[WrappedTransaction], valid_until: int) -> FailureReason:
    """Admit a wrapper's transactions to a block of geth, or return the NO on a bundle, which then adds none (A38e)."""
    if valid_until == 0:
        for leg in legs:
            _admit(block, leg.transaction)
        return NO_FAILURE

    admitted_before = len(block.transactions)
    for position, transaction in _list_transactions(block, legs):
        if valid_until < block.timestamp:
            return f"OUTSIDE_TIMES@legs[{position}].conditions[0]"
        code = _admit(block, transaction)
        if code:
            del block.transactions[admitted_before:]
            return f"{code}@legs[{position}]"
    return NO_FAILURE


def _admit(block: OpenBlock, transaction: Transaction) -> FailureReason:
    """Add a transaction to a block of geth without running it, or return the code with which it is refused (A38e)."""
    sender = block.senders[transaction.sender]
    nonce = sender.nonce
    balance = sender.balance
    for admitted in block.transactions:
        if admitted.sender == transaction.sender:
            nonce += 1
            balance -= admitted.gas * admitted.max_fee + admitted.value
        if admitted.sender == COURIER and admitted.to == transaction.sender:
            balance += admitted.value  # This is an advance (A57).

    if transaction.sender == COURIER:
        transaction = sign_transaction(replace(transaction, nonce=nonce), COURIER_KEY)

    if sender.has_code:
        return "NOT_EOA"
    if transaction.max_fee < block.base_fee:
        return "UNDERPRICED"
    if transaction.nonce != nonce:
        return "NONCE"
    if balance < transaction.gas * transaction.max_fee + transaction.value:
        return "INSUFFICIENT"

    block.transactions.append(transaction)
    return NO_FAILURE


def _list_transactions(block: OpenBlock, legs: Sequence[WrappedTransaction]) -> Iterator[tuple[int, Transaction]]:
    """Yield each leg on the rollup after the courier's transactions for it, which still lack a nonce (A38f, A57)."""
    courier = Transaction(chain_id=block.rollup.chain_id, max_fee=block.base_fee, to=MAILBOX_ADDRESS, sender=COURIER)
    deliveries: list[Transaction] = []
    for leg in legs:
        if leg.rollup == block.rollup.id:
            for delivery in deliveries:
                yield leg.position, delivery

            if leg.messages:
                data = PERMIT_SELECTOR + len(leg.messages).to_bytes(WORD_BYTES)
                yield leg.position, replace(courier, gas=PERMIT_GAS, data=data)

            advance = get_requested_advance(leg.transaction)
            if deliveries and advance > 0 and _can_vault_pay(block, advance):
                yield leg.position, replace(courier, gas=ADVANCE_GAS, to=leg.transaction.sender, value=advance)

            yield leg.position, leg.transaction
            deliveries = []

        for key, message in leg.messages:
            if message.chain_id == block.rollup.chain_id:
                data = DELIVER_SELECTOR + eth_abi.abi.encode(["bytes32", "bytes"], [key, message.payload])
                deliveries.append(replace(courier, gas=compute_delivery_gas(message), data=data))


def _can_vault_pay(block: OpenBlock, advance: int) -> bool:
    """Return whether the rollup has a vault that holds the advance which a leg requests (A57)."""
    vault = block.senders[VAULT_ADDRESS]
    return vault.has_code and vault.balance >= advance


def judge_bundle(
    rollup: Rollup, legs: Sequence[WrappedTransaction], results: Mapping[bytes, Simulated]
) -> FailureReason:
    """Return the NO that follows from geth's trial of a bundle, or `NO_FAILURE`. `results` is by hash (A38g)."""
    untaken: dict[bytes, int] = {}
    for leg in legs:
        if leg.rollup == rollup.id:
            result = results[leg.transaction.hash]
            code = _check_result(leg, result)
            if code:
                return f"{code}@legs[{leg.position}]"
            for key in list_taken(result.logs):
                untaken.pop(key, None)

        for key, message in leg.messages:
            if message.chain_id == rollup.chain_id:
                untaken[key] = leg.position

    if untaken:
        return f"UNTAKEN_MESSAGE@legs[{min(untaken.values())}]"
    return NO_FAILURE


def _check_result(leg: WrappedTransaction, result: Simulated) -> FailureReason:
    """Return the code with which a leg has failed in geth's trial, or `NO_FAILURE` (A38g)."""
    if result.is_success:
        sent = list_sent(result.logs)
        declared = [(key, message.payload) for key, message in leg.messages]
        return NO_FAILURE if sent == declared else "MESSAGE_MISMATCH"

    if result.output is None:
        return "HALT"
    if b"Mailbox: undeclared message" in result.output:
        return "MESSAGE_MISMATCH"
    return "REVERT"
