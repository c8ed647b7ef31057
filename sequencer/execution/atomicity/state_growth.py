"""The price of state growth, and the aborts of bundles whose growth has no room or is not paid for (A28)."""

from __future__ import annotations

from collections.abc import Mapping

from sequencer.execution.atomicity.outcome import BundleOutcome, ExecutionConfig
from sequencer.execution.atomicity.state_quota import Growth, find_full_namespace, sum_growth
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.plugin import compute_max_growth

STATE_FULL = BundleOutcome(Status.ABORT, "STATE_FULL", pays_full_fee=True)
STATE_UNFUNDED = BundleOutcome(Status.ABORT, "STATE_UNFUNDED", pays_full_fee=True)


def compute_state_fee(growth: int, parameters: Parameters) -> int:
    """Return the fee for adding `growth` bytes. Deletions earn no refund, because anyone may delete a `kv/` key."""
    return parameters.fee_per_state_byte * max(growth, 0)


def compute_state_deposit(bundle: Bundle, config: ExecutionConfig) -> int:
    """Return a bound on the state fee. Withholding it stops a payer from aborting a pending bundle by spending."""
    growth = sum(
        compute_max_growth(leg) if leg.rollup in config.plugin_rollups else leg.max_growth
        for leg in bundle.legs
        if not config.is_external[leg.rollup]
    )
    return compute_state_fee(growth, config.parameters)


def check_growth(
    system: Journal, bundle: Bundle, growth: Mapping[RollupId, Growth], owed: int, config: ExecutionConfig
) -> BundleOutcome | None:
    """Return an abort if a namespace has no room for its growth or the payer cannot afford the total.

    `owed` is what the bundle's other fees will still take from the fee balance. It is negative if a refund is due.
    """
    if find_full_namespace(system, growth, config.state_quotas) is not None:
        return STATE_FULL
    fee = compute_state_fee(sum_growth(growth), config.parameters)
    return STATE_UNFUNDED if fee and system.get_amount(make_fee_balance_key(bundle.payer)) - owed < fee else None
