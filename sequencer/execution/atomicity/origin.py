"""The ways in which an item enters a block."""

from enum import Enum, auto


class Origin(Enum):
    """Where an item comes from, which determines the checks and charges that it has already been through."""

    BATCH = auto()
    """A validator has ordered it."""
    DECRYPTED = auto()
    """It was inside an encrypted bundle, which has used its sequence number and paid for its gas (H6, H8)."""
    FORCED = auto()
    """It was paid for on the L1. It pays no fee, and ignores the limits that others can exhaust (B8)."""
