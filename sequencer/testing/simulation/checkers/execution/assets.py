"""Check that assets are conserved and that no rollup gives up more than it holds (A20, I17)."""

from collections import Counter
from collections.abc import Callable

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.items.assets import sum_assets
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.allocation import GenesisAllocation
from sequencer.testing.simulation.checkers.execution.log import LogObserver
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.workload import ASSETS


class AssetChecker(LogObserver):
    """Checks the conservation of assets with its own ledger of committed burns, mints and transfers.

    It never reads the product's reserves.
    """

    def __init__(
        self, history: RunHistory, allocation: GenesisAllocation, check: Callable[[bytes], CheckedItem]
    ) -> None:
        super().__init__(history, check)
        self._conserved = [rollup.id for rollup in allocation.rollups]
        self._held = Counter[tuple[RollupId, str]]()
        for rollup in (
            rollup for rollup in history.genesis.rollups if rollup.is_secured or rollup.id in self._conserved
        ):
            self._held.update({(rollup.id, asset): total for asset, total in sum_assets(rollup.state).items()})
        self._undelivered: Counter[tuple[RollupId, str]] = Counter()
        """The part of `_held` that has been sent but not yet delivered."""

    def on_block(self, block: ExecutedBlock) -> None:
        for decision in block.decisions:
            item = self._ordered.get(decision.item_id) if decision.status is Status.COMMIT else None
            if isinstance(item, Transfer):
                if not item.is_deposit:
                    self._held[item.source, item.asset] -= item.amount
                    self._undelivered[item.source, item.asset] -= item.amount
                self._held[item.destination, item.asset] += item.amount
            elif isinstance(item, Bundle):
                for leg in item.legs:
                    self._apply_leg(leg)
            if min(self._held.values()) < 0:
                (rollup, asset), amount = self._held.most_common()[-1]
                detail = f"bundle {decision.item_id.hex()[:8]} overdrew the {asset} of rollup {rollup} by {-amount}"
                self._history.report_shared("I17", self._height, detail)
                return

    def _apply_leg(self, leg: Leg) -> None:
        for operation in leg.operations:
            match operation.name, operation.arguments:
                case "burn", (str(asset), int(amount)):
                    self._held[leg.rollup, asset] -= amount
                case "mint", (str(asset), _, int(amount)):
                    self._held[leg.rollup, asset] += amount
                case "send", (_, str(asset), _, int(amount)):
                    self._undelivered[leg.rollup, asset] += amount
                case _:
                    pass

    def check_balances(self, engine: ExecutionEngine) -> None:
        """Compare the ledger with the balances and pools of an engine that has executed the latest block."""
        for rollup in (rollup for rollup in self._conserved if rollup in engine.state.latest.local_rollups):
            entries = engine.state.latest.get_state(rollup).get_entries()
            for asset in ASSETS:
                total = self._held[rollup, asset] - self._undelivered[rollup, asset]
                if (actual := sum(int(value) for key, value in entries if _holds(key, asset))) != total:
                    name = engine.state.amended_genesis.get_rollup(rollup).name
                    detail = f"the supply of {asset} on {name} should be {total}, but is {actual}"
                    self._history.report_shared("A20", engine.state.height, detail)


def _holds(key: str, asset: str) -> bool:
    return key.startswith(f"balance/{asset}/") or (key.startswith("pool/") and key.endswith(f"/{asset}"))
