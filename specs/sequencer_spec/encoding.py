"""The canonical encoding (encoding.md, "Encoding").

An object is a dataclass, and its encoding is the MessagePack array of its fields. A class attribute `KIND` precedes the
fields. The annotations state each field's bounds, and a `validate` method states the rules that span several fields.
"""

import dataclasses
import enum
import re
import types
import typing
from functools import cache
from typing import Annotated, Any, TypeAlias

import msgpack

MAX_ARRAY_LENGTH = 65_536
MAX_TEXT_BYTES = 1_024
U32_MAX = 2**32 - 1
U64_MAX = 2**64 - 1


class InvalidError(Exception):
    """An object violates a requirement of the specification."""


class DecodeError(InvalidError):
    """Bytes are not the canonical encoding of an object of the expected type ("Encoding")."""


def require(condition: object, requirement: str, error: type[InvalidError] = InvalidError) -> None:
    """Raise `error` with the text of a requirement unless its condition holds."""
    if not condition:
        raise error(requirement)


@dataclasses.dataclass(frozen=True)
class Range:
    """Inclusive bounds on an integer, on the elements of an array, or on the bytes of a byte string or text."""

    low: int
    high: int

    def allows(self, value: Any) -> bool:
        """Return whether an integer, or the length of any other value, is within the bounds ("Encoding")."""
        if isinstance(value, int):
            size = value
        elif isinstance(value, str):
            size = len(value.encode())
        else:
            size = len(value)
        return self.low <= size <= self.high


@dataclasses.dataclass(frozen=True)
class Pattern:
    """A regular expression that must match the whole text."""

    expression: str

    def allows(self, value: str) -> bool:
        """Return whether a text has the characters and the length that its type allows ("Encoding")."""
        return re.fullmatch(self.expression, value) is not None


U8: TypeAlias = Annotated[int, Range(0, 2**8 - 1)]
U16: TypeAlias = Annotated[int, Range(0, 2**16 - 1)]
U32: TypeAlias = Annotated[int, Range(0, U32_MAX)]
U64: TypeAlias = Annotated[int, Range(0, U64_MAX)]


def encode(value: object) -> bytes:
    """Return the canonical encoding (G2). Bounds are not checked, so that tests can encode invalid objects."""
    data: bytes = msgpack.packb(value, default=to_array)
    return data


def to_array(value: Any) -> tuple[Any, ...]:
    """Return the elements of an object's array: its `KIND`, if it has one, and then its fields ("Encoding")."""
    fields = tuple([getattr(value, name) for name in _get_field_names(value.__class__)])
    return (value.KIND, *fields) if hasattr(value, "KIND") else fields


def decode(data: bytes, annotation: Any) -> Any:
    """Return the value of the given type that `data` canonically encodes, or raise `DecodeError` (G2)."""
    return convert(decode_value(data), annotation)


def decode_value(data: bytes) -> Any:
    """Return the nested tuples and scalars that `data` canonically encodes, or raise `DecodeError` (G2)."""
    try:
        value = msgpack.unpackb(data, use_list=False)
        is_canonical = encode(value) == data
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise DecodeError("not one complete MessagePack value") from error
    require(is_canonical, "not the shortest form", DecodeError)

    unchecked = [value]
    while unchecked:
        element = unchecked.pop()
        require(_is_allowed(element), "not a value of the MessagePack subset", DecodeError)
        if type(element) is tuple:
            unchecked += element
    return value


def _is_allowed(value: object) -> bool:
    """Return whether a value belongs to the subset of MessagePack that the protocol uses ("Encoding")."""
    if type(value) is str:
        return len(value.encode()) <= MAX_TEXT_BYTES
    if type(value) is int:
        return value >= 0
    return value is None or type(value) in (bool, bytes, tuple)


def convert(value: Any, annotation: Any) -> Any:
    """Return a result of `decode_value` as the given type, or raise `DecodeError` ("Encoding")."""
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if annotation is Any:
        return value

    if origin is Annotated:
        base_type, *bounds = arguments
        result = convert(value, base_type)
        require(all(bound.allows(result) for bound in bounds), "out of bounds", DecodeError)
        return result

    if origin in (typing.Union, types.UnionType):
        return _convert_union(value, arguments)

    if origin is tuple:
        require(type(value) is tuple, "not an array", DecodeError)
        if ... in arguments:  # The array has any number of elements of one type.
            element_type, _ = arguments
            return _convert_array(value, (element_type,) * len(value))
        return _convert_array(value, arguments)

    if issubclass(annotation, enum.Enum):
        members = [member for member in annotation if _is_same(value, member.value)]
        require(members, f"not a {annotation.__name__}", DecodeError)
        return members[0]

    if dataclasses.is_dataclass(annotation) or issubclass(annotation, tuple):
        return _convert_object(value, annotation)
    require(type(value) is annotation, f"not of type {annotation.__name__}", DecodeError)
    return value


def _is_same(value: object, constant: Any) -> bool:
    """Return whether a decoded value is this constant. Unlike in Python, true is not the integer 1 ("Encoding")."""
    return type(value) is not bool and bool(value == constant)


def _convert_union(value: Any, alternatives: tuple[Any, ...]) -> Any:
    """Return a decoded value as the first of several types that it matches, or raise `DecodeError` ("Encoding")."""
    for alternative in alternatives:
        try:
            return convert(value, alternative)
        except DecodeError:
            continue
    raise DecodeError("matches no alternative")


def _convert_array(value: tuple[Any, ...], annotations: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return a decoded array with each element as its own type, or raise `DecodeError` ("Encoding")."""
    require(len(value) == len(annotations), "wrong number of elements", DecodeError)
    return tuple(map(convert, value, annotations, strict=True))


def _convert_object(value: Any, cls: Any) -> Any:
    """Return the valid object whose kind and fields a decoded array holds, or raise `DecodeError` ("Encoding")."""
    require(type(value) is tuple, "not an array", DecodeError)
    if hasattr(cls, "KIND"):
        require(value and _is_same(value[0], cls.KIND), "wrong kind", DecodeError)
        value = value[1:]

    result = cls(*_convert_array(value, _get_field_types(cls)))
    if hasattr(result, "validate"):
        try:
            result.validate()
        except InvalidError as error:
            raise DecodeError(str(error)) from error
    return result


@cache
def _get_field_names(cls: Any) -> tuple[str, ...]:
    """Return the names of an object's fields in the order of its array ("Encoding")."""
    return tuple(field.name for field in dataclasses.fields(cls))


@cache
def _get_field_types(cls: Any) -> tuple[Any, ...]:
    """Return the types of an object's fields, with their bounds, in the order of its array ("Encoding")."""
    hints = typing.get_type_hints(cls, include_extras=True)
    return tuple(hint for name, hint in hints.items() if name != "KIND")


def is_ascending(values: typing.Iterable[Any]) -> bool:
    """Return whether the values are strictly ascending, which gives a set exactly one encoding (G2)."""
    listed = list(values)
    return listed == sorted(set(listed))
