"""Format the calls of `console.log` as anvil does."""

import re
from collections import deque
from collections.abc import Iterator
from functools import cache
from itertools import product
from typing import NamedTuple

from sequencer.api.typed_addresses import format_address
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.console import ConsoleOutput
from sequencer.protocol.ethereum.hashing import keccak

MAX_ARGUMENTS = 4
MAX_UNKNOWN_BYTES = 68
"""How much is shown of a call that cannot be decoded."""
_SPECIFIER = re.compile(r"%([%sdiox]|[0-9]{0,2}e)")


class _Argument(NamedTuple):
    kind: str
    text: str


def format_console(genesis: Genesis, chain_id: int, output: ConsoleOutput) -> Iterator[str]:
    """Yield the indented lines of each call. Those from another chain than `chain_id` start with that chain's name."""
    prefixes = {rollup.chain_id: f"[{rollup.name}] " for rollup in genesis.rollups if rollup.chain_id != chain_id}
    for source, data in output.calls:
        yield from (f"  {prefixes.get(source, '')}{line}" for line in format_call(data).split("\n"))
    if output.omitted:
        yield f"  +{output.omitted} calls of console.log"


def format_call(data: bytes) -> str:
    """Return the text of a call, which may have any characters."""
    try:
        kinds = _map_selectors()[data[:4]]
        arguments = deque(_Argument(kind, _decode(kind, data[4:], 32 * index)) for index, kind in enumerate(kinds))
    except KeyError, ValueError:
        return f"invalid call of console.log: 0x{data[:MAX_UNKNOWN_BYTES].hex()}"

    def substitute(match: re.Match[str]) -> str:
        """Return the text for a format specifier, which takes the next argument unless it is `%%` or none is left."""
        if match[1] == "%":
            return "%"
        if arguments:
            return _format_argument(match[1], arguments.popleft())
        return match[0]

    if kinds[:1] == ("string",):
        start = [_SPECIFIER.sub(substitute, arguments.popleft().text)]
    else:
        start = []
    return " ".join([*start, *(argument.text for argument in arguments)])


@cache
def _map_selectors() -> dict[bytes, tuple[str, ...]]:
    """Return the parameter types of each overload. Older libraries hash `uint` and `int` without their size."""
    common = "uint256", "int256", "string", "bool", "address"
    overloads = [kinds for count in range(MAX_ARGUMENTS + 1) for kinds in product(common, repeat=count)]
    overloads += [(f"bytes{size or ''}",) for size in range(33)]
    return {
        keccak(f"log({','.join(kinds)})".replace("256", size).encode())[:4]: kinds
        for kinds in overloads
        for size in ("", "256")
    }


def _read(data: bytes, start: int, size: int = 32) -> bytes:
    if start + size > len(data):
        raise ValueError("the calldata is too short")
    return data[start : start + size]


def _decode(kind: str, data: bytes, position: int) -> str:
    """Return an argument's plain text. A node does not import eth-abi, which would stall it for half a second."""
    word = _read(data, position)
    match kind:
        case "uint256" | "int256":
            return str(int.from_bytes(word, signed=kind == "int256"))
        case "bool":
            return "true" if any(word) else "false"
        case "address":
            return format_address(word[12:])
        case "string" | "bytes":
            offset = int.from_bytes(word)
            content = _read(data, offset + 32, int.from_bytes(_read(data, offset)))
            if kind == "string":
                return content.decode(errors="replace")
            return f"0x{content.hex()}"
        case _:
            return f"0x{word[: int(kind.removeprefix('bytes'))].hex()}"


def _format_argument(specifier: str, argument: _Argument) -> str:
    kind, text = argument
    if kind in ("uint256", "int256"):
        return _format_integer(specifier, int(text))
    match specifier, kind:
        case ("s", _) | ("x", "address"):
            return text
        case "o", _:
            return f"'{text}'"
        case "d", "bool":
            return "1" if text == "true" else "0"
        case _:
            return "NaN"


def _format_integer(specifier: str, value: int) -> str:
    """Format an integer, in decimal by default.

    `%x` is hexadecimal, `%e` is scientific notation, and `%18e` shows an amount that has 18 decimals.
    """
    if specifier == "x":
        return hex(value % 2**256)
    if not specifier.endswith("e"):
        return str(value)
    decimals = int(specifier[:-1] or len(str(abs(value))) - 1)
    whole, fraction = divmod(abs(value), 10**decimals)
    number = f"{'-' if value < 0 else ''}{whole}.{str(fraction).zfill(decimals)}".rstrip("0").rstrip(".")
    return f"{number}e{decimals}" if specifier == "e" else number
