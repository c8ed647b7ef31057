"""Add Ethereum rollups to the interpreter: items of kind 7, deposits, wrappers and mixed bundles (wrappers.md).

The only code that can run is that of `evm_programs`. The state of a `client` rollup is not modelled.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_execution import (
    EvmNetwork,
    EvmRollup,
    Execution,
    Origin,
    Receipt,
    SealedBlock,
    get_gas_parameters,
)
from sequencer_spec.evm_mailbox import find_live_failure, list_events
from sequencer_spec.evm_programs import ProgramRollup
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.fees import count_work
from sequencer_spec.execution.interpreter import Interpreter
from sequencer_spec.execution.legs import LegsResult, find_writes
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.genesis import EVM_VM, Genesis, Rollup
from sequencer_spec.types.inbox import DEPOSIT, ListedEntry
from sequencer_spec.types.item import CheckedItem, EvmBundle, compute_item_id
from sequencer_spec.types.outcome import ItemResult, Status
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import WrappedTransaction, get_valid_until, list_transactions


class EthereumInterpreter(Interpreter):
    """The interpreter of a network with any kind of rollup."""

    def __init__(self, genesis: Genesis) -> None:
        super().__init__(genesis)
        self.evm = EvmNetwork(genesis, ProgramRollup)
        self.evm.quotas = self.quotas
        self.sealed: dict[RollupId, SealedBlock] = {}
        """The blocks that the embedded EVM rollups sealed at the latest height."""
        external = (each for each in genesis.rollups if each.vm == EVM_VM and each.executors)
        self.external_evms = {each.id: ProgramRollup(each, genesis) for each in external}
        """Each external EVM rollup at block 0."""
        self.base |= {key: dict(each.state) for key, each in (self.evm.rollups | self.external_evms).items()}

    def start_rollup(self, rollup: Rollup) -> None:
        super().start_rollup(rollup)
        if rollup.chain_id:
            self.evm.budgets[rollup.id] = get_gas_parameters(rollup, self.genesis)
            self.evm.system |= {f"gas/{rollup.id}/{name}": 0 for name in ("debt", "time")}
        if rollup.vm == EVM_VM:
            self.external_evms[rollup.id] = ProgramRollup(rollup, self.genesis)
            self.base[rollup.id] = dict(self.external_evms[rollup.id].state)

    @property
    def system_state(self) -> State:
        return super().system_state | {key: value for key, value in self.evm.system.items() if value}

    def get_encrypted_gas(self) -> int:
        return self.evm.get_encrypted_gas(self._block.time_ms)

    def apply_item(
        self, index: int, item: bytes, checked: CheckedItem, is_forced: bool = False, is_decrypted: bool = False
    ) -> ItemResult:
        if not isinstance(checked, EvmBundle):
            return super().apply_item(index, item, checked, is_forced, is_decrypted)
        self.items.append((item, checked))
        item_id = compute_item_id(item, checked)
        origin = Origin.FORCED if is_forced else Origin.DECRYPTED if is_decrypted else Origin.ORDERED
        status, reason = self.evm.execute(checked, self._block.time_ms, origin)
        if status is not Status.INADMISSIBLE:
            self._decide(LogEntry(item_id, index, self._block, {}), status, reason, 0)
        return ItemResult(index, item_id, status, reason, 0)

    def end_block(self) -> None:
        self._expire()  # A timeout can release a mixed bundle, whose legs belong in this height's blocks.
        self.sealed = self.evm.end_block(self._block.time_ms)
        self.base |= self.evm.copy_states()
        super().end_block()

    def _apply_entry(self, block: BlockPosition, index: int, listed: ListedEntry) -> ItemResult:
        """B5."""
        message = listed.message if listed.entry[0] == DEPOSIT else None
        if message is None or message.destination not in self.evm.rollups or not message.amount or any(message.to[:12]):
            return super()._apply_entry(block, index, listed)
        entry = LogEntry(listed.id, index, block, {}, is_forced=True)
        self.reserves.held[message.destination, message.asset] += message.amount
        self._decide(entry, *self.evm.deposit(listed))
        return self._get_result(entry, "")

    def _apply_bundle(self, entry: LogEntry, bundle: Bundle) -> ItemResult:
        """Take the declared gas of an admitted wrapper (A36), and run a mixed bundle that need not wait (A48)."""
        entry.evm_rollups = frozenset(self.evm.rollups.keys() & bundle.rollups)
        result = super()._apply_bundle(entry, bundle)
        for rollup, gas in self._count_gas(bundle).items() if result.status is not Status.INADMISSIBLE else ():
            self.evm.spend(rollup, gas, self._block.time_ms)
        if entry.evm_rollups and entry.is_deferred:
            entry.limit_deadline(self.height + self.blocking_heights)
            self._advance()
        return result

    def _count_gas(self, bundle: Bundle) -> dict[RollupId, int]:
        """Return the gas that a bundle takes from each budget (A36)."""
        rollups = [leg.rollup for leg in bundle.legs if leg.gas]
        return {rollup: sum(leg.gas for leg in bundle.legs if leg.rollup == rollup) for rollup in rollups}

    def _check_payer(self, entry: LogEntry, bundle: Bundle) -> str:
        """A36."""
        has_gas = all(self.evm.has_gas(rollup, self._block.time_ms) for rollup in self._count_gas(bundle))
        return super()._check_payer(entry, bundle) or ("" if has_gas or entry.is_forced else "GAS_FULL")

    def _check_limits(self, entry: LogEntry) -> str:
        """A48."""
        for rollup in entry.evm_rollups:
            work = sum(count_work(other.bundle) for other in self.undecided if rollup in other.access)
            if 8_000 * work >= self.parameters.evm_gas_burst:
                return "PENDING_FULL"
        return super()._check_limits(entry)

    def _collect_embedded(self, entry: LogEntry, rollup: RollupId) -> None:
        if rollup not in entry.evm_rollups:
            super()._collect_embedded(entry, rollup)

    def _try_decide(self, entry: LogEntry) -> None:
        """Run the EVM legs of a mixed bundle once nothing else is missing (A48)."""
        super()._try_decide(entry)
        is_last = entry.verdicts.keys() | entry.evm_rollups == entry.access.keys()
        has_deps = any(other.is_undecided for _, other in entry.pending_deps)
        if entry.bundle is None or not (entry.is_undecided and entry.is_deferred and is_last) or has_deps:
            return
        before, executions = self.evm.copy_states(), list[tuple[WrappedTransaction, Execution]]()
        failure = self._run_wrapper(entry.bundle, self.evm.rollups, self._block.time_ms, executions)
        entry.verdicts |= dict([failure]) if failure else dict.fromkeys(entry.evm_rollups, "")
        if failure or self.evm.has_room(before):
            super()._try_decide(entry)
        else:
            self._decide(entry, Status.ABORT, "STATE_FULL")
        for key, state in before.items():
            if entry.status is Status.COMMIT:
                self.evm.record_growth(key, state)
            else:
                self.evm.rollups[key].state = state
        for leg, execution in executions if entry.status is Status.COMMIT else ():
            self.evm.include(self.evm.rollups[leg.rollup], leg.transaction, execution)

    def run(self, entry: LogEntry, rollup: RollupId) -> LegsResult:
        """Run a wrapper on an external Ethereum rollup (A47)."""
        assert entry.bundle is not None
        if not self.genesis.get_rollup(rollup).chain_id:
            return super().run(entry, rollup)
        before = self.get_state(rollup, entry)
        if rollup not in self.external_evms:
            return LegsResult(before, is_complete=True)
        chain = self.load_external_evm(rollup, before)
        if isinstance(rejection := self.run_external_evm(entry.bundle, rollup, chain, entry.block.time_ms), str):
            return LegsResult(before, rejection=rejection)
        return LegsResult(chain.state, is_complete=True, writes=find_writes(before, chain.state))

    def load_external_evm(self, rollup: RollupId, state: State) -> EvmRollup:
        """Return an external EVM rollup with a copy of this state."""
        chain = copy(self.external_evms[rollup])
        chain.load(state)
        return chain

    def run_external_evm(self, bundle: Bundle, rollup: RollupId, chain: EvmRollup, time_ms: int) -> list[Receipt] | str:
        """Run a wrapper, and return the receipts in the blocks that it has sealed or the reason of its NO (A47)."""
        if get_valid_until(bundle) == 0:
            transactions = [each.transaction for each in list_transactions(bundle, self.genesis)]
            return [receipt for each in transactions if (receipt := _run_plain(chain, each, time_ms // 1_000))]
        executions = list[tuple[WrappedTransaction, Execution]]()
        if failure := self._run_wrapper(bundle, {rollup: chain}, time_ms, executions):
            return failure[1]
        receipts = [Receipt(leg.transaction.raw, True, each.gas_used, each.logs) for leg, each in executions]
        chain.included = list(receipts)
        chain.seal(time_ms // 1_000)
        return receipts

    def _run_wrapper(
        self,
        bundle: Bundle,
        chains: Mapping[RollupId, EvmRollup],
        time_ms: int,
        executions: list[tuple[WrappedTransaction, Execution]],
    ) -> tuple[RollupId, str] | None:
        """Run the legs on `chains`, and return the rollup and the reason of the first failure (A36, A47)."""
        legs, local = list_transactions(bundle, self.genesis), {each.chain_id: key for key, each in chains.items()}
        first = next(leg for leg in legs if leg.rollup in chains)
        if time_ms // 1_000 > get_valid_until(bundle):
            return first.rollup, f"OUTSIDE_TIMES@legs[{first.position}].conditions[0]"
        untaken: dict[Digest, tuple[RollupId, str]] = {}
        for leg in legs:
            path = f"legs[{leg.position}]"
            if leg.rollup in chains:
                if code := _check_sender(chains[leg.rollup], leg.transaction):
                    return leg.rollup, f"{code}@{path}"
                executions.append((leg, execution := chains[leg.rollup].run(leg.transaction)))
                events = list(list_events(execution.logs))
                if code := execution.failure or _compare_messages(leg, events):
                    return leg.rollup, f"{code}@{path}"
                untaken = {key: each for key, each in untaken.items() if (key, None) not in events}
            for key, message in leg.messages:
                if message.chain_id in local:
                    untaken[key] = local[message.chain_id], f"UNTAKEN_MESSAGE@{path}"
        return next(iter(untaken.values()), None)


def _check_sender(chain: EvmRollup, leg: Transaction) -> str:
    """Return the code of the first failure that precedes the run of a transaction (A47)."""
    account = chain.get_account(leg.sender)
    failures = {
        "NOT_EOA": not chain.can_send(leg.sender),
        "UNDERPRICED": leg.max_fee < chain.base_fee,
        "NONCE": account.nonce != leg.nonce,
        "INSUFFICIENT": account.balance < leg.gas * leg.max_fee + leg.value,
    }
    return next((code for code, applies in failures.items() if applies), "")


def _compare_messages(leg: WrappedTransaction, events: Sequence[tuple[Digest, bytes | None]]) -> str:
    sent = [event for event in events if event[1] is not None]
    return "" if sent == [(key, message.payload) for key, message in leg.messages] else "MESSAGE_MISMATCH"


def _run_plain(chain: EvmRollup, leg: Transaction, timestamp: int) -> Receipt | None:
    """Seal a block with a plain transaction, unless it is invalid (A47)."""
    if _check_sender(chain, leg):
        return None
    before, execution = dict(chain.state), chain.run(leg)
    receipt = Receipt(leg.raw, not execution.failure, execution.gas_used, execution.logs)
    if find_live_failure([execution.logs], is_complete=True):
        chain.state, receipt = before, Receipt(leg.raw, False, execution.gas_spent)
        chain.credit(leg.sender, 0, nonces=1)
        chain.pay(leg, execution.gas_spent)
    chain.included = [receipt]
    chain.seal(timestamp)
    return receipt
