"""The Ethereum legs of wrappers, on external EVM rollups and in mixed bundles (A36, A47, A48)."""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_blocks import Receipt
from sequencer_spec.evm_mailbox import find_mailbox_failure, list_sent, list_taken
from sequencer_spec.execution.evm.rollup import EMPTY_CODE_HASH, EvmRollup, add_balance, seal_block
from sequencer_spec.execution.evm.transactions import Execution, can_send, charge_aborted_leg, run_transaction
from sequencer_spec.execution.evm.vault import VAULT_ADDRESS, get_requested_advance
from sequencer_spec.execution.layout import MS_PER_SECOND
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import State
from sequencer_spec.item_checks import judge_entries
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import WrappedTransaction, get_valid_until, list_transactions

BALANCE_LIMIT = 2**256


class Failure(NamedTuple):
    """The NO of one rollup, as `<code>@<path>` (A47)."""

    rollup: RollupId
    reason: FailureReason


def load_external_evm(state: ChainState, rollup: RollupId, before: State) -> EvmRollup:
    """Return an external EVM rollup with a copy of the state that its executors keep (A47)."""
    return replace(state.external_evms[rollup], state=dict(before), included=[])


def run_external_wrapper(
    state: ChainState, bundle: Bundle, rollup: RollupId, before: State, time_ms: int
) -> tuple[State, list[Receipt] | FailureReason]:
    """Run a wrapper on an external EVM rollup. Return the new state, and the receipts or the reason for a NO (A47)."""
    evm = load_external_evm(state, rollup, before)
    timestamp = time_ms // MS_PER_SECOND

    is_plain = get_valid_until(bundle) == 0
    if is_plain:
        receipts = run_plain_wrapper(state, bundle, evm, timestamp)
        return evm.state, receipts

    reason = judge_entries(bundle, state.amended_genesis)
    if reason:
        return before, reason

    executions, failure = run_wrapper(state, bundle, {rollup: evm}, time_ms)
    if failure is not None:
        return before, failure.reason

    for leg, execution in executions:
        evm.included.append(
            Receipt(leg.transaction.raw, is_success=True, gas_used=execution.gas_used, logs=execution.logs)
        )
    block = seal_block(evm, timestamp)
    return evm.state, list(block.receipts)


def run_plain_wrapper(state: ChainState, bundle: Bundle, evm: EvmRollup, timestamp: int) -> list[Receipt]:
    """Make each valid transaction of a plain wrapper a block of an external EVM rollup, and skip the others (A47)."""
    receipts = []
    for leg in list_transactions(bundle, state.amended_genesis):
        if check_wrapped_sender(evm, leg.transaction):
            continue

        receipt = run_plain_transaction(state, evm, leg.transaction)
        evm.included.append(receipt)
        seal_block(evm, timestamp)
        receipts.append(receipt)
    return receipts


def run_plain_transaction(state: ChainState, evm: EvmRollup, leg: Transaction) -> Receipt:
    """Give a valid transaction of a plain wrapper the result that it would have on an embedded rollup (A47)."""
    before = dict(evm.state)
    execution = run_transaction(evm, leg, state.environment.run_code)
    if find_mailbox_failure([execution.logs], is_complete=True) is None:
        return Receipt(leg.raw, not execution.failure, execution.gas_used, execution.logs)

    evm.state = before
    charge_aborted_leg(evm, leg, execution.gas_spent)
    return Receipt(leg.raw, is_success=False, gas_used=execution.gas_spent)


def run_wrapper(
    state: ChainState, bundle: Bundle, evms: Mapping[RollupId, EvmRollup], time_ms: int
) -> tuple[list[tuple[WrappedTransaction, Execution]], Failure | None]:
    """Run the wrapper's legs on `evms` in order, and return their results and the first failure (A47, A48)."""
    legs = list_transactions(bundle, state.amended_genesis)
    executions: list[tuple[WrappedTransaction, Execution]] = []

    first = next(leg for leg in legs if leg.rollup in evms)
    if time_ms // MS_PER_SECOND > get_valid_until(bundle):
        return executions, Failure(first.rollup, f"OUTSIDE_TIMES@legs[{first.position}].conditions[0]")
    if state.excludes_transactions and first.rollup in state.evms:
        return executions, Failure(first.rollup, f"BUSY@legs[{first.position}]")

    destinations = {evm.chain_id: rollup for rollup, evm in evms.items()}
    untaken: dict[Digest, Failure] = {}
    for leg in legs:
        path = f"legs[{leg.position}]"
        if leg.rollup in evms:
            evm = evms[leg.rollup]
            pay_advance(evm, leg.transaction)
            code = check_wrapped_sender(evm, leg.transaction)
            if code:
                return executions, Failure(leg.rollup, f"{code}@{path}")

            execution = run_transaction(evm, leg.transaction, state.environment.run_code)
            executions.append((leg, execution))
            code = execution.failure or check_declared_messages(leg, execution)
            if code:
                return executions, Failure(leg.rollup, f"{code}@{path}")

            for key in list_taken(execution.all_logs):
                untaken.pop(key, None)

        for key, message in leg.messages:
            if message.chain_id in destinations:
                untaken[key] = Failure(destinations[message.chain_id], f"UNTAKEN_MESSAGE@{path}")

    oldest_untaken = next(iter(untaken.values()), None)
    return executions, oldest_untaken


def pay_advance(evm: EvmRollup, leg: Transaction) -> None:
    """Move the advance that a leg asks for from the vault to its sender (A57).

    Nothing moves if the vault lacks its code or the amount, or if the sender's balance would overflow.
    """
    wei = get_requested_advance(leg)
    if wei > 0:
        vault = evm.get_account(VAULT_ADDRESS)
        is_granted = vault.code_hash != EMPTY_CODE_HASH and vault.balance >= wei
        if is_granted and evm.get_account(leg.sender).balance + wei < BALANCE_LIMIT:
            add_balance(evm, VAULT_ADDRESS, -wei)
            add_balance(evm, leg.sender, wei)


def check_wrapped_sender(evm: EvmRollup, leg: Transaction) -> FailureReason:
    """Return the code of the first failure that precedes the run of a wrapper's transaction (A47)."""
    if not can_send(evm, leg.sender):
        return "NOT_EOA"
    if leg.max_fee < evm.base_fee:
        return "UNDERPRICED"

    account = evm.get_account(leg.sender)
    if account.nonce != leg.nonce:
        return "NONCE"
    return "INSUFFICIENT" if account.balance < leg.gas * leg.max_fee + leg.value else NO_FAILURE


def check_declared_messages(leg: WrappedTransaction, execution: Execution) -> FailureReason:
    """Return `MESSAGE_MISMATCH` unless the leg has sent exactly its declared messages, in order (A36e)."""
    sent = list_sent(execution.all_logs)
    declared = [(key, message.payload) for key, message in leg.messages]
    return NO_FAILURE if sent == declared else "MESSAGE_MISMATCH"
