"""The gas budgets of Ethereum rollups, secured rollups and encrypted bundles (A34, A36, W4, Z8)."""

from __future__ import annotations

from sequencer_spec.execution.evm.rollup import get_gas_parameters
from sequencer_spec.execution.fees import count_bytes, count_work
from sequencer_spec.execution.security.validity import PAYMENT_GAS
from sequencer_spec.execution.state import ChainState, GasDebt
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import RollupId

ENCRYPTED_BUDGET = 0
GAS_PER_WORK = 32_000


def get_budget_parameters(state: ChainState, budget: int) -> Parameters:
    """Return the parameters that give a budget's rate and burst (A34, A36)."""
    if budget == ENCRYPTED_BUDGET:
        return state.parameters
    return get_gas_parameters(state.genesis.get_rollup(budget), state.genesis)


def compute_debt(state: ChainState, budget: int) -> int:
    """Return what the budget lacks at the time of the block (A34)."""
    debt, time_ms = state.gas.get(budget, GasDebt())
    refill = get_budget_parameters(state, budget).evm_gas_per_second * (state.block.time_ms - time_ms) // 1_000
    return max(0, debt - refill)


def get_available_gas(state: ChainState, budget: int) -> int:
    """Return the budget, which is negative if it is overdrawn (A34)."""
    return get_budget_parameters(state, budget).evm_gas_burst - compute_debt(state, budget)


def spend_gas(state: ChainState, budget: int, gas: int) -> None:
    """Take gas from a budget (A34)."""
    state.gas[budget] = GasDebt(compute_debt(state, budget) + gas, state.block.time_ms)


def count_gas(state: ChainState, bundle: Bundle) -> dict[RollupId, int]:
    """Return the gas that the admission of a bundle takes from the budget of each rollup (A36, W4)."""
    gas = {}
    for rollup in bundle.rollups:
        declared = sum(leg.gas for leg in bundle.legs if leg.rollup == rollup)
        if rollup in state.secured:
            gas[rollup] = count_step_gas(state, bundle, rollup, declared)
        elif declared > 0:
            gas[rollup] = declared
    return gas


def count_step_gas(state: ChainState, bundle: Bundle, rollup: RollupId, declared: int) -> int:
    """Return the gas of a bundle on a secured rollup (W4, Z8)."""
    if rollup in state.proven:
        execution = PAYMENT_GAS
    elif declared > 0:
        execution = declared + min(160_000, 5 * max(0, declared - 21_000))
    else:
        execution = GAS_PER_WORK * count_work(bundle)
    return execution + GAS_PER_WORK * (count_bytes(bundle) // 1_024)
