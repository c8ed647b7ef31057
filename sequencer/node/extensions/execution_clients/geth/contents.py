"""Choose the transactions of geth's block without running them, and judge a bundle by its receipts (A38e).

geth refuses a whole block if one transaction is invalid, and the rollup would then stop for good. Admission
therefore relies only on the accounts at the parent. Without EIP-7702, nothing but an account's own transactions
can lower its balance or change its nonce, unless it has code.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from msgspec import structs

from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.admission import Problem
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.mailbox import read_taken
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS, can_advance, read_advance
from sequencer.protocol.host.execution_api import Failure, Trial
from sequencer.protocol.items.extensions.courier import make_advance, make_delivery, make_permit
from sequencer.protocol.items.extensions.wrapper import COURIER, COURIER_KEY, EthereumLeg, Wrapper
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.vm.extensions.ethereum.legs import (
    UNTAKEN,
    check_deadline,
    check_sent,
    check_validity,
    describe_output,
    make_failure,
)
from sequencer.vm.interface import BlockContext, LegFailure

_UNDECLARED = b"Mailbox: undeclared message"


class GethReceipt(NamedTuple):
    """The result of one transaction."""

    hash: Digest
    is_success: bool
    logs: tuple[Log, ...]
    """The logs that the mailbox has emitted."""
    revert_data: bytes | None = None
    """The start of the output, if a simulated transaction reverted."""
    error: str = ""
    """Why a simulated transaction failed. It only serves explanations."""


class GethAccount(NamedTuple):
    """The fields of an account in geth that decide whether its transactions are valid."""

    nonce: int
    balance: int
    has_code: bool = False


def adjust_base_fee(base_fee: int, gas_used: int, gas_limit: int) -> int:
    """Return the base fee of the child of geth's block (EIP-1559)."""
    target = gas_limit // 2
    change = base_fee * abs(gas_used - target) // target // 8
    if gas_used > target:
        return base_fee + max(1, change)
    return base_fee - change


class _Item(NamedTuple):
    wrapper: Wrapper
    refusal: LegFailure | None
    transaction_count: int


@lru_cache(maxsize=1_024)  # Each simulation lists the block again. A delivery has at most about 4 KiB.
def _sign_as_courier(transaction: Transaction) -> Transaction:
    return sign_transaction(transaction, COURIER_KEY)


def list_senders(wrapper: Wrapper, rollup: RollupId) -> Iterator[bytes]:
    """Yield the accounts that `BlockContents` needs for a wrapper."""
    yield from (leg.transaction.sender for leg in wrapper.legs if leg.rollup == rollup)
    if any(leg.messages for leg in wrapper.legs):
        yield COURIER
    if not wrapper.is_plain and any(read_advance(leg.transaction.to, leg.transaction.data) for leg in wrapper.legs):
        yield from (COURIER, VAULT_ADDRESS)


class BlockContents:
    """The valid transactions of the wrappers that were added so far."""

    def __init__(self, rollup: RollupId, accounts: Mapping[bytes, GethAccount], base_fee: int, timestamp: int) -> None:
        """Start an empty block with this `base_fee` and `timestamp`. `accounts` has the state after its parent."""
        self.transactions: list[Transaction] = []
        self._rollup = rollup
        self._base_fee = base_fee
        self.timestamp = timestamp
        self.accounts = dict(accounts)
        """The next nonces, and the balances that no admitted transaction may spend."""
        self._items: list[_Item] = []

    def add(self, wrapper: Wrapper) -> LegFailure | None:
        """Add the valid transactions of a plain wrapper. Add all of a bundle's, or none and return the reason."""
        start = len(self.transactions)
        refusal = self._add(wrapper)
        self._items.append(_Item(wrapper, refusal, len(self.transactions) - start))
        return refusal

    def count_transactions_before(self, index: int) -> int:
        """Return the number of transactions that precede those of the wrapper with this index."""
        return sum(item.transaction_count for item in self._items[:index])

    def judge_trial(self, first: int, receipts: Iterable[GethReceipt]) -> Trial:
        """Return the results of the wrappers from the index `first` on, given the receipts of their transactions."""
        remaining = iter(receipts)
        results: list[Failure | None] = []
        for wrapper, refusal, _ in self._items[first:]:
            failure = None if wrapper.is_plain else refusal or judge(wrapper, self._rollup, remaining)
            if failure is None:
                results.append(None)
                continue
            results.append(Failure(failure.code, failure.path, failure.expected, failure.actual))
            if refusal is None:
                break  # The later bundles have seen its effects.
        return Trial(tuple(results))

    def _add(self, wrapper: Wrapper) -> LegFailure | None:
        if wrapper.is_plain:
            for leg in wrapper.legs:
                if self._admit(leg.transaction, self.accounts) is None:
                    self.transactions.append(leg.transaction)
            return None
        if failure := check_validity(wrapper, self._rollup):
            return failure
        if failure := check_deadline(wrapper, (self._rollup,), BlockContext(0, 1_000 * self.timestamp)):
            return failure
        accounts = {sender: self.accounts[sender] for sender in list_senders(wrapper, self._rollup)}
        transactions = []
        for leg, transaction in self._list_transactions(wrapper):
            if transaction.sender == COURIER:
                fields = {"chain_id": leg.transaction.chain_id, "max_fee_per_gas": self._base_fee}
                unsigned = structs.replace(transaction, nonce=accounts[COURIER].nonce, **fields)
                transaction = _sign_as_courier(unsigned)
            if problem := self._admit(transaction, accounts):
                return make_failure(self._rollup, leg.position, problem)
            if transaction.sender == COURIER and transaction.value:
                recipient = accounts[transaction.to]
                accounts[transaction.to] = recipient._replace(balance=recipient.balance + transaction.value)
            transactions.append(transaction)
        self.accounts.update(accounts)
        self.transactions += transactions
        return None

    def _list_transactions(self, wrapper: Wrapper) -> Iterator[tuple[EthereumLeg, Transaction]]:
        """Yield this rollup's transactions, each after those of the courier that it needs."""
        chain_id = _get_chain_id(wrapper, self._rollup)
        deliveries = list[Transaction]()
        for leg in wrapper.legs:
            if leg.rollup == self._rollup:
                permits = [make_permit(len(leg.messages))] if leg.messages else []
                # An advance declares no gas, so only the gas of a delivery makes room for it in the block.
                advances = self._list_advances(leg.transaction) if deliveries else []
                yield from ((leg, transaction) for transaction in (*deliveries, *permits, *advances, leg.transaction))
                deliveries = []
            deliveries += [
                make_delivery(*message) for message in leg.list_keyed_messages() if message[1].chain_id == chain_id
            ]

    def _list_advances(self, transaction: Transaction) -> list[Transaction]:
        """Return the courier's payment of the advance that a leg gets, if it gets one (A57)."""
        if wei := read_advance(transaction.to, transaction.data):
            vault = self.accounts[VAULT_ADDRESS]
            if can_advance(wei, vault_balance=vault.balance, vault_has_code=vault.has_code):
                return [make_advance(transaction.sender, wei)]
        return []

    def _admit(self, transaction: Transaction, accounts: dict[bytes, GethAccount]) -> Problem | None:
        nonce, balance, has_code = accounts[transaction.sender]
        problem = admission.check_eoa(has_code) or admission.check_fee(transaction.max_fee_per_gas, self._base_fee)
        if problem := problem or admission.check_account(transaction, nonce, balance):
            return problem
        accounts[transaction.sender] = GethAccount(nonce + 1, balance - admission.compute_cost(transaction))
        return None


def judge(wrapper: Wrapper, rollup: RollupId, receipts: Iterator[GethReceipt]) -> LegFailure | None:
    """Return the first failure of a bundle, or None if it succeeds.

    This consumes a block's receipts up to those of its legs.
    """
    if failure := check_validity(wrapper, rollup):
        return failure
    chain_id = _get_chain_id(wrapper, rollup)
    untaken = dict[bytes, int]()
    for leg in wrapper.legs:
        if leg.rollup == rollup:
            receipt = next((receipt for receipt in receipts if receipt.hash == leg.transaction.hash), None)
            if receipt is None:
                return make_failure(rollup, leg.position, ("HALT", "the block lacks the transaction"))
            if problem := _check_receipt(leg, receipt):
                return make_failure(rollup, leg.position, problem)
            for key in filter(None, map(read_taken, receipt.logs)):
                untaken.pop(key, None)
        untaken |= {key: leg.position for key, message in leg.list_keyed_messages() if message.chain_id == chain_id}
    return next((make_failure(rollup, position, UNTAKEN) for position in untaken.values()), None)


def find_failed_bundle(
    wrappers: Mapping[Digest, Wrapper], rollup: RollupId, receipts: Iterable[GethReceipt]
) -> Digest | None:
    """Return the id of the first of a block's committed bundles that its receipts contradict, if any (A12)."""
    remaining = iter(receipts)
    for bundle_id, wrapper in wrappers.items():
        if not wrapper.is_plain and judge(wrapper, rollup, remaining):
            return bundle_id
    return None


def _get_chain_id(wrapper: Wrapper, rollup: RollupId) -> int | None:
    return next(leg.transaction.chain_id for leg in wrapper.legs if leg.rollup == rollup)


def _check_receipt(leg: EthereumLeg, receipt: GethReceipt) -> Problem | None:
    if receipt.is_success:
        return check_sent(leg, receipt.logs)
    if receipt.revert_data is None:
        return "HALT", receipt.error
    if _UNDECLARED in receipt.revert_data:
        return "MESSAGE_MISMATCH", "the leg sent more messages than the wrapper declares"
    return "REVERT", describe_output(receipt.revert_data)
