"""Tests of a scenario's exit status."""

import signal
from collections.abc import Callable

import pytest

from sequencer.devnet.chaos.report import Report, require, run


def pass_check(report: Report) -> None:
    report.check(True, "first")


def fail_then_pass(report: Report) -> None:
    report.check(False, "first")
    report.check(True, "second")


def time_out(report: Report) -> None:
    raise TimeoutError


def terminate(report: Report) -> None:
    signal.raise_signal(signal.SIGTERM)


@pytest.mark.parametrize(
    ("scenario", "status", "output"),
    [(pass_check, 0, "first"), (fail_then_pass, 1, "second"), (time_out, 1, "Timeout"), (terminate, 1, "Interrupt")],
)
def test_status_is_0_only_if_the_scenario_finishes_without_a_failed_check(
    scenario: Callable[[Report], None], status: int, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(scenario) == status
    assert output in capsys.readouterr().out


def test_missing_tool_exits_2_and_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    require(["sh"])
    with pytest.raises(SystemExit) as raised:
        require(["no-such-tool"])
    assert raised.value.code == 2
    assert "no-such-tool" in capsys.readouterr().err
