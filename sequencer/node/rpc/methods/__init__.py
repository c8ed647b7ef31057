"""The handlers of the JSON-RPC methods at the root path. `@handles` binds each to its signature in `api.methods`."""

from importlib import import_module
from pkgutil import iter_modules

from sequencer.node.rpc.dispatch import ROOT_HANDLERS as HANDLERS

for _module in iter_modules(__path__):
    import_module(f"{__name__}.{_module.name}")

__all__ = ["HANDLERS"]
