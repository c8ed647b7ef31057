"""Read the vector files."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Literal, TypeAlias

import msgspec

from sequencer.protocol.errors import LocalError

Json: TypeAlias = Any

_PACKAGED = Path(__file__).parent / "data"
DEFAULT_DIRECTORY = _PACKAGED if _PACKAGED.is_dir() else Path(__file__).parents[3] / "specs" / "vectors"
"""The vectors of a wheel, or else those of the checkout."""


class VectorCase(msgspec.Struct, frozen=True):
    """An input, and the output that the specification computes for it."""

    name: str
    rules: tuple[str, ...]
    """The ids of the requirements or sections that the case tests."""
    negative: bool
    input: Json
    expected: Json


class VectorFile(msgspec.Struct, frozen=True):
    """The cases of one handler."""

    format: Literal[1]
    handler: str
    description: tuple[str, ...]
    cases: tuple[VectorCase, ...]


def read_vectors(directory: Path = DEFAULT_DIRECTORY) -> list[VectorFile]:
    """Return the vector files of a directory by name, or raise `LocalError` if one is invalid."""
    files = []
    for path in sorted(directory.glob("*.json")):
        try:
            files.append(msgspec.json.decode(path.read_bytes(), type=VectorFile))
        except (OSError, msgspec.DecodeError) as error:
            raise LocalError(f"{path} is not a vector file: {error}") from None
    return files


def from_hex(text: str) -> bytes:
    """Return the bytes of a 0x-prefixed string in a vector."""
    return bytes.fromhex(text.removeprefix("0x"))
