"""Count how much of each asset every rollup holds, for the reference interpreter (A24)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from sequencer.simulation.reference.vm import Exports
from sequencer.types.bundle import Bundle, OutputReference
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.genesis import Genesis
from sequencer.types.primitives import RollupId


class Reserves:
    """The amounts held by each rollup, and those of admitted deliveries that have not committed."""

    def __init__(self, genesis: Genesis) -> None:
        self.held: Counter[tuple[RollupId, str]] = Counter()
        self.in_transit: Counter[str] = Counter()
        for rollup in genesis.rollups:
            for key, value in rollup.state:
                if key.startswith(("balance/", "pool/")):
                    self.held[rollup.id, key.split("/")[1 if key.startswith("balance/") else -1]] += int(value)

    @property
    def entries(self) -> dict[str, int]:
        """The counts under their keys in the system state, where zero stands for an absent key."""
        held = {f"reserve/{rollup}/{asset}": amount for (rollup, asset), amount in self.held.items()}
        return held | {f"in_transit/{asset}": amount for asset, amount in self.in_transit.items()}

    def compute_held_after(self, bundle: Bundle, exports: Mapping[int, Exports]) -> Counter[tuple[RollupId, str]]:
        """Return the reserves after the bundle's burns and mints. A negative one is overdrawn."""
        held = self.held.copy()
        for leg in bundle.legs:
            for operation in leg.operations:
                if operation.name in ("burn", "mint"):
                    asset, *_, amount = operation.arguments
                    if isinstance(amount, OutputReference):
                        amount = exports[amount.leg].get(amount.name, 0)
                    held[leg.rollup, str(asset)] += int(amount) * (1 if operation.name == "mint" else -1)
        return held

    def check_delivery(self, message: CrossRollupMessage) -> str:
        """Return the reason code if the source does not hold the message's amount, or an empty string."""
        return "RESERVE" if message.amount > self.held[message.source, message.asset] else ""

    def depart(self, message: CrossRollupMessage) -> None:
        self.held[message.source, message.asset] -= message.amount
        self.in_transit[message.asset] += message.amount

    def arrive(self, message: CrossRollupMessage) -> None:
        self.in_transit[message.asset] -= message.amount
        self.held[message.destination, message.asset] += message.amount
