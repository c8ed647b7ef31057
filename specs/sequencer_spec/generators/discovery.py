"""Find the handlers of all generators."""

from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules

from sequencer_spec.generators.case import Handler


def find_handlers() -> dict[str, Handler]:
    """Return the handlers by name."""
    names = [module.name for module in iter_modules([str(Path(__file__).parent)]) if module.name != "__main__"]
    modules = [import_module(f"{__package__}.{name}") for name in names]
    handlers = [handler for module in modules for handler in getattr(module, "HANDLERS", ())]
    by_name = {handler.name: handler for handler in sorted(handlers, key=lambda handler: handler.name)}
    assert len(by_name) == len(handlers), "two handlers have the same name"
    return by_name
