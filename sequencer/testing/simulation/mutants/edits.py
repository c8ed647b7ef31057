"""Rewrite tagged statements of the product in memory.

A statement is tagged by a comment of the form `# mutant: TAG, TAG` on its own line above it. Tags are found by scanning
the package, so the code can be moved and renamed freely. An `Edit` rewrites the statement's syntax tree, and
`apply_edits` swaps the recompiled code into the enclosing function. No file is modified.
"""

from __future__ import annotations

import ast
import builtins
import importlib
import inspect
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from difflib import unified_diff
from functools import cache, reduce
from pathlib import Path
from types import CodeType, FunctionType
from typing import NamedTuple

import sequencer

_PACKAGE = Path(sequencer.__file__).parent
_TAG_COMMENT = re.compile(r"\s*# mutant: (.+)")
_METAVARIABLE = re.compile(r"\$(\w+)")
_SELF_ATTRIBUTE = re.compile(r"\bself\.(\w+)")
_PREFIX = "__meta_"
"""Replaces `$` in a pattern so that Python can parse it."""


class StaleMutantError(Exception):
    """A mutant no longer fits the code. Update its tag or its entry in the catalogue."""


class Edit(NamedTuple):
    """A structural search and replace in the style of ast-grep, such as `Edit("$A - $B", "$A + $B")`.

    `$NAME` captures an expression or an attribute name, and `$_` matches without capturing. The pattern is an
    expression within the tagged statement, or the whole statement if that is an assignment. Nested blocks are not
    searched. Only the outermost match is replaced, and the replacement can refer to it as `$MATCH`.
    """

    pattern: str
    replacement: str


DROP = Edit("$_", "None")
"""Remove the tagged call."""
NEVER = Edit("$_", "False")
"""Make the tagged condition false."""
ALWAYS = Edit("$_", "True")
"""Make the tagged condition true."""


@cache
def find_tags() -> dict[str, tuple[Path, int]]:
    """Return the file and line number of every tag in the package."""
    tags: dict[str, tuple[Path, int]] = {}
    for path in sorted(_PACKAGE.rglob("*.py")):
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            if comment := _TAG_COMMENT.fullmatch(line):
                for tag in comment[1].split(", "):
                    if tag in tags:
                        raise StaleMutantError(f"{tag}: tag appears in both {tags[tag][0]} and {path}")
                    tags[tag] = path, number
    return tags


@contextmanager
def apply_edits(edits: Mapping[str, Edit]) -> Iterator[None]:
    """Apply edits, keyed by tag, for the duration of the context.

    Function objects keep their identity, so the change also reaches modules that have already imported them.

    Raises:
        StaleMutantError: A tag is missing, a pattern does not match, or a replacement uses an unknown name.
    """
    with ExitStack() as stack:
        for path, tree, names in _edit_modules(edits):
            compiled = {code.co_qualname: code for code in walk_code(compile(tree, path, "exec"))}
            for name in names:
                function = _find_function(path, name)
                stack.callback(setattr, function, "__code__", function.__code__)
                function.__code__ = compiled[name]
        yield


def format_diff(edits: Mapping[str, Edit]) -> str:
    """Return the edits as a unified diff of normalized source, with one statement per line."""
    lines: list[str] = []
    for path, tree, _ in _edit_modules(edits):
        before, after = (ast.unparse(version).splitlines() for version in (ast.parse(path.read_bytes()), tree))
        lines += unified_diff(before, after, str(path.relative_to(_PACKAGE.parent)), "mutant", n=1, lineterm="")
    return "\n".join(lines)


def _edit_modules(edits: Mapping[str, Edit]) -> Iterator[tuple[Path, ast.Module, list[str]]]:
    """Yield each affected file, its edited tree and the qualified names of its edited functions."""
    tags = find_tags()
    if missing := sorted(edits.keys() - tags.keys()):
        raise StaleMutantError(f"no statement is tagged {', '.join(missing)}")
    for path in dict.fromkeys(tags[tag][0] for tag in edits):
        tree = ast.parse(path.read_bytes())
        names = []
        for tag, edit in edits.items():
            if tags[tag][0] == path:
                name, function = _find_definition(tree, tags[tag][1])
                _check_names(tag, edit, tree, function, _find_function(path, name).__globals__)
                _edit_function(tag, edit, function, tags[tag][1])
                names.append(name)
        yield path, tree, names


def _find_definition(scope: ast.Module | ast.ClassDef, line: int, prefix: str = "") -> tuple[str, ast.FunctionDef]:
    for node in scope.body:
        if node.lineno <= line <= (node.end_lineno or 0):
            if isinstance(node, ast.FunctionDef):
                return prefix + node.name, node
            if isinstance(node, ast.ClassDef):
                return _find_definition(node, line, f"{prefix}{node.name}.")
    raise StaleMutantError(f"the tag at line {line} is not inside a function")


def _find_function(path: Path, qualified_name: str) -> FunctionType:
    module: object = importlib.import_module(".".join(path.relative_to(_PACKAGE.parent).with_suffix("").parts))
    found = reduce(inspect.getattr_static, qualified_name.split("."), module)
    for attribute in ("fget", "func", "__wrapped__"):  # Unwrap properties, cached properties and decorators.
        found = getattr(found, attribute, found)
    if not isinstance(found, FunctionType):
        raise StaleMutantError(f"{qualified_name} in {path} is not a function")
    return found


def walk_code(code: CodeType) -> Iterator[CodeType]:
    """Yield a code object and all those that are nested in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from walk_code(constant)


def _parse(template: str) -> ast.Module:
    return ast.parse(template.replace("$", _PREFIX))


def _check_names(
    tag: str, edit: Edit, module: ast.Module, function: ast.FunctionDef, module_globals: Mapping[str, object]
) -> None:
    """Reject a replacement that mentions a renamed identifier, which would otherwise fail only when it runs."""
    nodes = list(ast.walk(_parse(edit.replacement)))
    variables = {*module_globals, *dir(builtins)}
    for node in (*ast.walk(function), *nodes):
        if isinstance(node, ast.arg):
            variables.add(node.arg)
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            variables.add(node.id)
    unknown = {node.id for node in nodes if isinstance(node, ast.Name)} - variables
    unknown |= {node.attr for node in nodes if isinstance(node, ast.Attribute)} - _find_attribute_names()
    unknown |= set(_SELF_ATTRIBUTE.findall(edit.replacement)) - {
        node.attr if isinstance(node, ast.Attribute) else node.name
        for node in ast.walk(module)
        if isinstance(node, ast.Attribute | ast.FunctionDef)
    }
    if stale := sorted(name for name in unknown if not name.startswith(_PREFIX)):
        raise StaleMutantError(f"{tag}: the replacement uses unknown names: {', '.join(stale)}")


@cache
def _find_attribute_names() -> set[str]:
    """Return the methods of `list` and every attribute name that the package uses outside this directory."""
    paths = (path for path in _PACKAGE.rglob("*.py") if path.parent != Path(__file__).parent)
    return {*dir(list), *(name for path in paths for name in re.findall(r"\.(\w+)", path.read_text(encoding="utf-8")))}


def _edit_function(tag: str, edit: Edit, function: ast.FunctionDef, line: int) -> None:
    """Apply `edit` in place to the first statement after `line`."""
    following = (node for node in ast.walk(function) if isinstance(node, ast.stmt) and node.lineno > line)
    statement = min(following, key=lambda node: node.lineno)
    pattern = _parse(edit.pattern).body[0]
    matches = _find_outermost_matches(pattern.value if isinstance(pattern, ast.Expr) else pattern, statement)
    if len(matches) != 1:
        source = ast.unparse(statement).splitlines()[0]
        raise StaleMutantError(f"{tag}: expected one match of `{edit.pattern}` in `{source}`, found {len(matches)}")
    target, captures = matches[0]
    captures["MATCH"] = _to_source(target)
    replacement = ast.parse(_METAVARIABLE.sub(lambda variable: captures[variable[1]], edit.replacement))
    for node in ast.walk(replacement):
        ast.copy_location(node, target)
    first = replacement.body[0]

    class Replace(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST | list[ast.stmt]:
            if node is not target:
                return self.generic_visit(node)
            if isinstance(node, ast.expr) and isinstance(first, ast.Expr):
                return first.value
            return replacement.body

    Replace().visit(function)


def _find_outermost_matches(pattern: ast.AST, statement: ast.stmt) -> list[tuple[ast.AST, dict[str, str]]]:
    """Search breadth first, skipping nested blocks and assignment targets. Return nodes with their captures."""
    level: list[ast.AST] = [statement]
    matches: list[tuple[ast.AST, dict[str, str]]] = []
    while level and not matches:
        for node in level:
            captures: dict[str, str] = {}
            if _match(pattern, node, captures):
                matches.append((node, captures))
        level = [
            child
            for node in level
            for child in ast.iter_child_nodes(node)
            if not isinstance(child, ast.stmt) and not isinstance(getattr(child, "ctx", None), ast.Store)
        ]
    return matches


def _match(pattern: object, node: object, captures: dict[str, str]) -> bool:
    """Return whether `node` matches `pattern`, adding the source text of each metavariable to `captures`."""
    name = pattern.id if isinstance(pattern, ast.Name) else pattern
    if isinstance(name, str) and name.startswith(_PREFIX):
        if not isinstance(node, ast.expr | str):
            return False
        name = name.removeprefix(_PREFIX)
        source = _to_source(node)
        return name == "_" or captures.setdefault(name, source) == source
    if type(pattern) is not type(node):
        return False
    if isinstance(pattern, ast.AST):
        return all(_match(value, getattr(node, field), captures) for field, value in ast.iter_fields(pattern))
    if isinstance(pattern, list) and isinstance(node, list):
        return len(pattern) == len(node) and all(
            _match(subpattern, child, captures) for subpattern, child in zip(pattern, node, strict=True)
        )
    return pattern == node


def _to_source(node: ast.AST | str) -> str:
    if isinstance(node, str):
        return node
    if isinstance(node, ast.stmt | ast.Starred):
        return ast.unparse(node)
    return f"({ast.unparse(node)})"
