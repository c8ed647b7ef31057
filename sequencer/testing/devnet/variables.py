"""The variables of the environment that select faults, seeds or time, and whether this process has obeyed them.

A run that has ignored one must not pass. pytest checks that for its session, a script when it exits, and a command
before it starts. This module imports neither pytest nor a devnet.
"""

import atexit
import os
import sys
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

TIME_VARIABLE = "SEQUENCER_TIME"
SEED_VARIABLE = "SEQUENCER_SEED"
SEEDS_VARIABLE = "SEQUENCER_SEEDS"
FAULTS_VARIABLE = "SEQUENCER_FAULTS"
SHRINKING_VARIABLE = "SEQUENCER_SHRINKING"
"""Set in the runs of the shrinker, which may have no faults."""
_PROBLEMS = {
    TIME_VARIABLE: "every devnet has named another `time`; unset it, or remove that argument",
    SEED_VARIABLE: "every devnet has named another `seed` or real time; unset it, or remove that argument",
    SEEDS_VARIABLE: "no test has used the fixture `devnet` of pytest in virtual time; unset it, or use that fixture",
    FAULTS_VARIABLE: "nothing has called inject_faults; unset it, or run code that calls it",
}


class StartedTest(NamedTuple):
    """A test that this process has begun to run."""

    argument: str
    """The argument that selects it in the directory in which pytest was started."""
    seed: int | None
    """Its seed, if it runs once for each of `$SEQUENCER_SEEDS`."""


@dataclass(slots=True)
class Session:
    """What this process has done so far."""

    tests: list[StartedTest] = field(default_factory=list)
    """The tests of pytest, of which the last one is running. A script has none."""
    has_xdist: bool = False
    obeyed: set[str] = field(default_factory=set)
    """The variables that at least one devnet has followed."""
    has_devnet: bool = False
    has_check: bool = False
    """Whether something will check that the variables were obeyed."""


SESSION = Session()


def list_requested() -> list[str]:
    """Return the variables that are set."""
    return [name for name in _PROBLEMS if os.environ.get(name)]


def describe_ignored(requested: Collection[str], obeyed: Collection[str], *, has_devnet: bool) -> list[str]:
    """Return a sentence for each ignored variable. Time and seed are defaults, which only a devnet can ignore."""
    return [
        f"This run does not count as a test: {name} is set, but {_PROBLEMS[name]}."
        for name in requested
        if name not in obeyed and (has_devnet or name in (SEEDS_VARIABLE, FAULTS_VARIABLE))
    ]


def check_at_exit() -> None:
    """Make a script exit with 1 if it has ignored a variable. Until it ends, a later devnet may still obey it."""
    SESSION.has_devnet = True
    if not SESSION.has_check:
        SESSION.has_check = True
        atexit.register(_exit_if_ignored)


def _exit_if_ignored() -> None:
    has_crashed = hasattr(sys, "last_exc")
    if not has_crashed and (problems := describe_ignored(list_requested(), SESSION.obeyed, has_devnet=True)):
        sys.stdout.flush()
        sys.stderr.writelines(f"{problem}\n" for problem in problems)
        sys.stderr.flush()
        os._exit(1)  # Python ignores `sys.exit` in this place.


def refuse_variables(command: str, remedies: Mapping[str, str], agreed: Mapping[str, object]) -> None:
    """Raise `CommandError` if a variable asks for something else than a command will do.

    Args:
        command: The name of the command.
        remedies: For some variables, the option that takes their place.
        agreed: For some variables, the value that the command follows anyway.
    """
    from sequencer.api.usage import CommandError

    for name in list_requested():
        if name not in agreed or os.environ[name] != str(agreed[name]):
            remedy = f", and use {remedies[name]}" if name in remedies else " for this command"
            raise CommandError(f"{name} is set, but `sequencer {command}` would ignore it; unset it{remedy}")
    SESSION.has_check = True
