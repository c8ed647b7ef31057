"""The accounts and the blocks of one EVM rollup (A33)."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import DecodeError, decode, require
from sequencer_spec.ethereum import MIN_BASE_FEE
from sequencer_spec.evm_blocks import (
    Header,
    Receipt,
    SealedBlock,
    compute_base_fee,
    compute_eip1559_base_fee,
    decode_header,
    make_header,
)
from sequencer_spec.execution.layout import ACCOUNT_BALANCE, ACCOUNT_CODE_HASH, ACCOUNT_NONCE, MS_PER_SECOND, WORD_BYTES
from sequencer_spec.execution.vm import State, Writes, write_all
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.control import ChainSettings
from sequencer_spec.types.genesis import Genesis, Rollup
from sequencer_spec.types.inbox import MAX_FORCED_GAS, MAX_FORCED_ITEMS
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import Digest

EMPTY_CODE_HASH = keccak(b"")
RECENT_BLOCK_HASHES = 256
NETWORK_ID_PREFIX_BYTES = 24
EXTERNAL_BURST_SECONDS = 2
BURSTS_PER_BLOCK = 3
"""A block can overdraw two budgets, and release the mixed bundles that have waited (A33)."""


class Account(NamedTuple):
    """An Ethereum account. The defaults describe an empty one (A33)."""

    nonce: int = 0
    balance: int = 0
    code_hash: Digest = EMPTY_CODE_HASH

    def to_bytes(self) -> bytes:
        """Return the value of the account's key under `a/` in an EVM rollup's state (A33)."""
        return self.nonce.to_bytes(8) + self.balance.to_bytes(WORD_BYTES) + self.code_hash


@dataclass(eq=False, repr=False)
class EvmRollup:
    """The state of one rollup, and the contents of the block that it will seal next (A33)."""

    name: str
    chain_id: int
    parameters: Parameters
    state: State
    default_coinbase: bytes
    """The coinbase of every block, unless the chain settings name another."""
    call_group: dict[int, EvmRollup] = field(default_factory=dict)
    """The other rollups that this one can call, by chain id (A45)."""
    included: list[Receipt] = field(default_factory=list)
    has_deposits: bool = False
    has_controls: bool = False
    """Whether this is an embedded rollup of a development network."""
    default_gas_limit: int = 0
    """What the current parameters give an embedded rollup. An external one keeps the limit of its block 0."""
    is_awaited: Callable[[str], bool] | None = None
    """Whether the node waits for the upstream's value of a key. Reading one raises `InvalidError` (A56)."""

    @property
    def settings(self) -> ChainSettings:
        """The chain settings, which are the defaults unless a well-formed value replaces them (A43)."""
        defaults = ChainSettings(coinbase=self.default_coinbase)
        try:
            return decode(self.read("settings"), ChainSettings) if self.has_controls else defaults
        except DecodeError:
            return defaults

    @property
    def gas_limit(self) -> int:
        """The gas limit of the next block (A33, A43)."""
        return self.settings.gas_limit or self.default_gas_limit or self.head.gas_limit

    @property
    def first_base_fee(self) -> int:
        """The base fee of the block with which a network starts from this state (A33, A43)."""
        if self.settings.base_fee is None:
            return MIN_BASE_FEE
        _, base_fee = self.settings.base_fee
        return base_fee

    @property
    def head(self) -> Header:
        """The header of the rollup's latest block, which its state holds under `head` (A33)."""
        return decode_header(self.read("head"))

    @property
    def head_hash(self) -> Digest:
        """The hash of the latest block, which at a pin is not that of `head` (A56)."""
        return self.read(f"h/{self.head.number % RECENT_BLOCK_HASHES}")

    @property
    def base_fee(self) -> int:
        """The base fee of the next block (A42, A43)."""
        if self.settings.base_fee is None:
            return compute_base_fee(self.head, self.parameters)
        number, fee = self.settings.base_fee
        return fee if number == self.head.number + 1 else compute_eip1559_base_fee(self.head)

    def read(self, key: str) -> bytes:
        """Return the bytes under a key, or raise `InvalidError` while a fork lacks the upstream's value (A33, A56)."""
        value = self.state.get(key)
        if value is None and self.is_awaited is not None:
            require(not self.is_awaited(key), "a block needs the upstream's values")
        return value if isinstance(value, bytes) else b""

    def get_account(self, address: bytes) -> Account:
        """Return an account of the rollup's state, which is empty if it has no key (A33)."""
        value = self.read(f"a/{address.hex()}")
        if not value:
            return Account()

        nonce = int.from_bytes(value[ACCOUNT_NONCE])
        balance = int.from_bytes(value[ACCOUNT_BALANCE])
        return Account(nonce, balance, value[ACCOUNT_CODE_HASH])


def get_gas_parameters(rollup: Rollup, genesis: Genesis) -> Parameters:
    """Return the parameters of a rollup's gas budget and base fee. An external rollup has its own rate (A36c)."""
    rate = rollup.gas_per_second
    if rate > 0:
        return replace(genesis.parameters, evm_gas_per_second=rate, evm_gas_burst=EXTERNAL_BURST_SECONDS * rate)
    return genesis.parameters


def compute_gas_limit(rollup: Rollup, genesis: Genesis, parameters: Parameters) -> int:
    """Return the gas limit of a rollup's blocks under some parameters (A33, A43, B8)."""
    if genesis.is_development and not rollup.executors:
        return parameters.evm_max_item_gas
    burst = EXTERNAL_BURST_SECONDS * rollup.gas_per_second or parameters.evm_gas_burst
    forced = 0 if genesis.l1 is None else MAX_FORCED_ITEMS * MAX_FORCED_GAS
    return BURSTS_PER_BLOCK * (burst + parameters.evm_max_item_gas) + forced


def make_evm_rollup(rollup: Rollup, genesis: Genesis) -> EvmRollup:
    """Return a rollup that has sealed block 0 (A33, A43, B8)."""
    evm = EvmRollup(
        name=rollup.name,
        chain_id=rollup.chain_id,
        parameters=get_gas_parameters(rollup, genesis),
        state=dict(rollup.state),
        default_coinbase=rollup.coinbase,
    )
    if not rollup.executors:
        evm.has_controls = genesis.is_development
        evm.default_gas_limit = compute_gas_limit(rollup, genesis, genesis.parameters)

    header = Header(
        coinbase=rollup.coinbase,
        state_root=compute_state_root(evm.state),
        gas_limit=compute_gas_limit(rollup, genesis, genesis.first_parameters),
        timestamp=genesis.first_time_ms // MS_PER_SECOND,
        extra_data=genesis.network_id[:NETWORK_ID_PREFIX_BYTES] + rollup.chain_id.to_bytes(8),
        base_fee=evm.first_base_fee,
    )
    if evm.has_controls and genesis.pins:  # A56
        header = header._replace(timestamp=max(pin.timestamp for pin in genesis.pins.values()))

    pin = genesis.pins.get(rollup.id)
    if pin:
        header = header._replace(
            number=pin.number,
            gas_limit=pin.gas_limit,
            gas_used=pin.gas_used,
            base_fee=pin.base_fee,
            coinbase=pin.coinbase,
            prev_randao=pin.prev_randao,
            extra_data=b"",
        )
        evm.state |= list_head_entries(header)
        evm.state[f"h/{pin.number % RECENT_BLOCK_HASHES}"] = pin.hash
    else:
        evm.state |= list_head_entries(header)
    return evm


def set_account(evm: EvmRollup, address: bytes, account: Account) -> None:
    """Write an account. An empty one has no key (A33)."""
    value = b"" if account == Account() else account.to_bytes()
    write_all(evm.state, {f"a/{address.hex()}": value})


def add_balance(evm: EvmRollup, address: bytes, wei: int) -> None:
    """Add a positive or negative amount to an account's balance in an EVM rollup's state (A33)."""
    account = evm.get_account(address)
    set_account(evm, address, account._replace(balance=account.balance + wei))


def increment_nonce(evm: EvmRollup, address: bytes) -> None:
    """Consume the nonce of a transaction's sender, whether the transaction commits or aborts (A32)."""
    account = evm.get_account(address)
    set_account(evm, address, account._replace(nonce=account.nonce + 1))


def seal_block(evm: EvmRollup, timestamp: int, excess: int = 0) -> SealedBlock:
    """Seal the next block over the current state. An embedded rollup passes the excess of its meter (A33, A42)."""
    receipts = tuple(evm.included)
    evm.included = []
    evm.has_deposits = False

    state_root = compute_state_root(evm.state)
    header = make_header(evm.head, receipts, timestamp, state_root, evm.parameters)
    header = header._replace(coinbase=evm.settings.coinbase, gas_limit=evm.gas_limit, base_fee=evm.base_fee)
    if evm.has_controls:  # The parent can be a pin (A56).
        header = header._replace(parent_hash=evm.head_hash, prev_randao=keccak(evm.head_hash))

    header = header._replace(extra_data=excess.to_bytes(WORD_BYTES).lstrip(b"\0"))
    evm.state |= list_head_entries(header)
    return SealedBlock(header, receipts)


def list_head_entries(header: Header) -> Writes:
    """Return the keys that record the latest block (A33)."""
    return {"head": rlp.encode(header), f"h/{header.number % RECENT_BLOCK_HASHES}": header.hash}
