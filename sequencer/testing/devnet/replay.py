"""Choose a devnet's kind of time and its seed, and give the command that repeats a run in virtual time."""

from __future__ import annotations

import os
import secrets
import shlex
import sys
from pathlib import Path

from sequencer.testing.devnet.errors import DevnetError

TIME_VARIABLE = "SEQUENCER_TIME"
SEED_VARIABLE = "SEQUENCER_SEED"
MAX_DRAWN_SEED = 10**6


def choose_seed(time: str | None, seed: int | None) -> int | None:
    """Return the seed of a run in virtual time, or None for real processes. The environment supplies the defaults.

    Raises:
        DevnetError: A value is invalid, or a seed was given for real processes.
    """
    chosen_time = time or os.environ.get(TIME_VARIABLE) or "real"
    if chosen_time not in ("real", "virtual"):
        field = "time" if time else TIME_VARIABLE
        raise DevnetError(f"{field}: expected 'real' or 'virtual', got {chosen_time!r}", "usage")
    if not isinstance(seed, int | None):
        raise DevnetError(f"seed: expected an integer, got {seed!r}", "usage")
    if chosen_time == "real":
        if seed is not None:
            raise DevnetError('seed: real processes cannot be replayed; add time="virtual"', "usage")
        return None
    if seed is not None:
        return seed
    try:
        return int(os.environ.get(SEED_VARIABLE) or secrets.randbelow(MAX_DRAWN_SEED))
    except ValueError:
        raise DevnetError(f"{SEED_VARIABLE}: expected an integer, got {os.environ[SEED_VARIABLE]!r}", "usage") from None


def make_replay_command(seed: int) -> str:
    """Return the shell command that runs the current script or test again with this seed."""
    arguments = sys.orig_argv[1:]
    if "_pytest" in sys.modules and (test := os.environ.get("PYTEST_CURRENT_TEST")):
        file, separator, name = test.rpartition(" (")[0].partition("::")
        # pytest gives the path relative to its root directory, which is normally one of these.
        candidates = (directory / file for directory in (Path.cwd(), *Path.cwd().parents))
        path = next((os.path.relpath(candidate) for candidate in candidates if candidate.exists()), file)
        arguments = ["-m", "pytest", "-m", "", path + separator + name]
    return f"{TIME_VARIABLE}=virtual {SEED_VARIABLE}={seed} {shlex.join([sys.executable, *arguments])}"
