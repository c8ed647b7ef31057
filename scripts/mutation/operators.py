"""Derive mutants from the syntax of a module, and compile them into its functions.

A mutant's code calls a *switch* wherever its behaviour would differ from the original's, and behaves like the original
if the switch returns false. One run with all mutants switched off therefore shows which cases can catch which mutant.
"""

import ast
import operator
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from types import CodeType
from typing import Any, NamedTuple

HOOKS_NAME = "__mutation__"
"""The global name under which compiled mutants find their `Hooks`."""
_MAX_NAME_CHARACTERS = 70
_FALSE_LITERALS = ("0", "0.0", "None", "''", "b''", "()", "[]", "{}")
_BOUNDS = {ast.Lt: "lt", ast.LtE: "le", ast.Gt: "gt", ast.GtE: "ge"}


@dataclass(frozen=True, slots=True)
class Mutant:
    """One change to a function. Its name does not depend on the line, so it survives unrelated edits."""

    module: str
    """The path below `sequencer/`."""
    function: str
    change: str
    line: int

    @property
    def name(self) -> str:
        """The name within the module, such as `Voter.vote: never view < self.view`."""
        return f"{self.function}: {self.change}"

    def __str__(self) -> str:
        return f"{self.module} {self.name}"


@dataclass(frozen=True, slots=True)
class Hooks:
    """The operations that replace mutated code. Each takes the number of its mutant first."""

    switch: Callable[[int], object]

    def force(self, number: int, value: object, forced: bool) -> object:
        """Replace a condition with a constant. The condition is still evaluated, because it may bind a name."""
        return forced if bool(value) != forced and self.switch(number) else value

    def compare(self, number: int, left: Any, right: Any, name: str) -> object:
        """Move a bound by one, which inverts the result for equal operands."""
        result = getattr(operator, name)(left, right)
        return not result if left == right and self.switch(number) else result

    def choose(self, number: int, function: Callable[..., object], index: int) -> Callable[..., object]:
        """Return `min` or `max` without one argument."""

        def call(*values: object) -> object:
            others = list(values)
            others[index] = values[index - 1]
            original = function(*values)
            mutated = function(*others)
            return mutated if mutated != original and self.switch(number) else original

        return call


class _Site(NamedTuple):
    verb: str
    node: ast.expr | ast.stmt
    text: str
    argument: int = 0


def list_mutants(module: str, source: str) -> list[Mutant]:
    """Return all mutants of a module's functions."""
    return [mutant for mutant, _ in _find_mutants(module, _parse(source))]


def compile_mutants(module: str, source: str, filename: str, numbers: Mapping[Mutant, int]) -> CodeType:
    """Compile a module with the given mutants, each of which passes its number to the switch."""
    tree = _parse(source)
    sites: dict[ast.AST, list[tuple[_Site, int]]] = {}
    for mutant, site in _find_mutants(module, tree):
        if mutant in numbers:
            # A parent yields its sites before its children do, and the innermost change must be applied first.
            sites.setdefault(site.node, []).insert(0, (site, numbers[mutant]))

    class Rewriter(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST:
            result = self.generic_visit(node)
            for site, number in sites.get(node, ()):
                result = ast.copy_location(_rewrite(result, site, number), node)
            return result

    Rewriter().visit(tree)
    return compile(ast.fix_missing_locations(tree), filename, "exec", dont_inherit=True)


def _parse(source: str) -> ast.Module:
    """Parse a module, and split `a < b < c` into two conditions."""

    class Splitter(ast.NodeTransformer):
        def visit_Compare(self, node: ast.Compare) -> ast.AST:
            self.generic_visit(node)
            if len(node.ops) == 1:
                return node
            triples = zip([node.left, *node.comparators], node.ops, node.comparators, strict=False)
            text = " and ".join(ast.unparse(ast.Compare(left, [op], [right])) for left, op, right in triples)
            return ast.increment_lineno(ast.parse(text, mode="eval").body, node.lineno - 1)

    tree = ast.parse(source)
    Splitter().visit(tree)
    return tree


def _find_mutants(module: str, scope: ast.Module | ast.ClassDef, prefix: str = "") -> Iterator[tuple[Mutant, _Site]]:
    seen: Counter[tuple[str, str]] = Counter()
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _find_mutants(module, node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef):
            for site in (site for statement in node.body for site in _find_sites(statement)):
                if node.name == "__init__" and isinstance(site.node, ast.Assign):
                    continue  # A missing attribute fails at once, and would only inflate the result.
                change = f"{site.verb} {site.text}"[:_MAX_NAME_CHARACTERS].rstrip()
                seen[node.name, change] += 1
                suffix = f" #{seen[node.name, change]}" if seen[node.name, change] > 1 else ""
                yield Mutant(module, prefix + node.name, change + suffix, site.node.lineno), site


def _find_sites(node: ast.AST) -> Iterator[_Site]:
    match node:
        case ast.Assert() | ast.Raise() | ast.JoinedStr():
            return  # Assertions and the wording of errors are not rules.
        case ast.BoolOp(op, values):
            verb = "always" if isinstance(op, ast.And) else "never"
            for value in values:
                if not _is_joined(value, type(op)) and ast.unparse(value) not in _FALSE_LITERALS:
                    yield _Site(verb, value, ast.unparse(value))
        case ast.If(test) | ast.IfExp(test) if not _is_joined(test, ast.Or):
            yield _Site("never", test, ast.unparse(test))
        case ast.comprehension(ifs=tests):
            yield from (_Site("always", test, ast.unparse(test)) for test in tests if not _is_joined(test, ast.And))
        case ast.Compare(ops=[comparison]) if type(comparison) in _BOUNDS:
            yield _Site("move", node, ast.unparse(node))
        case ast.Call(ast.Name("min" | "max" as name), [_, _, *_] as values, []):
            if not any(isinstance(value, ast.Starred) for value in values):
                for index, value in enumerate(values):
                    yield _Site("drop", node, f"{ast.unparse(value)} from {name}", index)
        case (
            ast.AugAssign()
            | ast.Delete()
            | ast.Expr(ast.Call() | ast.YieldFrom() | ast.Yield(ast.expr()))
            | ast.Assign([ast.Attribute() | ast.Subscript() | ast.Tuple([ast.Attribute() | ast.Subscript(), *_])])
        ):
            yield _Site("delete", node, ast.unparse(node))
        case _:
            pass
    for child in ast.iter_child_nodes(node):
        yield from _find_sites(child)


def _is_joined(node: ast.expr, op: type[ast.boolop]) -> bool:
    """Return whether the operands of a condition have weaker mutants than the whole condition would have."""
    return isinstance(node, ast.BoolOp) and isinstance(node.op, op)


def _rewrite(node: Any, site: _Site, number: int) -> ast.AST:
    def call(name: str, *arguments: ast.expr) -> ast.Call:
        hook = ast.Attribute(ast.Name(HOOKS_NAME, ast.Load()), name, ast.Load())
        return ast.Call(hook, [ast.Constant(number), *arguments], [])

    match site.verb:
        case "delete":
            return ast.If(call("switch"), [ast.Pass()], [node])
        case "move":
            return call("compare", node.left, node.comparators[0], ast.Constant(_BOUNDS[type(node.ops[0])]))
        case "drop":
            return ast.Call(call("choose", node.func, ast.Constant(site.argument)), node.args, [])
        case _:
            return call("force", node, ast.Constant(site.verb == "always"))
