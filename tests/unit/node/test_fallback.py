"""The turns in which a node that is cut off requests data from its followers (F9)."""

from __future__ import annotations

from itertools import groupby

from sequencer.node.peers.fallback import FallbackRotation


def connect(*names: str) -> FallbackRotation:
    rotation = FallbackRotation()
    for name in names:
        rotation.on_connected(name)
    return rotation


def list_turns(rotation: FallbackRotation, is_cut_off: list[bool]) -> list[tuple[str | None, int]]:
    """Update the rotation once per second, and return each turn with its length."""
    chosen = []
    for second, state in enumerate(is_cut_off):
        rotation.update(state, second)
        chosen.append(rotation.current)
    return [(name, len(list(seconds))) for name, seconds in groupby(chosen)]


def test_node_that_is_not_cut_off_uses_no_follower() -> None:
    assert list_turns(connect("a"), [False] * 60) == [(None, 60)]


def test_useless_followers_take_turns_that_double_in_each_round() -> None:
    assert list_turns(connect("a", "b"), [True] * 24) == [("a", 4), ("b", 4), ("a", 8), ("b", 8)]


def test_follower_that_keeps_the_node_up_to_date_stays_until_it_has_long_been_unneeded() -> None:
    states = [True, False, False] * 10 + [False] * 40
    assert list_turns(connect("a", "b"), states) == [("a", 57), (None, 13)]


def test_follower_that_reconnects_waits_behind_the_others() -> None:
    rotation = connect("a", "b")
    rotation.update(True, 0)
    rotation.on_disconnected("a")
    rotation.on_connected("a")
    assert list_turns(rotation, [True]) == [("b", 1)]
