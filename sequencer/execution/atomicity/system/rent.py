"""The rent of registered rollups, and the capacity of validators that it reserves (A51, A53).

rollup_places    the places that are rented
rollup_budgets   the number of embedded EVM rollups that have places, and therefore a gas budget
rollup_quotas    the bytes that embedded rollups reserve, including those that dormant ones keep
"""

from __future__ import annotations

from sequencer.protocol.chain.directory import (
    MAX_PLACES,
    MIN_RESERVED_BYTES,
    RollupRequest,
    make_dormant_key,
    make_paid_key,
    make_start_key,
)
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key, make_size_key
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import LegContext, Revert

_PLACES_KEY = "rollup_places"
BUDGETS_KEY = "rollup_budgets"
_QUOTAS_KEY = "rollup_quotas"


def pay_rent(context: LegContext, genesis: Genesis, rollup: RollupId, request: RollupRequest) -> None:
    """Burn the rent of one term, and reserve the rollup's capacity unless it has it. Raise `Revert` on failure."""
    system = context.journal
    balance_key = make_fee_balance_key(context.signer)
    if (balance := system.get_amount(balance_key)) < (rent := request.compute_rent(genesis.parameters)):
        raise Revert("INSUFFICIENT", f"a fee balance of at least {rent} after the fee", str(balance))
    if not (paid_ms := system.get_amount(make_paid_key(rollup))):
        _reserve(system, genesis, rollup, request)
    system.add(balance_key, -rent)
    system.add(BURNED_KEY, rent)
    system.set(
        make_paid_key(rollup), min(max(paid_ms, context.block.time_ms) + genesis.parameters.unbonding_ms, U64_MAX)
    )


def _reserve(system: Journal, genesis: Genesis, rollup: RollupId, request: RollupRequest) -> None:
    rules = genesis.registration
    rate = genesis.parameters.evm_gas_per_second
    if request.places > (free := MAX_PLACES - system.get_amount(_PLACES_KEY)):
        raise Revert("DIRECTORY_FULL", f"at most {free} places until some rent runs out", str(request.places))
    size = _count_bytes(request) - (0 if request.seats else system.get_amount(make_dormant_key(rollup)))
    if size > (free := max(0, rules.state_bytes - system.get_amount(_QUOTAS_KEY))):
        raise Revert("QUOTA_FULL", f"at most {free} further bytes of state, or seats", str(size))
    if request.is_embedded_evm:
        if rate > (free := max(0, rules.gas_per_second - rate * system.get_amount(BUDGETS_KEY))):
            raise Revert("QUOTA_FULL", f"at most {free} further gas per second, or seats", str(rate))
        system.add(BUDGETS_KEY, 1)
    system.add(_PLACES_KEY, request.places)
    system.add(_QUOTAS_KEY, size)


def release(system: Journal, rollup: RollupId, request: RollupRequest) -> int:
    """Free the capacity of a rollup whose rent has run out, and return the bytes that it keeps for its state."""
    kept = min(_count_bytes(request), max(MIN_RESERVED_BYTES, system.get_amount(make_size_key(rollup))))
    kept = kept if system.get(make_start_key(rollup)) else 0
    system.set(make_paid_key(rollup), None)
    system.add(_PLACES_KEY, -request.places)
    system.add(BUDGETS_KEY, -int(request.is_embedded_evm))
    system.add(_QUOTAS_KEY, kept - _count_bytes(request))
    return kept


def _count_bytes(request: RollupRequest) -> int:
    if request.seats:
        return 0
    return max(MIN_RESERVED_BYTES, request.state_quota)
