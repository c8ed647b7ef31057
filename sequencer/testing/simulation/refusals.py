"""Count how often each refusal of a proposal in `voting_rules.py` runs, so that a campaign can name the untested ones.

A refusal is an expression that creates a `Reject`, a `Wait` or a `PeerError`. They are read from the source, so a new
one needs no entry here.
"""

import ast
import inspect
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from unittest.mock import patch

from sequencer.ordering.consensus import voting_rules
from sequencer.protocol.errors import PeerError

_KINDS: tuple[type, ...] = voting_rules.Reject, voting_rules.Wait, PeerError


@cache
def list_refusals() -> dict[int, str]:
    """Return a name such as "Reject('V5') in check_cut:165" for the line of each refusal."""
    names = {kind.__name__ for kind in _KINDS}
    source = ast.parse(inspect.getsource(voting_rules))
    return {
        node.lineno: f"{ast.unparse(node)} in {function.name}:{node.lineno}"
        for function in source.body
        if isinstance(function, ast.FunctionDef)
        for node in ast.walk(function)
        if isinstance(node, ast.Call) and ast.unparse(node.func) in names
    }


@contextmanager
def count_refusals(counts: Counter[str]) -> Iterator[None]:
    """Add the refusals that run in this context to `counts`."""

    def wrap(initialize: Callable[..., None]) -> Callable[..., None]:
        def count(*arguments: object, **keywords: object) -> None:
            caller = sys._getframe(1)
            if caller.f_globals is vars(voting_rules) and (name := list_refusals().get(caller.f_lineno)):
                counts[name] += 1
            initialize(*arguments, **keywords)

        return count

    with ExitStack() as stack:
        for kind in _KINDS:
            stack.enter_context(patch.object(kind, "__init__", wrap(inspect.getattr_static(kind, "__init__"))))
        yield
