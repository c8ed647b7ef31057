"""Read a devnet's blocks to find when each bundle was ordered, when it was decided, and its outcome.

The two heights differ for a bundle on an external rollup, which waits for that rollup's executors. Scenarios and the
state audit use this log in place of the receipts that a node derives. Bundle ids are 0x-prefixed hex.

Executors are dedicated nodes that run an external rollup in place of the validators. A heartbeat shows that executors
are running again after a missed deadline.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from sequencer.devnet.chaos.cluster import Cluster

SYSTEM_NAMESPACE = 0
"""The namespace that has one leaf for every item of a block."""
HEARTBEAT_KIND = 3
"""The value of `ItemKind.HEARTBEAT`, repeated because the state audit must not import node code."""


@dataclass(frozen=True, slots=True)
class ObservedDecision:
    """A bundle's outcome, COMMIT or ABORT, and the height at which it was decided."""

    height: int
    outcome: str
    reason: str = ""

    @property
    def summary(self) -> str:
        """Either "COMMIT" or the cause and rollup of the abort, such as "TIMEOUT:gamma"."""
        return self.outcome if self.outcome == "COMMIT" else ":".join(self.reason.split(":")[:2])


class DecisionLog:
    """An index of the blocks up to `height`."""

    def __init__(self) -> None:
        self.height = 0
        self.ordered: dict[str, int] = {}
        """The height at which each bundle was admitted."""
        self.rejected: dict[str, str] = {}
        """The first rejection reason of each inadmissible bundle. A later copy may still be admitted."""
        self.decided: dict[str, ObservedDecision] = {}
        self.resolved_heights: dict[str, int] = {}
        """For each rollup, the height up to which its state is final."""
        self.heartbeats: list[int] = []
        """The heights of accepted heartbeats, with which executors end their rollup's suspension (A13)."""

    def add(self, block: dict[str, Any]) -> None:
        """Index the next block, given in its JSON-RPC form."""
        self.height = int(block["height"])
        leaves = [leaf for entry in block["rollups"] if entry["id"] == SYSTEM_NAMESPACE for leaf in entry["leaves"]]
        for leaf, result in zip(leaves, block["results"], strict=True):
            if result["status"] == "inadmissible":
                self.rejected.setdefault(result["id"], result["reason"])
            else:
                self.ordered.setdefault(result["id"], self.height)
            kind = bytes.fromhex(leaf[2:])[1]  # The leaf is a MessagePack array that starts with the item's kind.
            if kind == HEARTBEAT_KIND and result["status"] == "committed":
                self.heartbeats.append(self.height)
        for outcome in block["outcomes"]:
            self.decided.setdefault(outcome["id"], ObservedDecision(self.height, outcome["outcome"], outcome["reason"]))
        for entry in block["rollups"]:
            if entry["resolved_height"] is not None:
                self.resolved_heights[entry["rollup"]] = entry["resolved_height"]

    def catch_up(self, cluster: Cluster, node: str) -> None:
        """Index the blocks that a node has executed since the last call."""
        for block in cluster.get_blocks(node, self.height + 1, cluster.get_height(node) + 1):
            self.add(block)

    def count(self, ids: Iterable[str]) -> dict[str, int]:
        """Count bundles by decision summary. Undecided ones count under their rejection reason or as "pending"."""
        return dict(Counter(map(self._summarize, ids)))

    def get_latencies(self, ids: Iterable[str]) -> list[int]:
        """Return the number of blocks from ordering to decision for decided bundles, in ascending order."""
        return sorted(self.decided[bundle_id].height - self.ordered[bundle_id] for bundle_id in ids)

    def _summarize(self, bundle_id: str) -> str:
        decision = self.decided.get(bundle_id)
        return decision.summary if decision else self.rejected.get(bundle_id, "pending")
