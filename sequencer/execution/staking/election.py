"""Elect the committee of epoch e + 2 from the stakes at the end of epoch e (E1, K1).

An incumbent is an account in the committee of epoch e + 1. Any other candidate is a newcomer.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

from sequencer.execution.staking import ledger
from sequencer.execution.staking.candidates import read_candidates, write_candidates
from sequencer.execution.staking.committees import read_committee
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.parameters import BATCH_OVERHEAD_BYTES, MAX_COMMITTEE_SIZE, MAX_LANES_MEMORY_BYTES
from sequencer.protocol.primitives import Address
from sequencer.protocol.state.journal import Journal

MAX_TOTAL_POWER = 256
MIN_COMMITTEE_SIZE = 4
"""The smallest committee that tolerates a fault."""


class ElectionLimits(NamedTuple):
    """The bounds on a committee. The genesis committee always satisfies them."""

    stake_unit: int
    min_size: int
    max_size: int
    max_power: int


def get_election_limits(genesis: Genesis) -> ElectionLimits:
    """Return a network's limits. Each lane's share of memory must hold the largest batch (L3)."""
    parameters, committee = genesis.parameters, genesis.committee
    return ElectionLimits(
        parameters.stake_unit,
        min(MIN_COMMITTEE_SIZE, committee.size),
        min(MAX_COMMITTEE_SIZE, MAX_LANES_MEMORY_BYTES // (parameters.max_batch_bytes + BATCH_OVERHEAD_BYTES)),
        max(MAX_TOTAL_POWER, committee.total_power),
    )


def assign_powers(stakes: Mapping[Address, int], sitting: Committee, limits: ElectionLimits) -> dict[Address, int]:
    """Return the power of each account that its bonded stake elects. Departures that must wait are not included."""
    incumbents = {validator.account for validator in sitting.validators}
    # Newcomers are measured in the incumbents' unit, or a large one would dilute them before it has served.
    unit = _find_unit([stakes.get(account, 0) for account in incumbents], limits.stake_unit, limits)
    budget = max(1, sitting.fault_power)
    counted: dict[Address, int] = {}
    for account in sorted(stakes, key=lambda each: (-stakes[each], each not in incumbents, each)):
        stake = stakes[account] if account in incumbents else min(stakes[account], budget * unit)
        if stake >= unit and len(counted) < limits.max_size:
            counted[account] = stake
            budget -= 0 if account in incumbents else stake // unit
    unit = _find_unit(counted.values(), unit, limits)
    return {account: stake // unit for account, stake in counted.items() if stake >= unit}


def _find_unit(stakes: Collection[int], lowest: int, limits: ElectionLimits) -> int:
    """Return the smallest unit from `lowest` at which the power, with that of waiting departures, is in the limit."""

    def fits(unit: int) -> bool:
        waiting = limits.min_size - sum(stake >= unit for stake in stakes)
        return sum(stake // unit for stake in stakes) + max(waiting, 0) <= limits.max_power

    if fits(lowest):
        return lowest
    return lowest + bisect_left(range(lowest, max(stakes) // 2 + 1), True, key=fits)


def elect(system: Journal, genesis: Genesis, closing: BlockHeader) -> tuple[Validator, ...]:
    """Return the validators of the epoch after the next one in order of id, and record their service."""
    limits, epoch = get_election_limits(genesis), closing.epoch + 2
    sitting = read_committee(system.get, genesis, closing.epoch + 1)
    incumbents = {each.account: ledger.read_stake(system.get, each.account) for each in sitting.validators}
    # Incumbents compete even if short-lived bonds have pushed them out of the table.
    stakes = read_candidates(system.get) | {account: stake.bonded for account, stake in incumbents.items()}
    write_candidates(system, stakes, limits.stake_unit)
    powers = assign_powers(stakes, sitting, limits)
    leavers = [account for account, stake in incumbents.items() if account not in powers and not stake.is_slashed]
    leavers.sort(key=lambda account: -incumbents[account].bonded - incumbents[account].unbonding)
    for account in leavers[: max(limits.min_size - len(powers), 0)]:
        powers[account] = 1
        held = incumbents[account]._replace(end_epoch=epoch + 1, ended_ms=0)
        system.set(ledger.make_stake_key(account), held.to_bytes())
    registered = filter(None, (ledger.read_validator(system.get, account) for account in powers))
    elected = [replace(each, power=powers[each.account]) for each in sorted(registered, key=lambda each: each.id)]
    validators = tuple(elected) or sitting.validators  # Everyone has been slashed, and a committee cannot be empty.
    _record_service(system, validators, read_committee(system.get, genesis, closing.epoch), closing)
    system.set(ledger.EPOCH_KEY, closing.epoch + 1)
    return validators


def _record_service(system: Journal, elected: Collection[Validator], ended: Committee, closing: BlockHeader) -> None:
    """Extend the service of the elected keys, and start the unbonding period of the keys that have now retired."""
    epoch = closing.epoch + 2
    for key, record in _read_signing_keys(system, elected):
        first_epoch = record.first_epoch if record.end_epoch else epoch
        system.set(key, ledger.KeyRecord(record.account, first_epoch, epoch + 1).to_bytes())
    for key, record in _read_signing_keys(system, ended.validators):
        if record.end_epoch == closing.epoch + 1:
            system.set(key, record._replace(ended_ms=closing.time_ms).to_bytes())


def _read_signing_keys(system: Journal, validators: Collection[Validator]) -> list[tuple[str, ledger.KeyRecord]]:
    keys = [
        key for each in validators for role, key in ledger.map_record_keys(each).items() if role in ledger.SIGNING_ROLES
    ]
    return [(key, record) for key in keys if (record := ledger.read_key_record(system.get, key)) is not None]
