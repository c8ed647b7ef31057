"""Encode and decode Solidity calls by signatures in the style of cast, such as `balanceOf(address)(uint256)`."""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import accumulate
from typing import Any, NamedTuple

from eth_abi.abi import decode, encode, is_encodable_type
from eth_abi.exceptions import ABITypeError, DecodingError, EncodingError, ParseError
from eth_abi.grammar import normalize, parse

from sequencer.errors import LocalError
from sequencer.ethereum.hashing import keccak


class Signature(NamedTuple):
    """A function's name and its canonical types."""

    name: str
    inputs: tuple[str, ...]
    outputs: tuple[str, ...]

    @property
    def selector(self) -> bytes:
        """The first four bytes of the calldata. They are empty for a signature without a name."""
        return keccak(f"{self.name}({','.join(self.inputs)})".encode())[:4] if self.name else b""


@lru_cache(maxsize=256)
def parse_signature(text: str) -> Signature:
    """Parse `name(inputs)` or `name(inputs)(outputs)`. Raise `LocalError` if it is malformed."""
    if match := re.fullmatch(r"([\w$]*)(\(.*\))", re.sub(r"\s*([(),])\s*", r"\1", text)):
        name, lists = match.groups()
        depths = list(accumulate((character == "(") - (character == ")") for character in lists))
        end = depths.index(0) + 1 if 0 in depths else len(lists)
        try:
            return Signature(name, _parse_types(lists[:end]), _parse_types(lists[end:] or "()"))
        except (ABITypeError, ParseError, ValueError):
            pass
    raise LocalError(f"invalid signature {text!r}: expected only a name and types, as in transfer(address,uint256)")


def _parse_types(text: str) -> tuple[str, ...]:
    if text == "()":
        return ()
    parsed: Any = parse(normalize(text))  # type: ignore[no-untyped-call]
    if not text.endswith(")") or not all(is_encodable_type(each.to_type_str()) for each in parsed.components):
        raise ValueError(text)
    return tuple(each.to_type_str() for each in parsed.components)


def encode_call(signature: str, *arguments: object) -> bytes:
    """Return calldata. A signature without a name, such as `(string,uint256)`, encodes constructor arguments.

    An address is 20 bytes or a hex string. Raises `LocalError` if the arguments do not fit the signature.
    """
    parsed = parse_signature(signature)
    if len(arguments) != len(parsed.inputs):
        raise LocalError(f"{signature}: expected {len(parsed.inputs)} arguments, got {len(arguments)}")
    try:
        return parsed.selector + encode(parsed.inputs, arguments)
    except EncodingError as error:
        raise LocalError(f"{signature}: {error}") from None


def decode_result(signature: str, data: bytes) -> Any:
    """Return the only output of a function, or a tuple if it has none or several. Addresses become hex strings."""
    try:
        values = decode(parse_signature(signature).outputs, data)
    except (DecodingError, OverflowError, UnicodeDecodeError):
        message = f"{signature}: cannot decode the result of {len(data)} bytes; check the address and the output types"
        raise LocalError(message) from None
    return values[0] if len(values) == 1 else values
