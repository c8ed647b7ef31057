"""The queries of `Devnet` that need no processes."""

from __future__ import annotations

import pytest

from sequencer.testing import Devnet


@pytest.mark.parametrize(("height", "is_synced"), [(0, False), (1, True)])
def test_node_of_a_young_chain_is_synced_only_once_it_has_a_block_to_compare(
    monkeypatch: pytest.MonkeyPatch, height: int, is_synced: bool
) -> None:
    monkeypatch.setattr(Devnet, "is_responding", lambda *_: True)
    monkeypatch.setattr(Devnet, "get_height", lambda _, name: height if name == "new" else 2)
    monkeypatch.setattr(Devnet, "get_commitment", lambda _, _name, at: {1: "digest"}[at])
    assert Devnet().is_synced("new", ["val0"]) is is_synced
