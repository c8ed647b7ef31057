"""Render one reference page for each public module, as directives for mkdocstrings.

A signature can name a type that no public module exports, such as that of a field deep inside the genesis. A further
page lists these supporting types with their fields, so that every name in a signature links to an entry.
"""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

import griffe

from scripts.website.docstrings import HiddenValues
from scripts.website.public_modules import PUBLIC_MODULES

SECTIONS = ("Main classes", "Functions", "Types", "Errors", "Aliases and constants")
PROTOCOL_METHODS = {
    "Bundle": ("id", "signers", "rollups", "signing_bytes"),
    "Ed25519Signer": ("__init__", "public_key"),
    "Genesis": ("hash", "network_id", "from_bytes", "get_rollup", "get_rollup_by_name"),
    "Journal": ("get", "set"),
    "LightClient": ("__init__", "apply"),
    "Rollup": ("is_external", "is_secured"),
    "SignedBundle": ("id", "item_bytes"),
    "StateTree": ("get", "root"),
}
"""The public methods and properties of classes in `sequencer.protocol`. Their other methods serve only the node."""


def render_python_api(root: Path) -> dict[str, Iterator[str]]:
    """Return the Markdown blocks of each page by the page's name."""
    loader = griffe.GriffeLoader(search_paths=[root], extensions=griffe.load_extensions(HiddenValues))
    loader.load("sequencer")
    loader.load("p2p")
    pages = {}
    exported: list[griffe.Object] = []
    for path in PUBLIC_MODULES:
        module = loader.modules_collection[path]
        exports = {str(name): resolve(module[str(name)]) for name in module.exports}
        pages[path] = render_module(module, exports)
        exported += exports.values()
    pages["types"] = render_supporting_types(find_supporting_types(exported))
    return pages


def render_module(module: griffe.Module, exports: dict[str, griffe.Object]) -> Iterator[str]:
    yield f"# `{module.path}`"
    yield render_directive(module.path, members=False, show_root_heading=False, show_root_toc_entry=False)
    main_classes = PUBLIC_MODULES[module.path]
    sections: dict[str, list[str]] = {title: [] for title in SECTIONS}
    sections["Main classes"] += main_classes
    for name, entry in exports.items():
        if name not in main_classes:
            sections[choose_section(entry)].append(name)
    for title, names in sections.items():
        if names:
            yield f"## {title}"
        if names and title == "Types":
            yield "A record that shows no constructor takes its fields as arguments."
        for name in names:
            yield render_entry(f"{module.path}.{name}", exports[name], is_exported=True)


def choose_section(entry: griffe.Object) -> str:
    if entry.is_function:
        return "Functions"
    if entry.is_class:
        return "Errors" if entry.name.endswith("Error") else "Types"
    return "Aliases and constants"


def render_supporting_types(entries: Iterable[griffe.Object]) -> Iterator[str]:
    yield "# Supporting types"
    yield "These names appear in the fields and signatures of the public API. The modules that define them are private."
    for entry in sorted(entries, key=lambda entry: (entry.name.lstrip("_").lower(), entry.path)):
        yield render_entry(entry.path, entry, is_exported=False)


def render_entry(path: str, entry: griffe.Object, *, is_exported: bool) -> str:
    members = list(select_members(entry, is_exported=is_exported))
    return render_directive(
        path,
        members=members or False,
        inherited_members=members or False,
        merge_init_into_class="__init__" in members,
    )


def render_directive(path: str, **options: object) -> str:
    return f"::: {path}\n    options: {json.dumps(options)}"


def resolve(entry: griffe.Object | griffe.Alias) -> griffe.Object:
    """Return the definition behind a name that may have been imported."""
    return entry.final_target if isinstance(entry, griffe.Alias) else entry


def select_members(entry: griffe.Object, *, is_exported: bool) -> dict[str, griffe.Object]:
    """Return the members that a class's entry shows. A supporting type shows only its fields."""
    if not entry.is_class:
        return {}
    selected = {}
    for name, alias in entry.all_members.items():
        if name.startswith("_") and name != "__init__":
            continue
        member = resolve(alias)
        if isinstance(member, griffe.Attribute) and "property" not in member.labels:
            is_shown = is_public_field(member, entry, is_exported=is_exported)
        elif member.path.startswith("sequencer.protocol."):
            is_shown = name in PROTOCOL_METHODS.get(entry.name, ())
        else:
            is_shown = is_exported
        if is_shown:
            selected[name] = member
    return selected


def is_public_field(field: griffe.Attribute, owner: griffe.Object, *, is_exported: bool) -> bool:
    if str(field.value).startswith("_blocking"):
        return False  # The asynchronous client's entry describes this method.
    is_record = "__init__" not in owner.all_members or "dataclass" in owner.labels
    if is_record or owner.name.endswith("Error"):
        return True
    return is_exported and field.has_docstring


def find_supporting_types(exported: list[griffe.Object]) -> list[griffe.Object]:
    """Return the definitions that the exported ones name, directly or through each other."""
    exported_paths = {entry.path for entry in exported}
    found: dict[str, griffe.Object] = {}
    pending = list(exported)
    while pending:
        entry = pending.pop()
        members = select_members(entry, is_exported=entry.path in exported_paths)
        for part in (entry, *members.values()):
            for named in list_named_definitions(part):
                if named.path not in exported_paths and named.path not in found:
                    found[named.path] = named
                    pending.append(named)
    return list(found.values())


def list_named_definitions(entry: griffe.Object) -> Iterator[griffe.Object]:
    """Yield this project's top-level definitions that appear in an entry's signature."""
    expressions: list[str | griffe.Expr | None] = []
    if isinstance(entry, griffe.Class):
        expressions += entry.bases
    elif isinstance(entry, griffe.Attribute):
        expressions += [entry.annotation, entry.value]
    elif isinstance(entry, griffe.Function):
        for overload in entry.overloads or ():
            yield from list_named_definitions(overload)
        expressions.append(entry.returns)
        for parameter in entry.parameters:
            expressions += [parameter.annotation, parameter.default]
    for expression in expressions:
        if not isinstance(expression, griffe.Expr):
            continue
        for name in expression.iterate(flat=True):
            if not isinstance(name, griffe.ExprName) or not name.canonical_path.startswith(("sequencer.", "p2p.")):
                continue
            if "[" in name.canonical_path:  # This is how griffe names a type parameter.
                continue
            scope = resolve(entry.modules_collection[name.canonical_path.rpartition(".")[0]])
            if scope.is_module:
                yield resolve(entry.modules_collection[name.canonical_path])
