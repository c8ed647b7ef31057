"""Look up the names that a JSON type accepts at some place, so that an error about an unknown one can list them.

A *location* is the path that msgspec reports, without its root, such as `.legs[0].conditions[1]`.
"""

import re
from collections.abc import Iterable
from functools import cache
from typing import Any

from msgspec import inspect

_STEP = re.compile(r"\.(\w+)|\[(\d+|\.\.\.)\]")


def list_known_fields(value: object, target: type, location: str) -> list[str]:
    """Return the fields that the object at a location of `value` may have, or an empty list if that is unclear."""
    types, found = _follow(value, target, location)
    names = []
    for struct in _select_structs(types, found):
        if struct.tag_field is not None:
            names.append(struct.tag_field)
        names += [field.encode_name for field in struct.fields]
    return names


def list_known_values(value: object, target: type, location: str) -> list[str]:
    """Return the kinds or the literals that a location of `value` may hold, or an empty list if it is neither."""
    parent, _, name = location.rpartition(".")
    structs, _ = _follow(value, target, parent)
    kinds = [struct.tag for struct in structs if isinstance(struct, inspect.StructType) and struct.tag_field == name]
    types, _ = _follow(value, target, location)
    literals = [literal for option in types if isinstance(option, inspect.LiteralType) for literal in option.values]
    return [str(choice) for choice in kinds or literals]


def _follow(value: Any, target: type, location: str) -> tuple[list[inspect.Type], object]:
    """Return the types that are allowed at a location, and the value that is there."""
    types = _list_options([_inspect(target)])
    for name, index in _STEP.findall(location):
        if isinstance(value, dict) and name in value:
            fields = [field for struct in _select_structs(types, value) for field in struct.fields]
            types = _list_options(field.type for field in fields if field.encode_name == name)
            value = value[name]
        elif isinstance(value, list) and index.isdigit():
            types = _list_options(option.item_type for option in types if isinstance(option, inspect.CollectionType))
            value = value[int(index)]
        else:  # The field is missing, or it is in a mapping, whose keys msgspec does not report.
            return [], None
    return types, value


def _select_structs(types: Iterable[inspect.Type], value: object) -> list[inspect.StructType]:
    """Return the structs among `types` whose kind is that of `value`."""
    if not isinstance(value, dict):
        return []
    structs = [option for option in types if isinstance(option, inspect.StructType)]
    return [struct for struct in structs if value.get(struct.tag_field, struct.tag) == struct.tag]


def _list_options(types: Iterable[inspect.Type]) -> list[inspect.Type]:
    """Return the types without their annotations, with each union replaced by its members."""
    options = []
    for option in types:
        if isinstance(option, inspect.Metadata):
            options += _list_options([option.type])
        elif isinstance(option, inspect.UnionType):
            options += _list_options(option.types)
        else:
            options.append(option)
    return options


@cache
def _inspect(target: type) -> inspect.Type:
    return inspect.type_info(target)
