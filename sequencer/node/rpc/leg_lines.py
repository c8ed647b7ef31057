"""Describe the legs of a bundle in words. `sequencer bundle trace` and the dashboard both show these lines.

A leg has a line for each condition, operation and entry. A line that explains a failure follows the part that failed:

    condition 0: the nonce of bob is 0
    failed: wrong nonce; expected 0, got 1
    operation 0: transfer("silver", alice, 9)
"""

import json
from collections.abc import Iterator, Mapping

from sequencer.api.encoding import to_hex
from sequencer.api.errors import describe_code, describe_failure_values
from sequencer.api.results.traces import LegLine
from sequencer.node.rpc.bundle_trace import BundleTrace
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.mailbox import Message
from sequencer.protocol.ethereum.transaction import InvalidTransactionError, parse_transaction, recover_sender
from sequencer.protocol.items.bundle import (
    Argument,
    AtLeast,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, EvmCondition, EvmConditionKind
from sequencer.protocol.primitives import Address, RollupId

MAX_SHOWN_BYTES = 36
"""Longer byte strings are shortened. This fits an address, or a selector with one argument."""
MAX_SHOWN_ENTRIES = 8
"""A leg can have 1,024 entries, and the node recovers the sender of each Ethereum transaction that it shows."""
UNREACHABLE_HEIGHT = 1 << 52
"""Clients make a bundle's id unique with a window from height 0 to a random height above this, which is not shown."""


def describe_legs(
    trace: BundleTrace, amended_genesis: Genesis, names: Mapping[Address, str]
) -> list[tuple[LegLine, ...]]:
    """Return the lines of each leg. An address that is in `names` is written as its name."""
    if trace.evm_bundle:
        rollups = trace.evm_bundle.rollups
        legs = _describe_evm_conditions(trace.evm_bundle, amended_genesis)
    elif trace.bundle:
        rollups = tuple(leg.rollup for leg in trace.bundle.legs)
        legs = [dict(_describe_parts(leg, f"legs[{index}]", names)) for index, leg in enumerate(trace.bundle.legs)]
    else:
        return []
    lines = [list(parts.values()) for parts in legs]
    for rollup, (path, text) in _describe_failures(trace, amended_genesis).items():
        index = _find_failed_leg(rollups, rollup, path)
        if trace.evm_bundle:
            index = next((leg for leg, parts in enumerate(legs) if path in parts), index)
        paths = list(legs[index])
        line = LegLine("failed", text, is_failure=True)
        if path in paths:
            lines[index].insert(paths.index(path) + 1, line)
        elif trace.evm_bundle is None:  # A client explains a failed Ethereum transaction with its own ABIs.
            lines[index].append(line)
    return [tuple(leg_lines) for leg_lines in lines]


def _find_failed_leg(rollups: tuple[RollupId, ...], rollup: RollupId, path: str) -> int:
    """Return the leg that a path names, or else the rollup's first. A plug-in or an executor may report any path."""
    for index, candidate in enumerate(rollups):
        if candidate == rollup and path.startswith(f"legs[{index}]"):
            return index
    return rollups.index(rollup) if rollup in rollups else 0


def _describe_failures(trace: BundleTrace, amended_genesis: Genesis) -> dict[RollupId, tuple[str, str]]:
    """Return the path and the description of each rollup's failure."""
    failures = {
        failure.rollup: (failure.path, describe_failure_values(failure.code, failure.expected, failure.actual))
        for failure in trace.failures
    }
    for verdict in trace.decision.verdicts if trace.decision else ():
        if verdict.reason and verdict.rollup not in failures:
            code, _, path = verdict.reason.partition("@")
            if verdict.rollup in amended_genesis.item_rules.executor_sets:
                name = amended_genesis.get_rollup(verdict.rollup).name
                source = f"the executors of {name} keep the details for a while; ask their RPC"
            else:
                source = "this node no longer has the details"
            failures[verdict.rollup] = (path, f"{describe_code(code)} ({source})")
    return failures


def _describe_parts(leg: Leg, path: str, names: Mapping[Address, str]) -> Iterator[tuple[str, LegLine]]:
    """Yield the path and the line of each condition, operation and entry."""
    for index, condition in enumerate(leg.conditions):
        if isinstance(condition, HeightWindow) and condition.low == 0 and condition.high >= UNREACHABLE_HEIGHT:
            continue
        yield f"{path}.conditions[{index}]", LegLine(f"condition {index}", _describe_condition(condition, names))
    for index, operation in enumerate(leg.operations):
        arguments = ", ".join(_describe_value(argument, names) for argument in operation.arguments)
        yield f"{path}.operations[{index}]", LegLine(f"operation {index}", f"{operation.name}({arguments})")
    for index, entry in enumerate(leg.entries[:MAX_SHOWN_ENTRIES]):
        text = _describe_ethereum_entry(entry) if leg.gas else _describe_data(entry)
        yield f"{path}.entries[{index}]", LegLine(f"entry {index}", text)
    if len(leg.entries) > MAX_SHOWN_ENTRIES:
        yield f"{path}.entries", LegLine("entries", f"{len(leg.entries) - MAX_SHOWN_ENTRIES} more")


def _describe_condition(condition: Condition, names: Mapping[Address, str]) -> str:
    match condition:
        case Equals(key, value):
            return f"{key} is absent" if value is None else f"{key} is {_describe_value(value, names)}"
        case AtLeast(key, low):
            return f"{key} is at least {low}"
        case InRange(key, low, high):
            return f"{key} is from {low} to {high}"
        case NonceIs(account, nonce):
            return f"the nonce of {_describe_value(account, names)} is {nonce}"
        case HeightWindow(low, high):
            return f"the height is from {low} to {high}"
        case TimeWindow(low_ms, high_ms):
            return f"the time is from {low_ms} to {high_ms} ms"


def _describe_value(value: Argument, names: Mapping[Address, str]) -> str:
    """Describe an argument or a stored value. Text is quoted, so that it cannot pass for the name of an account."""
    match value:
        case OutputReference(leg, name):
            return f"output {name} of leg {leg}"
        case int():
            return str(value)
        case str():
            return json.dumps(value)
        case bytes():
            return names.get(value) or _describe_bytes(value)


def _describe_bytes(data: bytes) -> str:
    if len(data) <= MAX_SHOWN_BYTES:
        return to_hex(data)
    return f"{to_hex(data[:MAX_SHOWN_BYTES])}… ({len(data)} bytes)"


def _describe_data(entry: bytes) -> str:
    """Describe an entry as text if it is printable ASCII, and otherwise in hex."""
    if not (entry.isascii() and entry.decode().isprintable()):
        return _describe_bytes(entry)
    text = json.dumps(entry[: 2 * MAX_SHOWN_BYTES].decode())
    return text if len(entry) <= 2 * MAX_SHOWN_BYTES else f"{text}… ({len(entry)} bytes)"


def _describe_ethereum_entry(entry: bytes) -> str:
    """Describe a transaction or a message of a wrapper. The entries of an opaque wrapper can be neither (A36)."""
    try:
        transaction = recover_sender(parse_transaction(entry))
    except InvalidTransactionError:
        return _describe_message(entry)
    target = f"to {to_hex(transaction.to)}" if transaction.to else "creating a contract"
    text = f"transaction {to_hex(transaction.hash)} from {to_hex(transaction.sender)} {target}"
    if transaction.value:
        text += f", value {transaction.value} wei"
    if transaction.data:
        text += f", data {_describe_bytes(transaction.data)}"
    return text


def _describe_message(entry: bytes) -> str:
    try:
        message = decode(entry, Message, "entry")
    except DecodeError:
        return _describe_bytes(entry)
    route = f"from {to_hex(message.sender)} to {to_hex(message.receiver)} on chain {message.chain_id}"
    return f"message {route}, payload {_describe_bytes(message.payload)}"


def _describe_evm_conditions(bundle: EvmBundle, amended_genesis: Genesis) -> list[dict[str, LegLine]]:
    """Return each leg's lines by path. A condition goes with the first leg on its chain, or else with leg 0."""
    chain_ids = [amended_genesis.get_rollup(rollup).chain_id for rollup in bundle.rollups]
    legs: list[dict[str, LegLine]] = [{} for _ in chain_ids]
    for index, condition in enumerate(bundle.terms.conditions):
        leg = chain_ids.index(condition.chain_id) if condition.chain_id in chain_ids else 0
        text = f"{_describe_evm_condition(condition)} on chain {condition.chain_id}"
        legs[leg][f"conditions[{index}]"] = LegLine(f"condition {index}", text)
    return legs


def _describe_evm_condition(condition: EvmCondition) -> str:
    value = int.from_bytes(condition.value)
    address = to_hex(condition.address)
    match condition.kind:
        case EvmConditionKind.MIN_BLOCK_NUMBER:
            return f"the block number is at least {value}"
        case EvmConditionKind.MAX_BLOCK_NUMBER:
            return f"the block number is at most {value}"
        case EvmConditionKind.MIN_TIMESTAMP:
            return f"the timestamp is at least {value}"
        case EvmConditionKind.MAX_TIMESTAMP:
            return f"the timestamp is at most {value}"
        case EvmConditionKind.STORAGE:
            return f"slot {int.from_bytes(condition.slot):#x} of {address} is {value:#x}"
        case EvmConditionKind.BALANCE:
            return f"the balance of {address} is {value} wei"
        case EvmConditionKind.NONCE:
            return f"the nonce of {address} is {value}"
        case EvmConditionKind.CODE_HASH:
            return f"the code hash of {address} is {to_hex(condition.value)}"
