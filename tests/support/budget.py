"""A pytest plug-in that reports the CPU time of a run by directory, and warns if the run exceeds its budget.

The unit is V, the time of one Ed25519 verification, so that the figures of different machines can be compared. Where V
is 100 µs, two cores do 1.2 million V per minute. The time of a test includes its fixtures and its child processes.
"""

import resource
from collections import defaultdict
from collections.abc import Generator
from itertools import chain
from pathlib import PurePosixPath

import pytest

from tests.support.selection import QUICK, REST_OF_CI

QUICK_BUDGET = 2.0
"""The CPU time of the quick tests, in million V."""
CI_BUDGET = 25.0
"""The CPU time of the other tests of `.ci/run`, in million V. The rest of its 25 minutes goes to the linters."""
VERIFY_SAMPLES = 20
MIN_REPORTED_SECONDS = 30
"""A run that takes less CPU time gets no report."""

_STARTED_AT = pytest.StashKey[float]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    item.stash[_STARTED_AT] = _read_cpu_seconds()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the CPU time of a test to its last report, which a worker sends to the process that prints the summary."""
    report = yield
    if report.when == "teardown":
        report.user_properties.append(("cpu_seconds", _read_cpu_seconds() - item.stash[_STARTED_AT]))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print the CPU time of each directory, and that of the most expensive files if `--durations` is given."""
    from sequencer.testing.bench.network import measure_verify_us

    files = _sum_seconds_by_file(terminalreporter)
    total_seconds = sum(files.values())
    if total_seconds < MIN_REPORTED_SECONDS:
        return
    directories: defaultdict[str, float] = defaultdict(float)
    for file, seconds in files.items():
        directory = PurePosixPath(*PurePosixPath(file).parent.parts[:3])
        directories[str(directory)] += seconds
    expensive_files = sorted(files, key=files.__getitem__, reverse=True)[: config.option.durations or 0]

    # A busy neighbour can double one sample, which would hide an excess.
    verify_us = min(measure_verify_us(count=200) for _ in range(VERIFY_SAMPLES))
    terminalreporter.write_sep("=", f"CPU time in million V, where V is {verify_us:.0f} µs")
    for file in expensive_files:
        terminalreporter.write_line(f"{files[file] / verify_us:6.2f}  {file}")
    for name, seconds in sorted(directories.items()):
        terminalreporter.write_line(f"{seconds / verify_us:6.2f}  {name}/")
    total = total_seconds / verify_us
    terminalreporter.write_line(f"{total:6.2f}  in total")

    budget = {QUICK: QUICK_BUDGET, REST_OF_CI: CI_BUDGET}.get(config.option.markexpr)
    if budget is not None and total > budget:
        warning = f"This exceeds the budget of {budget} million V. See 'Where a test belongs' in CONTRIBUTING.md."
        terminalreporter.write_line(warning, yellow=True)


def _read_cpu_seconds() -> float:
    """Return the CPU time of this process and its finished children. Virtual time replaces `time.process_time`."""
    usages = [resource.getrusage(resource.RUSAGE_SELF), resource.getrusage(resource.RUSAGE_CHILDREN)]
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def _sum_seconds_by_file(reporter: pytest.TerminalReporter) -> dict[str, float]:
    files: defaultdict[str, float] = defaultdict(float)
    for report in chain.from_iterable(reporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            seconds = dict(report.user_properties).get("cpu_seconds")
            if isinstance(seconds, float):
                files[report.fspath] += seconds
    return files
