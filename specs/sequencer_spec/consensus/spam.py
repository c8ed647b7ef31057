"""The throttling of lanes that carry spam (L9)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

WINDOW_HEIGHTS = 64
RELAYED_KINDS = (2, 3, 4, 6, 8, 9, 10)
"""The item kinds of executor certificates, system items, INBOX items and accusations."""
EXEMPT_REASONS = ("DUPLICATE", "STALE", "RESERVE", "DECRYPTION_FULL", "GAS_FULL", "SEQUENCE_GAP")


class ExecutedItem(NamedTuple):
    """What L9 needs to know about an ordered item."""

    lane: int
    is_relayed: bool
    """Whether the item has one of the `RELAYED_KINDS`."""
    rejection: str | None
    """The reason why the item was inadmissible, if it was."""


def get_spam_window(parent_height: int, max_delivery_lag: int, epoch_start: int = 0) -> range:
    """Return the heights whose items decide how far a block on that parent may advance each lane."""
    last = parent_height - max_delivery_lag
    return range(max(epoch_start + 1, last - WINDOW_HEIGHTS + 1), last + 1)


def is_throttled(lane: int, window: Sequence[ExecutedItem]) -> bool:
    """Return whether more than 10 % of the lane's items in the spam window are useless."""
    items = [item for item in window if item.lane == lane]
    rejected = sum(item.rejection is not None for item in items)
    redundant = sum(item.is_relayed and item.rejection in EXEMPT_REASONS for item in items)
    allowance = 2 * sum(item.is_relayed and item.rejection is None for item in window)
    return 10 * (rejected - min(redundant, allowance)) > len(items)
