"""The voting powers that stakes elect (staking.md, K1)."""

from collections.abc import Collection, Mapping

from sequencer_spec.types.committee import Committee
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Address


def get_min_size(genesis: Genesis) -> int:
    """Return the size below which departures wait."""
    return min(4, genesis.committee.size)


def find_unit(genesis: Genesis, stakes: Collection[int], lowest: int) -> int:
    """Return the smallest unit from `lowest` that keeps W within its limit. W never grows with the unit."""
    highest = max([lowest, *stakes])
    while lowest < highest:
        unit = (lowest + highest) // 2
        powers = [stake // unit for stake in stakes if stake >= unit]
        waiting = max(0, get_min_size(genesis) - len(powers))
        if sum(powers) + waiting <= max(256, genesis.committee.total_power):
            highest = unit
        else:
            lowest = unit + 1
    return lowest


def assign_powers(genesis: Genesis, stakes: Mapping[Address, int], sitting: Committee) -> dict[Address, int]:
    """Return the positive powers, given the bonded stakes of all incumbents and candidates."""
    max_size = min(MAX_COMMITTEE_SIZE, (64 << 20) // (genesis.parameters.max_batch_bytes + 1_024))
    incumbents = [validator.account for validator in sitting.validators]
    unit = find_unit(genesis, [stakes[account] for account in incumbents], genesis.parameters.stake_unit)
    budget = max(1, sitting.fault_power)
    counted: list[tuple[Address, int]] = []
    for account in sorted(stakes, key=lambda account: (-stakes[account], account not in incumbents, account)):
        stake = stakes[account]
        if account not in incumbents:
            stake = min(stake, budget * unit)
            budget -= stake // unit
        if stake >= unit:
            counted.append((account, stake))
    unit = find_unit(genesis, [stake for _, stake in counted[:max_size]], unit)
    return {account: stake // unit for account, stake in counted[:max_size] if stake >= unit}
