"""Run a user's workloads while drawn or saved faults hit the devnet."""

import math
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from sequencer.testing.checker.checker import Checker
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.outcomes import watch_sdk
from sequencer.testing.interrupts import is_failure
from sequencer.testing.random_faults.episodes import list_steps
from sequencer.testing.random_faults.fault_list import MAX_SECONDS, Step
from sequencer.testing.random_faults.runner import FaultRunner
from sequencer.testing.random_faults.schedule import MIN_SECONDS, draw_schedule
from sequencer.testing.random_faults.targets import FaultTargets
from sequencer.testing.random_faults.workloads import Workloads


def inject_faults(
    devnet: Devnet,
    *workloads: Callable[[], object],
    seconds: float,
    checker: Checker | None = None,
    faults: Path | str | None = None,
) -> None:
    """Call each workload over and over in a thread of its own, while random faults hit the devnet.

    The faults come in episodes, each of which ends with `heal`. Most last a few seconds, but some go on until bundles
    time out or expire. They are those that this devnet can have, and in virtual time its seed determines them. On
    return the network serves again, and all calls have ended. The devnet's summary says which outcomes they have met.

    If the devnet's block then fails, it keeps the faults in `faults.txt`, and prints the commands that replay and
    shrink them. The file in `$SEQUENCER_FAULTS` takes the place of both drawn faults and `faults`.

    Args:
        devnet: A running devnet.
        workloads: Functions without arguments that each do one piece of work, such as a payment. An exception in one
            ends the run, and is raised as it is. Pass none if your application runs in another process.
        seconds: How long the run lasts at least, unless a file of faults has an `end()`. It takes longer if the
            network is slow to recover, and in virtual time by up to ten minutes for each standstill of the chain.
        checker: The running `Checker` of the devnet, if it has one. The run ends at its first violation.
        faults: A file with the faults to inject in place of drawn ones, such as a shrunk `faults.txt`. A strict
            devnet fails at its end if one of the file's lists was never injected.

    Raises:
        DevnetError: An argument or a line of the file is invalid, the file has no faults, or a node failed to start.
        TimeoutError: The network did not recover, or a workload did not return, within two minutes.

    Example:
        with Devnet(time="virtual") as devnet, devnet.client() as client:
            shop = Shop(client)
            inject_faults(devnet, shop.sell, seconds=60)
            assert shop.count_sales() == shop.read_revenue()
    """
    _check_arguments(devnet, seconds, checker)
    runner = FaultRunner(devnet, checker)
    threads = Workloads(workloads, runner.stopped)
    steps = runner.choose_steps(
        lambda: _draw_steps(devnet, seconds, has_checker=checker is not None),
        None if faults is None else Path(faults),
    )
    if devnet.met_outcomes is None:
        devnet.met_outcomes = set()
    with watch_sdk(devnet.met_outcomes):
        _run(runner, threads, steps, seconds)
    devnet.exercised.append(f"episodes of faults: {runner.begun_episodes}")
    if workloads:
        calls = ", ".join(f"{count} {name}" for name, count in threads.calls.items())
        devnet.exercised.append(f"calls of workloads: {calls}")


def _run(runner: FaultRunner, threads: Workloads, steps: list[Step], seconds: float) -> None:
    threads.start()
    try:
        runner.run(steps, seconds)
    except BaseException as error:
        runner.stopped.set()
        if is_failure(error):
            _abandon(runner, threads, error)
        raise
    has_failed = runner.has_ended
    runner.stopped.set()
    if has_failed:
        _abandon(runner, threads, threads.error)
    else:
        threads.finish()
    if threads.error is not None:
        raise threads.error


def _check_arguments(devnet: object, seconds: object, checker: object) -> None:
    if not isinstance(devnet, Devnet):
        raise DevnetError(f"devnet: expected a running Devnet, got {devnet!r}", "usage")
    if not isinstance(seconds, int | float) or not (math.isfinite(seconds) and 0 < seconds <= MAX_SECONDS):
        raise DevnetError(f"seconds: expected a positive number up to {MAX_SECONDS}, got {seconds!r}", "usage")
    if checker is None and devnet.running_checkers:
        # Healing would otherwise restart a node that has crashed, before the checker notices.
        raise DevnetError("checker: a Checker is running on this devnet; pass it as checker=checker", "usage")
    if checker is not None and not (isinstance(checker, Checker) and devnet.running_checkers):
        raise DevnetError("checker: call this inside `with Checker(devnet) as checker:`", "usage")


def _draw_steps(devnet: Devnet, seconds: float, *, has_checker: bool) -> list[Step]:
    if seconds < MIN_SECONDS:
        raise DevnetError(f"seconds: expected at least {MIN_SECONDS:g}, so that an episode fits", "usage")
    earlier_lists = 0 if devnet.saved_faults is None else len(devnet.saved_faults.lists)
    # A generator of its own leaves the randomness of virtual time alone, so that saved faults give the same run.
    seed = secrets.token_hex() if devnet.seed is None else f"{devnet.seed} {earlier_lists}"
    targets = replace(FaultTargets.from_devnet(devnet), has_checker=has_checker)
    return list_steps(draw_schedule(seed, seconds, targets))


def _abandon(runner: FaultRunner, threads: Workloads, error: BaseException | None) -> None:
    """Heal after a failure, so that the running calls can end and the report can read their bundles."""
    if error is not None:
        runner.devnet.diagnose_error(error)
    with suppress(DevnetError):
        runner.abandon()
    threads.finish()
