"""The Ethereum legs of wrappers, on external EVM rollups and in mixed bundles (A36, A47, A48)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_blocks import Receipt
from sequencer_spec.evm_mailbox import find_live_failure, list_events
from sequencer_spec.execution.evm.rollup import EMPTY_CODE_HASH, EvmRollup, add_balance, seal_block
from sequencer_spec.execution.evm.transactions import Execution, can_send, charge_aborted_leg, run_transaction
from sequencer_spec.execution.evm.vault import VAULT_ADDRESS, get_requested_advance
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import State
from sequencer_spec.item_checks import judge_entries
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import WrappedTransaction, get_valid_until, list_transactions


class Failure(NamedTuple):
    """The NO of one rollup, as `<code>@<path>`."""

    rollup: RollupId
    reason: str


def load_external_evm(state: ChainState, rollup: RollupId, before: State) -> EvmRollup:
    """Return an external EVM rollup with a copy of this state."""
    return replace(state.external_evms[rollup], state=dict(before), included=[])


def run_external_wrapper(
    state: ChainState, bundle: Bundle, rollup: RollupId, before: State, time_ms: int
) -> tuple[State, list[Receipt] | str]:
    """Return the state after a wrapper, and either the receipts in its blocks or the reason of its NO (A47)."""
    evm, receipts = load_external_evm(state, rollup, before), list[Receipt]()
    if get_valid_until(bundle) == 0:
        for leg in list_transactions(bundle, state.genesis):
            if not check_wrapped_sender(evm, leg.transaction):
                evm.included.append(run_plain_transaction(state, evm, leg.transaction))
                receipts += seal_block(evm, time_ms // 1_000).receipts
        return evm.state, receipts
    if reason := judge_entries(bundle, state.genesis):
        return before, reason
    executions, failure = run_wrapper(state, bundle, {rollup: evm}, time_ms)
    if failure is not None:
        return before, failure.reason
    evm.included = [Receipt(leg.transaction.raw, True, each.gas_used, each.logs) for leg, each in executions]
    receipts += seal_block(evm, time_ms // 1_000).receipts
    return evm.state, receipts


def run_plain_transaction(state: ChainState, evm: EvmRollup, leg: Transaction) -> Receipt:
    """Give a valid transaction of a plain wrapper the result that it would have on an embedded rollup (A47)."""
    before = dict(evm.state)
    execution = run_transaction(evm, leg, state.environment.run_code)
    if find_live_failure([execution.logs], is_complete=True) is None:
        return Receipt(leg.raw, not execution.failure, execution.gas_used, execution.logs)
    evm.state = before
    charge_aborted_leg(evm, leg, execution.gas_spent)
    return Receipt(leg.raw, False, execution.gas_spent)


def run_wrapper(
    state: ChainState, bundle: Bundle, evms: Mapping[RollupId, EvmRollup], time_ms: int
) -> tuple[list[tuple[WrappedTransaction, Execution]], Failure | None]:
    """Run the wrapper's legs on `evms` in order, and return their results and the first failure (A47, A48)."""
    legs, executions = list_transactions(bundle, state.genesis), list[tuple[WrappedTransaction, Execution]]()
    first = next(leg for leg in legs if leg.rollup in evms)
    if time_ms // 1_000 > get_valid_until(bundle):
        return executions, Failure(first.rollup, f"OUTSIDE_TIMES@legs[{first.position}].conditions[0]")
    if state.excludes_transactions and first.rollup in state.evms:
        return executions, Failure(first.rollup, f"BUSY@legs[{first.position}]")
    destinations = {evm.chain_id: rollup for rollup, evm in evms.items()}
    untaken: dict[Digest, Failure] = {}
    for leg in legs:
        path = f"legs[{leg.position}]"
        if leg.rollup in evms:
            pay_advance(evms[leg.rollup], leg.transaction)
            if code := check_wrapped_sender(evms[leg.rollup], leg.transaction):
                return executions, Failure(leg.rollup, f"{code}@{path}")
            execution = run_transaction(evms[leg.rollup], leg.transaction, state.environment.run_code)
            executions.append((leg, execution))
            if code := execution.failure or check_declared_messages(leg, execution):
                return executions, Failure(leg.rollup, f"{code}@{path}")
            for key, payload in list_events(execution.all_logs):
                if payload is None:
                    untaken.pop(key, None)
        for key, message in leg.messages:
            if message.chain_id in destinations:
                untaken[key] = Failure(destinations[message.chain_id], f"UNTAKEN_MESSAGE@{path}")
    return executions, next(iter(untaken.values()), None)


def pay_advance(evm: EvmRollup, leg: Transaction) -> None:
    """Move the advance that a leg asks for from the vault to its sender (A57)."""
    if wei := get_requested_advance(leg):
        vault = evm.get_account(VAULT_ADDRESS)
        is_granted = vault.code_hash != EMPTY_CODE_HASH and vault.balance >= wei
        if is_granted and evm.get_account(leg.sender).balance + wei < 2**256:
            add_balance(evm, VAULT_ADDRESS, -wei)
            add_balance(evm, leg.sender, wei)


def check_wrapped_sender(evm: EvmRollup, leg: Transaction) -> str:
    """Return the code of the first failure that precedes the run of a transaction (A47)."""
    if not can_send(evm, leg.sender):
        return "NOT_EOA"
    if leg.max_fee < evm.base_fee:
        return "UNDERPRICED"
    account = evm.get_account(leg.sender)
    if account.nonce != leg.nonce:
        return "NONCE"
    return "INSUFFICIENT" if account.balance < leg.gas * leg.max_fee + leg.value else ""


def check_declared_messages(leg: WrappedTransaction, execution: Execution) -> str:
    """Require that the leg has sent exactly its declared messages, in order (A36)."""
    sent = [(key, payload) for key, payload in list_events(execution.all_logs) if payload is not None]
    return "" if sent == [(key, message.payload) for key, message in leg.messages] else "MESSAGE_MISMATCH"
