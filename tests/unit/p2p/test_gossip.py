"""Detection of replayed gossip by sequence number."""

from p2p.gossip import REPLAY_WINDOW_SIZE, ReplayWindow


def receive(window: ReplayWindow, origin: str, number: int) -> bool:
    is_new = window.observe(origin, number)
    window.accept(origin, number)
    return is_new


def test_sequence_number_is_new_only_once_and_only_within_the_window() -> None:
    window = ReplayWindow(frozenset({"known"}))
    numbers = (5_000, 5_002, 5_001, 5_001, 5_002 - REPLAY_WINDOW_SIZE, 5_003 - REPLAY_WINDOW_SIZE, 9_000, 5_003)
    expected = [True, True, True, False, False, True, True, False]
    assert [receive(window, "known", number) for number in numbers] == expected


def test_untracked_origin_is_never_treated_as_a_replay() -> None:
    window = ReplayWindow(frozenset({"known"}))
    assert [receive(window, "untrusted", 1) for _ in range(2)] == [True, True]


def test_dropped_message_still_advances_the_window() -> None:
    """Otherwise replays could exhaust the origin's budget indefinitely."""
    window = ReplayWindow(frozenset({"known"}))
    assert window.observe("known", 9_000)
    assert not window.observe("known", 9_000 - REPLAY_WINDOW_SIZE)
    assert window.observe("known", 9_000), "the dropped message is still new when another peer forwards it"


def test_cost_per_message_does_not_grow_with_the_window() -> None:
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

    window = ReplayWindow(frozenset({"known"}))
    for number in range(5 * REPLAY_WINDOW_SIZE):
        receive(window, "known", Number(number))
    assert comparisons <= 10 * 5 * REPLAY_WINDOW_SIZE
