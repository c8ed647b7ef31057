"""Pay the step fees of a secured rollup to those who make its steps final (W15).

rewards/<rollup>   the step fees that have not been paid out
"""

from collections.abc import Sequence

from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key
from sequencer.protocol.primitives import Address, RollupId
from sequencer.protocol.secured_rollups.records import Segment, read_segment
from sequencer.protocol.state.journal import Journal

REWARDS_PREFIX = "rewards/"


def collect(system: Journal, rollup: RollupId, fee: int) -> None:
    """Add a part of a bundle's fee to the rewards of a secured rollup, instead of burning it."""
    system.add(BURNED_KEY, -fee)
    system.add(f"{REWARDS_PREFIX}{rollup}", fee)


def pay(context: RollupContext, oldest: Segment, accounts: Sequence[Address]) -> None:
    """Pay a newly final segment's share of the collected fees to the accounts that have asserted or proven it."""
    system = context.system
    progress = context.progress
    key = f"{REWARDS_PREFIX}{context.rollup.id}"
    latest = read_segment(system.get, context.rollup.id, progress.closed)
    open_steps = (latest.steps.stop if latest else progress.closed_steps) - oldest.first_step
    share = system.get_amount(key) * len(oldest.steps) // (open_steps * len(accounts))
    for account in accounts:
        system.add(key, -share)
        system.add(make_fee_balance_key(account), share)
