"""Describe one transaction that a mempool holds."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import TypeAlias

from sequencer.types.item import SignedBundle
from sequencer.types.primitives import Address, Digest

ChannelKey: TypeAlias = tuple[Address, int]
"""A payer's public key and one of its channels."""


class Stage(enum.Enum):
    """How far a held transaction has come."""

    HELD = "held"
    """Waits for its predecessor, for room, or for its turn by rank."""
    LANED = "laned"
    """Handed to the own lane."""


@dataclass(slots=True)
class Entry:
    """One transaction from admission until it is executed or expired."""

    signed: SignedBundle
    admitted_ms: int
    is_gossiped: bool
    """It came by gossip, so it is included by rank and not gossiped again, unless a client sends it too."""
    include_ms: int
    """Not handed to the lane before this time."""
    gossip_ms: int | None
    """When it is gossiped, or without an own lane at least judged again; None if never."""
    stage: Stage = Stage.HELD
    is_inadmissible: bool = False
    """Without an own lane: it could not have been taken in when it was judged last."""
    id: Digest = field(init=False)
    """The bundle's id."""
    channel_key: ChannelKey = field(init=False)
    """The payer's channel."""
    sequence: int = field(init=False)
    """The place in the payer's channel."""

    def __post_init__(self) -> None:
        bundle = self.signed.bundle
        self.id, self.channel_key, self.sequence = bundle.id, (bundle.payer, bundle.channel), bundle.sequence
