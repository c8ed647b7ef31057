"""What a bundle reserves, and what raised prices add to its fees (A34, A36, A54, W4, Z8)."""

from __future__ import annotations

from collections.abc import Sequence
from fractions import Fraction
from math import floor
from typing import TypeAlias

from sequencer_spec.execution.fees import DELIVERY_BYTES, NONCE_KEY_BYTES, count_bytes, count_work
from sequencer_spec.execution.meters import MIN_PRICE, get_available_gas, get_budget_parameters, get_price
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.security.validity import PAYMENT_GAS
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.transfers import count_sends
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.encryption import get_declared_gas
from sequencer_spec.types.primitives import RollupId

GAS_PER_WORK = 32_000


Use: TypeAlias = tuple[RollupId, str, int]
"""A namespace, a resource and an amount."""


def compute_surcharge(state: ChainState, bundle: Bundle, uses: Sequence[Use]) -> int:
    """Return what the prices add to the lowest fee, counting none as higher than the bundle accepts (A54)."""
    fees, total = state.parameters, 0
    unit_fees: dict[str, Fraction | int] = {
        "gas": Fraction(fees.fee_per_work, 250),
        "state": fees.fee_per_state_byte,
        "uploads": fees.fee_per_byte,
    }
    for namespace, resource, amount in uses:
        multiple = Fraction(min(get_price(state, namespace, resource), bundle.max_price * MIN_PRICE), MIN_PRICE)
        total += floor((multiple - 1) * amount * unit_fees.get(resource, fees.fee_base))
    return total


def is_underpriced(state: ChainState, bundle: Bundle, uses: Sequence[Use]) -> bool:
    """Return whether the bundle uses a resource whose price it does not accept (A54)."""
    prices = [get_price(state, namespace, resource) for namespace, resource, amount in uses if amount > 0]
    return any(price > bundle.max_price * MIN_PRICE for price in prices)


def list_counted_uses(state: ChainState, bundle: Bundle) -> list[Use]:
    """Return what the meters count when the bundle is admitted (A54)."""
    uses = [(rollup, "gas", gas) for rollup, gas in count_gas(state, bundle).items()]
    if bundle.nonce_key != 0 or not bundle.is_upload:
        uses.append((SYSTEM, "state", 0 if bundle.sequence else NONCE_KEY_BYTES))
    for _, destination, count in list_known_sends(state, bundle):
        if destination not in state.rollups.external:
            uses.append((destination, "state", DELIVERY_BYTES * count))
    if bundle.is_upload:
        (size, offset), length = bundle.legs[0].operations[0].arguments, len(bundle.legs[0].entries[0])
        assert isinstance(offset, int)
        uses.append((SYSTEM, "uploads", length + (2**17 if offset + length == size else 0)))
    return uses


def list_paid_uses(state: ChainState, bundle: Bundle) -> list[Use]:
    """Return what the bundle pays for when it is admitted (A54)."""
    uses = [*list_counted_uses(state, bundle), (SYSTEM, "decryptions", int(bundle.is_encrypted))]
    for _, destination, count in list_known_sends(state, bundle):
        uses.append((destination, "slots", count))
    return [use for use in uses if use[2] > 0]


def list_known_sends(state: ChainState, bundle: Bundle) -> list[tuple[RollupId, RollupId, int]]:
    """Return the source, destination and number of the bundle's sends to rollups that exist."""
    known = {each.id for each in state.genesis.rollups}
    return [(source, to, count) for (source, to), count in count_sends(bundle).items() if to in known]


def lacks_gas(state: ChainState, bundle: Bundle) -> bool:
    """Return whether a budget is too low for the bundle. Only a small escape may use its reserve (A34)."""
    for rollup, gas in count_gas(state, bundle).items():
        budget, burst = get_available_gas(state, rollup), get_budget_parameters(state, rollup).evm_gas_burst
        if rollup in state.secured and bundle.rollups[0] == rollup and bundle.decide_within == 0 and gas <= PAYMENT_GAS:
            if budget + burst // 8 <= 0:
                return True
        elif budget < min(gas + burst // 8, burst):
            return True
    return False


def count_gas(state: ChainState, bundle: Bundle) -> dict[RollupId, int]:
    """Return the gas that the admission of a bundle takes from the budget of each rollup (A36, W4)."""
    if bundle.is_encrypted:
        return {SYSTEM: get_declared_gas(bundle)} if get_declared_gas(bundle) else {}
    gas = {}
    for rollup in bundle.rollups:
        declared = sum(leg.gas for leg in bundle.legs if leg.rollup == rollup)
        if rollup in state.secured:
            gas[rollup] = count_step_gas(state, bundle, rollup, declared)
        elif declared > 0:
            gas[rollup] = declared
    for _, destination, count in list_known_sends(state, bundle):
        if destination in state.secured:
            step = PAYMENT_GAS if destination in state.proven else GAS_PER_WORK
            gas[destination] = gas.get(destination, 0) + count * step
    return gas


def count_step_gas(state: ChainState, bundle: Bundle, rollup: RollupId, declared: int) -> int:
    """Return the gas of a bundle on a secured rollup (W4, Z8)."""
    if rollup in state.proven:
        execution = PAYMENT_GAS
    elif declared > 0:
        execution = declared + min(160_000, 5 * max(0, declared - 21_000))
    else:
        names = [each.name for leg in bundle.legs if leg.rollup == rollup for each in leg.operations]
        execution = GAS_PER_WORK * count_work(bundle) + (160_000 if "withdraw" in names else 0)
    return execution + GAS_PER_WORK * (count_bytes(bundle) // 1_024)


def compute_step_fees(state: ChainState, bundle: Bundle) -> dict[RollupId, int]:
    """Return the step fee for each secured rollup that the bundle touches or sends to (W15)."""
    fee, gas = state.parameters.fee_per_work, count_gas(state, bundle)
    return {rollup: fee * gas[rollup] // GAS_PER_WORK for rollup in gas if rollup in state.secured}
