"""Prune a node's store, but keep the blocks that executors and watchers still need (A49d, W13).

Only its executors have the state of an external rollup. If they all stop, they need every later block to continue, and
the rollup is lost once no node has those blocks. The *needed blocks* of a rollup are those from its last certified
roots on. Only `storage.retain_bytes` prunes them, and the node warns well before that happens.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import trio
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from sequencer.execution.extensions.secured_rollups.retention import compute_watcher_retention_ms
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.primitives import Height
from sequencer.replica.replica import Replica

WARNING_SHARE = 0.5
"""A node warns once the needed blocks of a rollup fill this share of `storage.retain_bytes`."""


class _NeededBlocks(NamedTuple):
    """Where the needed blocks of one rollup start, and the share of `storage.retain_bytes` that they fill."""

    first_height: Height
    share: float


class Retention(Collector):
    """Prunes the store, and reports how close each external rollup is to losing its needed blocks."""

    def __init__(self, store: NodeStore, replica: Replica) -> None:
        self._store = store
        self._replica = replica
        self._needed: dict[str, _NeededBlocks] = {}
        self._oldest_height: Height = 0

    async def maintain(self) -> None:
        """Prune the store once, and measure the needed blocks that remain."""
        engine = self._replica.engine
        genesis = engine.state.amended_genesis
        retention_ms = compute_watcher_retention_ms(genesis, engine.state.system.get, engine.state.time_ms)
        # A rollup that awaits its first roots has not changed, so its executors can start from any snapshot (A53).
        certified = {
            rollup: engine.state.system.get_certified_height(rollup)
            for rollup in genesis.item_rules.external_rollups
            if not engine.state.system.awaits_first_roots(rollup)
        }
        first_heights = {genesis.get_rollup(rollup).name: height for rollup, height in certified.items()}
        needed_height = min(certified.values(), default=None)
        await trio.to_thread.run_sync(self._prune_and_measure, retention_ms, needed_height, first_heights)

    def _prune_and_measure(
        self, retention_ms: int, needed_height: Height | None, first_heights: dict[str, Height]
    ) -> None:
        self._store.maintain(retention_ms, needed_height)
        self._oldest_height, _ = self._store.reader.get_block_heights()
        self._needed = {
            name: _NeededBlocks(height, self._store.measure_retained_share(height))
            for name, height in first_heights.items()
        }

    def find_warnings(self) -> dict[str, str]:
        """Describe each rollup whose needed blocks are at risk, by a code such as `needed_blocks_filling:gamma`."""
        warnings = {}
        for name, needed in self._needed.items():
            if needed.share < WARNING_SHARE:
                continue
            cause = f"the executors of {name} have certified nothing since height {needed.first_height}"
            if self._oldest_height > needed.first_height + 1:
                warnings[f"needed_blocks_pruned:{name}"] = (
                    f"{cause}, and this node has no blocks below {self._oldest_height}; start the executors, and if "
                    "the rollup has changed meanwhile, add a node that has those blocks to their p2p.peers"
                )
            else:
                warnings[f"needed_blocks_filling:{name}"] = (
                    f"{cause}, and the blocks that they need fill {needed.share:.0%} of storage.retain_bytes; start "
                    "the executors or raise that setting, because the rollup can be lost once those blocks are pruned"
                )
        return warnings

    def collect(self) -> Iterator[Metric]:
        description = "Share of storage.retain_bytes filled by the blocks that the rollup's executors still need."
        family = GaugeMetricFamily("sequencer_needed_blocks_ratio", description, labels=["rollup"])
        for name, needed in self._needed.items():
            family.add_metric([name], needed.share)
        yield family
