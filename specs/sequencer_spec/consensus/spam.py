"""The throttling of lanes that carry spam (L9)."""

from collections.abc import Sequence
from typing import NamedTuple

WINDOW_HEIGHTS = 64
MAX_USELESS_PERCENT = 10
ALLOWANCE_PER_EFFECTIVE_ITEM = 2
RELAYED_KINDS = (2, 3, 4, 6, 8, 9, 10)
"""The item kinds of executor certificates, system items, INBOX items and accusations."""
EXEMPT_REASONS = ("DUPLICATE", "STALE", "RESERVE", "DECRYPTION_FULL", "GAS_FULL", "SEQUENCE_GAP")


class ExecutedItem(NamedTuple):
    """An ordered item, reduced to what decides whether it counts as spam (L9)."""

    lane: int
    is_relayed: bool
    """Whether the item has one of the `RELAYED_KINDS`."""
    rejection: str | None
    """The reason why the item was inadmissible, if it was."""


def get_spam_window(parent_height: int, max_delivery_lag: int, epoch_start: int = 0) -> range:
    """Return the heights whose spam decides how far a block on that parent may advance each lane (L9)."""
    last = parent_height - max_delivery_lag
    return range(max(epoch_start + 1, last - WINDOW_HEIGHTS + 1), last + 1)


def is_throttled(lane: int, window: Sequence[ExecutedItem]) -> bool:
    """Return whether more than 10 % of the lane's items in the spam window are useless (L9)."""
    items = [item for item in window if item.lane == lane]
    rejected = [item for item in items if item.rejection is not None]
    exempt = [item for item in rejected if item.is_relayed and item.rejection in EXEMPT_REASONS]

    effective = [item for item in window if item.is_relayed and item.rejection is None]
    allowance = ALLOWANCE_PER_EFFECTIVE_ITEM * len(effective)

    useless_count = len(rejected) - min(len(exempt), allowance)
    return 100 * useless_count > MAX_USELESS_PERCENT * len(items)
