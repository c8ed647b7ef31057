"""A base class for checkers that derive their expectations from the ordered log, without the reference interpreter."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Annotated, NamedTuple

from msgspec import Meta

from sequencer.protocol.codec import decode
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.inbox import Deposit, ListedEntry
from sequencer.protocol.items.inbox_checks import CertifiedRange
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.transfer import DELIVER_KIND, Transfer
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode


class _Delivery(NamedTuple):
    kind: int
    transfer: Transfer
    signatures: Annotated[tuple[bytes, ...], Meta(max_length=0)]


def list_deliveries(block: ExecutedBlock) -> list[Transfer]:
    """Return the transfers whose deliveries a block has appended."""
    items = (item for item in block.appended if item[1] == DELIVER_KIND)
    return [decode(item, _Delivery, "item").transfer for item in items]


class LogObserver(Observer, ABC):
    """Calls `on_block` once for each height, when the first validator has executed it."""

    def __init__(self, history: RunHistory, check: Callable[[bytes], CheckedItem]) -> None:
        self._history = history
        self._check_item = check
        self._height = 0
        self._ordered: dict[Digest, Bundle | Transfer] = {}

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if block.header.height != self._height + 1 or block.header.height not in self._history.log:
            return
        self._height += 1
        items = list(map(self._check_item, (*block.plaintexts, *self._history.get_items(self._height))))
        items += [entry for item in items if isinstance(item, CertifiedRange) for _, entry in item.items]
        for item in (*items, *list_deliveries(block)):
            if isinstance(item, SignedBundle):
                self._ordered[item.id] = item.bundle
            elif isinstance(item, Transfer):
                self._ordered[item.id] = item
            elif isinstance(item, ListedEntry) and isinstance(item.entry, Deposit):
                self._ordered[item.id] = item.entry.to_transfer(item.index)
        self.on_block(block)

    @abstractmethod
    def on_block(self, block: ExecutedBlock) -> None:
        """Check the next block. Its bundles and transfers are already in `_ordered`."""
