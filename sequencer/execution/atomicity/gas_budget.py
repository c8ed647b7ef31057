"""The token bucket that limits the gas which all embedded EVM rollups execute per second of block time (A34).

Consensus does not look into items, so it cannot limit a block's gas. Two keys of the system state hold the bucket:

    gas/debt    the gas spent and not yet refilled, as of `gas/time`
    gas/time    the block time of the last update, in milliseconds
"""

from __future__ import annotations

from collections.abc import Callable

from sequencer.protocol.parameters import Parameters
from sequencer.protocol.state.journal import Journal

DEBT_KEY = "gas/debt"
TIME_KEY = "gas/time"


def get_available_gas(read_amount: Callable[[str], int], time_ms: int, parameters: Parameters) -> int:
    """Return the bucket's level at a block time. An item is admitted while it is positive, and may overdraw it."""
    refill = parameters.evm_gas_per_second * (time_ms - read_amount(TIME_KEY)) // 1_000
    return parameters.evm_gas_burst - max(0, read_amount(DEBT_KEY) - refill)


def spend_gas(system: Journal, gas: int, time_ms: int, parameters: Parameters) -> None:
    """Take the gas that an item spent from the bucket."""
    system.set(DEBT_KEY, parameters.evm_gas_burst - get_available_gas(system.get_amount, time_ms, parameters) + gas)
    system.set(TIME_KEY, time_ms)
