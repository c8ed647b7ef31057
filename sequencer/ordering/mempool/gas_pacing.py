"""Release Ethereum transactions no faster than the gas budget admits them (A34, O10).

A transaction that is ordered while the budget is spent has no effect and counts as spam against its lane (L9). The gas
that a transaction needs is unknown until it runs, and its gas limit is a poor estimate because unused gas is free. The
pacer therefore scales the limits by the fraction that recent transactions really used. Both amounts exclude the
intrinsic gas, which every transaction spends. The declared gas of an encrypted bundle counts in full, because a block
sets all of it aside (H6). Declaring gas costs nothing, so encrypted and plain transactions can each take at most half
of the share away from the other kind (O11).
"""

from __future__ import annotations

from collections.abc import Iterable

from sequencer.protocol.items.evm_bundle import EvmBundle
from sequencer.protocol.items.item import ClientItem

PRIOR_GAS = 1_000_000
"""Counts as declared and used, so that the estimate equals the gas limit until much gas has been left unused."""
SAFETY_FACTOR = 2
"""Allows for refunds and for variation between transactions."""
MEMORY_BLOCKS = 8
"""Each block reduces the weight of earlier ones by the inverse of this number."""


class GasPacer:
    """Limits the expected gas of a node's backlog to its share of the budget that was left after the latest block."""

    def __init__(self, committee_size: int) -> None:
        self.committee_size = committee_size
        self._backlog_encrypted = 0
        self._backlog_intrinsic = 0
        self._backlog_declared = 0
        self._recently_declared = 0
        self._recently_used = 0

    def add_backlog(self, bundle: ClientItem, count: int) -> None:
        """Record that a bundle has entered the backlog (`count` is 1) or left it (-1)."""
        if isinstance(bundle, EvmBundle):
            self._backlog_intrinsic += count * bundle.intrinsic_gas
            self._backlog_declared += count * (bundle.gas - bundle.intrinsic_gas)
        else:
            self._backlog_encrypted += count * bundle.gas

    def on_executed(self, usage: Iterable[tuple[ClientItem, int]], available_gas: int) -> None:
        """Learn from the gas that the backlog's bundles used in a block. A spent budget discards what was learned."""
        if available_gas <= 0:
            self._recently_declared = self._recently_used = 0
            return
        self._recently_declared = self._recently_declared * (MEMORY_BLOCKS - 1) // MEMORY_BLOCKS
        self._recently_used = self._recently_used * (MEMORY_BLOCKS - 1) // MEMORY_BLOCKS
        for bundle, gas_used in usage:
            if isinstance(bundle, EvmBundle):
                self._recently_declared += bundle.gas - bundle.intrinsic_gas
                self._recently_used += max(0, gas_used - bundle.intrinsic_gas)

    def admits(self, available_gas: int, is_encrypted: bool = False) -> bool:
        """Return whether another transaction may enter the backlog. It may exceed the share, so large ones fit too."""
        declared = PRIOR_GAS + self._recently_declared
        used = min(declared, PRIOR_GAS + SAFETY_FACTOR * self._recently_used)
        plain = self._backlog_intrinsic + self._backlog_declared * used // declared
        own, other = (self._backlog_encrypted, plain) if is_encrypted else (plain, self._backlog_encrypted)
        return own * self.committee_size + min(other * self.committee_size, available_gas // 2) < available_gas
