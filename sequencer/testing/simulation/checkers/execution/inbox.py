"""Check that the log executes each finalized L1 entry once and in order, and that ether is conserved (B4, B5, B8)."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.inbox import Deposit, EntryKind, ForcedItem, compute_entry_id, decode_entry
from sequencer.protocol.items.inbox_checks import CertifiedRange
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode

_EXCLUSIONS = ("UNFUNDED", "PENDING_FULL", "STATE_FULL", "STATE_UNFUNDED", "DEPOSIT_UNFUNDED")


class InboxChecker(Observer):
    """Compares the log with the finalized inbox of the simulated L1. It never reads the product's inbox keys."""

    def __init__(
        self, history: RunHistory, get_finalized: Callable[[], list[bytes]], check: Callable[[bytes], CheckedItem]
    ) -> None:
        self._history = history
        self._get_finalized = get_finalized
        self._check_item = check
        self._height = self._count = self._deposited = 0
        self.counts: Counter[str] = Counter()

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if block.header.height != self._height + 1 or block.header.height not in self._history.log:
            return
        self._height += 1
        results = iter(block.results[len(block.plaintexts) :])
        for item in map(self._check_item, self._history.get_items(self._height)):
            if next(results).status is Status.COMMIT and isinstance(item, CertifiedRange):
                for entry in item.inbox_range.entries:
                    self._check_entry(entry, next(results))
        if block.decisions and node.replica is not None and node.replica.engine.state.height == self._height:
            self._check_supply(node.replica.engine)

    def _check_entry(self, data: bytes, result: ItemResult) -> None:
        index = self._count
        entry = decode_entry(data)
        self._count += 1
        self._deposited += entry.gwei if isinstance(entry, Deposit) else 0
        self.counts[f"l1_{EntryKind(data[0]).name.lower()}"] += result.status is Status.COMMIT
        if self._get_finalized()[index : index + 1] != [data]:
            self._history.report_shared("B4", self._height, f"entry {index} is not that of the finalized inbox")
        elif not isinstance(entry, ForcedItem):
            if result.item_id != compute_entry_id(index, entry) or result.status is Status.INADMISSIBLE:
                self._history.report_shared("B4", self._height, f"entry {index} was not executed")
        elif isinstance(forced := self._check_item(entry.item), SignedBundle) and forced.bundle.is_encrypted:
            self.counts["l1_forced_encrypted"] += 1
            if result.status is not Status.INADMISSIBLE:
                self._history.report_shared("H4", self._height, f"forced item {index} is encrypted, but was admitted")
        elif isinstance(forced, SignedBundle):
            is_excluded = result.item_id != forced.id or result.reason in _EXCLUSIONS
            if is_excluded or result.fee:
                self._history.report_shared("B8", self._height, f"forced item {index} was charged or excluded")

    def _check_supply(self, engine: ExecutionEngine) -> None:
        """Add up all ether. Reserves stand for the balances of external rollups, and of EVM rollups (I27)."""
        rules = self._history.genesis.item_rules
        opaque = (*rules.executor_sets, *rules.embedded_evm_rollups)
        held = [f"in_transit/{ETHER}", *(f"reserve/{rollup}/{ETHER}" for rollup in opaque)]
        supply = sum(int(engine.state.system.get(key) or 0) for key in held)
        for namespace in (SYSTEM_NAMESPACE, *rules.embedded_rollups):
            entries = engine.state.latest.get_state(namespace).get_entries()
            supply += sum(int(value) for key, value in entries if key.startswith((f"balance/{ETHER}/", "withdrawn/")))
        if supply != self._deposited:
            self._history.report_shared(
                "B5", self._height, f"{supply} gwei exist, but {self._deposited} were deposited"
            )

    def list_obligations(self, entry_count: int) -> Iterator[OwedProgress]:
        """Yield the execution of the inbox's first `entry_count` entries, unless it has happened (B4)."""
        if self._count < entry_count:
            yield OwedProgress("B4", f"the log has only {self._count} of {entry_count} inbox entries", self._height)

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Check that no correct node has stopped signing ranges (B7)."""
        for node in nodes:
            if node.replica is not None and (reason := node.replica.inbox.halt_reason) is not None:
                self._history.report("B7", self._height, node.index, f"stopped signing ranges: {reason}")
