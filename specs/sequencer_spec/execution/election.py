"""The steps of an election that turn stakes into voting powers (staking.md, K1)."""

from collections.abc import Collection, Mapping, Sequence
from math import gcd

from sequencer_spec.encoding import U32_MAX
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Address


def get_min_size(genesis: Genesis) -> int:
    """Return the number of full members below which departures and jailing wait."""
    return min(4, genesis.founders.size)


def list_waiting_changes(
    queue: Sequence[Address], at_risk: Mapping[Address, int], untried: int, total: int
) -> list[Address]:
    """Return the accounts in the queue of key changes that must serve with their old registration."""
    waiting = []
    for position, account in enumerate(queue):
        ahead = untried + sum(at_risk[each] for each in queue[:position])
        if at_risk[account] > 0 and ahead > 0 and 3 * (ahead + at_risk[account]) >= total:
            waiting.append(account)
    return waiting


def compute_budget(genesis: Genesis, proven: Mapping[Address, int], signing: Collection[Address]) -> int:
    """Return the most unproven stake that may count."""
    total = sum(proven.values())
    if total == 0:
        return genesis.parameters.stake_unit
    doubtful = sum(stake for account, stake in proven.items() if account not in signing)
    return max(0, min(total // 4, (total - 1) // 3 - doubtful))


def count_stakes(
    genesis: Genesis,
    bonded: Mapping[Address, int],
    proven: Mapping[Address, int],
    previous: Mapping[Address, int],
    signing: Collection[Address],
) -> dict[Address, int]:
    """Return the members' counted stakes.

    `bonded` covers the eligible accounts that are not jailed. `proven` and `previous` give the proven stakes of the
    retained incumbents, and their counted stakes in the sitting committee.
    """
    budget = compute_budget(genesis, proven, signing)
    counted = dict.fromkeys(bonded, 0) | dict(proven)
    ranked = sorted(bonded, key=lambda account: (-bonded[account], account))

    def offer(account: Address, limit: int) -> int:
        used = sum(counted.values()) - sum(proven.values())
        return min(limit, bonded[account], counted[account] + budget - used)

    for account in ranked:
        if account in proven:
            counted[account] = max(counted[account], offer(account, previous[account]))
    for account in ranked:
        stake = offer(account, bonded[account])
        if account in signing or (account not in proven and stake >= min(genesis.parameters.stake_unit, budget)):
            counted[account] = stake
    max_size = min(MAX_COMMITTEE_SIZE, (64 << 20) // (genesis.parameters.max_batch_bytes + 1_024))
    largest = sorted(counted, key=lambda account: (-counted[account], account not in proven, account))
    return {account: counted[account] for account in largest[:max_size] if counted[account] > 0}


def compute_power(genesis: Genesis, stake: int, counted: Collection[int]) -> int:
    """Return the power of one of the counted stakes."""
    divisor = gcd(genesis.parameters.stake_unit, *counted)
    if max(counted) > U32_MAX * divisor:
        divisor = (max(counted) + U32_MAX - 1) // U32_MAX
    return max(1, stake // divisor)
