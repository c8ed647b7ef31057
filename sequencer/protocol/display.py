"""Print the objects that applications receive, so that a person can read them.

pytest shows only the two ends of a long value, so the fields that say what an object means come first. The text is
shortened, and must not be parsed, hashed or compared.
"""

import dataclasses
import enum
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Any

MAX_ELEMENTS = 16
MAX_UNSHORTENED_BYTES = 8
DIGEST_BYTES = 32


def readable[ClassT: type](*first: str, hidden: Sequence[str] = ()) -> Callable[[ClassT], ClassT]:
    """Return a class decorator that adds a `repr` with shortened bytes and collections, including nested ones.

    Args:
        first: The fields or properties to start with. The other fields of a dataclass, struct or named tuple follow.
        hidden: The fields to omit, because they are secret or only a verifier needs them. A dataclass field with
            `repr=False` is omitted too.
    """

    def format_instance(self: object) -> str:
        others = [name for name in _list_fields(self) if name not in first and name not in hidden]
        return _format_fields(self, [*first, *others])

    def decorate(cls: Any) -> Any:
        cls.__repr__ = format_instance
        cls._is_readable = True
        return cls

    return decorate


def escape(text: str) -> str:
    """Make text safe to print. A contract chooses its strings, which could contain terminal escape sequences."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in text)


def _list_fields(value: object) -> Sequence[str]:
    if dataclasses.is_dataclass(value):
        return [field.name for field in dataclasses.fields(value) if field.repr]
    return getattr(value, "__struct_fields__", ()) or getattr(value, "_fields", ())


def _format_fields(value: object, names: Iterable[str]) -> str:
    fields = [f"{name}={_format_value(getattr(value, name))}" for name in names]
    return f"{type(value).__name__}({', '.join(fields)})"


def _format_value(value: object) -> str:
    if isinstance(value, enum.Enum):
        return value.name
    if isinstance(value, bytes):
        return _format_bytes(value)
    if names := _list_fields(value):
        # An application's own class, such as that of a tag, may hide secrets in its `repr`.
        is_foreign = not type(value).__module__.startswith("sequencer.")
        return repr(value) if is_foreign or hasattr(value, "_is_readable") else _format_fields(value, names)
    if isinstance(value, Mapping):
        entries = (f"{_format_value(key)}: {_format_value(entry)}" for key, entry in value.items())
        return "{" + _join_elements(entries, len(value)) + "}"
    if isinstance(value, tuple | list):
        return "[" + _join_elements(map(_format_value, value), len(value)) + "]"
    return repr(value)


def _join_elements(elements: Iterable[str], count: int) -> str:
    text = ", ".join(islice(elements, MAX_ELEMENTS))
    return text if count <= MAX_ELEMENTS else f"{text}, and {count - MAX_ELEMENTS} more"


def _format_bytes(data: bytes) -> str:
    """Return short text as it is, and other bytes in hex. An id is known by its start, and a number by its end."""
    if len(data) <= DIGEST_BYTES and data.isascii() and data.decode().isprintable():
        return repr(data)
    if len(data) <= MAX_UNSHORTENED_BYTES:
        return f"0x{data.hex()}"
    text = f"0x{data[:4].hex()}…{data[-2:].hex()}"
    return text if len(data) <= DIGEST_BYTES else f"{text} ({len(data)} bytes)"
