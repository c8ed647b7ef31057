"""JSON Schemas of the API's types, with descriptions from their docstrings.

`msgspec.json.schema` is not enough here. OpenRPC needs draft 7, msgspec ignores the docstrings of fields, and it calls
a field with a default optional although a result always contains it.
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from types import get_original_bases
from typing import Any, TypeAlias

from msgspec import NODEFAULT
from msgspec import inspect as types

from sequencer.api import encoding, ethereum
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.items.bundle import MAX_KEY_BYTES, validate_key, validate_name

Schema: TypeAlias = dict[str, Any]

_JSON_WORDS = {"None": "null", "True": "true", "False": "false"}


def get_docstring(module: str, name: str) -> str:
    """Return the docstring of `CONSTANT`, `Class` or `Class.field` as JSON documentation, or "" if there is none."""
    paragraphs = _read_docstrings(module).get(name, "").split("\n\n")
    text = "\n\n".join(" ".join(paragraph.split()) for paragraph in paragraphs)
    return re.sub(r"\b(None|True|False)\b", lambda match: f"`{_JSON_WORDS[match[0]]}`", text)


@cache
def _read_docstrings(module: str) -> dict[str, str]:
    """Return a module's docstrings by name. They come from its source, because Python discards those of fields."""
    return dict(_find_docstrings(ast.parse(inspect.getsource(sys.modules[module])).body, ""))


def _find_docstrings(body: list[ast.stmt], prefix: str) -> Iterator[tuple[str, str]]:
    for statement, following in pairwise([*body, None]):
        match statement, following:
            case ast.ClassDef(name=name) as definition, _:
                yield name, ast.get_docstring(definition) or ""
                yield from _find_docstrings(definition.body, f"{name}.")
            case (
                ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)),
                ast.Expr(value=ast.Constant(value=str(text))),
            ):
                yield prefix + name, text
            case _:
                pass


def _omit_none(**keywords: object) -> Schema:
    return {name: value for name, value in keywords.items() if value is not None}


def _make_string(pattern: str, description: str) -> Schema:
    return {"description": description, "type": "string", "pattern": f"^{pattern}$"}


def _describe_scalar(scalar: Any) -> Schema:
    """Return the schema of `Amount` or of a type from `make_scalar`."""
    if scalar is encoding.Amount:
        return _make_string("(0|[1-9][0-9]{0,19})", "An unsigned 64-bit integer as a decimal string.")
    read = scalar.read.func
    bounds = scalar.read.keywords
    if read in (encoding.read_hex, ethereum.read_data, ethereum.read_address):
        if read is ethereum.read_address:
            bounds = dict.fromkeys(("min_bytes", "max_bytes"), 20)
        digit, case = ("[0-9a-f]", "lower-case ") if read is encoding.read_hex else ("[0-9a-fA-F]", "")
        low = bounds.get("min_bytes", 0)
        high = bounds.get("max_bytes")
        if high is None:
            size = "Bytes"
        elif low == high:
            size = f"{high} bytes"
        else:
            size = f"{low} to {high} bytes"
        lengths = _omit_none(minLength=2 + 2 * low, maxLength=high and 2 + 2 * high)
        return _make_string(f"0x({digit}{{2}})*", f"{size} in {case}hex.") | lengths
    if read is encoding.read_number:
        return {"type": "integer", "minimum": bounds.get("minimum", 0), "maximum": bounds.get("maximum", U64_MAX)}
    if read is ethereum.read_quantity:
        maximum = bounds.get("maximum", ethereum.WORD_MAX)
        digits = maximum.bit_length() // 4
        text = _make_string(f"0x0{{0,{64 - digits}}}[0-9a-fA-F]{{1,{digits}}}", "An Ethereum hex quantity.")
        return {"anyOf": [text, {"type": "integer", "minimum": 0, "maximum": maximum}]}
    if read is encoding.read_text:
        limit = bounds.get("max_bytes", MAX_KEY_BYTES)
        return {"description": f"Text of at most {limit} bytes in UTF-8.", "type": "string", "maxLength": limit}
    if read is validate_key:
        return _make_string(f"[A-Za-z0-9._:/-]{{1,{MAX_KEY_BYTES}}}", "A state key.")
    if read is validate_name:
        return _make_string("[a-z][a-z0-9_]{0,31}", "The name of an operation or output.")
    raise TypeError(f"{scalar.__name__} has no JSON Schema; add one to {__name__}")


class SchemaBuilder:
    """Converts types to schemas, and collects the named ones in `components`."""

    def __init__(self) -> None:
        self.components: dict[str, Schema] = {}

    def describe(self, annotation: object, *, is_result: bool) -> Schema:
        """Return the schema of a type that nodes send (`is_result`) or that clients send.

        Raises:
            TypeError: The type has no schema, or has the same name as a different one.
        """
        return self._convert(types.type_info(annotation), is_result)

    def resolve(self, reference: Schema) -> Schema:
        """Return the component that a schema refers to."""
        return self.components[reference["$ref"].rpartition("/")[2]]

    def _convert(self, info: types.Type, is_result: bool) -> Schema:
        match info:
            case types.Metadata(extra={"forms": forms}):
                return _make_union([self.describe(form, is_result=is_result) for form in forms])
            case types.Metadata():
                return {"allOf": [self._convert(info.type, is_result), info.extra_json_schema or {}]}
            case types.UnionType():
                return _make_union([self._convert(member_type, is_result) for member_type in info.types])
            case types.AnyType():
                return {}
            case types.NoneType():
                return {"type": "null"}
            case types.BoolType():
                return {"type": "boolean"}
            case types.IntType():  # The API has no negative integers.
                maximum = info.le if info.lt is None else info.lt - 1
                return _omit_none(type="integer", minimum=info.ge or 0, maximum=maximum)
            case types.StrType():
                return _omit_none(type="string", pattern=info.pattern)
            case types.LiteralType():
                return {"type": "string", "enum": sorted(info.values)}
            case types.ListType() | types.VarTupleType():
                items = self._convert(info.item_type, is_result)
                return _omit_none(type="array", items=items, minItems=info.min_length, maxItems=info.max_length)
            case types.TupleType():
                members = [self._convert(item_type, is_result) for item_type in info.item_types]
                return {"type": "array", "items": members, "minItems": len(members), "maxItems": len(members)}
            case types.DictType():
                return {"type": "object", "additionalProperties": self._convert(info.value_type, is_result)}
            case types.CustomType():
                return self._register(info.cls, _describe_scalar(info.cls))
            case types.EnumType():
                return self._register(info.cls, _describe_enum(info.cls))
            case types.StructType() | types.TypedDictType():
                return self._register(info.cls, self._describe_object(info, is_result))
            case _:
                raise TypeError(f"{info} has no JSON Schema; add one to {__name__}")

    def _register(self, cls: type, schema: Schema) -> Schema:
        schema = {"title": cls.__name__, **schema}
        if self.components.setdefault(cls.__name__, schema) != schema:
            raise TypeError(f"two different schemas are named {cls.__name__}; rename one of the types")
        return {"$ref": f"#/components/schemas/{cls.__name__}"}

    def _describe_object(self, info: types.StructType | types.TypedDictType, is_result: bool) -> Schema:
        cls: Any = info.cls
        properties: dict[str, Schema] = {}
        required = []
        is_strict = sends_defaults = False
        if isinstance(info, types.StructType):
            is_strict = info.forbid_unknown_fields
            sends_defaults = is_result and not cls.__struct_config__.omit_defaults
            if info.tag_field is not None:
                properties[info.tag_field] = {"type": "string", "enum": [info.tag]}
                required.append(info.tag_field)
        for field in info.fields:
            description = _omit_none(description=_get_field_docstring(cls, field.name))
            properties[field.encode_name] = description | self._convert(field.type, is_result)
            if field.required or (sends_defaults and field.default is not NODEFAULT):
                required.append(field.encode_name)
        return _omit_none(
            description=get_docstring(cls.__module__, cls.__name__),
            type="object",
            properties=properties,
            required=required or None,
            additionalProperties=False if is_strict else None,
        )


def _get_field_docstring(cls: type, field: str) -> str | None:
    """Return the docstring of a field, which may be inherited, or None if it has none."""
    owners = [cls]
    for owner in owners:
        if text := get_docstring(owner.__module__, f"{owner.__name__}.{field}"):
            return text
        owners += [base for base in get_original_bases(owner) if base.__module__ == cls.__module__]
    return None


def _describe_enum(cls: Any) -> Schema:
    notes = [f"`{member.value}`: {text}" for member in cls if (text := _get_field_docstring(cls, member.name))]
    description = "\n\n".join([get_docstring(cls.__module__, cls.__name__), *notes])
    return {"description": description, "enum": [member.value for member in cls]}


def _make_union(members: list[Schema]) -> Schema:
    flat = [form for member in members for form in member.get("anyOf", [member])]
    return flat[0] if len(flat) == 1 else {"anyOf": flat}
