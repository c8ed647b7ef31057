"""The fields of a block header that the rules read. Headers of the specification and of the node both have them."""

from collections.abc import Sequence
from typing import Protocol


class LaneTip(Protocol):
    """The newest batch of one lane that a block orders (O2)."""

    @property
    def position(self) -> int:
        """The batch's index in its lane, or 0 before the first batch (L1b)."""

    @property
    def digest(self) -> bytes:
        """The digest of the batch's header (L1b)."""


class Header(Protocol):
    """The fields of a block header that a voter checks (V3-V7)."""

    @property
    def view(self) -> int:
        """The view in which the block was proposed (V3)."""

    @property
    def height(self) -> int:
        """The number of the block's ancestors (V4)."""

    @property
    def time_ms(self) -> int:
        """The timestamp in Unix milliseconds (V7)."""

    @property
    def is_closing(self) -> bool:
        """Whether the block closes its epoch (E3)."""

    @property
    def cut(self) -> Sequence[LaneTip]:
        """The tip of each lane, by validator index (V5)."""


def list_advances(header: Header, parent: Header) -> list[int]:
    """Return the number of batches that a block adds to each lane, compared with its parent's cut (V5, O2)."""
    return [tip.position - parent_tip.position for tip, parent_tip in zip(header.cut, parent.cut, strict=True)]
