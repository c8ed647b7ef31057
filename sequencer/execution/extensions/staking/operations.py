"""The system operations of staking, and the movements of fee units between stakes and fee balances (K1-K5)."""

from functools import partial
from typing import Any

from sequencer.execution.extensions.staking import ledger
from sequencer.execution.extensions.staking.candidates import update_candidate
from sequencer.execution.extensions.staking.registry import register
from sequencer.execution.extensions.staking.service import unjail
from sequencer.execution.extensions.staking.slashing import slash
from sequencer.execution.extensions.staking.unbonding import StakingRules, release_stakes, start_unbonding
from sequencer.protocol.chain.staking import Registration
from sequencer.protocol.codec import decode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.assets import SYSTEM_SIZE_KEY, make_fee_balance_key
from sequencer.protocol.items.bundle import ACCUSE, BOND, SET_KEYS, UNBOND, UNJAIL
from sequencer.protocol.items.extensions.accusation import Accusation, Offence
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address, RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import (
    LegContext,
    OperationTable,
    Revert,
    Value,
    expect_count,
    parse_amount,
    parse_argument,
)
from sequencer.vm.interface import BlockContext


def make_stake_operations(rules: StakingRules) -> OperationTable:
    """Return the staking operations of the system VM."""
    operations = {BOND: _bond, UNBOND: _unbond, SET_KEYS: _set_keys, UNJAIL: _unjail, ACCUSE: _accuse}
    return {name: partial(operation, rules) for name, operation in operations.items()}


def _bond(rules: StakingRules, context: LegContext, arguments: tuple[Value, ...]) -> None:
    expect_count(arguments, 1)
    amount = parse_amount(arguments, 0)
    system = context.journal
    account = context.signer
    if not rules.secured_rollups:  # Their executors' bonds are stake too, which earns no seat without keys (W5).
        _check_allowed(rules, account)
    stake = _read_unslashed(context)
    balance = system.get_amount(make_fee_balance_key(account))
    if balance < amount:
        raise Revert("INSUFFICIENT", f"a fee balance of at least {amount} after the fee", str(balance))
    if rules.secured_rollups:
        minimum = min(rules.stake_unit, rules.executor_bond)
    else:
        minimum = rules.stake_unit
    if stake.bonded + amount < minimum:
        raise Revert("BELOW_MINIMUM", f"a bonded stake of at least {minimum}", str(stake.bonded + amount))
    system.add(make_fee_balance_key(account), -amount)
    system.add(ledger.STAKED_KEY, amount)
    system.set(ledger.make_stake_key(account), stake._replace(bonded=stake.bonded + amount).to_bytes())
    update_candidate(system, account, rules.stake_unit)


def _unbond(rules: StakingRules, context: LegContext, arguments: tuple[Value, ...]) -> None:
    expect_count(arguments, 1)
    amount = parse_amount(arguments, 0)
    _read_unslashed(context)
    start_unbonding(context.journal, context.signer, amount)
    update_candidate(context.journal, context.signer, rules.stake_unit)


def _set_keys(rules: StakingRules, context: LegContext, arguments: tuple[Value, ...]) -> None:
    registration = parse_encoded(arguments, Registration)
    _check_allowed(rules, context.signer)
    _read_unslashed(context)
    register(context.journal, context.signer, registration)
    update_candidate(context.journal, context.signer, rules.stake_unit)


def _unjail(rules: StakingRules, context: LegContext, arguments: tuple[Value, ...]) -> None:
    expect_count(arguments, 0)
    _read_unslashed(context)
    unjail(context.journal, context.signer)
    update_candidate(context.journal, context.signer, rules.stake_unit)


def _accuse(rules: StakingRules, context: LegContext, arguments: tuple[Value, ...]) -> None:
    accusation = Accusation(context.signer, parse_encoded(arguments, Offence))
    if rejection := slash(context.journal, accusation, context.block, rules):
        if rejection.reason is Reason.DUPLICATE:
            raise Revert("SLASHED", "an offender that still has stake", "already slashed")
        raise Revert("NOT_LIABLE", "a key that is liable for the epoch", f"a key that {rejection.detail}")


def _check_allowed(rules: StakingRules, account: Address) -> None:
    if rules.allowed_accounts is not None and account not in rules.allowed_accounts:
        raise Revert("NOT_ALLOWED", "an account that the genesis allows to validate", "another; staking is not open")


def _read_unslashed(context: LegContext) -> ledger.Stake:
    stake = ledger.read_stake(context.journal.get, context.signer)
    if stake.is_slashed:
        raise Revert("SLASHED", "an account that was never slashed", "slashed; use a new account and new keys")
    return stake


def parse_encoded(arguments: tuple[Value, ...], schema: object) -> Any:
    """Decode the only argument. This can fail only in a dry run, which skips `check_item`."""
    expect_count(arguments, 1)
    try:
        return decode(parse_argument(arguments, 0, bytes), schema, "arguments[0]")
    except DecodeError as error:
        raise Revert("BAD_ARGUMENT", "a canonical encoding", str(error)) from None


def apply_accusation(
    system: Journal, accusation: Accusation, block: BlockContext, rules: StakingRules
) -> Rejection | None:
    """Slash the validator that an unsigned accusation names, or return a rejection.

    The state's growth is counted but never refused, so a full state protects no offender.
    """
    savepoint = system.savepoint()
    if rejection := slash(system, accusation, block, rules):
        return rejection
    system.add(SYSTEM_SIZE_KEY, system.get_additions_since(savepoint))
    return None


def pay_out_unbonded(
    system: Journal, block: BlockContext, rules: StakingRules, liabilities: dict[Address, RollupId]
) -> None:
    """Return the stakes whose unbonding period is over to their fee balances (K4)."""
    for account, amount, freed_bytes in release_stakes(system, block, rules, liabilities):
        savepoint = system.savepoint()
        system.add(make_fee_balance_key(account), amount)
        system.add(SYSTEM_SIZE_KEY, system.get_growth_since(savepoint) - freed_bytes)
