"""A bounded cache of why recent bundles aborted or waited, for RPC receipts and traces.

Explanations are local to the node. They are not hashed and do not survive a restart.

An item (log entry) is unresolved until it and the earlier items that it conflicts with have committed or aborted.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple, TypeVar

from sequencer.execution.atomicity.decisions import DecidedItem
from sequencer.execution.vm.interface import LegFailure
from sequencer.types.primitives import Digest, RollupId

MAX_EXPLANATIONS = 4_096
"""The capacity of each table. The oldest bundle is evicted first."""

_T = TypeVar("_T")


class AncestorWait(NamedTuple):
    """An earlier unresolved item that a bundle had to wait for because their keys on `rollup` conflict (A9)."""

    rollup: RollupId
    item_id: Digest


class ExplanationTable:
    """The failures and waits of recently decided bundles, by bundle id."""

    def __init__(self) -> None:
        self._failures: OrderedDict[Digest, tuple[LegFailure, ...]] = OrderedDict()
        self._waits: OrderedDict[Digest, tuple[AncestorWait, ...]] = OrderedDict()

    def add(self, decided: DecidedItem) -> None:
        """Store an item's failures and waits, if it has any."""
        if decided.failures or decided.waits:
            item_id = decided.decision.item_id
            _store(self._failures, item_id, decided.failures)
            _store(self._waits, item_id, tuple([AncestorWait(*wait) for wait in decided.waits]))

    def get_waits(self, bundle_id: Digest) -> tuple[AncestorWait, ...]:
        """Return the items that the bundle waited for, or an empty tuple if none are stored."""
        return self._waits.get(bundle_id, ())

    def get(self, bundle_id: Digest) -> tuple[LegFailure, ...]:
        """Return the bundle's failures sorted by rollup, or an empty tuple if none are stored."""
        return self._failures.get(bundle_id, ())


def _store(table: OrderedDict[Digest, tuple[_T, ...]], item_id: Digest, values: tuple[_T, ...]) -> None:
    if values:
        table[item_id] = values
    if len(table) > MAX_EXPLANATIONS:
        table.popitem(last=False)
