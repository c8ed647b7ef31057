"""The fields of a block header that the rules read. Headers of the specification and of the node both have them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol


class LaneTip(Protocol):
    """The newest batch of one lane that a block orders."""

    @property
    def position(self) -> int:
        """The batch's index in its lane, or 0 before the first batch."""

    @property
    def digest(self) -> bytes:
        """The digest of the batch's header."""


class Header(Protocol):
    """A block header."""

    @property
    def view(self) -> int:
        """The view in which the block was proposed."""

    @property
    def height(self) -> int:
        """The number of the block's ancestors."""

    @property
    def time_ms(self) -> int:
        """The timestamp in Unix milliseconds."""

    @property
    def is_closing(self) -> bool:
        """Whether the block closes its epoch."""

    @property
    def cut(self) -> Sequence[LaneTip]:
        """The tip of each lane, by validator index."""


def list_advances(header: Header, parent: Header) -> list[int]:
    """Return the number of batches that the block adds to each lane."""
    return [tip.position - before.position for tip, before in zip(header.cut, parent.cut, strict=True)]
