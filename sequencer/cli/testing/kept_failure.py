"""The files and the output of `sequencer simulate` for a failing seed."""

import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

from sequencer.cli.output import print_diagnostic, print_lines
from sequencer.testing.interrupts import describe_error
from sequencer.testing.reports.storage import make_failure_directory, write_report
from sequencer.testing.simulation.failures.explanation import explain_seed
from sequencer.testing.simulation.failures.replay import make_replay, write_replay
from sequencer.testing.simulation.failures.shrinker import Shrinker
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.simulator import SeedResult

PROGRESS_SECONDS = 5


class KeptFailure:
    """A directory with the replay file and the report of a failing seed, and later those of its shrunk form."""

    def __init__(
        self,
        result: SeedResult,
        options: SimulationOptions,
        mutant: str | None,
        command: str = "",
        *,
        is_explained: bool = True,
    ) -> None:
        """Print the violation before anything that can fail or be slow, then write the replay file and the report."""
        first = result.violations[0]
        print_diagnostic(f"Seed {result.seed} broke {first.rule}: {first.detail}", "red")
        self._shrinker = Shrinker(result, options, run_seed)
        self._mutant = mutant
        self._commit = get_commit()
        print_diagnostic(f"It ran at commit {self._commit}{command and ': '}{command}")
        self._directory = make_failure_directory(f"seed{result.seed}")
        self._save("replay.json")
        if is_explained:
            self._explain("replay.json", "report.html")
        else:
            print_diagnostic(f"For a report, run: sequencer simulate --replay {self._directory / 'replay.json'}")

    def shrink(self, max_seconds: float) -> None:
        """Shrink the failing run, and write the smallest one with its report.

        No run starts after `max_seconds`. Each improvement is saved at once, so Ctrl-C loses nothing.
        """
        print_diagnostic(f"Shrinking for up to {max_seconds:g} s into {self._directory / 'shrunk.json'}")
        self._save("shrunk.json")
        started = printed = time.monotonic()
        runs = count(1)

        def on_run(is_kept: bool) -> None:
            nonlocal printed
            run = next(runs)
            now = time.monotonic()
            if is_kept:
                self._save("shrunk.json")
            if is_kept or now - printed >= PROGRESS_SECONDS:
                print_diagnostic(f"  run {run}, {now - started:.0f} s: {self._shrinker.describe()}")
                printed = now
            if now - started >= max_seconds:
                print_diagnostic("The time is up. To go on, replay shrunk.json with --shrink-seconds.")
                raise TimeoutError

        with suppress(TimeoutError):
            self._shrinker.search(on_run)
        self._explain("shrunk.json", "shrunk.html")

    def _save(self, name: str) -> None:
        replay = make_replay(self._shrinker.result, self._shrinker.options, self._commit, self._mutant)
        write_replay(replay, self._directory / name)

    def _explain(self, replay_name: str, page_name: str) -> None:
        first = self._shrinker.result
        again, report = explain_seed(first.seed, self._shrinker.options)
        if again.trace_hash != first.trace_hash:
            report.notes.append(
                f"A first run differed, and broke {first.violations[0].rule}: {first.violations[0].detail}."
            )
            report.notes.append("A behaviour must take its time and randomness from self.now and self.rng.")
        report.notes.append(f"The run has {self._shrinker.describe()}.")
        report.notes.append(
            f"Repeat it with: sequencer simulate --replay {shlex.quote(str(self._directory / replay_name))}"
        )
        print_lines(write_report(report, self._directory / page_name).splitlines(), stream=sys.stderr)


@contextmanager
def print_later_error(activity: str) -> Iterator[None]:
    """Print an error or a signal instead of raising it, so that a known failure still decides the exit code."""
    try:
        yield
    except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001
        print_diagnostic(f"{activity} was ended by {describe_error(error)}.")


def get_commit() -> str:
    """Return the git commit of this package, or "unknown"."""
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=10).stdout.strip()
    except OSError, subprocess.SubprocessError:
        return "unknown"
