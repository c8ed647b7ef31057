"""The turns in which a node that is cut off requests data from its followers (F9)."""

from __future__ import annotations

from itertools import groupby

from sequencer.node.peers.fallback import FallbackRotation


def connect(*names: str) -> FallbackRotation:
    rotation = FallbackRotation()
    for name in names:
        rotation.on_connected(name)
    return rotation


def list_turns(rotation: FallbackRotation, is_cut_off: list[bool], useful: str = "") -> list[tuple[str | None, int]]:
    """Update the rotation once per second, and return each turn with its length. Only `useful` supplies data."""
    chosen = []
    progress = 0
    for second, state in enumerate(is_cut_off):
        progress += rotation.current == useful
        rotation.update(state, progress, second)
        chosen.append(rotation.current)
    return [(name, len(list(seconds))) for name, seconds in groupby(chosen)]


def test_node_that_is_not_cut_off_uses_no_follower() -> None:
    assert list_turns(connect("a"), [False] * 60) == [(None, 60)]


def test_useless_followers_get_only_short_turns_during_a_long_outage() -> None:
    assert max(seconds for _, seconds in list_turns(connect("a", "b"), [True] * 1_800)) == 8


def test_follower_that_supplies_data_gets_ever_longer_turns() -> None:
    turns = list_turns(connect("a", "b"), [True] * 68, useful="a")
    assert turns == [("a", 4), ("b", 8), ("a", 16), ("b", 8), ("a", 32)]


def test_reconnections_do_not_lengthen_the_turns() -> None:
    rotation = connect()
    for _ in range(10):
        rotation.on_connected("a")
        rotation.update(True, 0, 0)
        rotation.on_disconnected("a")
    rotation.on_connected("a")
    rotation.on_connected("b")
    assert list_turns(rotation, [True] * 5, useful="a") == [("a", 4), ("b", 1)]


def test_follower_that_keeps_the_node_up_to_date_stays_until_it_has_long_been_unneeded() -> None:
    states = [True, False, False] * 10 + [False] * 40
    assert list_turns(connect("a", "b"), states) == [("a", 57), (None, 13)]


def test_follower_that_reconnects_waits_behind_the_others() -> None:
    rotation = connect("a", "b")
    rotation.update(True, 0, 0)
    rotation.on_disconnected("a")
    rotation.on_connected("a")
    assert list_turns(rotation, [True]) == [("b", 1)]
