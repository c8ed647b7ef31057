"""Release the files of the stores that a test leaves open."""

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from sequencer.node.store.node_store import NodeStore


@pytest.fixture(autouse=True)
def _close_stores(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Python warns about an unclosed database, which fails whichever test is running when it is collected."""
    initialize = NodeStore.__init__

    def initialize_and_register(store: NodeStore, *arguments: Any, **options: Any) -> None:
        initialize(store, *arguments, **options)
        stores.callback(store.close)

    monkeypatch.setattr(NodeStore, "__init__", initialize_and_register)
    with ExitStack() as stores:
        yield
