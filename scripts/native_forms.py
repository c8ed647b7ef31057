"""Say a module again in the forms that mypyc turns into plain C; what it computes stays the same.

mypyc leaves to the interpreter what Python makes at run time: the methods of a dataclass, the constructor of a named
tuple, the search for an enum's member, and every constant that is not `Final`. Here they are written out. A frozen
value is no longer guarded against writes: mypy and the interpreted program see to that.
"""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

PRELUDE = """
import dataclasses as _dataclasses
import typing as _typing
from typing import ClassVar, Final
_NEW_TUPLE: Final[_typing.Any] = tuple.__new__
"""
CONSTANT = re.compile(r"_?[A-Z][A-Z0-9_]+")


class Field(NamedTuple):
    """One field of a dataclass, as source text."""

    name: str
    annotation: str
    options: Mapping[str, str]
    """The arguments of `field(…)`; a plain default stands as `default`."""

    def is_in(self, method: str) -> bool:
        """Tell whether the field takes part in `init`, `repr` or `compare`."""
        return self.options.get(method) != "False"


class Classes(NamedTuple):
    """What must be known of the whole program to rewrite one module."""

    tuples: Mapping[str, int]
    """Named tuples and the number of their fields."""
    enums: Collection[str]


def find_classes(texts: Iterable[str]) -> Classes:
    """Return the named tuples and integer enums of these modules; a name that two classes bear is left out."""
    found = [node for text in texts for node in ast.parse(text).body if isinstance(node, ast.ClassDef)]
    counts = Counter(node.name for node in found)
    bases = {node: ast.unparse(node.bases[0]) for node in found if node.bases and counts[node.name] == 1}
    return Classes(
        {node.name: len(_read_fields(node)) for node, base in bases.items() if base == "NamedTuple"},
        {node.name for node, base in bases.items() if base == "enum.IntEnum"},
    )


def write_out(text: str, classes: Classes) -> str:
    """Return the module, which begins with a docstring and an import from `__future__`, in native forms."""
    module = ast.parse(text)
    calls = _Calls(classes)
    body = [_write_statement(calls.visit(statement)) for statement in module.body[2:]]
    readers = "".join(map(_format_member_reader, sorted(calls.enums)))
    module.body[2:] = [*ast.parse(PRELUDE + readers).body, *body]
    return ast.unparse(ast.fix_missing_locations(module))


class _Calls(ast.NodeTransformer):
    """Make named tuples and find members of enums without a frame of the interpreter."""

    def __init__(self, classes: Classes) -> None:
        self._classes = classes
        self.enums: set[str] = set()

    def visit_Call(self, node: ast.Call) -> ast.expr:
        self.generic_visit(node)
        name, arguments = ast.unparse(node.func), ", ".join(map(ast.unparse, node.args))
        if node.keywords or any(isinstance(argument, ast.Starred) for argument in node.args):
            return node
        if self._classes.tuples.get(name) == len(node.args):
            return _parse(f"_typing.cast({name}, _NEW_TUPLE({name}, ({arguments},)))")
        if name in self._classes.enums:
            self.enums.add(name)
            return _parse(f"_read_{name}({arguments})")
        return node


def _format_member_reader(name: str) -> str:
    return f"""
_MEMBERS_{name}: Final[dict[_typing.Any, _typing.Any]] = {{}}
def _read_{name}(value: _typing.Any) -> {name}:
    member = _MEMBERS_{name}.get(value)
    if member is None:
        member = _MEMBERS_{name}[value] = {name}(value)
    return member
"""


def _write_statement(statement: ast.stmt) -> ast.stmt:
    match statement:
        case ast.Assign([ast.Name(name) as target], value) if CONSTANT.fullmatch(name):
            return ast.AnnAssign(target, _parse("Final"), value, simple=1)
        case ast.AnnAssign(ast.Name(name), annotation) if CONSTANT.fullmatch(name):
            statement.annotation = _parse(f"Final[{ast.unparse(annotation)}]")
        case ast.ClassDef(bases=[], decorator_list=[ast.Call(ast.Name("dataclass")) as decorator]):
            _write_dataclass(statement, _read_options(decorator))
    return statement


def _write_dataclass(node: ast.ClassDef, options: Mapping[str, str]) -> None:
    if unknown := options.keys() - {"frozen", "slots", "eq"}:
        raise ValueError(f"dataclass {node.name} has the option {min(unknown)}, which is not written out")
    fields = _read_fields(node)
    has_post_init = any(isinstance(part, ast.FunctionDef) and part.name == "__post_init__" for part in node.body)
    text = _format_description(node.name, fields) + _format_init(fields, has_post_init)
    if options.get("eq") != "False":
        text += _format_comparison(node.name, [field.name for field in fields if field.is_in("compare")])
    node.body = [part for part in node.body if not _is_field(part)] + ast.parse(text).body
    node.decorator_list = []


def _format_description(name: str, fields: list[Field]) -> str:
    """Return what `match`, `replace`, `asdict` and `repr` ask a dataclass for."""
    given = tuple(field.name for field in fields if field.is_in("init"))
    shown = ", ".join(f"{field.name}={{self.{field.name}!r}}" for field in fields if field.is_in("repr"))
    return f"""
__match_args__ = {given}
__dataclass_fields__: ClassVar[_typing.Any] = _dataclasses.make_dataclass("_", {given}).__dataclass_fields__
def __repr__(self) -> str:
    return f"{name}({shown})"
"""


def _format_init(fields: list[Field], has_post_init: bool) -> str:
    declared = "".join(f"{field.name}: {field.annotation}\n" for field in fields)
    parameters = ", ".join(_format_parameter(field) for field in fields if field.is_in("init"))
    lines = [f"self.{field.name} = {value}" for field in fields if (value := _format_value(field))]
    lines.append("self.__post_init__()" if has_post_init else "pass")
    return f"{declared}def __init__(self, {parameters}) -> None: {'; '.join(lines)}\n"


def _format_parameter(field: Field) -> str:
    if "default_factory" in field.options:
        return f"{field.name}: {field.annotation} | None = None"
    default = f" = {field.options['default']}" if "default" in field.options else ""
    return f"{field.name}: {field.annotation}{default}"


def _format_value(field: Field) -> str | None:
    """Return what `__init__` puts into the field; None if it leaves that to `__post_init__`."""
    factory = field.options.get("default_factory")
    if not field.is_in("init"):
        return f"({factory})()" if factory else field.options.get("default")
    return f"({factory})() if {field.name} is None else {field.name}" if factory else field.name


def _format_comparison(name: str, compared: list[str]) -> str:
    equal = "".join(f" and self.{field} == other.{field}" for field in compared)
    return f"""
def __eq__(self, other: object) -> bool:
    return self is other or isinstance(other, {name}){equal}
def __hash__(self) -> int:
    return hash(({"".join(f"self.{field}, " for field in compared)}))
"""


def _is_field(part: ast.stmt) -> bool:
    return isinstance(part, ast.AnnAssign) and not ast.unparse(part.annotation).startswith("ClassVar")


def _read_fields(node: ast.ClassDef) -> list[Field]:
    parts = [part for part in node.body if isinstance(part, ast.AnnAssign) and _is_field(part)]
    return [Field(ast.unparse(part.target), ast.unparse(part.annotation), _read_options(part.value)) for part in parts]


def _read_options(value: ast.expr | None) -> dict[str, str]:
    if isinstance(value, ast.Call) and ast.unparse(value.func) in ("field", "dataclass"):
        return {str(keyword.arg): ast.unparse(keyword.value) for keyword in value.keywords}
    return {} if value is None else {"default": ast.unparse(value)}


def _parse(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body
