"""This node's implementation of the conformance handlers, which uses the same code as a running node.

Each module exports `HANDLERS`, a mapping from a handler's name to a function from its JSON input to its JSON output.
The vector file of that name defines both. No handler may use the executable specification.
"""

from collections.abc import Callable
from importlib import import_module
from pkgutil import walk_packages

from sequencer.testing.conformance.vectors import Json


def find_handlers() -> dict[str, Callable[[Json], Json]]:
    """Return all handlers by name."""
    modules = [import_module(module.name) for module in walk_packages(__path__, f"{__name__}.")]
    return {name: handler for module in modules for name, handler in getattr(module, "HANDLERS", {}).items()}
