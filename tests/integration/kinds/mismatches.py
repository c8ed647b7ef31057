"""Find where two answers differ, and recognize the mismatches that an allowed difference causes."""

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, TypeAlias

from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode
from sequencer.protocol.ethereum.block import DEFAULT_COINBASE
from tests.integration.kinds.chains import KINDS, Json
from tests.integration.kinds.random_requests import Exchange

ABSENT = "absent"
ERROR_PHRASES = (
    "out of gas|gas uint64 overflow|write protection",  # A static call's write can lack gas as well.
    "stack underflow",
    "invalid opcode",
    "invalid jump destination",
    "insufficient funds",
    "intrinsic gas too low",
    "insufficient gas for floor data gas cost",
    "max fee per gas less than block base fee",
    "max priority fee per gas higher than max fee per gas",
    "chainId does not match",
    "not found",
)
"""Patterns by which clients recognize errors. Two messages that match the same one mean the same."""


class Mismatch(NamedTuple):
    """A place at which a rollup's response differs from that of the embedded rollup."""

    exchange: Exchange
    """The request and the embedded rollup's whole response."""
    response: Json
    """The other rollup's whole response."""
    path: tuple[str, ...]
    """The field names that lead there, without the indices of arrays."""
    expected: Any
    actual: Any

    @property
    def field(self) -> str:
        return self.path[-1] if self.path else ""

    @property
    def tracer(self) -> str | None:
        return self.exchange.parameters[-1]["tracer"] if self.exchange.method.startswith("debug_trace") else None

    @property
    def is_message(self) -> bool:
        return self.field in ("message", "error", "reason")


Excuse: TypeAlias = Callable[[Mismatch], bool]


def find_mismatches(reference: Exchange, other: Exchange) -> Iterator[Mismatch]:
    """Yield the mismatches between two responses, apart from those that two chains of the same kind would have."""

    def compare(expected: Any, actual: Any, path: tuple[str, ...]) -> Iterator[Mismatch]:
        if isinstance(expected, dict) and isinstance(actual, dict):
            for name in expected | actual:
                yield from compare(expected.get(name, ABSENT), actual.get(name, ABSENT), (*path, name))
        elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
            if path[-1] in ("accessList", "storageKeys") and reference.method == "eth_createAccessList":
                expected = sorted(expected, key=str)  # These are sets.
                actual = sorted(actual, key=str)
            for pair in zip(expected, actual, strict=True):
                yield from compare(*pair, path)
        elif expected != actual:
            yield Mismatch(reference, other.response, path, expected, actual)

    if reference.response.keys() != other.response.keys():
        return iter([Mismatch(reference, other.response, (), reference.response, other.response)])
    return (found for found in compare(reference.response, other.response, ()) if not _identifies_chain(found))


def allow_values(*fields: str) -> Excuse:
    """Return an excuse for the values of these fields. Both responses must still have them."""
    return lambda mismatch: mismatch.field in fields and ABSENT not in (mismatch.expected, mismatch.actual)


_is_signature = allow_values("chainId", "v", "r", "s", "yParity")
_is_time = allow_values("timestamp", "blockTimestamp")
_is_block_hash = allow_values("blockHash", "parentHash", "mixHash", "stateRoot", "transactionsRoot")
_is_hash = allow_values("raw", "hash", "transactionHash", "transactions")
_is_position = allow_values(
    "number", "blockNumber", "oldestBlock", "transactionIndex", "transactionPosition", "logIndex"
)
_is_capacity = allow_values("gasLimit", "gasUsedRatio", "extraData", "size")
_is_block_total = allow_values("gasUsed", "logsBloom", "receiptsRoot")


def _identifies_chain(mismatch: Mismatch) -> bool:
    if mismatch.is_message or mismatch.field == "detail":
        return _remove_particulars(mismatch.expected) == _remove_particulars(mismatch.actual)
    if mismatch.exchange.method.startswith(("eth_getBlockBy", "eth_simulateV1", "eth_fill")) and _is_hash(mismatch):
        return True
    return _is_signature(mismatch) or _is_time(mismatch) or _is_block_hash(mismatch)


def _remove_particulars(message: object) -> str:
    """Return a message without the rollup's name, the amounts and the remedy, which depend on the chain's settings."""
    return re.sub("|".join([*KINDS, r"(?<=[ =])\d+", ";.*"]), "", str(message))


def is_layout_of_blocks(mismatch: Mismatch) -> bool:
    """Recognize a value that depends on how transactions are divided into blocks."""
    if mismatch.exchange.method.startswith("eth_getBlockBy") and _is_block_total(mismatch):
        return True
    return _is_position(mismatch) or _is_capacity(mismatch) or mismatch.field == "cumulativeGasUsed"


def depends_on_base_fee(mismatch: Mismatch) -> bool:
    """Recognize a fee, or the coinbase's balance, that follows from another base fee."""
    if mismatch.exchange.method == "eth_fillTransaction":
        return allow_values("maxFeePerGas", "gasPrice")(mismatch)
    return allow_values("baseFeePerGas", "reward")(mismatch) or mismatch.path[-2:] == (
        to_hex(DEFAULT_COINBASE),
        "balance",
    )


def is_refusal_of_a_low_fee(mismatch: Mismatch) -> bool:
    """Recognize the refusal to simulate a bundle that offers less than the base fee."""
    is_simulation = mismatch.exchange.method == "seq_simulateRawBundle"
    return is_simulation and "less than block base fee" in str(mismatch.response.get("error"))


def is_detail_of_a_tracer(mismatch: Mismatch) -> bool:
    """Recognize a field in which the named tracers of geth and reth differ."""
    if len(mismatch.path) < 2 or mismatch.path[0] != "result":
        return False
    is_absent = ABSENT in (mismatch.expected, mismatch.actual)
    match mismatch.tracer:
        case "callTracer":
            return mismatch.path[-2:] == ("logs", "index")
        case "flatCallTracer" if is_absent:
            return mismatch.field in ("blockHash", "result", "code", "output")
        case "flatCallTracer":
            outermost = mismatch.exchange.response["result"][0]["result"] or {}
            is_outermost_gas = mismatch.field == "gasUsed" and mismatch.expected == outermost.get("gasUsed")
            return mismatch.field == "error" or is_outermost_gas
        case "prestateTracer" if is_absent:
            is_empty = mismatch.expected == {"balance": "0x0"} or mismatch.actual == {"codeHash": to_hex(bytes(32))}
            return is_empty or mismatch.field == "codeHash"
    return False


def is_access_of_a_failed_instruction(mismatch: Mismatch) -> bool:
    """Recognize that geth omits a slot for which the gas ran out, and adds the target of a failed creation."""
    if mismatch.path[:1] != ("result",):
        return False
    results = mismatch.exchange.response["result"], mismatch.response["result"]
    if mismatch.exchange.method == "eth_createAccessList":
        accounts = [{entry["address"]: entry["storageKeys"] for entry in result["accessList"]} for result in results]
    elif mismatch.tracer == "prestateTracer" and ABSENT in (mismatch.expected, mismatch.actual):
        accounts = [{address: fields.get("storage", ()) for address, fields in result.items()} for result in results]
    else:
        return False
    expected, actual = [{(address, slot) for address in listed for slot in listed[address]} for listed in accounts]
    added_accounts = accounts[1].keys() - accounts[0].keys()
    return actual <= expected and 1 <= len(expected - actual) + len(added_accounts) <= 2


def is_gas_of_an_abort(mismatch: Mismatch) -> bool:
    """Recognize the gas that a leg of an aborted bundle has used."""
    return (
        mismatch.path == ("result", "legs", "gasUsed") and mismatch.exchange.response["result"]["status"] == "aborted"
    )


def is_extra_receipt_field(mismatch: Mismatch) -> bool:
    """Recognize a receipt's explanation of a failure that only one of the rollups gives."""
    is_extra = mismatch.field in ("abortReason", "revertData")
    is_absent = ABSENT in (mismatch.expected, mismatch.actual)
    return mismatch.exchange.method == "eth_getTransactionReceipt" and is_extra and is_absent


def is_wording(mismatch: Mismatch) -> bool:
    """Recognize two error messages that mean the same."""
    is_explanation = mismatch.path[:2] in (("error", "message"), ("error", "data"))
    if is_explanation and mismatch.exchange.response["error"]["code"] == ErrorCode.INVALID_PARAMS:
        return True
    if not mismatch.is_message or ABSENT in (mismatch.expected, mismatch.actual):
        return False
    if mismatch.expected in ("precompile failed", "precompiled failed"):  # geth has a message for each invalid input.
        return True
    if mismatch.expected == "header not found":  # geth's executor checks a call before it looks for the block.
        return any(re.search(phrase, mismatch.actual) for phrase in ERROR_PHRASES)
    return any(re.search(phrase, mismatch.expected) and re.search(phrase, mismatch.actual) for phrase in ERROR_PHRASES)
