"""Numbers tell new messages of known origins from old ones."""

from __future__ import annotations

from p2p.gossip import REPLAY_WINDOW_SIZE, ReplayWindow


def take(freshness: ReplayWindow, origin: str, number: int) -> bool:
    is_new = freshness.observe(origin, number)
    freshness.accept(origin, number)
    return is_new


def test_number_counts_once_and_within_the_window() -> None:
    """Messages overtake each other; what is far below the newest was said before."""
    freshness = ReplayWindow(frozenset({"known"}))
    numbers = (5_000, 5_002, 5_001, 5_001, 5_002 - REPLAY_WINDOW_SIZE, 5_003 - REPLAY_WINDOW_SIZE, 9_000, 5_003)
    assert [take(freshness, "known", number) for number in numbers] == [
        True,
        True,
        True,
        False,
        False,
        True,
        True,
        False,
    ]


def test_stranger_has_no_numbers() -> None:
    """Of them nothing is remembered: there may be any number."""
    freshness = ReplayWindow(frozenset({"known"}))
    assert [take(freshness, "stranger", 1) for _ in range(2)] == [True, True]


def test_message_that_was_refused_makes_old_ones_old() -> None:
    """A recording could else use up its origin's budget for ever, and none of the new ones be taken in."""
    freshness = ReplayWindow(frozenset({"known"}))
    assert freshness.observe("known", 9_000)
    assert not freshness.observe("known", 9_000 - REPLAY_WINDOW_SIZE)
    assert freshness.observe("known", 9_000), "from another neighbour it is as new as before"


def test_cost_of_a_message_does_not_grow_with_the_window() -> None:
    """Each message is judged in the thread that votes."""
    comparisons = 0

    class Number(int):
        def __gt__(self, other: int) -> bool:
            nonlocal comparisons
            comparisons += 1
            return int(self) > other

        def __le__(self, other: int) -> bool:
            return not self > other

        def __hash__(self) -> int:
            return hash(int(self))

    freshness = ReplayWindow(frozenset({"known"}))
    for number in range(5 * REPLAY_WINDOW_SIZE):
        take(freshness, "known", Number(number))
    assert comparisons <= 10 * 5 * REPLAY_WINDOW_SIZE
