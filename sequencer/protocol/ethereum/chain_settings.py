"""The properties of an embedded EVM rollup that only a development network can change (A43).

They are stored in the rollup's own state, so that snapshots and historical calls cover them.
"""

from functools import lru_cache
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U64, decode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.base_fee import compute_next_base_fee
from sequencer.protocol.ethereum.block import DEFAULT_COINBASE, Header
from sequencer.protocol.ethereum.state import State, read_bytes
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, MAX_CODE_BYTES
from sequencer.protocol.parameters import Parameters

CHAIN_SETTINGS_KEY = "settings"
MAX_BASE_FEE = 2**63 - 1
MIN_GAS_LIMIT = 5_000
MAX_CODE_LIMIT = 512 << 10
"""The highest limit on the size of a contract. Storing so much code costs over 100 million gas."""

EvmAddress: TypeAlias = Annotated[bytes, Meta(min_length=ADDRESS_BYTES, max_length=ADDRESS_BYTES)]
BaseFee: TypeAlias = Annotated[int, Meta(ge=0, le=MAX_BASE_FEE)]
GasLimit: TypeAlias = Annotated[int, Meta(ge=MIN_GAS_LIMIT, le=2**63 - 1)]


class ChainSettings(NamedTuple):
    """An EVM rollup's coinbase, gas limit, base fee and code limit. Only a development network changes the defaults."""

    coinbase: EvmAddress = DEFAULT_COINBASE
    gas_limit: GasLimit | None = None
    """The gas limit of the next blocks. By default, a block has its parent's."""
    base_fee: tuple[U64, BaseFee] | None = None
    """The number of the last block whose base fee was set, and that fee in wei."""
    max_code_bytes: Annotated[int, Meta(ge=MAX_CODE_BYTES, le=MAX_CODE_LIMIT)] = MAX_CODE_BYTES

    def compute_base_fee(self, parent: Header, parameters: Parameters) -> int:
        """Return the base fee after `parent` in wei. Once a fee was set, it follows EIP-1559, as on anvil."""
        if self.base_fee is None:
            return compute_next_base_fee(parent, parameters)
        if self.base_fee[0] == parent.number + 1:
            return self.base_fee[1]
        fee = parent.base_fee_per_gas
        target = max(1, parent.gas_limit // 2)
        change = fee * abs(parent.gas_used - target) // target // 8
        if parent.gas_used > target:
            return min(fee + max(1, change), MAX_BASE_FEE)
        return fee - change


def read_chain_settings(state: State, has_controls: bool, coinbase: bytes) -> ChainSettings:
    """Return a rollup's settings.

    They are the defaults with the rollup's own `coinbase` if it has no controls, or the value is absent or malformed.
    """
    return _decode_settings(read_bytes(state, CHAIN_SETTINGS_KEY) if has_controls else b"", coinbase)


@lru_cache(maxsize=64)
def _decode_settings(value: bytes, coinbase: bytes) -> ChainSettings:
    try:
        return decode(value, ChainSettings, CHAIN_SETTINGS_KEY)
    except DecodeError:
        return ChainSettings(coinbase)
