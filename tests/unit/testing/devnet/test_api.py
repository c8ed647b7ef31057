"""The queries of `Devnet` that need no processes."""

from __future__ import annotations

import pytest

from sequencer.testing import Devnet, DevnetError


@pytest.mark.parametrize(("height", "is_synced"), [(0, False), (1, True)])
def test_node_of_a_young_chain_is_synced_only_once_it_has_a_block_to_compare(
    monkeypatch: pytest.MonkeyPatch, height: int, is_synced: bool
) -> None:
    monkeypatch.setattr(Devnet, "is_responding", lambda *_: True)
    monkeypatch.setattr(Devnet, "get_height", lambda _, name: height if name == "new" else 2)
    monkeypatch.setattr(Devnet, "get_commitment", lambda _, _name, at: {1: "digest"}[at])
    assert Devnet().is_synced("new", ["val0"]) is is_synced


def test_devnet_that_was_not_entered_says_how_to_start_it() -> None:
    with pytest.raises(DevnetError, match="with Devnet"):
        Devnet().get_url("val0")


def test_list_of_rollups_is_refused_with_an_example() -> None:
    with pytest.raises(DevnetError, match="one string such as"):
        Devnet(rollups=["alpha"])  # type: ignore[arg-type]
