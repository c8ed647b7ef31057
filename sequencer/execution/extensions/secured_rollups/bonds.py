"""The stake behind signatures on a secured rollup (W5).

A bond is ordinary stake (K1). Besides the `liable/` keys, which delay its release, the system state holds:

    signers/<hex verdict digest>   the seats that certified a YES on an undecided bundle, as bits of an integer
"""

from collections.abc import Iterable

from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.execution.extensions.staking.slashing import take_stake
from sequencer.protocol.chain.deadlines import MAX_PENDING_HEIGHTS
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.items.attestation import BundleVerdict, ExecutorCertificate, Verdict
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address, ReadState
from sequencer.protocol.secured_rollups.records import make_liability_key
from sequencer.protocol.state.journal import Journal

ASSERTION_LIABILITY_HEIGHTS = 256


def is_bonded(read: ReadState, account: Address, parameters: Parameters) -> bool:
    """Return whether the account has the stake for its signatures on a secured rollup to count."""
    return read_stake(read, account).bonded >= parameters.executor_bond


def has_bonded_threshold(read: ReadState, rollup: Rollup, seats: Iterable[int], parameters: Parameters) -> bool:
    """Return whether enough of `seats` are bonded to form a certificate."""
    accounts = rollup.seat_accounts
    return sum(is_bonded(read, accounts[seat], parameters) for seat in seats) >= rollup.executor_threshold


def check_signers(context: RollupContext, certificate: ExecutorCertificate) -> Rejection | None:
    """Return a rejection unless a threshold of the certificate's signers is bonded."""
    if has_bonded_threshold(context.system.get, context.rollup, certificate.signers, context.parameters):
        return None
    detail = f"must include {context.rollup.executor_threshold} seats that have bonded executor_bond"
    return Rejection(Reason.UNBONDED, "item.body.signers", detail)


def make_liable(context: RollupContext, accounts: Iterable[Address], heights: int) -> None:
    """Hold the accounts' stake until the steps of this block and of the next `heights` are final."""
    for account in accounts:
        key = make_liability_key(context.rollup.id, account)
        context.system.set(key, max(context.system.get_amount(key), context.block.height + heights))


def record_signers(context: RollupContext, verdict: BundleVerdict, seats: tuple[int, ...]) -> None:
    """Remember who has certified a verdict if it is a YES, because the pending table keeps no signatures."""
    if verdict.verdict is Verdict.YES:
        context.system.set(_make_signers_key(verdict), sum(1 << seat for seat in seats))
        make_liable(context, [context.rollup.seat_accounts[seat] for seat in seats], MAX_PENDING_HEIGHTS)


def pop_signers(system: Journal, verdict: BundleVerdict) -> int:
    """Remove and return the bitmap of the seats that certified a YES, once the log no longer stores it."""
    signers = system.get_amount(key := _make_signers_key(verdict))
    system.set(key, None)
    return signers


def slash(context: RollupContext, accounts: Iterable[Address], rule: str, accuser: Address | None) -> None:
    """Take the stake of each account that still has one. Without an accuser, all of it is burned."""
    for account in accounts:
        if not read_stake(context.system.get, account).is_slashed:
            take_stake(
                system=context.system,
                account=account,
                rule=rule,
                epoch=None,
                accuser=accuser,
                block=context.block,
                stake_unit=context.parameters.stake_unit,
            )


def _make_signers_key(verdict: BundleVerdict) -> str:
    return f"signers/{verdict.digest.hex()}"
