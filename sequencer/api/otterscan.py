"""The parameters of Otterscan's `ots_` methods (`specs/node/eth-rpc.md`)."""

from sequencer.api.encoding import StrictStruct
from sequencer.api.ethereum import Address, BlockId, Quantity64


class BlockPageParams(StrictStruct, frozen=True):
    """A page of a block's transactions. Page 0 starts with the first one."""

    block: BlockId
    page: Quantity64
    size: Quantity64


class SearchParams(StrictStruct, frozen=True):
    """A page of an address's transactions."""

    address: Address
    block: Quantity64
    """The search starts next to this block and excludes it. With 0, it starts at one end of the chain."""
    size: Quantity64


class NonceParams(StrictStruct, frozen=True):
    """A transaction by its sender and nonce."""

    address: Address
    nonce: Quantity64


class ContractParams(StrictStruct, frozen=True):
    """A contract that exists at the head."""

    address: Address
