"""The state of rollups and accounts, and proofs."""

from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType

from sequencer.api.encoding import U64, Amount, Hex, Hex32, StateValueText
from sequencer.api.execution import ExecutionHead
from sequencer.api.results.common import Prices
from sequencer.protocol.display import readable


class StateResponse(Struct, frozen=True):
    """The value of a key, reflecting the items that were resolved by the end of `height` (A11)."""

    height: U64
    resolved_height: U64
    is_resolved: bool
    """Whether `resolved_height` equals `height`."""
    value: StateValueText | None
    """A decimal amount, hex bytes, or None if the key is absent."""


class EntriesResponse(Struct, frozen=True):
    """A page of key-value pairs. `next` is the `after` parameter for the next page, if there is one."""

    height: U64
    resolved_height: U64
    entries: tuple[tuple[str, StateValueText | None], ...]
    next: str | None


class RootsResponse(Struct, frozen=True):
    """A node's own result of a block: the encoded commitment, and the encoded leaves under its exec root."""

    height: U64
    commitment: Hex
    entries: tuple[Hex, ...]


class RollupStateResponse(Struct, frozen=True):
    """An executor's signed state root at one height, and a part of that state (A49)."""

    height: U64
    root: Hex32
    executor: Hex32
    signature: Hex
    nodes: tuple[Hex, ...]
    """The preimages of the tree nodes at the first requested paths."""
    head: Hex | None
    """If no path was requested, the encoded latest block of an EVM rollup's state."""


class ClientBlocksResponse(Struct, frozen=True):
    """Encoded blocks of an execution client, in descending order (A37)."""

    blocks: tuple[Hex, ...]


class ClientQueryResponse(Struct, frozen=True):
    """A client's answer to a query, without a proof."""

    head: ExecutionHead
    """The client's block after which the state was read."""
    result: Any


@readable("fee_balance")
class AccountResponse(Struct, frozen=True):
    """A payer's fee balance, and the next sequence number of each of its 16 nonce keys."""

    address: Hex32
    height: U64
    fee_balance: Amount
    sequences: Annotated[tuple[U64, ...], Meta(min_length=16)]
    pending_sequences: Annotated[tuple[U64, ...], Meta(min_length=16)]
    """The numbers for new transactions. They follow the consecutive ones in this node's mempool."""
    prices: Prices
    """The raised prices by namespace and resource, from which a client chooses `max_price` (A54c)."""
    time_ms: U64
    """The timestamp of the block at `height`. A default validity counts from it if the client's clock is earlier."""


class BalancesResponse(Struct, frozen=True):
    """An account's assets on one rollup, reflecting the items that were resolved by the end of `height` (A11)."""

    height: U64
    balances: dict[str, Amount]
    """The amounts by asset. Those of zero are omitted."""


class ProofResponse(Struct, frozen=True):
    """A proof file. Outcome and verdict proofs omit the heights, and only proofs of a value have `key` and `value`."""

    proof: Hex
    height: int | UnsetType = UNSET
    certified_height: int | UnsetType = UNSET
    key: str | UnsetType = UNSET
    value: StateValueText | UnsetType | None = UNSET


@readable(hidden=["seed"])
class DevAccount(Struct, frozen=True):
    """A funded devnet account. Its Ed25519 private key, `seed`, is deliberately public."""

    name: str
    address: Hex32
    seed: Hex32
