"""The steps of an election that turn stakes into voting powers (staking.md, K1d)."""

from collections.abc import Collection, Mapping, Sequence
from math import gcd

from sequencer_spec.encoding import U32_MAX
from sequencer_spec.execution.layout import divide_rounding_up
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Address

MIN_COMMITTEE_SIZE = 4
MAX_TOTAL_BATCH_BYTES = 64 << 20
BATCH_OVERHEAD_BYTES = 1_024


def get_min_size(genesis: Genesis) -> int:
    """Return `min_size`, the number of full members below which departures and jailing wait (K1d)."""
    return min(MIN_COMMITTEE_SIZE, genesis.founders.size)


def get_max_size(genesis: Genesis) -> int:
    """Return `max_size`, the most members that an election selects (K1d)."""
    batch_bytes = genesis.parameters.max_batch_bytes + BATCH_OVERHEAD_BYTES
    return min(MAX_COMMITTEE_SIZE, MAX_TOTAL_BATCH_BYTES // batch_bytes)


def list_waiting_changes(
    queue: Sequence[Address], at_risk: Mapping[Address, int], unobserved_stake: int, total: int
) -> list[Address]:
    """Return the queued accounts whose change of keys waits, because too much stake is at risk (K1d, step 4).

    `unobserved_stake` is the stake at risk of the incumbents that are not observed, and `total` is all retained stake.
    """
    waiting = []
    stake_ahead = unobserved_stake
    for account in queue:
        stake = at_risk[account]
        if stake > 0 and stake_ahead > 0 and 3 * (stake_ahead + stake) >= total:
            waiting.append(account)
        stake_ahead += stake
    return waiting


def compute_budget(genesis: Genesis, retained: Mapping[Address, int], signing: Collection[Address]) -> int:
    """Return an election's budget for unproven stake, given the retained stakes (K1d, step 5)."""
    total = sum(retained.values())
    if total == 0:
        return genesis.parameters.stake_unit
    not_signing = sum(stake for account, stake in retained.items() if account not in signing)
    return max(0, min(total // 4, (total - 1) // 3 - not_signing))


def count_stakes(
    genesis: Genesis,
    bonded: Mapping[Address, int],
    retained: Mapping[Address, int],
    next_stakes: Mapping[Address, int],
    signing: Collection[Address],
) -> dict[Address, int]:
    """Spend the budget for unproven stake, and return the counted stakes of the elected members (K1d, steps 6 to 8).

    `bonded` covers the eligible accounts that are not jailed. `retained` has the retained stakes of steps 2 and 3, and
    `next_stakes` has the counted stakes of the incumbents in committee e + 1.
    """
    budget = compute_budget(genesis, retained, signing)
    remaining = budget
    counted = dict.fromkeys(bonded, 0)
    counted.update(retained)
    ranked = sorted(bonded, key=lambda account: (-bonded[account], account))

    # Step 6 lets the incumbents keep what already counts.
    for account in ranked:
        if account in retained:
            goal = min(bonded[account], next_stakes[account])
            increase = max(0, min(goal - counted[account], remaining))
            counted[account] += increase
            remaining -= increase

    # Step 7 admits increases and newcomers.
    min_newcomer_stake = min(genesis.parameters.stake_unit, budget)
    for account in ranked:
        increase = min(bonded[account] - counted[account], remaining)
        is_newcomer = account not in retained
        if account in signing or (is_newcomer and increase >= min_newcomer_stake):
            counted[account] += increase
            remaining -= increase

    # In step 8, retained incumbents win ties.
    largest_first = sorted(counted, key=lambda account: (-counted[account], account not in retained, account))
    selected = largest_first[: get_max_size(genesis)]
    return {account: counted[account] for account in selected if counted[account] > 0}


def compute_power(genesis: Genesis, stake: int, counted: Collection[int]) -> int:
    """Return the voting power of an elected member, given its counted stake and those of all members (K1d, step 9)."""
    divisor = gcd(genesis.parameters.stake_unit, *counted)
    if max(counted) > U32_MAX * divisor:
        divisor = divide_rounding_up(max(counted), U32_MAX)
    return max(1, stake // divisor)
