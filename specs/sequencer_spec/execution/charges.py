"""What a bundle reserves, and what raised prices add to its fees (A34, A36c, A54b, W4, Z8)."""

from collections.abc import Sequence
from fractions import Fraction
from typing import NamedTuple

from sequencer_spec.execution.fees import DELIVERY_BYTES, NONCE_KEY_BYTES, count_bytes, count_work
from sequencer_spec.execution.layout import MIN_PRICE
from sequencer_spec.execution.meters import get_available_gas, get_budget_parameters, get_price
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.secured_rollups.validity import PAYMENT_GAS
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.transfers import count_sends
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.encryption import get_declared_gas
from sequencer_spec.types.primitives import RollupId

GAS_PER_WORK = 32_000
STEP_BYTES_PER_WORK = 1_024
WITHDRAWAL_GAS = 160_000
TRANSACTION_BASE_GAS = 21_000
WITNESS_GAS_FACTOR = 5
MAX_WITNESS_GAS = 160_000
GAS_PER_WORK_FEE = 250
"""The unit fee of gas is `fee_per_work` divided by this (A54)."""
LAST_PART_EXTRA_BYTES = 2**17
BUDGET_RESERVE_DIVISOR = 8


class Use(NamedTuple):
    """An amount of a resource that has a price in one namespace (A54b)."""

    namespace: RollupId
    resource: str
    amount: int


def compute_surcharge(state: ChainState, bundle: Bundle, uses: Sequence[Use]) -> int:
    """Return the surcharges for a bundle's uses, counting no price as higher than the bundle accepts (A54c)."""
    parameters = state.parameters
    unit_fees: dict[str, Fraction | int] = {
        "gas": Fraction(parameters.fee_per_work, GAS_PER_WORK_FEE),
        "state": parameters.fee_per_state_byte,
        "uploads": parameters.fee_per_byte,
    }
    accepted_price = bundle.max_price * MIN_PRICE

    total = 0
    for use in uses:
        unit_fee = unit_fees.get(use.resource, parameters.fee_base)
        price = min(get_price(state, use.namespace, use.resource), accepted_price)
        total += unit_fee * use.amount * (price - MIN_PRICE) // MIN_PRICE
    return total


def is_underpriced(state: ChainState, bundle: Bundle, uses: Sequence[Use]) -> bool:
    """Return whether the bundle uses a resource whose price it does not accept (A54c)."""
    prices = [get_price(state, namespace, resource) for namespace, resource, amount in uses if amount > 0]
    return any(price > bundle.max_price * MIN_PRICE for price in prices)


def list_counted_uses(state: ChainState, bundle: Bundle) -> list[Use]:
    """Return what the meters count when the bundle is admitted (A54b)."""
    uses = [Use(rollup, "gas", gas) for rollup, gas in count_gas(state, bundle).items()]

    if bundle.nonce_key != 0 or not bundle.is_upload:
        nonce_key_bytes = NONCE_KEY_BYTES if bundle.sequence == 0 else 0
        uses.append(Use(SYSTEM, "state", nonce_key_bytes))

    for destination, count in list_known_sends(state, bundle):
        if destination not in state.rollups.external:
            uses.append(Use(destination, "state", DELIVERY_BYTES * count))

    if bundle.is_upload:
        uses.append(Use(SYSTEM, "uploads", count_upload_bytes(bundle)))
    return uses


def count_upload_bytes(bundle: Bundle) -> int:
    """Return how much of the resource `uploads` a part uses, which is more than its length for a last part (A54b)."""
    leg = bundle.legs[0]
    size, offset = leg.operations[0].arguments
    assert isinstance(offset, int)

    length = len(leg.entries[0])
    if offset + length == size:
        return length + LAST_PART_EXTRA_BYTES
    return length


def list_paid_uses(state: ChainState, bundle: Bundle) -> list[Use]:
    """Return the uses whose prices a bundle pays in its fee at admission (A54b)."""
    uses = list_counted_uses(state, bundle)
    if bundle.is_encrypted:
        uses.append(Use(SYSTEM, "decryptions", 1))
    for destination, count in list_known_sends(state, bundle):
        uses.append(Use(destination, "slots", count))
    return [use for use in uses if use.amount > 0]


def list_known_sends(state: ChainState, bundle: Bundle) -> list[tuple[RollupId, int]]:
    """Return a bundle's sends to existing rollups as uses: one destination and number for each source (A54b)."""
    known = {rollup.id for rollup in state.amended_genesis.rollups}
    return [(destination, count) for (_, destination), count in count_sends(bundle).items() if destination in known]


def is_escape_from(state: ChainState, bundle: Bundle, rollup: RollupId) -> bool:
    """Return whether a bundle that has passed the stateless checks is an escape from this rollup (W3)."""
    return rollup in state.secured and bundle.rollups[0] == rollup and bundle.no_verdict


def lacks_gas(state: ChainState, bundle: Bundle) -> bool:
    """Return whether a gas budget is too low for the bundle. Only a small escape may use the reserve (A34)."""
    for rollup, gas in count_gas(state, bundle).items():
        budget = get_available_gas(state, rollup)
        burst = get_budget_parameters(state, rollup).evm_gas_burst
        reserve = burst // BUDGET_RESERVE_DIVISOR

        if is_escape_from(state, bundle, rollup) and gas <= PAYMENT_GAS:
            is_too_low = budget <= -reserve
        else:
            is_too_low = budget < min(gas + reserve, burst)
        if is_too_low:
            return True
    return False


def count_gas(state: ChainState, bundle: Bundle) -> dict[RollupId, int]:
    """Return the gas that the admission of a bundle takes from the budget of each rollup (A36c, W4)."""
    if bundle.is_encrypted:
        return {SYSTEM: get_declared_gas(bundle)} if get_declared_gas(bundle) > 0 else {}

    gas = {}
    for rollup in bundle.rollups:
        declared = sum(leg.declared_gas for leg in bundle.legs if leg.rollup == rollup)
        if rollup in state.secured:
            gas[rollup] = count_step_gas(state, bundle, rollup, declared)
        elif declared > 0:
            gas[rollup] = declared

    for destination, count in list_known_sends(state, bundle):
        if destination in state.secured:
            delivery_gas = PAYMENT_GAS if destination in state.proven else GAS_PER_WORK
            gas[destination] = gas.get(destination, 0) + count * delivery_gas
    return gas


def count_step_gas(state: ChainState, bundle: Bundle, rollup: RollupId, declared: int) -> int:
    """Return the gas that a bundle takes from the budget of a secured rollup that it touches (W4, Z8)."""
    size_gas = GAS_PER_WORK * (count_bytes(bundle) // STEP_BYTES_PER_WORK)
    if rollup in state.proven:
        return size_gas + PAYMENT_GAS

    if declared > 0:
        code_gas = max(0, declared - TRANSACTION_BASE_GAS)
        witness_gas = min(MAX_WITNESS_GAS, WITNESS_GAS_FACTOR * code_gas)
        return size_gas + declared + witness_gas

    gas = size_gas + GAS_PER_WORK * count_work(bundle)
    for leg in bundle.legs:
        if leg.rollup == rollup and any(operation.name == "withdraw" for operation in leg.operations):
            return gas + WITHDRAWAL_GAS
    return gas


def compute_step_fees(state: ChainState, bundle: Bundle) -> dict[RollupId, int]:
    """Return the step fee for each secured rollup that the bundle touches or sends to (W15)."""
    step_fees = {}
    for rollup, gas in count_gas(state, bundle).items():
        if rollup in state.secured:
            step_fees[rollup] = state.parameters.fee_per_work * gas // GAS_PER_WORK
    return step_fees
