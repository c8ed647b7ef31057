"""Handlers that read stakes and slashings from the latest system state, without proofs (K1-K5)."""

from sequencer.api import methods
from sequencer.api.encoding import Amount
from sequencer.api.methods import MAX_SLASHINGS_PER_QUERY, SlashingsParams, StakesParams
from sequencer.api.results.validators import SlashingInfo, StakeInfo, StakesResponse
from sequencer.execution.committees import read_committee
from sequencer.execution.extensions.staking import ledger
from sequencer.execution.extensions.staking.candidates import read_candidates
from sequencer.execution.extensions.staking.service import read_service
from sequencer.execution.extensions.staking.slashing import SLASHINGS_KEY, read_slashings
from sequencer.node.rpc.dispatch import CallContext, handles
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, ReadState


@handles(methods.GET_STAKES)
async def get_stakes(call: CallContext, params: StakesParams) -> StakesResponse:
    """Return one account's stake, or those of all candidates and of the current and next committees."""
    amended_genesis = call.backend.amended_genesis
    executed = call.backend.get_executed_state()
    height = executed.height
    state = executed.latest.get_state(SYSTEM_NAMESPACE)
    epoch = ledger.read_amount(state.get, ledger.EPOCH_KEY)
    powers, next_powers = (
        {
            validator.account: validator.power
            for validator in read_committee(state.get, amended_genesis, number).validators
        }
        for number in (epoch, epoch + 1)
    )
    if params.account is None:
        accounts = list(read_candidates(state.get) | next_powers | powers)
    else:
        accounts = [params.account]
    unbonding_epochs = amended_genesis.parameters.unbonding_epochs
    stakes = []
    for account in accounts:
        stake = ledger.read_stake(state.get, account)
        service = read_service(state.get, account)
        stakes.append(
            StakeInfo(
                account=account,
                name=_read_name(state.get, account),
                bonded=Amount(stake.bonded),
                unbonding=Amount(stake.unbonding),
                is_slashed=stake.is_slashed,
                is_offline=service.is_offline,
                is_jailed=service.is_jailed,
                counted=Amount(service.next),
                power=powers.get(account, 0),
                next_power=next_powers.get(account, 0),
                release_epoch=stake.end_epoch + unbonding_epochs if stake.unbonding else None,
            )
        )
    total = ledger.read_amount(state.get, ledger.STAKED_KEY)
    unit = amended_genesis.parameters.stake_unit
    slashings = ledger.read_amount(state.get, SLASHINGS_KEY)
    return StakesResponse(height, epoch, Amount(unit), Amount(total), slashings, tuple(stakes))


@handles(methods.GET_SLASHINGS)
async def get_slashings(call: CallContext, params: SlashingsParams) -> list[SlashingInfo]:
    """Return a page of slashings, oldest first."""
    state = call.backend.get_executed_state().latest.get_state(SYSTEM_NAMESPACE)
    start = params.start or 0
    limit = params.limit or MAX_SLASHINGS_PER_QUERY
    seats = {
        account: executor.name
        for rollup in call.backend.amended_genesis.rollups
        for account, executor in zip(rollup.seat_accounts, rollup.executors, strict=True)
    }
    return [
        SlashingInfo(
            index=index,
            account=slashing.account,
            name=_read_name(state.get, slashing.account) or seats.get(slashing.account),
            rule=slashing.rule,
            epoch=slashing.epoch,
            height=slashing.height,
            amount=Amount(slashing.amount),
            accuser=slashing.accuser,
            reward=Amount(slashing.reward),
        )
        for index, slashing in enumerate(read_slashings(state.get, start, limit), start)
    ]


def _read_name(read: ReadState, account: Address) -> str | None:
    validator = ledger.read_validator(read, account)
    return None if validator is None else validator.name
