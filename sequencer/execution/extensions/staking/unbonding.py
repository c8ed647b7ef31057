"""Hold unbonded stake for as long as it can be slashed, and then release it (K4).

    unbonding/<16 hex digits>        an account in the queue; each account with unbonding stake appears once
    unbonding_head, unbonding_tail   the position of the first entry, and the position after the last

Each closing block visits a bounded number of accounts at the head. It releases their stake or moves them to the tail.
"""

from typing import NamedTuple

from sequencer.execution.extensions.staking.ledger import (
    EPOCH_KEY,
    STAKED_KEY,
    KeyRecord,
    Stake,
    make_stake_key,
    read_amount,
    read_stake,
)
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.extensions.inbox import ANCHORED_EPOCHS_KEY, BRIDGE_FROZEN_KEY
from sequencer.protocol.primitives import Address, ReadState, RollupId
from sequencer.protocol.secured_rollups.records import is_liable
from sequencer.protocol.state.journal import Journal, measure_entry
from sequencer.vm.builtin.context import Revert
from sequencer.vm.interface import BlockContext

MAX_VISITS_PER_EPOCH = 256
_HEAD_KEY = "unbonding_head"
_TAIL_KEY = "unbonding_tail"


class StakingRules(NamedTuple):
    """The part of the genesis that staking operations need."""

    stake_unit: int
    unbonding_epochs: int
    has_l1: bool
    allowed_accounts: frozenset[Address] | None = None
    """The accounts that may bond stake and register keys, or None if all may."""
    secured_rollups: tuple[RollupId, ...] = ()
    executor_bond: int = 1


def get_staking_rules(amended_genesis: Genesis) -> StakingRules:
    """Return the staking settings of a genesis."""
    parameters = amended_genesis.parameters
    secured = tuple(amended_genesis.item_rules.secured_kinds)
    return StakingRules(
        stake_unit=parameters.stake_unit,
        unbonding_epochs=parameters.unbonding_epochs,
        has_l1=amended_genesis.l1 is not None,
        allowed_accounts=amended_genesis.allowed_accounts,
        secured_rollups=secured,
        executor_bond=parameters.executor_bond,
    )


class Release(NamedTuple):
    """An account whose unbonding is complete, so that its stake can be paid out."""

    account: Address
    amount: int
    """What the caller must add to its fee balance. It is 0 if the account was slashed meanwhile."""
    freed_bytes: int


def is_liability_over(read: ReadState, service: Stake | KeyRecord, rules: StakingRules) -> bool:
    """Return whether the unbonding period after a stake's or key's last epoch of service has passed."""
    # The contract trusts the committee of an epoch until it has accepted that epoch's checkpoint.
    is_bridge_live = rules.has_l1 and not read(BRIDGE_FROZEN_KEY)
    if is_bridge_live and read_amount(read, ANCHORED_EPOCHS_KEY) < service.end_epoch:
        return False
    return read_amount(read, EPOCH_KEY) >= service.end_epoch + rules.unbonding_epochs


def start_unbonding(system: Journal, account: Address, amount: int) -> None:
    """Move bonded stake to the account's unbonding stake and restart its period, or revert with INSUFFICIENT."""
    stake = read_stake(system.get, account)
    if stake.bonded < amount:
        raise Revert("INSUFFICIENT", f"a bonded stake of at least {amount}", str(stake.bonded))
    if not stake.unbonding:
        _enqueue(system, account)
    end_epoch = system.get_amount(EPOCH_KEY) + 2  # The next committee is already fixed.
    system.set(make_stake_key(account), Stake(stake.bonded - amount, stake.unbonding + amount, end_epoch).to_bytes())


def release_stakes(
    system: Journal, block: BlockContext, rules: StakingRules, liabilities: dict[Address, RollupId]
) -> list[Release]:
    """Visit the head of the queue after an election, and return the accounts whose unbonding is complete.

    `liabilities` caches the rollup that holds an account's stake, which an abandoned rollup does for ever.
    """
    head = system.get_amount(_HEAD_KEY)
    releases = []
    end = min(system.get_amount(_TAIL_KEY), head + MAX_VISITS_PER_EPOCH)
    for key in map(_make_queue_key, range(head, end)):
        account = system.get(key)
        assert isinstance(account, bytes)
        system.set(key, None)
        stake = read_stake(system.get, account)
        is_due = is_liability_over(system.get, stake, rules)
        has_open_steps = is_due and _has_open_steps(system.get, account, block, rules, liabilities)
        if stake.is_slashed or (is_due and not has_open_steps):
            liabilities.pop(account, None)
            releases.append(Release(account, stake.unbonding, measure_entry(key, account)))
            system.add(STAKED_KEY, -stake.unbonding)
            system.set(make_stake_key(account), Stake(stake.bonded, is_slashed=stake.is_slashed).to_bytes())
        else:
            _enqueue(system, account)
    system.set(_HEAD_KEY, end)
    return releases


def _has_open_steps(
    read: ReadState, account: Address, block: BlockContext, rules: StakingRules, liabilities: dict[Address, RollupId]
) -> bool:
    if account in liabilities and is_liable(read, liabilities[account], account, block.height):
        return True
    for rollup in rules.secured_rollups:
        if is_liable(read, rollup, account, block.height):
            liabilities[account] = rollup
            return True
    return False


def _enqueue(system: Journal, account: Address) -> None:
    system.set(_make_queue_key(system.get_amount(_TAIL_KEY)), account)
    system.add(_TAIL_KEY, 1)


def _make_queue_key(position: int) -> str:
    return f"unbonding/{position:016x}"
