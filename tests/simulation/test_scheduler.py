"""Virtual time runs in order, and ties in the order in which they were scheduled."""

from sequencer.simulation.runtime.scheduler import Scheduler
from sequencer.simulation.trace import Action, Trace


def test_scheduler_runs_by_time_then_by_sequence() -> None:
    """Callbacks of one time run first come first served."""
    scheduler, seen = Scheduler(), list[str]()
    for name, time_us in (("late", 20), ("first", 10), ("second", 10)):
        scheduler.call_at(time_us, seen.append, name)
    scheduler.run_until(15)
    assert seen == ["first", "second"]
    assert scheduler.now_us == 15
    scheduler.run_until(30)
    assert seen == ["first", "second", "late"]


def test_scheduler_stops_when_told_to_and_after_too_many_events() -> None:
    """The callback that stops it is the last, and so is the first above the largest number of events."""
    for stopped_by, expected in (("first", ["first"]), ("nobody", ["first", "second", "third"])):
        scheduler, seen = Scheduler(), list[str]()
        for time_us, name in enumerate(("first", "second", "third", "fourth")):
            scheduler.call_at(time_us, seen.append, name)
            if name == stopped_by:
                scheduler.call_at(time_us, scheduler.stop)
        scheduler.run_until(10, 2)
        assert seen == expected
        assert scheduler.now_us < 3  # not the end of the time that was asked for


def test_trace_shows_its_last_actions_only() -> None:
    """A failing run shows the newest actions, oldest first."""
    trace = Trace(Scheduler(), last_actions=2)
    for view in range(5):
        trace.add(0, Action.SEND, view)
    assert [line.split()[-1] for line in trace.format_last()] == ["3", "4"]


def hash_action(
    *,
    time_us: int = 0,
    node: int = 0,
    action: Action = Action.SEND,
    number: int = 0,
    digest: bytes = b"",
    code: int = 0,
    text: str = "",
) -> str:
    scheduler = Scheduler()
    scheduler.now_us = time_us
    trace = Trace(scheduler)
    trace.add(node, action, number, digest, code, text=text)
    return trace.get_hash()


def test_I15_trace_hash_changes_with_every_number_and_digest() -> None:
    hashes = [
        hash_action(),
        hash_action(time_us=1),
        hash_action(node=1),
        hash_action(action=Action.BAN),
        hash_action(number=1),
        hash_action(digest=b"x"),
        hash_action(code=1),
    ]
    assert len(set(hashes)) == len(hashes)


def test_I15_trace_hash_ignores_names_and_messages() -> None:
    assert hash_action(text="invalid vote") == hash_action(text="the vote is invalid")
