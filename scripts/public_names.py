"""Record the names of a release on which a program that follows the documents can rely.

Run `uv run python scripts/public_names.py` when you make a release, after you have raised `__version__`. It writes
`tests/releases/names/VERSION.txt`, and never replaces a list. To record another checkout, put it on PYTHONPATH.

The list has the public Python API with its members and parameters, the commands with their options, choices and
environment variables, the contents of `specs/openrpc.json`, the settings, the parameters of the genesis, and the
exports of the TypeScript client. It lacks the Ethereum methods, the members of TypeScript's types, and the fields
of a command's output.
"""

import argparse
import ast
import dataclasses
import inspect
import json
import re
import sys
from annotationlib import Format
from collections import defaultdict
from collections.abc import Iterable, Iterator
from importlib import import_module
from pathlib import Path
from textwrap import dedent
from typing import Any, Literal, TypeAlias, get_args, get_origin, get_type_hints

import sequencer
from p2p.addresses import HostPort
from scripts.website.public_modules import PUBLIC_MODULES
from sequencer.cli.main import build_command
from sequencer.node.home.config import NodeConfig
from sequencer.protocol.parameters import Parameters

Name: TypeAlias = tuple[str, ...]
"""A kind and the words of a qualified name, such as `("command", "sequencer", "chaos", "--seed")`.

Each prefix of a name is one of its *owners*, and is a name too.
"""

DIRECTORY = Path(__file__).resolve().parents[1] / "tests/releases/names"
CHECKOUT = Path(sequencer.__file__).resolve().parents[1]
"""The checkout whose names are listed."""


def split_words(text: str) -> Name:
    """Return the words of a name, whatever punctuation separates them."""
    return tuple(re.findall(r"[\w-]+", text))


def format_name(name: Name) -> str:
    """Return a name as in `command sequencer chaos --seed` or `setting storage.archive`."""
    kind, *words = name
    separator = " " if kind == "command" else "."
    return f"{kind} {separator.join(words)}".rstrip()


def parse_names(texts: Iterable[str]) -> set[Name]:
    """Return the given names and all their owners."""
    return {words[:length] for words in map(split_words, texts) for length in range(1, len(words) + 1)}


def list_names() -> set[Name]:
    """Return the public names of the checkout."""
    return parse_names(
        [
            *_list_python_api(),
            *_list_command("command sequencer", build_command(), parent=None),
            *_list_rpc_api(),
            *_list_settings("setting", NodeConfig),
            *(f"parameter {field}" for field in Parameters.__struct_fields__),
            *_list_typescript_exports(),
        ]
    )


def _list_python_api() -> Iterator[str]:
    for module_name in PUBLIC_MODULES:
        module = import_module(module_name)
        for name in module.__all__:
            yield from list_definition(f"python {module_name}.{name}", getattr(module, name))


def list_definition(path: str, value: Any) -> Iterator[str]:
    """Yield `path`, and the names of a class's members or of a function's parameters below it."""
    yield path
    if inspect.isclass(value):
        for member in _list_members(value):
            yield f"{path}.{member}"
            yield from _list_parameters(f"{path}.{member}", getattr(value, member, None))
    else:
        yield from _list_parameters(path, value)


def _list_parameters(path: str, value: Any) -> Iterator[str]:
    # The EVM engine replaces some functions with built-in ones, and the list must not depend on whether it is there.
    if inspect.isfunction(inspect.unwrap(value)) or inspect.isbuiltin(value):
        for name, parameter in inspect.signature(value, annotation_format=Format.STRING).parameters.items():
            is_keyword = parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY)
            if is_keyword and name != "self" and not name.startswith("_"):
                yield f"{path}({name})"
    elif inspect.ismethod(value):
        yield from (name for name in _list_parameters(path, value.__func__) if name != f"{path}(cls)")


def _list_members(owner: type) -> Iterator[str]:
    # What a class inherits from a library depends on the library's version.
    bases = [base for base in owner.__mro__ if base.__module__.partition(".")[0] in ("sequencer", "p2p")]
    for base in bases:
        members = [*vars(base), *inspect.get_annotations(base, format=Format.STRING)]
        constructor = vars(base).get("__init__")
        # A generated constructor only repeats the fields.
        if inspect.isfunction(constructor) and constructor.__code__.co_filename == inspect.getfile(base):
            yield "__init__"
            members += _list_assigned_attributes(inspect.getsource(constructor))
        yield from (member for member in members if not member.startswith("_"))


def _list_assigned_attributes(method: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(dedent(method))):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self":
            yield node.attr


def _list_command(path: str, command: Any, parent: Any) -> Iterator[str]:
    yield path
    for parameter in command.params:
        flags = [flag for flag in (*parameter.opts, *parameter.secondary_opts) if flag.startswith("-")]
        yield from (f"{path} {flag}" for flag in flags)
        owner = " ".join([path, *flags[:1]])
        yield from (f"{owner} {choice}" for choice in _list_choices(parameter.type_descriptor.annotation))
        if parameter.envvar:
            yield f"{path} {parameter.envvar}"
    if hasattr(command, "list_commands"):
        context = command.context_class(command, parent=parent)
        for name in command.list_commands(context):
            yield from _list_command(f"{path} {name}", command.get_command(context, name), context)


def _list_choices(annotation: Any) -> Iterator[object]:
    for argument in get_args(annotation):
        if get_origin(annotation) is Literal:
            yield argument
        else:
            yield from _list_choices(argument)


def _list_rpc_api() -> Iterator[str]:
    description = json.loads((CHECKOUT / "specs/openrpc.json").read_text())
    for method in description["methods"]:
        path = f"rpc {method['name']}"
        yield path
        for part in (*method["params"], method["result"]):
            yield f"{path}.{part['name']}"
            yield from _list_schema(f"{path}.{part['name']}", part["schema"])
    for name, schema in description["components"]["schemas"].items():
        yield from _list_schema(f"rpc {name}", schema)
    yield from (f"rpc errors.{name}" for name in description["components"]["errors"])


def _list_schema(path: str, schema: Any) -> Iterator[str]:
    """Yield the fields and the enumerated values of a JSON schema."""
    if isinstance(schema, list):
        for part in schema:
            yield from _list_schema(path, part)
    elif isinstance(schema, dict):
        for field, part in schema.get("properties", {}).items():
            yield f"{path}.{field}"
            yield from _list_schema(f"{path}.{field}", part)
        yield from (f"{path}.{value}" for value in schema.get("enum", ()))
        yield from _list_schema(path, [part for keyword, part in schema.items() if keyword != "properties"])


def _list_settings(path: str, section: Any) -> Iterator[str]:
    yield path
    if dataclasses.is_dataclass(section) and section is not HostPort:  # An address is written as one string.
        kinds = get_type_hints(section)
        for field in dataclasses.fields(section):
            yield from _list_settings(f"{path} {field.name}", kinds[field.name])


def _list_typescript_exports() -> Iterator[str]:
    source = (CHECKOUT / "clients/typescript/src/index.ts").read_text()
    for exported in re.findall(r"export (?:type )?\{(.*?)\}", source, re.DOTALL):
        yield from (f"typescript {name}" for name in re.findall(r"(\w+)\s*(?:,|$)", exported))


def render_names(names: set[Name]) -> str:
    """Return one line for each owner, with the last words of the names directly below it."""
    members = defaultdict(list)
    for name in sorted(names):
        if len(name) > 1:
            members[name[:-1]].append(name[-1])
    return "".join(f"{format_name(owner)}: {' '.join(words)}\n" for owner, words in sorted(members.items()))


def read_names(path: Path) -> set[Name]:
    """Return the names in a file that `render_names` has filled."""
    lines = [line.partition(":") for line in path.read_text().splitlines()]
    return parse_names(f"{owner} {word}" for owner, _, words in lines for word in words.split())


def record_names(directory: Path) -> int:
    """Write the list of the checkout's version to a directory, and return the exit status."""
    path = directory / f"{sequencer.__version__}.txt"
    if path.exists():
        print(f"{path} exists, and a release's list never changes; raise __version__ first", file=sys.stderr)
        return 2
    names = list_names()
    path.write_text(render_names(names))
    print(f"Wrote {len(names):,} names of {CHECKOUT} to {path}.")
    return 0


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    sys.exit(record_names(DIRECTORY))
