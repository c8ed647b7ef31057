"""The price of each shared resource (A54), and the gas budgets (A34)."""

from __future__ import annotations

from sequencer_spec.evm_blocks import fake_exponential
from sequencer_spec.execution.evm.rollup import get_gas_parameters
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.state import ChainState, Meter
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import RollupId

MIN_PRICE = 10**9


def get_budget_parameters(state: ChainState, namespace: RollupId) -> Parameters:
    """Return the parameters that give a budget's rate and burst (A34, A36)."""
    if namespace == SYSTEM:
        return state.parameters
    return get_gas_parameters(state.genesis.get_rollup(namespace), state.genesis)


def get_priced_quota(state: ChainState, namespace: RollupId) -> int:
    """Return a namespace's quota, but at least the smallest one that the genesis has in its call group (A54)."""
    group = 0 if namespace == SYSTEM else state.genesis.get_rollup(namespace).call_group
    members = [rollup for rollup in state.genesis.rollups if group and rollup.call_group == group]
    quotas = [member.state_quota for member in members if member.id not in state.directory.requests]
    return max(state.quotas.limits[namespace], min(quotas, default=0))


def get_constants(state: ChainState, namespace: RollupId, resource: str) -> tuple[int, int, int]:
    """Return a meter's target per second, tolerance and adjustment (A54)."""
    if resource == "gas":
        parameters = get_budget_parameters(state, namespace)
        target = (parameters.evm_gas_per_second + 1) // 2
        return target, parameters.evm_gas_burst + target, max(16 * target, 3 * parameters.evm_gas_burst)
    if resource == "state":
        quota = get_priced_quota(state, namespace)
        return max(128, quota // 7_776_000), max(quota // 16, min(2**20, quota // 2)), 2**19
    if resource == "keys":
        return 250, 16_000, 16_000
    if resource == "decryptions":
        return 16, 2_048, 256
    slots = 500 * state.parameters.max_pending_items_per_rollup
    target = {"slots": slots, "uploads": 2**18}[resource]
    return target, 16 * target, 16 * target


def read_meter(state: ChainState, namespace: RollupId, resource: str) -> Meter:
    """Return a meter as it is at the time of the block (A34, A54)."""
    time_ms, excess, debt = state.meters.get((namespace, resource), Meter())
    age_ms, target = state.block.time_ms - time_ms, get_constants(state, namespace, resource)[0]
    refill = get_budget_parameters(state, namespace).evm_gas_per_second * age_ms // 1_000
    return Meter(state.block.time_ms, max(0, excess - target * age_ms // 1_000), max(0, debt - refill))


def count_use(state: ChainState, namespace: RollupId, resource: str, amount: int, is_forced: bool = False) -> None:
    """Add a use to a meter. A forced item changes only the debt of gas (A34, A54)."""
    if resource == "uploads":
        amount = state.window_clock.count_upload(amount, get_price(state, namespace, resource))
    if amount == 0 or (is_forced and resource != "gas"):
        return
    time_ms, excess, debt = read_meter(state, namespace, resource)
    _, tolerance, adjustment = get_constants(state, namespace, resource)
    excess = max(0, excess + (0 if is_forced else amount))
    excess = min(excess, tolerance + state.parameters.max_price_exponent * adjustment)
    state.meters[namespace, resource] = Meter(time_ms, excess, debt + amount if resource == "gas" else 0)


def count_duration(state: ChainState, namespace: RollupId, resource: str, count: int, duration_ms: int) -> None:
    """Add a use that lasted until now, but at most since the meter's time (A54)."""
    age_ms = state.block.time_ms - state.meters.get((namespace, resource), Meter()).time_ms
    count_use(state, namespace, resource, count * min(duration_ms, age_ms))


def reset_prices(state: ChainState) -> None:
    """Lower each stored excess to its tolerance, in the first block after an upgrade (A54)."""
    for (namespace, resource), meter in state.meters.items():
        _, tolerance, _ = get_constants(state, namespace, resource)
        state.meters[namespace, resource] = meter._replace(excess=min(meter.excess, tolerance))


def compute_gas_excess(state: ChainState, namespace: RollupId) -> int:
    """Return the effective excess of gas, which covers the states that the gas can grow (A54)."""
    _, tolerance, adjustment = get_constants(state, namespace, "gas")
    writable = [SYSTEM] if namespace == SYSTEM else []
    if own := state.evms.get(namespace):
        writable = [rollup for rollup, evm in state.evms.items() if evm is own or evm.chain_id in own.call_group]
    excess = read_meter(state, namespace, "gas").excess
    for each in writable:
        priced = read_meter(state, each, "state").excess - get_constants(state, each, "state")[1]
        excess = max(excess, tolerance + priced * adjustment // 2**19)
    return excess if excess > tolerance else 0


def get_price(state: ChainState, namespace: RollupId, resource: str) -> int:
    """Return a price in billionths of the lowest fee (A54)."""
    _, tolerance, adjustment = get_constants(state, namespace, resource)
    is_gas = resource == "gas"
    excess = compute_gas_excess(state, namespace) if is_gas else read_meter(state, namespace, resource).excess
    priced = min(max(0, excess - tolerance), state.parameters.max_price_exponent * adjustment)
    return fake_exponential(MIN_PRICE, priced, adjustment)


def get_available_gas(state: ChainState, namespace: RollupId) -> int:
    """Return the budget, which is negative if it is overdrawn (A34)."""
    return get_budget_parameters(state, namespace).evm_gas_burst - read_meter(state, namespace, "gas").debt
