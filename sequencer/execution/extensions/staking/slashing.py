"""Take the stake of a validator that has equivocated (K3), or of an executor that has signed a false result (W5).

slashing/<index>   a `Slashing`
slashings          their number; an account is slashed at most once
"""

from sequencer.execution.extensions.staking import ledger
from sequencer.execution.extensions.staking.candidates import update_candidate
from sequencer.execution.extensions.staking.unbonding import StakingRules, is_liability_over
from sequencer.protocol.chain.staking import KeyRole
from sequencer.protocol.codec import U64, WireStruct, decode, encode
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key
from sequencer.protocol.items.extensions.accusation import Accusation, ConsensusOffence, Offence
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address, Epoch, Height, ReadState
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import BlockContext

REWARD_DIVISOR = 20
"""The accuser receives 5% of the stake, rounded down."""
SLASHINGS_KEY = "slashings"


class Slashing(WireStruct, frozen=True):
    """The record of a slashed account."""

    account: Address
    rule: str
    """The id of the rule that defines the offence, such as "X1"."""
    epoch: Epoch
    """The epoch of a validator's offence, or that in which an executor was slashed."""
    height: Height
    """The block that took the stake."""
    amount: U64
    accuser: Address | None
    """None for the signer of a void step's YES, whom nobody has to accuse (W7)."""

    @property
    def reward(self) -> int:
        """The part of `amount` that the accuser receives. The rest is burned."""
        return 0 if self.accuser is None else self.amount // REWARD_DIVISOR


def find_offender(read: ReadState, offence: Offence, rules: StakingRules) -> Address | Rejection:
    """Return the account that an accusation would slash, or why it would have no effect."""
    role = KeyRole.CONSENSUS if isinstance(offence, ConsensusOffence) else KeyRole.L1
    record = ledger.read_key_record(read, ledger.make_record_key(role, offence.key))
    if record is None or not record.first_epoch <= offence.epoch < record.end_epoch:
        return Rejection(Reason.STALE, "offence.key", f"did not serve in epoch {offence.epoch}")
    if is_liability_over(read, record, rules):
        return Rejection(Reason.STALE, "offence.key", "retired more than an unbonding period ago")
    if ledger.read_stake(read, record.account).is_slashed:
        return Rejection(Reason.DUPLICATE, "offence.key", "belongs to an account that is already slashed")
    return record.account


def slash(system: Journal, accusation: Accusation, block: BlockContext, rules: StakingRules) -> Rejection | None:
    """Take the stake of an accused validator, or only return a rejection. `check_item` has verified the signatures."""
    offence = accusation.offence
    account = find_offender(system.get, offence, rules)
    if isinstance(account, Rejection):
        return account
    take_stake(
        system=system,
        account=account,
        rule=offence.rule,
        epoch=offence.epoch,
        accuser=accusation.accuser,
        block=block,
        stake_unit=rules.stake_unit,
    )
    return None


def take_stake(
    system: Journal,
    account: Address,
    rule: str,
    epoch: Epoch | None,
    accuser: Address | None,
    block: BlockContext,
    stake_unit: int,
) -> None:
    """Remove all of an account's stake, pay the reward and burn the rest. An `epoch` of None is the current one."""
    stake = ledger.read_stake(system.get, account)
    epoch = system.get_amount(ledger.EPOCH_KEY) if epoch is None else epoch
    slashing = Slashing(account, rule, epoch, block.height, stake.bonded + stake.unbonding, accuser)
    system.set(ledger.make_stake_key(account), ledger.Stake(is_slashed=True).to_bytes())
    system.add(ledger.STAKED_KEY, -slashing.amount)
    update_candidate(system, account, stake_unit)
    system.set(f"slashing/{system.get_amount(SLASHINGS_KEY)}", encode(slashing))
    system.add(SLASHINGS_KEY, 1)
    if accuser is not None:
        system.add(make_fee_balance_key(accuser), slashing.reward)
    system.add(BURNED_KEY, slashing.amount - slashing.reward)


def read_slashings(read: ReadState, start: int, limit: int) -> list[Slashing]:
    """Return up to `limit` records from index `start`, oldest first."""
    values = (read(f"slashing/{index}") for index in range(start, start + limit))
    return [decode(value, Slashing, "slashing") for value in values if isinstance(value, bytes)]
