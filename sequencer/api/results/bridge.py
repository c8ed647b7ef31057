"""The status of the bridge to the L1."""

from typing import Literal

from msgspec import Struct

from sequencer.api.encoding import U64, Amount, Hex, Hex32
from sequencer.protocol.display import readable


class L1ReaderStatus(Struct, frozen=True):
    """A node's own connection to the L1."""

    state: Literal["connected", "unavailable", "halted"]
    """A node halts when it sees a finalized L1 block change (B7)."""
    finalized_block: U64 | None
    """The number of the highest finalized L1 block that the node has seen."""
    finalized_count: U64 | None
    """The number of inbox entries in that block's state."""
    error: str | None = None
    """Why the latest poll failed, if it did."""
    freezable_in_seconds: U64 | None = None
    """The time until anyone can freeze the contract, as far as finalized blocks show. None if no entry waits (B9)."""


@readable("is_frozen", "anchored_height", "height")
class BridgeStatusResponse(Struct, frozen=True):
    """What the log has learned from the L1 contract's inbox, as of `height`."""

    l1_chain_id: U64
    contract: Hex
    height: U64
    inbox_count: U64
    """The number of executed inbox entries."""
    inbox_hash: Hex32
    ether_deposited: Amount
    """The sum of the executed deposits in gwei."""
    anchored_epochs: U64
    """The number of epochs whose checkpoints are in finalized L1 blocks."""
    anchored_height: U64
    """The height of the latest such checkpoint."""
    is_frozen: bool
    """Whether the contract has been frozen. Ether transfers above `anchored_height` are then void (B10)."""
    reader: L1ReaderStatus | None
    """None if the node has no `l1.url`."""
    backings: dict[str, Amount]
    """By name, the gwei that the vault holds for each attested Ethereum rollup that has any (A57)."""
