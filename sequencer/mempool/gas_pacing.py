"""Release Ethereum transactions no faster than the gas budget admits them (A34, O10).

A transaction that is ordered while the budget is spent has no effect and counts as spam against its lane (L9).
"""

from __future__ import annotations


class GasPacer:
    """Limits the gas of a node's backlog to its share of the budget that was left after the latest block."""

    def __init__(self, committee_size: int) -> None:
        self._committee_size = committee_size
        self.in_flight = 0
        """The sum of the gas limits in the backlog."""

    def admits(self, available_gas: int) -> bool:
        """Return whether another transaction may enter the backlog. It may exceed the share, so large ones fit too."""
        return self.in_flight * self._committee_size < available_gas
