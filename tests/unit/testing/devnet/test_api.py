"""The queries of `Devnet` that need no processes."""

from unittest.mock import Mock

import pytest

from sequencer.testing import Devnet, DevnetError
from sequencer.testing.rpc import CallError


@pytest.mark.parametrize("start", [0, 25])
@pytest.mark.parametrize(("blocks", "is_synced"), [(0, False), (1, True)])
def test_new_node_is_synced_only_once_it_has_a_block_to_compare(
    monkeypatch: pytest.MonkeyPatch, start: int, blocks: int, is_synced: bool
) -> None:
    statuses = {
        "new": {"height": start + blocks, "oldest_height": start + 1},
        "val0": {"height": start + 2, "oldest_height": 1},
    }
    monkeypatch.setattr(Devnet, "call", lambda _, name, method, **options: statuses[name])
    monkeypatch.setattr(Devnet, "get_commitment", lambda _, name, height: {start + 1: "0x01"}[height])
    assert Devnet().is_synced("new", ["val0"]) is is_synced


def test_devnet_that_was_not_entered_says_how_to_start_it() -> None:
    with pytest.raises(DevnetError, match="with Devnet"):
        Devnet().get_url("val0")


def test_list_of_rollups_is_refused_with_an_example() -> None:
    with pytest.raises(DevnetError, match="one string such as"):
        Devnet(rollups=["alpha"])  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("wait", "arguments"), [("wait_for_height", (["val0"], 5)), ("wait_until_synced", ("val0", ["val1"]))]
)
def test_wait_continues_after_a_node_has_not_answered_and_names_that_node_at_its_limit(
    monkeypatch: pytest.MonkeyPatch, wait: str, arguments: tuple[object, ...]
) -> None:
    devnet = Devnet()
    silence = CallError("val0 is busy")
    status = {"height": 5, "oldest_height": 1}
    monkeypatch.setattr(devnet, "is_responding", Mock(return_value=True))
    monkeypatch.setattr(devnet, "get_commitment", Mock(return_value="0x01"))
    monkeypatch.setattr(devnet, "call", Mock(side_effect=[silence, status, status]))
    getattr(devnet, wait)(*arguments)
    monkeypatch.setattr(devnet, "call", Mock(side_effect=silence))
    with pytest.raises(TimeoutError, match="val0 is busy"):
        getattr(devnet, wait)(*arguments, max_seconds=0)
