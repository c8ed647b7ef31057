"""Every stop is logged with its cause, and the next start knows that cause."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.node.lifecycle.stop_record import StopRecord
from sequencer.node.monitoring.logs import open_log
from sequencer.protocol.errors import InvariantViolation, LocalError, StoreError


@contextmanager
def run(home: Path) -> Iterator[StopRecord]:
    with open_log(home / "log") as log, (stops := StopRecord(home, log)).record(lambda: "received SIGTERM"):
        yield stops


def read_events(home: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (home / "log").read_text().splitlines()]


def read_previous_stop(home: Path) -> str:
    with run(home) as stops:
        return next(stops.collect()).samples[0].labels["previous_stop"]


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        (StoreError("full"), "disk"),
        (InvariantViolation("fork"), "invariant"),
        (LocalError("busy"), "configuration"),
        (KeyError("bug"), "crash"),
    ],
)
def test_failure_is_logged_with_its_cause_and_exported_after_a_restart(
    tmp_path: Path, error: Exception, cause: str
) -> None:
    with pytest.raises(ExceptionGroup), run(tmp_path):
        raise ExceptionGroup("nursery", [error])
    (event,) = read_events(tmp_path)
    assert (event["event"], event["level"], event["cause"]) == ("stopped", "error", cause)
    assert error.args[0] in event["reason"]
    assert read_previous_stop(tmp_path) == cause


async def test_cancellation_is_a_requested_stop(tmp_path: Path) -> None:
    with trio.CancelScope() as scope, run(tmp_path):
        scope.cancel()
        await trio.lowlevel.checkpoint()
    assert [(each["cause"], each["reason"]) for each in read_events(tmp_path)] == [("requested", "received SIGTERM")]
    assert read_previous_stop(tmp_path) == "requested"


def test_run_that_recorded_nothing_is_reported_at_the_next_start(tmp_path: Path) -> None:
    assert [read_previous_stop(tmp_path) for _ in range(2)] == ["none", "unclean"]
    assert [each["event"] for each in read_events(tmp_path)] == ["unclean_stop"]
