"""The two parts of `codec.decode` that msgspec does not provide: extra validation and named error paths.

Both are derived from msgspec's description of a type (`msgspec.inspect`), so wire structs need no decoding code.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias

import msgpack
from msgspec import ValidationError
from msgspec.inspect import NamedTupleType, StrType, StructType, TupleType, Type, UnionType, VarTupleType

from sequencer.protocol.errors import DecodeError

Check: TypeAlias = Callable[[Any], None]
"""Validates a decoded value. It raises `DecodeError` with a path suffix such as ".legs[0].access"."""

_PYTHON_TYPES: dict[type[Type], type] = {StrType: str, TupleType: tuple, VarTupleType: tuple}
_LOCATION = re.compile(r" - at `\$((?:\[\d+\])*)`\Z")
_MAX_REASON_LENGTH = 200
"""The length to which a decoding error's reason is cut.

msgspec quotes invalid tags and enum values, whose length the sender controls.
"""


def compile_check(info: Type) -> Check | None:
    """Return a function that calls all `validate` methods within a value and limits its strings in UTF-8 bytes.

    The result is None if the type has neither. Such parts of a value are never visited, which keeps decoding fast.
    """
    match info:
        case StrType(max_length=int(limit)):
            return partial(_check_text, limit)
        case StructType() | NamedTupleType():
            fields = [
                (field.name, field.encode_name, check) for field in info.fields if (check := compile_check(field.type))
            ]
            validate = getattr(info.cls, "validate", None)
            if fields or validate:
                return _make_object_check(fields, validate)
            return None
        case VarTupleType():
            check = compile_check(info.item_type)
            return _make_elements_check(check) if check else None
        case UnionType():
            members = {_get_python_type(member): check for member in info.types if (check := compile_check(member))}
            return partial(_check_member, members) if members else None
        case TupleType() if any(map(compile_check, info.item_types)):
            raise TypeError("a fixed-length tuple whose elements need validation must be declared as a NamedTuple")
    return None


def _get_python_type(info: Type) -> type:
    if isinstance(info, StructType | NamedTupleType):
        return info.cls
    return _PYTHON_TYPES[type(info)]


def _check_text(limit: int, text: str) -> None:
    if len(text.encode()) > limit:
        raise DecodeError("", f"must have at most {limit} bytes")


def _make_object_check(fields: list[tuple[str, str, Check]], validate: Check | None) -> Check:
    def check_object(value: object) -> None:
        for attribute, name, check in fields:
            if (field := getattr(value, attribute)) != ():
                try:
                    check(field)
                except DecodeError as error:
                    raise DecodeError(f".{name}{error.path}", error.reason) from None
        if validate is not None:
            try:
                validate(value)
            except DecodeError as error:
                raise DecodeError(f".{error.path}", error.reason) from None

    return check_object


def _make_elements_check(check: Check) -> Check:
    def check_elements(values: tuple[object, ...]) -> None:
        for index, value in enumerate(values):
            try:
                check(value)
            except DecodeError as error:
                raise DecodeError(f"[{index}]{error.path}", error.reason) from None

    return check_elements


def _check_member(checks: dict[type, Check], value: object) -> None:
    if check := checks.get(type(value)):
        check(value)


def translate_error(error: ValidationError, info: Type, data: bytes, path: str) -> DecodeError:
    """Convert msgspec's error location, such as `$[8][0][1]`, to a path of field names, such as `.legs[0].signer`."""
    reason, *location = _LOCATION.split(str(error))
    # The input is followed along with the type, because only the tag in the input identifies a member of a union.
    unpacker = msgpack.Unpacker(max_buffer_size=len(data))
    unpacker.feed(data)
    for index in map(int, re.findall(r"\d+", "".join(location))):
        unpacker.read_array_header()
        members = info.types if isinstance(info, UnionType) else (info,)
        info = next(
            (
                member
                for member in members
                if isinstance(member, StructType | NamedTupleType | TupleType | VarTupleType)
            ),
            info,
        )
        position = index
        if isinstance(info, StructType) and info.tag is not None:
            if index == 0:
                path += f".{info.tag_field}"
                break
            tag = unpacker.unpack()
            position = index - 1
            info = next(member for member in members if isinstance(member, StructType) and member.tag == tag)
        for _ in range(position):
            unpacker.skip()
        match info:
            case StructType() | NamedTupleType():
                path = f"{path}.{info.fields[position].encode_name}"
                info = info.fields[position].type
            case TupleType():
                path = f"{path}[{position}]"
                info = info.item_types[position]
            case VarTupleType():
                path = f"{path}[{position}]"
                info = info.item_type
            case _:
                break
    return DecodeError(path, reason[:1].lower() + reason[1:_MAX_REASON_LENGTH].replace("`", ""))
