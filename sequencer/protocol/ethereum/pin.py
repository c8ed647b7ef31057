"""The block of another chain from which a rollup of a development network is forked (A56)."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from sequencer.protocol.codec import U64
from sequencer.protocol.ethereum.block import DEFAULT_COINBASE, MIN_BASE_FEE, Header
from sequencer.protocol.ethereum.chain_settings import BaseFee, EvmAddress, GasLimit
from sequencer.protocol.primitives import Digest

PIN_KEY = "pin"
"""The key of the encoded pin in the rollup's genesis state."""


class Pin(NamedTuple):
    """A block of the upstream chain, with the fields that contracts can read or that determine the next base fee."""

    chain_id: U64
    number: Annotated[int, Meta(ge=0, le=2**53)]
    hash: Digest
    timestamp: Annotated[int, Meta(ge=0, le=2**40)]
    """In Unix seconds."""
    gas_limit: GasLimit = 30_000_000
    gas_used: U64 = 0
    base_fee: BaseFee = MIN_BASE_FEE
    """In wei."""
    coinbase: EvmAddress = DEFAULT_COINBASE
    prev_randao: Digest = bytes(32)

    @property
    def identity(self) -> tuple[int, int, bytes, int]:
        """The chain id, number, hash and timestamp, by which a status or a cache names the block."""
        return self.chain_id, self.number, self.hash, self.timestamp

    def make_header(self, state_root: bytes, timestamp: int) -> Header:
        """Return the header that represents this block in the state of the forked rollup.

        Chains encode their headers in different ways, so its hash is not the pin's, and no client may see it.
        """
        return Header(
            coinbase=self.coinbase,
            state_root=state_root,
            number=self.number,
            gas_limit=self.gas_limit,
            gas_used=self.gas_used,
            timestamp=timestamp,
            prev_randao=self.prev_randao,
            base_fee_per_gas=self.base_fee,
        )
