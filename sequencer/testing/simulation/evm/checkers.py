"""Check the atomicity, the ether, the gas budgets and the blocks of the EVM rollups (A32-A34, I27)."""

from collections import Counter

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, EvmBlock, IncludedTransaction
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, SystemTransaction
from sequencer.protocol.ethereum.l1_messages import L1_MESSAGES_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import make_storage_prefix, read_account, read_storage
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction, get_address
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS
from sequencer.protocol.items.extensions.evm_bundle import ENCRYPTED_BUDGET, BudgetId
from sequencer.protocol.items.extensions.inbox import INBOX_COUNT_KEY, WEI_PER_GWEI
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.evm.allocation import BALANCE, CONDITIONAL_KEY, FORCING_KEY, FUNDED_KEYS
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer_spec.generators.evm_programs import HEADER_BYTES, MARKER_BYTES, MARKER_CONTRACT

_Legs = list[tuple[RollupId, IncludedTransaction]]
_FORCING_USER = get_address(FORCING_KEY)
_CONDITIONAL_USER = get_address(CONDITIONAL_KEY)
_MESSAGE_PREFIX = make_storage_prefix(L1_MESSAGES_ADDRESS)


class EvmChecker(Observer):
    """Checks the EVM rollups' atomicity, ether and gas from their sealed blocks, without the reference interpreter."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self._height: Height = 0
        self._time_ms = history.genesis.time_ms
        self._debts: Counter[BudgetId] = Counter()
        """The debt of each gas budget, in thousandths of a gas.

        Refunds and rounding make the real debts at least as large.
        """
        self._burned: Counter[RollupId] = Counter()
        self._markers: list[tuple[bytes, RollupId, bytes, int, bool]] = []
        """The rollup, address and slot of each unchecked marker, and whether it must be set."""
        self._unexplained: set[SystemTransaction] = set()
        """The system transactions of the current height whose legs have not been found."""
        self.last_full_us = 0
        """When a budget was last overdrawn or caused a rejection."""
        self.counts: Counter[str] = Counter(seeds=1)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if block.header.height != self._height + 1:
            return
        self._height += 1
        items: dict[Digest, _Legs] = {}
        for sealed in block.evm_blocks:
            self.counts["blocks_above_minimum_fee"] += sealed.header.base_fee_per_gas > MIN_BASE_FEE
            for included in sealed.transactions:
                if (system := SystemTransaction.parse(included.raw)) is None:
                    max_fee = decode_transaction(included.raw, included.sender).max_fee_per_gas  # B8, H8
                    self._burned[sealed.rollup] += included.gas_used * min(max_fee, sealed.header.base_fee_per_gas)
                    items.setdefault(included.item_id, []).append((sealed.rollup, included))
                else:
                    self._unexplained.add(system)
        self._refill(block.header.time_ms)
        for result in block.results:
            self.counts["conditions_failed"] += "CONDITION" in result.reason
            if result.reason == Reason.GAS_FULL.value:
                self.last_full_us = self._history.now_us
            if result.reason in (Reason.GAS_FULL.value, Reason.UNDERPRICED.value):
                self.counts[f"rejected_{result.reason.lower()}"] += 1
            elif result.status in (Status.COMMIT, Status.ABORT) and (legs := items.pop(result.item_id, None)):
                self._spend(legs, is_decrypted=result.index < len(block.plaintexts))
                self._expect(legs, is_committed=result.status is Status.COMMIT)
        committed = {decision.item_id for decision in block.decisions if decision.status is Status.COMMIT}
        for item_id, legs in items.items():  # The legs of mixed bundles remain, whose gas was taken at admission.
            if item_id not in committed:
                self._history.report_shared("A48", self._height, "a block has a leg whose bundle has not committed")
            self._expect(legs, is_committed=True)
        if self._unexplained:
            self._history.report_shared("A46", self._height, "a system transaction belongs to no committed leg")
            self._unexplained.clear()
        if node.replica is not None and (engine := node.replica.engine).state.height == self._height:
            # One item can overdraw a budget for half a minute, during which mempools give blocks nothing to reject.
            if min(map(engine.state.meters.get_available_gas, engine.state.meters.rules)) <= 0:
                self.last_full_us = self._history.now_us
            if block.decisions:
                self._check_state(engine)

    def _refill(self, time_ms: int) -> None:
        refill = self._history.genesis.parameters.evm_gas_per_second * (time_ms - self._time_ms)
        self._debts = Counter({budget: max(0, debt - refill) for budget, debt in self._debts.items()})
        self._time_ms = time_ms

    def _spend(self, legs: _Legs, is_decrypted: bool) -> None:
        """Check that an item ran only while its budgets were positive. A plaintext's gas was set aside in full (H6)."""
        spent = [(ENCRYPTED_BUDGET if is_decrypted else rollup, included.gas_used) for rollup, included in legs]
        is_forced = legs[0][1].sender == _FORCING_USER  # A forced item may overdraw its budget (B8).
        self.counts["forced"] += is_forced
        for budget, _ in spent:
            if not is_forced and self._debts[budget] >= 1_000 * self._history.genesis.parameters.evm_gas_burst:
                self._history.report_shared("A34", self._height, f"an item ran although budget {budget} was spent")
        for budget, gas in spent:
            self._debts[budget] += 1_000 * gas
        self.counts["decrypted"] += is_decrypted

    def _expect(self, legs: _Legs, is_committed: bool) -> None:
        if any(included.is_success != is_committed for _, included in legs):
            detail = f"the status of a leg of bundle {legs[0][1].item_id.hex()[:8]} differs from its outcome"
            self._history.report_shared("A32", self._height, detail)
        for rollup, included in legs:
            leg = decode_transaction(included.raw, included.sender)
            self.counts["delegations"] += bool(leg.authorizations)
            if leg.to == CALLS_ADDRESS:
                self._expect_call(included.item_id, leg, is_committed)
            elif leg.data and leg.to not in (MAILBOX_ADDRESS, VAULT_ADDRESS):
                self._markers.append(
                    (included.item_id, rollup, leg.to, int.from_bytes(leg.data[:MARKER_BYTES]), is_committed)
                )
        self.counts["conditions_held"] += is_committed and legs[0][1].sender == _CONDITIONAL_USER
        kind = "bundles" if len(legs) > 1 else "transactions"
        self.counts[f"{kind}_{'committed' if is_committed else 'aborted'}"] += 1

    def _expect_call(self, item_id: bytes, leg: Transaction, is_committed: bool) -> None:
        chain_id = int.from_bytes(leg.data[:32])
        marker = int.from_bytes(leg.data[HEADER_BYTES:][:MARKER_BYTES])
        rollup = self._history.genesis.item_rules.embedded_evm_by_chain_id[chain_id]
        self._markers.append((item_id, rollup, MARKER_CONTRACT, marker, is_committed))
        self.counts[f"calls_{'committed' if is_committed else 'aborted'}"] += 1
        if is_committed:
            if (system := SystemTransaction(chain_id, leg.chain_id or 0, leg.hash)) not in self._unexplained:
                self._history.report_shared("A46", self._height, "a committed call lacks its system transaction")
            self._unexplained.discard(system)

    def _check_state(self, engine: ExecutionEngine) -> None:
        markers = self._markers
        self._markers = []
        for item_id, rollup, address, slot, is_committed in markers:
            if bool(read_storage(engine.state.latest.get_state(rollup), address, slot)) != is_committed:
                problem = "committed, but lacks" if is_committed else "aborted, but has left"
                name = engine.state.amended_genesis.get_rollup(rollup).name
                detail = f"bundle {item_id.hex()[:8]} {problem} its writes on {name}"
                self._history.report_shared("A32", self._height, detail)
        supply = (len(FUNDED_KEYS) + (self._history.genesis.l1 is not None)) * BALANCE
        if self._history.genesis.l1 is not None and not engine.state.system.get(INBOX_COUNT_KEY):
            supply = 0  # An idle rollup can seal a block before the first deposits arrive.
        for rollup, burned in self._burned.items():
            state = engine.state.latest.get_state(rollup)
            addresses = (bytes.fromhex(key[2:]) for key, _ in state.get_entries() if key.startswith("a/"))
            # Each L1 message brings one gwei (B11), and no simulated contract consumes it.
            messages = sum(key.startswith(_MESSAGE_PREFIX) for key, _ in state.get_entries())
            self.counts["l1_messages"] = max(self.counts["l1_messages"], messages)
            balances = sum(read_account(state, address).balance for address in addresses)
            surplus = balances + burned - supply - messages * WEI_PER_GWEI
            if surplus:
                self._history.report_shared("I27", self._height, f"rollup {rollup} has {surplus} wei too many")


class EvmBlockChecker(Observer):
    """Checks that all nodes seal the blocks of the reference interpreter, which must have applied the height first."""

    def __init__(self, history: RunHistory, reference: ReferenceInterpreter) -> None:
        self._history = history
        self._reference = reference
        self._sealed: dict[Height, tuple[EvmBlock, ...]] = {}

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        height = block.header.height
        if height not in self._sealed and height == self._reference.height:
            expected = {rollup: sealed.header.hash for rollup, sealed in self._reference.sealed.items()}
            if {sealed.rollup: sealed.header.hash for sealed in block.evm_blocks} != expected:
                self._history.report_shared("A33", height, "EVM block hashes differ from the reference interpreter's")
        if self._sealed.setdefault(height, block.evm_blocks) != block.evm_blocks:
            self._history.report("A33", height, node.index, "EVM blocks differ from another node's")
