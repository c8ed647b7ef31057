"""Keep the Merkle trees of the blocks for which clients have most recently asked for receipts."""

import threading

from cachetools import LRUCache

from sequencer.execution.block_trees import BlockTrees
from sequencer.node.limits import get_limit
from sequencer.node.runtime.recent_blocks import MAX_LEAVES
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock

OVERHEAD_LEAVES = 8
"""The number of leaves that take as much memory as the trees of an empty block."""


class TreeCache:
    """Holds trees with `MAX_LEAVES` leaves of under 1 kB each, or those of one larger block. Threads may share it."""

    def __init__(self) -> None:
        self._max_leaves = get_limit("recent_leaves", MAX_LEAVES)
        self._trees: LRUCache[Digest, BlockTrees] = LRUCache(self._max_leaves, self._measure)
        self._lock = threading.Lock()

    def __contains__(self, block: ExecutedBlock) -> bool:
        with self._lock:
            return block.commitment.digest in self._trees

    def get(self, block: ExecutedBlock) -> BlockTrees:
        """Return a block's trees, and hash them first unless they are in the cache."""
        with self._lock:
            trees = self._trees.get(block.commitment.digest)
        if trees is None:
            trees = BlockTrees(block)
            with self._lock:
                self._trees[block.commitment.digest] = trees
        return trees

    def _measure(self, trees: BlockTrees) -> int:
        return min(OVERHEAD_LEAVES + trees.leaf_count, self._max_leaves)
