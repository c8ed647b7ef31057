"""Prune a node's store, but keep the blocks that executors and watchers still need (A49d, W13).

The needed blocks of a protected rollup can outgrow `storage.retain_bytes`, and that limit prunes those of any other.
The node warns well before either happens.
"""

from collections.abc import Iterator

import trio
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from sequencer.execution.extensions.secured_rollups.retention import compute_watcher_retention_ms
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.primitives import Height
from sequencer.replica.needed_blocks import NeededBlocks
from sequencer.replica.replica import Replica

WARNING_SHARE = 0.5
"""A node warns once the needed blocks of a rollup fill this share of `storage.retain_bytes`."""


class Retention(Collector):
    """Prunes the store, and reports how much space the needed blocks of each external rollup take."""

    def __init__(self, store: NodeStore, replica: Replica, retain_bytes: int) -> None:
        self._store = store
        self._replica = replica
        self._retain_bytes = retain_bytes
        self._sizes: dict[NeededBlocks, int] = {}
        self._oldest_height: Height = 0

    async def maintain(self) -> None:
        """Prune the store once, and measure the needed blocks that remain."""
        state = self._replica.engine.state
        retention_ms = compute_watcher_retention_ms(state.amended_genesis, state.system.get, state.time_ms)
        all_needed = self._replica.config.needed_blocks.list_needed(state)
        await trio.to_thread.run_sync(self._prune_and_measure, retention_ms, all_needed)

    def _prune_and_measure(self, retention_ms: int, all_needed: list[NeededBlocks]) -> None:
        self._store.maintain(
            retention_ms,
            needed_height=min((needed.first_height for needed in all_needed), default=None),
            protected_height=min((needed.first_height for needed in all_needed if needed.is_protected), default=None),
        )
        self._oldest_height, _ = self._store.reader.get_block_heights()
        self._sizes = {needed: self._store.measure_prunable_bytes(needed.first_height) for needed in all_needed}

    def find_warnings(self) -> dict[str, str]:
        """Describe each rollup whose needed blocks pile up, by a code such as `needed_blocks_filling:gamma`."""
        warnings = {}
        for needed, size in self._sizes.items():
            share = size / self._retain_bytes
            if share < WARNING_SHARE:
                continue
            name = needed.rollup
            cause = (
                f"the executors of {name} have certified nothing since height {needed.first_height}, and the blocks "
                f"kept for them take {size / 2**20:,.1f} MiB, or {share:.0%} of storage.retain_bytes"
            )
            if self._oldest_height > needed.first_height + 1:
                warnings[f"needed_blocks_pruned:{name}"] = (
                    f"{cause}; this node lacks those below {self._oldest_height}, so start the executors, and if the "
                    "rollup has changed meanwhile, add a node that has those blocks to their p2p.peers"
                )
            elif needed.is_protected:
                warnings[f"needed_blocks_filling:{name}"] = (
                    f"{cause}; no limit prunes them, so start the executors before the disk is full, or give the "
                    "rollup and its assets up by adding it to storage.abandoned_rollups"
                )
            else:
                warnings[f"needed_blocks_filling:{name}"] = (
                    f"{cause}; start the executors or raise that setting, because this node prunes the blocks beyond "
                    "it, and the rollup is lost once no node has them"
                )
        return warnings

    def collect(self) -> Iterator[Metric]:
        description = "Size of the blocks that pruning keeps because the rollup's executors still need them."
        sizes = GaugeMetricFamily("sequencer_needed_blocks_bytes", description, labels=["rollup"])
        description = "Share of storage.retain_bytes filled by the blocks that the rollup's executors still need."
        shares = GaugeMetricFamily("sequencer_needed_blocks_ratio", description, labels=["rollup"])
        for needed, size in self._sizes.items():
            sizes.add_metric([needed.rollup], size)
            shares.add_metric([needed.rollup], size / self._retain_bytes)
        yield sizes
        yield shares
