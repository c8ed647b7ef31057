"""Reserves, which stop a rollup from exporting more of an asset than it holds (A24).

Validators cannot check the balances of a rollup that they do not execute, but every movement between rollups passes
through the log. The system state counts these movements:

    reserve/<rollup>/<asset>   the amount that the rollup holds, including messages whose delivery is not yet admitted
    in_transit/<asset>         the amount in deliveries that are admitted but have not yet credited their recipients

An asset's counts are never negative and sum to at most its supply, so none of them can overflow. The supply is that of
the genesis, plus the deposits in the case of ether (B5).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.assets import sum_assets
from sequencer.protocol.items.bundle import BURN, MINT, Bundle, OutputReference
from sequencer.protocol.items.bundle_checks import get_asset_and_amount
from sequencer.protocol.items.cross_rollup import CrossRollupMessage
from sequencer.protocol.primitives import RollupId, StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import Outputs

RESERVE_PREFIX = "reserve/"


def make_reserve_key(rollup: RollupId, asset: str) -> str:
    """Return the system key of a rollup's reserve of one asset."""
    return f"{RESERVE_PREFIX}{rollup}/{asset}"


def make_in_transit_key(asset: str) -> str:
    """Return the system key of the amount that has left one reserve and not yet reached another."""
    return f"in_transit/{asset}"


def make_genesis_reserves(genesis: Genesis) -> list[tuple[str, StateValue]]:
    """Return the system state entries that count each rollup's initial balances and pools."""
    return [
        (make_reserve_key(rollup.id, asset), amount)
        for rollup in genesis.rollups
        for asset, amount in sum_assets(rollup.state).items()
    ]


def apply_burns_and_mints(system: Journal, bundle: Bundle, outputs: Mapping[int, Outputs | None]) -> RollupId | None:
    """Move a committing bundle's assets between reserves, or change nothing and return the lowest overdrawn rollup.

    `outputs` holds the leg outputs that every node knows, by leg index.
    """
    changes = _compute_changes(bundle, outputs)
    for (rollup, asset), change in sorted(changes.items()):
        # mutant: bundle_reserve_unchecked
        if system.get_amount(make_reserve_key(rollup, asset)) + change < 0:
            return rollup
    for (rollup, asset), change in changes.items():
        system.add(make_reserve_key(rollup, asset), change)
    return None


def _compute_changes(bundle: Bundle, outputs: Mapping[int, Outputs | None]) -> dict[tuple[RollupId, str], int]:
    """Return mints minus burns by rollup and asset, omitting zeros."""
    changes: defaultdict[tuple[RollupId, str], int] = defaultdict(int)
    for leg in bundle.legs:
        for operation in leg.operations:
            if operation.name in (BURN, MINT) and (parsed := get_asset_and_amount(operation)):
                asset, amount = parsed
                if isinstance(amount, OutputReference):
                    # Certificates omit an output that stays on its rollup, where its burns and mints cancel out (A20).
                    amount = (outputs.get(amount.leg) or {}).get(amount.name, 0)
                changes[leg.rollup, asset] += amount if operation.name == MINT else -amount
    return {key: change for key, change in changes.items() if change}


def record_departure(system: Journal, message: CrossRollupMessage) -> None:
    """Take an admitted delivery's amount out of its source's reserve."""
    system.add(make_reserve_key(message.source, message.asset), -message.amount)
    system.add(make_in_transit_key(message.asset), message.amount)


def record_arrival(system: Journal, message: CrossRollupMessage) -> None:
    """Add a committed delivery's amount to its destination's reserve."""
    system.add(make_in_transit_key(message.asset), -message.amount)
    system.add(make_reserve_key(message.destination, message.asset), message.amount)
