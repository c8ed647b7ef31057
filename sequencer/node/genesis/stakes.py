"""Apply the options of `init` that say who may validate and how much the genesis validators stake.

Fee balances are *liquid*: their owners can move them to one account and bond them. Voting power is therefore expensive
only if all of them together are small compared with the bonded stake.
"""

from collections.abc import Collection
from dataclasses import replace

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import U32_MAX, U64_MAX
from sequencer.protocol.errors import LocalError
from sequencer.protocol.parameters import MAX_STAKE_UNIT
from sequencer.protocol.primitives import Address

BONDED_PER_LIQUID = 10
"""By default the validators together stake at least this multiple of all fee balances."""
UNITS_PER_VALIDATOR = 100
"""By default the least stake that gets a seat is this fraction of a genesis validator's."""


def set_stakes(
    genesis: Genesis,
    allowed: Collection[Address] | None,
    stake: int | None = None,
    *,
    keeps_unit: bool = False,
    liquid: int | None = None,
) -> Genesis:
    """Return the genesis with equal stakes for its validators. Call this after all fee balances are final.

    Args:
        genesis: The network.
        allowed: The other stake accounts that may validate, or None if every account may.
        stake: The fee units that each validator has bonded, or None for the default.
        keeps_unit: Whether to keep the parameter `stake_unit`, instead of deriving it from the stake.
        liquid: The total of the fee balances, if it is no longer that of the genesis.

    Raises:
        LocalError: The stake is out of range, or staking is open and the fee balances could buy a third of the power.
    """
    count = len(genesis.validators)
    liquid = sum(amount for _, amount in genesis.fee_balances) if liquid is None else liquid
    largest = (U64_MAX - liquid) // count
    if stake is None:
        stake = UNITS_PER_VALIDATOR
        while count * stake < BONDED_PER_LIQUID * liquid and 10 * stake <= largest:
            stake *= 10
    if keeps_unit:
        unit = genesis.parameters.stake_unit
    else:
        unit = min(max(stake // UNITS_PER_VALIDATOR, 1), MAX_STAKE_UNIT)
    if stake > largest:
        raise LocalError(f"--stake {stake}: the supply of fee units would exceed 64 bits; stake at most {largest}")
    if stake % unit or not 1 <= stake // unit <= U32_MAX:
        raise LocalError(
            f"--stake {stake}: expected 1 to {U32_MAX} times the stake unit of {unit}; "
            "choose another amount or pass --param stake_unit=N"
        )
    if allowed is None and 2 * liquid >= count * stake:
        raise LocalError(
            f"--open-staking: the fee balances total {liquid}, which is at least half of the bonded stake of "
            f"{count * stake}, so their owners could halt the chain; pass a --stake above {2 * liquid // count} "
            "or allocate fewer fee units"
        )
    changed = replace(
        genesis,
        validators=tuple(replace(validator, power=stake // unit) for validator in genesis.validators),
        parameters=replace(genesis.parameters, stake_unit=unit),
        allowed_validators=None if allowed is None else tuple(sorted(set(allowed))),
    )
    changed.verify()
    return changed
