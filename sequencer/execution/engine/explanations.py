"""A bounded cache of why recent bundles aborted or waited, for RPC receipts and traces.

Explanations are local to the node. They are not hashed and do not survive a restart.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Generic, NamedTuple, TypeVar

from sequencer.execution.atomicity.decisions import DecidedItem
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.vm.interface import LegFailure

MAX_EXPLANATIONS = 4_096
"""The number of failures, of waits and of late rollups that are stored. Each has at most about 1 KB."""

_T = TypeVar("_T")


class AncestorWait(NamedTuple):
    """An earlier unresolved item that a bundle had to wait for because their keys on `rollup` conflict (A9b)."""

    rollup: RollupId
    item_id: Digest


class ExplanationTable:
    """The failures, waits and late rollups of recently decided bundles, by bundle id."""

    def __init__(self) -> None:
        self._failures = _RecentRecords[LegFailure]()
        self._waits = _RecentRecords[AncestorWait]()
        self._late_rollups = _RecentRecords[RollupId]()

    def add(self, decided: DecidedItem) -> None:
        """Store an item's explanation. After `evm_revert`, its failures and waits replace the earlier ones."""
        item_id = decided.decision.item_id
        if decided.failures or decided.waits or item_id in self._failures.by_id:
            self._failures.add(item_id, decided.failures)
            self._waits.add(item_id, tuple([AncestorWait(*wait) for wait in decided.waits]))
        if decided.late_rollups:
            self._late_rollups.add(item_id, decided.late_rollups)

    def get_late_rollups(self, bundle_id: Digest) -> tuple[RollupId, ...]:
        """Return the rollups that the bundle's timeout has suspended, or an empty tuple if none are stored."""
        return self._late_rollups.by_id.get(bundle_id, ())

    def get_waits(self, bundle_id: Digest) -> tuple[AncestorWait, ...]:
        """Return the items that the bundle waited for, or an empty tuple if none are stored."""
        return self._waits.by_id.get(bundle_id, ())

    def get(self, bundle_id: Digest) -> tuple[LegFailure, ...]:
        """Return the bundle's failures sorted by rollup, or an empty tuple if none are stored."""
        return self._failures.by_id.get(bundle_id, ())


class _RecentRecords(Generic[_T]):
    """At most `MAX_EXPLANATIONS` records in total. The oldest bundle's records are evicted first."""

    def __init__(self) -> None:
        self.by_id: OrderedDict[Digest, tuple[_T, ...]] = OrderedDict()
        self._count = 0

    def add(self, item_id: Digest, records: tuple[_T, ...]) -> None:
        self._count -= len(self.by_id.pop(item_id, ()))
        if records:
            self.by_id[item_id] = records
            self._count += len(records)
        while self._count > MAX_EXPLANATIONS:
            self._count -= len(self.by_id.popitem(last=False)[1])
