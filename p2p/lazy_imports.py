"""Postpone the slow imports that a library makes for features that a node does not use.

`importlib.util.LazyLoader` is not sufficient, because `from module import name` loads a lazy module immediately.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType
from typing import Any


@contextmanager
def defer_imports(*modules: str) -> Iterator[None]:
    """Within the block, make `from module import name` bind a proxy that imports the module on first use.

    A proxy supports calls, public attributes, `isinstance` and annotations. Do not list a module whose names serve as
    constants, base classes or caught exceptions. Imports after the block receive the real module.
    """
    placeholders = {name: _DeferredModule(name) for name in modules if name not in sys.modules}
    sys.modules.update(placeholders)
    try:
        yield
    finally:
        for name in placeholders:
            _remove_placeholder(name)


def _remove_placeholder(name: str) -> None:
    if isinstance(sys.modules.get(name), _DeferredModule):
        del sys.modules[name]


class _DeferredModule(ModuleType):
    def __getattr__(self, name: str) -> _Proxy:
        if name.startswith("_"):
            raise AttributeError(name)
        return _Proxy(name, (), {"__module__": self.__name__})


class _Proxy(type):
    """Stands in for a name of a module that has not been imported yet, and imports the module on first use.

    A proxy is a class, so that an annotation such as `Name | None` can be evaluated without the module.
    """

    def _load(cls) -> Any:
        _remove_placeholder(cls.__module__)
        return getattr(import_module(cls.__module__), cls.__name__)

    def __call__(cls, *arguments: object, **keywords: object) -> Any:
        return cls._load()(*arguments, **keywords)

    def __getattr__(cls, name: str) -> Any:
        if name.startswith("_"):  # `typing` probes for private attributes.
            raise AttributeError(name)
        return getattr(cls._load(), name)

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, cls._load())
