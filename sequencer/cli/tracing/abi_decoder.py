"""Describe calls, results, logs and errors in Solidity's notation, using the ABIs in a project's build artifacts."""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from eth_abi.abi import decode
from eth_abi.exceptions import ABITypeError, DecodingError, ParseError
from eth_abi.grammar import parse

from sequencer.api.contracts import abis
from sequencer.api.typed_addresses import is_ethereum_address
from sequencer.api.usage import CommandError
from sequencer.protocol.ethereum.revert import decode_revert_reason

MAX_SHOWN_BYTES = 68


class _Parameter(NamedTuple):
    name: str
    type: str
    is_indexed: bool


class _Entry(NamedTuple):
    """A function, event or error."""

    name: str
    inputs: list[_Parameter]
    outputs: list[_Parameter]


class AbiDecoder:
    """Finds functions and errors by their selectors, and events by their topics. Unknown data stays in hex."""

    def __init__(self) -> None:
        self._entries: dict[tuple[str, bytes], list[_Entry]] = {}

    def add(self, signatures: Iterable[abis.AbiMember]) -> None:
        """Learn signatures. Where several have the same selector, the first that fits the data is used."""
        for signature in signatures:
            entry = _Entry(signature.name, _read_parameters(signature.inputs), _read_parameters(signature.outputs))
            entries = self._entries.setdefault((signature.kind, signature.selector), [])
            if entry not in entries:
                entries.append(entry)

    def describe_call(self, data: bytes) -> str | None:
        """Return a call such as `transfer(to: 0x…, value: 7)`, or None if its function is unknown."""
        return self._describe("function", data)

    def describe_output(self, call: bytes, output: bytes) -> str:
        """Return a call's output as decoded values, or in hex if it fits no known function."""
        for entry in self._entries.get(("function", call[:4]), ()):
            if entry.outputs and (values := _decode(entry.outputs, output)) is not None:
                return _format_arguments(entry.outputs, values)
        return format_bytes(output)

    def describe_error(self, data: bytes) -> str:
        """Return the reason in revert data, which may be `Error(string)`, `Panic(uint256)` or a custom error.

        Unknown data is shown in hex, and empty data as `no reason`.
        """
        if (reason := decode_revert_reason(data)) is not None:
            if len(data) > 36:
                return _format_value(reason, "string")
            return f"a panic ({reason})"
        return self.describe_custom_error(data) or (f"the unknown error {format_bytes(data)}" if data else "no reason")

    def describe_custom_error(self, data: bytes) -> str | None:
        """Return an error such as `TooLate(deadline: 5)`, or None if it is unknown."""
        return self._describe("error", data)

    def describe_log(self, topics: Sequence[bytes], data: bytes) -> str:
        """Return an event such as `Transfer(from: 0x…, to: 0x…, value: 7)`, or the log in hex if it is unknown."""
        if topics:
            for entry in self._entries.get(("event", topics[0]), ()):
                indexed = [parameter for parameter in entry.inputs if parameter.is_indexed]
                # The topic of a string, an array or a tuple is its hash.
                words = [
                    parameter._replace(type="bytes32") if _is_hashed(parameter.type) else parameter
                    for parameter in indexed
                ]
                plain = [parameter for parameter in entry.inputs if not parameter.is_indexed]
                first = _decode(words, b"".join(topics[1:]))
                second = _decode(plain, data)
                if len(indexed) == len(topics) - 1 and first is not None and second is not None:
                    parts = {True: iter(first), False: iter(second)}
                    values = [next(parts[parameter.is_indexed]) for parameter in entry.inputs]
                    return f"{entry.name}({_format_arguments(entry.inputs, values)})"
        return f"a log with the topics [{', '.join(map(format_bytes, topics))}] and the data {format_bytes(data)}"

    def _describe(self, kind: str, data: bytes) -> str | None:
        for entry in self._entries.get((kind, data[:4]), ()):
            if (values := _decode(entry.inputs, data[4:])) is not None:
                return f"{entry.name}({_format_arguments(entry.inputs, values)})"
        return None


def load_decoder(paths: Sequence[Path]) -> AbiDecoder:
    """Return a decoder for the ABIs at these paths, or else in the current project, and for the included contracts.

    A file holds an ABI or an artifact with one. Other files in a directory are ignored.

    Raises:
        CommandError: A given path has no ABI.
    """
    decoder = AbiDecoder()
    if not paths:
        decoder.add(abis.list_project_signatures())
    for path in paths:
        if not (signatures := abis.read_signatures(path)):
            remedy = "name an ABI file, an artifact, or a directory of artifacts such as forge's out"
            raise CommandError(f"--abi: found no ABI in {path}; {remedy}", "invalid_file")
        decoder.add(signatures)
    decoder.add(abis.list_included_signatures())
    return decoder


def format_bytes(data: bytes) -> str:
    """Return bytes in hex, shortened if there are many."""
    if len(data) <= MAX_SHOWN_BYTES:
        return f"0x{data.hex()}"
    return f"0x{data[:36].hex()}… ({len(data)} bytes)"


def _read_parameters(parameters: Iterable[Mapping[str, Any]]) -> list[_Parameter]:
    return [
        _Parameter(parameter.get("name", ""), abis.format_tuple([parameter])[1:-1], bool(parameter.get("indexed")))
        for parameter in parameters
    ]


def _is_hashed(kind: str) -> bool:
    return kind in ("string", "bytes") or kind.endswith(("]", ")"))


def _decode(parameters: Sequence[_Parameter], data: bytes) -> tuple[Any, ...] | None:
    try:
        return decode([parameter.type for parameter in parameters], data)
    except DecodingError, ABITypeError, ParseError, OverflowError, ValueError:
        return None


def _format_arguments(parameters: Sequence[_Parameter], values: Sequence[object]) -> str:
    pairs = zip(parameters, values, strict=True)
    return ", ".join(
        (f"{parameter.name}: " if parameter.name else "") + _format_value(value, parameter.type)
        for parameter, value in pairs
    )


def _format_value(value: object, kind: str) -> str:
    if isinstance(value, tuple):
        if kind.endswith("]"):
            kinds = [kind.rpartition("[")[0]] * len(value)
        else:
            kinds = [component.to_type_str() for component in parse(kind).components]
        items = ", ".join(map(_format_value, value, kinds, strict=True))
        return f"[{items}]" if kind.endswith("]") else f"({items})"
    if isinstance(value, bytes):
        return format_bytes(value)
    if isinstance(value, str) and kind != "string" and is_ethereum_address(value):
        return value
    return json.dumps(value, ensure_ascii=False, default=str)
