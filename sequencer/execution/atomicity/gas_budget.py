"""The token buckets that limit the gas which is executed per second of block time (A34).

Consensus does not look into items, so it cannot limit a block's gas. Each embedded EVM rollup has its own budget.
Encrypted bundles hide their rollups, so they share one more. Two keys of the system state hold each budget:

    gas/<budget>/debt    the gas spent and not yet refilled, as of the time below
    gas/<budget>/time    the block time of the last update, in milliseconds
"""

from __future__ import annotations

from collections.abc import Callable

from sequencer.protocol.items.evm_bundle import BudgetId
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.state.journal import Journal


def get_available_gas(read_amount: Callable[[str], int], budget: BudgetId, time_ms: int, parameters: Parameters) -> int:
    """Return a bucket's level at a block time. An item is admitted while it is positive, and may overdraw it."""
    refill = parameters.evm_gas_per_second * (time_ms - read_amount(f"gas/{budget}/time")) // 1_000
    return parameters.evm_gas_burst - max(0, read_amount(f"gas/{budget}/debt") - refill)


def spend_gas(system: Journal, budget: BudgetId, gas: int, time_ms: int, parameters: Parameters) -> None:
    """Take the gas that a leg spent from a bucket."""
    available = get_available_gas(system.get_amount, budget, time_ms, parameters)
    system.set(f"gas/{budget}/debt", parameters.evm_gas_burst - available + gas)
    system.set(f"gas/{budget}/time", time_ms)
