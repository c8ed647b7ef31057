"""Limit the gas that a gateway declares, so that it does not raise the price that it pays (A39d, A54).

The gateway reads the rollup's gas meter, which counts the gas of all gateways and payers, and fills only a part of the
excess that the price tolerates. Anybody can keep that part full, so the gateway also has a small rate of its own.
The mempool cannot do this, because it releases gas at the rate of the budget, which is twice the target.
This module performs no I/O.
"""

from random import Random

from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.pricing import MIN_PRICE, PriceRule

TOLERANCE_DIVISOR = 2
"""A gateway fills this part of the tolerance. The rest is for what others send before they see its wrappers."""
MIN_EXCESS_LIMIT = MAX_WRAPPER_GAS + 1_000_000
"""The largest transaction must fit beside some small ones. Every rollup's price tolerates this much."""
OWN_RATE_DIVISOR = 8
"""A gateway may declare this part of the target whatever others do, divided by the multiple of the lowest price.

The division bounds its surcharges per second, and keeps any number of gateways from raising the price without end.
"""
MAX_BACKOFF_MS = 60_000
"""After a raised price, a gateway has only its own rate for a random time up to this.

Busy gateways would otherwise keep filling the same room at the same moment.
"""


class GasAllowance:
    """Tells one gateway how much gas its next plain wrapper may declare."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._backoff_end_ms = 0
        self._saved_gas = 0
        """What the gateway has left unused of its own rate."""
        self._time_ms = 0

    def refresh(self, rule: PriceRule, *, excess: int, undecided_gas: int, time_ms: int) -> int:
        """Advance to a block's time and excess, and return the allowance beside the gateway's undecided wrappers."""
        price = rule.compute_price(excess)
        if price > MIN_PRICE:
            self._backoff_end_ms = time_ms + self._rng.randrange(MAX_BACKOFF_MS)
        own_rate = rule.target * MIN_PRICE // (OWN_RATE_DIVISOR * price)
        self._saved_gas = min(MAX_WRAPPER_GAS, self._saved_gas + own_rate * (time_ms - self._time_ms) // 1_000)
        self._time_ms = time_ms
        room = max(rule.tolerance // TOLERANCE_DIVISOR, MIN_EXCESS_LIMIT) - undecided_gas
        shared_gas = room - excess if time_ms >= self._backoff_end_ms else 0
        return min(max(shared_gas, self._saved_gas), room, MAX_WRAPPER_GAS)

    def spend(self, gas: int) -> None:
        """Record that the gateway has sent a wrapper that takes this much gas."""
        self._saved_gas = max(0, self._saved_gas - gas)
