"""The fee that a pending bundle pays for the keys that it keeps other bundles from using (A25).

A bundle holds the keys of its access sets until it is resolved, which means that it and the earlier items with
conflicting keys are decided. The fee is zero for a bundle that is decided promptly, and for a small bundle that only
waits behind others.
"""

from __future__ import annotations

from sequencer.execution.atomicity.outcome import ExecutionConfig
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.state_growth import compute_state_deposit
from sequencer.protocol.items.bundle import MAX_ACCESS_KEYS_PER_LEG

FREE_HEIGHTS = 3
"""The number of heights that responsive executors need to get a verdict ordered (A21)."""
FREE_KEYS = 8
"""The number of keys that a bundle holds for free while other bundles delay it. It covers two swaps."""


def compute_deposit(item: PendingItem, config: ExecutionConfig) -> int:
    """Return an upper bound on the key fee and the state fee (A28), which is withheld while the bundle is pending."""
    state_deposit = 0 if item.bundle is None else compute_state_deposit(item.bundle, config)
    return state_deposit + _compute_fee(item, config, config.blocking_heights, config.blocking_heights)


def compute_key_fee(item: PendingItem, heights_pending: int, config: ExecutionConfig) -> int:
    """Return the key fee of a pending bundle that is being decided."""
    heights = min(max(heights_pending - FREE_HEIGHTS, 0), config.blocking_heights)
    # A bundle that aborts behind an unresolved ancestor goes on holding its keys, so it pays for them in advance.
    keeps_keys = any(each.unresolved_ancestors and each.waits_elsewhere for each in item.participants.values())
    return _compute_fee(item, config, heights, config.blocking_heights if keeps_keys else heights)


def _compute_fee(item: PendingItem, config: ExecutionConfig, heights: int, excess_heights: int) -> int:
    """Charge `heights` for the first `FREE_KEYS` keys if the wait is the bundle's own, and `excess_heights` beyond."""
    keys = sum(
        MAX_ACCESS_KEYS_PER_LEG if participant.access is None else len(participant.access)
        for participant in item.participants.values()
        if participant.waits_elsewhere
    )
    first_keys = min(keys, FREE_KEYS) if item.can_time_out or item.has_deps else 0
    # mutant: held_keys_free
    return config.parameters.fee_per_key_height * (first_keys * heights + max(keys - FREE_KEYS, 0) * excess_heights)
