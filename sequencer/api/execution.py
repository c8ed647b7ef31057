"""The JSON form of the execution API, which an executor calls and an adapter serves (A37)."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from sequencer.api.encoding import U64, Hex, Hex32, StrictStruct, to_hex
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, read_account, read_code

OPEN, EXECUTE, FINALIZE = "exec_open", "exec_execute", "exec_finalize"
BLOCK_GAS_LIMIT = 30_000_000
READ_METHODS = frozenset(
    "eth_" + name
    for name in (
        *("chainId", "call", "estimateGas", "getBalance", "getCode", "getStorageAt", "getTransactionCount", "getProof"),
        *("getBlockByNumber", "getBlockByHash", "getBlockReceipts", "getTransactionByHash", "getTransactionReceipt"),
        *("getLogs", "feeHistory"),
    )
)
"""The standard methods that an adapter passes on to its client."""


class OpenParams(StrictStruct, frozen=True):
    """The parameter of `exec_open`."""

    genesis: dict[str, Any]
    """In the format of geth's genesis.json."""


class BlockId(StrictStruct, frozen=True):
    """The parameter of `exec_finalize`, and the result of that method and of `exec_open`."""

    number: U64
    hash: Hex32


class ExecuteParams(StrictStruct, frozen=True, rename="camel"):
    """The parameter of `exec_execute`."""

    number: U64
    timestamp: U64
    transactions: tuple[Hex, ...]
    parent_hash: Hex32 | None = None
    """Omitted for block 1."""


class TransactionResult(Struct, frozen=True, rename="camel", omit_defaults=True):
    """The outcome of one transaction of a block."""

    success: bool
    revert_data: Hex = b""


class Built(Struct, frozen=True, rename="camel", tag="built", tag_field="status"):
    """The result of `exec_execute` if all transactions were included."""

    hash: Hex32
    state_root: Hex32
    results: tuple[TransactionResult, ...]


class Invalid(Struct, frozen=True, tag="invalid", tag_field="status"):
    """The result of `exec_execute` if a transaction cannot be included."""

    index: U64
    message: str


def make_client_genesis(genesis: Genesis, rollup: Rollup) -> dict[str, Any]:
    """Return the genesis of a rollup's client. `rollup.state` has the layout of an embedded EVM rollup (A33)."""
    state = dict(rollup.state)
    accounts: dict[str, dict[str, Any]] = {}
    for key, value in rollup.state:  # The keys are sorted, so an account precedes its storage.
        match key.split("/"):
            case ["a", address]:
                nonce, balance, code_hash = read_account(state, bytes.fromhex(address))
                accounts["0x" + address] = {"nonce": hex(nonce), "balance": hex(balance)}
                if code_hash != EMPTY_CODE_HASH:
                    accounts["0x" + address]["code"] = to_hex(read_code(state, code_hash))
            case ["s", address, slot] if isinstance(value, bytes):
                account = accounts.setdefault("0x" + address, {"balance": "0x0"})
                account.setdefault("storage", {})["0x" + slot] = to_hex(value.rjust(32, b"\0"))
    return {
        "config": {"chainId": rollup.chain_id},
        "timestamp": hex(genesis.time_ms // 1_000),
        "gasLimit": hex(BLOCK_GAS_LIMIT),
        "baseFeePerGas": hex(MIN_BASE_FEE),
        "difficulty": "0x0",
        "alloc": accounts,
    }
