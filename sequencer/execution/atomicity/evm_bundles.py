"""Admit, run and decide bundles of Ethereum transactions (A31, A32).

Such a bundle touches only embedded EVM rollups, on which nothing ever waits, so it is decided at its position. It runs
in slices. Its writes are tentative until the last slice, and no journal may be flushed before then.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import count
from typing import NamedTuple

from msgspec import structs

from sequencer.execution.atomicity import gas_budget
from sequencer.execution.atomicity.development.settings import read_settings
from sequencer.execution.atomicity.outcome import COMMIT, BundleOutcome, ExecutionConfig, apply_commit_rule
from sequencer.execution.atomicity.state_growth import STATE_FULL
from sequencer.execution.atomicity.state_quota import Growth, find_full_namespace, measure_growth, record_growth
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES, IncludedTransaction
from sequencer.protocol.ethereum.block_inputs import Linkage
from sequencer.protocol.ethereum.cross_chain import SystemTransaction, compute_alias
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, is_delegated, read_account, read_storage
from sequencer.protocol.ethereum.transaction import Transaction, get_impersonated_sender
from sequencer.protocol.items.evm_bundle import ENCRYPTED_BUDGET, EvmBundle, EvmCondition, EvmConditionKind
from sequencer.protocol.items.inbox import FORCED_ONLY_ADDRESS
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.results.executed import Decision
from sequencer.protocol.state.journal import Journal
from sequencer.vm.evm.execution import REVERTED, Environment, Execution, Sliced
from sequencer.vm.evm.mailbox import Mailbox
from sequencer.vm.evm.vm import ChainFinder, EvmVM
from sequencer.vm.interface import VM, BlockContext, LegFailure

_SUMMARIES = {
    "HALT": "out of gas or another exceptional halt",
    "INSUFFICIENT": "insufficient funds for gas * price + value",
    "NONCE": "an earlier leg has used the sender's nonce",
    "CONDITION": "a false condition",
}


class EvmResult(NamedTuple):
    """The result of an admitted bundle."""

    outcome: BundleOutcome
    failure: LegFailure | None
    executions: tuple[Execution, ...]
    """One for each leg that ran, even if the bundle then reverted it."""
    receipts: tuple[IncludedTransaction, ...]
    """One for each leg."""


class EvmRunner:
    """Applies bundles to the VMs and the system state of one block, which may be a scratch block."""

    def __init__(
        self, config: ExecutionConfig, block: BlockContext, system: Journal, vms: Mapping[RollupId, VM]
    ) -> None:
        self.config = config
        self.block = block
        self.system = system
        self.vms = {rollup: vm for rollup, vm in vms.items() if isinstance(vm, EvmVM)}
        self._chains = {vm.rollup.chain_id: vm for vm in self.vms.values()}
        self._steps = count()
        self._linked: set[EvmVM] = set()
        self.is_suspended = False
        """Whether the block has a test control, and so admits no Ethereum transaction (A44)."""

    @property
    def evm_block(self) -> BlockContext:
        """The block with the time that the EVM sees, which test controls can move (A43)."""
        if not self.config.is_development:
            return self.block
        return self.block._replace(time_ms=read_settings(self.system.get).clock.read(self.block.time_ms))

    def check(self, bundle: EvmBundle, reserved: Mapping[bytes, int] | None = None) -> Rejection | None:
        """Return why the bundle is inadmissible, apart from `check_capacity`. A rejection costs nothing (A31).

        A mempool passes `reserved`, the wei that each sender needs for its earlier transactions. Nonces may then be
        ahead of the state.
        """
        timestamp, valid_until = self.block.time_ms // 1_000, bundle.terms.valid_until
        if not bundle.is_plain and timestamp > valid_until:
            detail = f"bundle expired: validUntil {valid_until}, block timestamp {timestamp}"
            return Rejection(Reason.EXPIRED, "item.body.valid_until", detail)
        costs: dict[bytes, int] = {}
        for index, (rollup, transaction) in enumerate(zip(bundle.rollups, bundle.transactions, strict=True)):
            path, (payer, _) = f"item.transactions[{index}]", bundle.nonces[index][0]
            if not self.config.is_forced and any(each == FORCED_ONLY_ADDRESS for each, _ in transaction.access_list):
                return Rejection(Reason.BAD_BINDING, path, "transaction is marked as forced; send it through the L1")
            account = read_account(self.vms[rollup].state, transaction.sender)
            if payer not in costs:  # The stateless checks cover the nonces of a sender's later legs.
                nonces = f"next nonce {account.nonce}, tx nonce {transaction.nonce}"
                if transaction.nonce < account.nonce:
                    return Rejection(Reason.SEQUENCE_USED, path, f"nonce too low: {nonces}")
                if transaction.nonce > account.nonce and reserved is None:
                    return Rejection(Reason.SEQUENCE_GAP, path, f"nonce too high: {nonces}")
                state = self.vms[rollup].state
                is_contract = account.code_hash != EMPTY_CODE_HASH and not is_delegated(state, account)
                if is_contract and not (self.config.is_development and get_impersonated_sender(transaction)):
                    return Rejection(Reason.BAD_SIGNATURE, path, "sender not an eoa")
                costs[payer] = reserved.get(payer, 0) if reserved else 0
            costs[payer] += bundle.get_max_cost(transaction)
            if account.balance < costs[payer]:
                return Rejection(Reason.UNFUNDED, path, _describe_funds(transaction, account.balance, costs[payer]))
        if bundle.is_plain and (failure := self._check_conditions(bundle)):
            detail = f"conditional rejected: expected {failure.expected}, found {failure.actual}"
            return Rejection(Reason.CONDITION_FAILED, f"item.body.{failure.path}", detail)
        return None

    def check_capacity(self, bundle: EvmBundle, is_decrypted: bool = False) -> Rejection | None:
        """Return why the bundle must wait for a lower base fee or for gas. Neither stops a forced item (A31, A34)."""
        if self.config.is_forced:
            return None
        for index, demand in enumerate(bundle.demands):
            if demand.max_fee < (base_fee := self.vms[demand.budget].base_fee):
                detail = (
                    f"max fee per gas less than block base fee: maxFeePerGas: {demand.max_fee}, baseFee: {base_fee}"
                )
                return Rejection(Reason.UNDERPRICED, f"item.transactions[{index}]", detail)
        if self.is_suspended and not is_decrypted:
            return Rejection(Reason.GAS_FULL, "item")
        read, time_ms = self.system.get_amount, self.block.time_ms
        for rollup in () if is_decrypted else bundle.rollups:  # A block has set aside the gas of a plaintext (H6).
            # mutant: evm_gas_budget_ignored
            if gas_budget.get_available_gas(read, rollup, time_ms, self.config.parameters) <= 0:
                return Rejection(Reason.GAS_FULL, "item")
        return None

    def deposit(self, rollup: RollupId, address: bytes, wei: int) -> int:
        """Credit ether from the L1, and return the state's growth (B5)."""
        self.vms[rollup].inputs.steps.append(next(self._steps))
        return self.vms[rollup].deposit(address, wei)

    def apply(self, bundle: EvmBundle, is_decrypted: bool = False) -> Sliced[EvmResult]:
        """Run an admitted bundle. If it aborts, every leg consumes its nonce and pays, and nothing else changes.

        The exception is a plain transaction that fails in the EVM. As on Ethereum, its authorizations take effect.
        """
        checkpoints = {self.vms[rollup]: self.vms[rollup].checkpoint() for rollup in bundle.rollups}
        executions: list[Execution] = []
        find_chain = partial(self._join, checkpoints)
        failure = self._check_conditions(bundle) or (yield from self._run_legs(bundle, executions, find_chain))
        growth = _measure_growth(checkpoints)
        outcome = self._find_outcome(failure, growth)
        spent = [each.gas_spent for each in executions]
        spent += [each.min_gas for each in bundle.transactions[len(executions) :]]
        has_failed_alone = bundle.is_plain and bool(executions) and executions[0].error is not None
        if outcome is COMMIT or (has_failed_alone and self._has_room(growth)):
            charged = [each.gas_used for each in executions]
        else:
            # mutant: evm_abort_reverts_one_rollup
            for vm, checkpoint in checkpoints.items():
                vm.revert(checkpoint)
            for index, (rollup, transaction) in enumerate(zip(bundle.rollups, bundle.transactions, strict=True)):
                self.vms[rollup].charge(transaction, spent[index])
                self.vms[rollup].inputs.aborted[transaction.hash] = index < len(executions)
            charged, growth = spent, _measure_growth(checkpoints)
        record_growth(self.system, growth)
        for rollup, gas in zip(bundle.rollups, spent, strict=True):
            budget = ENCRYPTED_BUDGET if is_decrypted else rollup
            gas_budget.spend_gas(self.system, budget, gas, self.block.time_ms, self.config.parameters)
        receipts = []
        for index, transaction in enumerate(bundle.transactions):
            execution = executions[index] if index < len(executions) else None
            receipt = _make_receipt(bundle, transaction, execution, outcome is COMMIT, charged[index])
            vm = self.vms[bundle.rollups[index]]
            if execution and execution.remote_logs and outcome is COMMIT:
                receipt = yield from self._include_system_transactions(vm.rollup.chain_id, receipt, execution)
            receipts.append(receipt)
            vm.inputs.steps.append(next(self._steps))
            yield from vm.include(receipt)
        return EvmResult(outcome, failure, tuple(executions), tuple(receipts))

    def _join(self, checkpoints: dict[EvmVM, int], chain_id: int) -> tuple[EvmVM, Environment] | None:
        """Return a chain that a leg is about to call, after adding it to those that an abort reverts."""
        if (vm := self._chains.get(chain_id)) is None:
            return None
        # mutant: evm_abort_keeps_remote_writes
        checkpoints.setdefault(vm, vm.checkpoint())
        self._link(checkpoints)
        return vm, vm.get_environment(self.evm_block)

    def _link(self, vms: Iterable[EvmVM]) -> None:
        """Record that a replay of this height needs these chains together."""
        self._linked.update(vms)
        linkage = Linkage(*self.evm_block, frozenset(vm.rollup.chain_id for vm in self._linked))
        for vm in self._linked:
            vm.inputs.linkage = linkage

    def _include_system_transactions(
        self, source: int, leg: IncludedTransaction, execution: Execution
    ) -> Sliced[IncludedTransaction]:
        """Record a leg of the chain `source` on the other chains that it changed, and return it with links to those."""
        sender, links = compute_alias(source, leg.sender), []
        for chain_id, logs in execution.remote_logs:
            system = SystemTransaction(chain_id, source, leg.hash)
            links.append((chain_id, system.hash))
            yield from self._chains[chain_id].include(
                IncludedTransaction(system.raw, sender, leg.item_id, True, 0, logs, b"")
            )
        return structs.replace(leg, remote_transactions=tuple(links))

    def _run_legs(
        self, bundle: EvmBundle, executions: list[Execution], find_chain: ChainFinder
    ) -> Sliced[LegFailure | None]:
        mailbox = Mailbox()
        for index, (rollup, transaction) in enumerate(zip(bundle.rollups, bundle.transactions, strict=True)):
            if index:
                yield
            vm, path = self.vms[rollup], f"legs[{index}]"
            nonce, balance, _ = read_account(vm.state, transaction.sender)
            if nonce != transaction.nonce:  # The code of a delegated sender has created a contract.
                return LegFailure(rollup, "NONCE", path, f"nonce {transaction.nonce}", f"nonce {nonce}")
            if balance < (cost := transaction.gas * transaction.max_fee_per_gas + transaction.value):
                return LegFailure(rollup, "INSUFFICIENT", path, "success", _describe_funds(transaction, balance, cost))
            if mailbox.open:
                vm.inputs.messages[transaction.hash] = dict(mailbox.open)
            environment, messages = vm.get_environment(self.evm_block), mailbox.make_transient_storage()
            execution = yield from vm.execute_transaction(transaction, environment, messages, None, find_chain)
            executions.append(execution)
            if execution.error == REVERTED:
                return LegFailure(rollup, "REVERT", path, "success", _describe_output(execution.output))
            if execution.error is not None:
                return LegFailure(rollup, "HALT", path, "success", execution.error)
            remote_logs = (log for _, logs in execution.remote_logs for log in logs)
            if problem := mailbox.apply_logs(index, (*execution.logs, *remote_logs)):
                return LegFailure(rollup, problem[0], path, "success", problem[1])
        for leg, _ in mailbox.open.values():
            return LegFailure(
                bundle.rollups[leg], "UNTAKEN_MESSAGE", f"legs[{leg}]", "a later leg takes it", "none did"
            )
        return None

    def _find_outcome(self, failure: LegFailure | None, growth: Mapping[RollupId, Growth]) -> BundleOutcome:
        no_reason = None if failure is None else f"{self.config.names[failure.rollup]}:{failure.reason}"
        outcome = apply_commit_rule(no_reason, None, is_waiting=False) or COMMIT
        return STATE_FULL if outcome is COMMIT and not self._has_room(growth) else outcome

    def _has_room(self, growth: Mapping[RollupId, Growth]) -> bool:
        return find_full_namespace(self.system, growth, self.config.state_quotas) is None

    def _check_conditions(self, bundle: EvmBundle) -> LegFailure | None:
        for index, condition in enumerate(bundle.terms.conditions):
            vm = self._chains[condition.chain_id]
            actual, value = self._read_condition(vm, condition), int.from_bytes(condition.value)
            if condition.kind in (EvmConditionKind.MIN_BLOCK_NUMBER, EvmConditionKind.MIN_TIMESTAMP):
                holds = actual >= value
            elif condition.kind in (EvmConditionKind.MAX_BLOCK_NUMBER, EvmConditionKind.MAX_TIMESTAMP):
                holds = actual <= value
            else:
                holds = actual == value
            if not holds:
                expected = f"{condition.kind.name.lower().replace('_', ' ')} {value:#x}"
                return LegFailure(vm.rollup.id, "CONDITION", f"conditions[{index}]", expected, f"{actual:#x}")
        return None

    def _read_condition(self, vm: EvmVM, condition: EvmCondition) -> int:
        match condition.kind:
            case EvmConditionKind.MIN_BLOCK_NUMBER | EvmConditionKind.MAX_BLOCK_NUMBER:
                return vm.get_environment(self.evm_block).number
            case EvmConditionKind.MIN_TIMESTAMP | EvmConditionKind.MAX_TIMESTAMP:
                return vm.get_environment(self.evm_block).timestamp
            case EvmConditionKind.STORAGE:
                return read_storage(vm.state, condition.address, int.from_bytes(condition.slot))
            case EvmConditionKind.BALANCE:
                return read_account(vm.state, condition.address).balance
            case EvmConditionKind.NONCE:
                return read_account(vm.state, condition.address).nonce
            case EvmConditionKind.CODE_HASH:
                return int.from_bytes(read_account(vm.state, condition.address).code_hash)


def recover_failure(decision: Decision, receipts: Sequence[IncludedTransaction]) -> LegFailure | None:
    """Rebuild a bundle's failure from its stored result. Only a revert keeps its details there."""
    verdict = next((verdict for verdict in decision.verdicts if verdict.reason), None)
    if verdict is None:
        return None
    code, _, path = verdict.reason.partition("@")
    if code == "REVERT":
        actual = _describe_output(b"".join(receipt.revert_data for receipt in receipts))  # Only one leg has any.
    else:
        actual = _SUMMARIES.get(code, code.lower().replace("_", " "))
    return LegFailure(verdict.rollup, code, path, "success", actual)


def _measure_growth(checkpoints: Mapping[EvmVM, int]) -> dict[RollupId, Growth]:
    return {vm.rollup.id: measure_growth(vm, checkpoint) for vm, checkpoint in checkpoints.items()}


def _make_receipt(
    bundle: EvmBundle, transaction: Transaction, execution: Execution | None, is_committed: bool, gas: int
) -> IncludedTransaction:
    logs = execution.logs if execution and is_committed else ()
    revert_data = execution.output[:MAX_REVERT_DATA_BYTES] if execution and execution.error == REVERTED else b""
    return IncludedTransaction(transaction.raw, transaction.sender, bundle.id, is_committed, gas, logs, revert_data)


def _describe_funds(transaction: Transaction, balance: int, cost: int) -> str:
    return (
        f"insufficient funds for gas * price + value: address 0x{transaction.sender.hex()} have {balance} want {cost}"
    )


def _describe_output(output: bytes) -> str:
    description = describe_revert(output)
    return f"{description}: custom error 0x{output[:132].hex()}" if description == REVERTED and output else description
