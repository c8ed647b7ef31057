"""Check that the certificates which a correct validator relays do not keep its own lane throttled (L9, A14q).

Only redundant items count here. A hostile client can also make a lane's transactions inadmissible, which the validator
cannot foresee.
"""

from collections import Counter, deque
from typing import TYPE_CHECKING

from sequencer.ordering.lanes.spam import DUPLICATES_PER_RELAYED, SPAM_DIVISOR, WINDOW_BLOCKS, ItemClass
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.primitives import Height, ValidatorIndex
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.leader_relay import MIN_EARLY_CERTIFICATES
from sequencer.replica.pipeline import classify_items
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

MAX_THROTTLED_BLOCKS = WINDOW_BLOCKS // 2
"""A shorter spell can occur when the items that have earned a lane its allowance leave the window before its copies."""


class ThrottleChecker(Observer):
    """Follows the spam window of the log, and reports a correct lane that its redundant items keep throttled."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self._height: Height = history.genesis.header.height
        self._executed: dict[Height, ExecutedBlock] = {}
        """The results of the blocks above that height, whose batches no node has stored yet."""
        self._window: deque[Counter[tuple[ValidatorIndex, ItemClass]]] = deque(maxlen=WINDOW_BLOCKS)
        self._throttled_blocks: Counter[ValidatorIndex] = Counter()

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if block.header.height > self._height:
            self._executed.setdefault(block.header.height, block)
        while self._height + 1 in self._executed and (stored := self._history.log.get(self._height + 1)):
            self._height += 1
            executed = self._executed.pop(self._height)
            if stored.header != executed.header:
                continue  # Another checker reports the fork.
            sizes = [(batch.header.lane, len(decode_payload(batch.payload))) for batch in stored.batches]
            for lane in self.add_block(Counter(classify_items(sizes, executed))):
                detail = f"its own certificates have kept its lane throttled for {MAX_THROTTLED_BLOCKS} blocks"
                owner = self._history.epochs[stored.header.epoch].nodes[lane]
                self._history.report("A14q", self._height, owner, detail)
            if stored.header.is_closing:
                self._window.clear()
                self._throttled_blocks.clear()

    def add_block(self, items: Counter[tuple[ValidatorIndex, ItemClass]]) -> list[ValidatorIndex]:
        """Count a block's items by lane and class, and return the lanes that have now been throttled for too long."""
        self._window.append(items)
        counts: Counter[tuple[ValidatorIndex, ItemClass]] = Counter()
        for block in filter(None, self._window):
            counts.update(block)
        effective = sum(count for (_, item_class), count in counts.items() if item_class is ItemClass.RELAYED)
        throttled = []
        for lane in sorted({lane for lane, _ in counts}):
            excess = counts[lane, ItemClass.DUPLICATE] - DUPLICATES_PER_RELAYED * effective
            total = sum(counts[lane, item_class] for item_class in ItemClass)
            if excess > MIN_EARLY_CERTIFICATES and SPAM_DIVISOR * excess > total:
                throttled.append(lane)
        self._throttled_blocks = Counter({lane: self._throttled_blocks[lane] + 1 for lane in throttled})
        return [lane for lane in throttled if self._throttled_blocks[lane] == MAX_THROTTLED_BLOCKS]
