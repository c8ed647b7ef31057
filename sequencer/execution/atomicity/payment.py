"""What a bundle pays. All of it is burned, and a forced bundle pays nothing (B8).

1. The *fee* is for the bundle's size and work, and prepays the state of its transfers and of a new nonce key. It is due
   at admission, whatever the outcome (A17).
2. The *key fee* is for the keys that a waiting bundle keeps others from using. It is zero for a bundle that is decided
   promptly, and for a small bundle that only waits behind others (A25).
3. The *state fee* is for the bytes that a commit adds to the state (A28).

While a bundle waits, a *deposit* that covers the last two is withheld, so its payer cannot abort it by spending.
"""

from __future__ import annotations

from sequencer.execution.atomicity import gas_budget
from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.atomicity.origin import Origin
from sequencer.execution.atomicity.outcome import ExecutionConfig
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.system import system_state
from sequencer.protocol.items import fees
from sequencer.protocol.items.bundle import MAX_ACCESS_KEYS_PER_LEG, Bundle
from sequencer.protocol.items.secured_bundle import compute_budgeted_gas
from sequencer.vm.plugin import compute_max_growth

FREE_HEIGHTS = 3
"""The number of heights that responsive executors need to get a verdict ordered (A21)."""
FREE_KEYS = 8
"""The number of keys that a bundle holds for free while other bundles delay it. It covers two swaps."""


def compute_fee(bundle: Bundle, origin: Origin, config: ExecutionConfig) -> int:
    """Return what the bundle pays at admission."""
    return 0 if origin is Origin.FORCED else fees.compute_fee(bundle, config.parameters)


def compute_state_fee(growth: int, origin: Origin, config: ExecutionConfig) -> int:
    """Return the fee for adding `growth` bytes. Deletions earn no refund, because anyone may delete a `kv/` key."""
    return 0 if origin is Origin.FORCED else config.parameters.fee_per_state_byte * max(growth, 0)


def compute_deposit(item: PendingItem, bundle: Bundle, config: ExecutionConfig) -> int:
    """Return an upper bound on the sum of the key fee and the state fee."""
    growth = sum(
        compute_max_growth(leg) if leg.rollup in config.plugin_rollups else leg.max_growth
        for leg in bundle.legs
        if not config.is_external[leg.rollup]
    )
    return compute_state_fee(growth, item.origin, config) + _compute_key_fee(item, config.blocking_heights, config)


def spend_gas(block: OpenBlock, bundle: Bundle) -> None:
    """Take the gas that an admitted bundle declares from the budgets of its rollups (A36, W4)."""
    for rollup, gas in compute_budgeted_gas(bundle, block.config.security.settings).items():
        gas_budget.spend_gas(block.system, rollup, gas, block.context.time_ms, block.config.get_gas_parameters(rollup))


def hold_deposit(block: OpenBlock, item: PendingItem, bundle: Bundle) -> None:
    """Withhold the deposit of a bundle that starts to wait."""
    item.deposit = compute_deposit(item, bundle, block.config)
    system_state.hold(block.system, bundle.payer, item.deposit)


def release_deposit(block: OpenBlock, item: PendingItem, bundle: Bundle) -> None:
    """Return the deposit of a bundle that has waited, and charge its key fee."""
    heights = min(max(block.context.height - item.context.height - FREE_HEIGHTS, 0), block.config.blocking_heights)
    key_fee = min(_compute_key_fee(item, heights, block.config), item.deposit)
    # mutant: no_refund
    system_state.hold(block.system, bundle.payer, -item.deposit)
    system_state.burn(block.system, bundle.payer, key_fee)
    item.fee, item.deposit = item.fee + key_fee, 0


def _compute_key_fee(item: PendingItem, heights: int, config: ExecutionConfig) -> int:
    if item.origin is Origin.FORCED:
        return 0
    holders = [each for each in item.participants.values() if each.waits_elsewhere]
    keys = sum(MAX_ACCESS_KEYS_PER_LEG if each.access is None else len(each.access) for each in holders)
    first_keys = min(keys, FREE_KEYS) if item.can_time_out or item.has_deps else 0
    # A bundle that aborts behind an unresolved ancestor goes on holding its keys, so it pays for them in advance.
    excess_heights = config.blocking_heights if any(each.unresolved_ancestors for each in holders) else heights
    # mutant: held_keys_free
    return config.parameters.fee_per_key_height * (first_keys * heights + max(keys - FREE_KEYS, 0) * excess_heights)
