"""The bonds of the executors of secured rollups (W5)."""

from collections.abc import Iterable, Sequence

from sequencer_spec.execution.staking import Stake
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.attestation import BundleVerdict, ExecutorCertificate, Verdict
from sequencer_spec.types.bundle import MAX_BLOCKS_PER_TICK
from sequencer_spec.types.genesis import MAX_WAIT_TICKS
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Address, RollupId

YES_LIABILITY_HEIGHTS = MAX_WAIT_TICKS * MAX_BLOCKS_PER_TICK
"""A bundle commits at most this many heights after its YES (A55)."""


def is_bonded(state: ChainState, account: Address) -> bool:
    """Return whether the account has bonded at least the executor bond (W5)."""
    return state.staking.stakes.get(account, Stake()).bonded >= state.parameters.executor_bond


def list_accounts(state: ChainState, rollup: RollupId, seats: Iterable[int]) -> list[Address]:
    """Return the accounts that own these seats of a secured rollup (A52)."""
    return [state.secured[rollup].rollup.seat_accounts[seat] for seat in seats]


def has_bonded_threshold(state: ChainState, rollup: RollupId, seats: Iterable[int]) -> bool:
    """Return whether a threshold of these seats have bonded accounts (W5)."""
    bonded = [account for account in list_accounts(state, rollup, seats) if is_bonded(state, account)]
    return len(bonded) >= state.secured[rollup].rollup.executor_threshold


def check_bonds(state: ChainState, certificate: ExecutorCertificate) -> FailureReason:
    """Refuse a certificate of a secured rollup if too few of its signers are bonded (W5)."""
    rollup = certificate.attestation.rollup
    if rollup in state.secured and not has_bonded_threshold(state, rollup, certificate.signers):
        return "UNBONDED"
    return NO_FAILURE


def record_signers(state: ChainState, verdict: BundleVerdict, seats: Sequence[int]) -> None:
    """Make the signers of a YES on a secured rollup liable for it (W5)."""
    if verdict.rollup not in state.secured or verdict.verdict is not Verdict.YES:
        return

    state.signers[verdict.digest] = sum(1 << seat for seat in seats)
    accounts = list_accounts(state, verdict.rollup, seats)
    state.secured[verdict.rollup].make_liable(accounts, state.height, heights=YES_LIABILITY_HEIGHTS)


def slash(state: ChainState, accounts: Iterable[Address], rule: str, accuser: Address | None) -> None:
    """Take the bond of each account that has signed a false result, unless it is already slashed (W5)."""
    for account in accounts:
        if state.staking.stakes[account].is_slashed:
            continue
        burned = state.staking.take_stake(
            account=account,
            rule=rule,
            epoch=state.staking.epoch,
            height=state.height,
            accuser=accuser,
            balances=state.fee_balances,
        )
        state.accounts.burned += burned
