"""The price of state growth, and the limit that keeps the state small enough for state sync (A28).

The system key `state_bytes` counts the entries that clients can add to the state that every node holds: those of the
embedded rollups, and the system's fee balances, sequence numbers and delivered message ids.
"""

from __future__ import annotations

from sequencer.execution.atomicity.outcome import BundleOutcome, ExecutionConfig
from sequencer.execution.atomicity.system_state import STATE_BYTES_KEY
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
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
    system: Journal, bundle: Bundle, growth: int, owed: int, parameters: Parameters
) -> BundleOutcome | None:
    """Return an abort if the state has no room for `growth` bytes or the payer cannot afford them.

    `owed` is what the bundle's other fees will still take from the fee balance. It is negative if a refund is due.
    """
    if growth <= 0:
        return None
    if system.get_amount(STATE_BYTES_KEY) + growth > parameters.max_state_bytes:
        return STATE_FULL
    balance = system.get_amount(make_fee_balance_key(bundle.payer))
    return STATE_UNFUNDED if balance - owed < compute_state_fee(growth, parameters) else None
