"""Find the nodes that have stopped trusting their network. The outcomes of a load can be right all the same."""

from collections.abc import Iterable
from contextlib import suppress

from sequencer.api.health import Problem
from sequencer.testing.rpc import CallError, call


def list_alarms(urls: Iterable[str]) -> list[str]:
    """Describe each node that has raised an alarm or is frozen. A node that does not answer is left out."""
    alarms = []
    for url in dict.fromkeys(urls):
        with suppress(CallError):
            status = call(url, "seq_status")
            problems = status["problems"]
            found = [code.value for code in (Problem.ALARM, Problem.FROZEN) if code.value in problems]
            alarms += [f"{status['name']} reports the problem {code}: {problems[code]}" for code in found]
    return alarms
