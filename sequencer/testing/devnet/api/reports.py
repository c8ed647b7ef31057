"""Explain a failed run, and keep its files."""

import shlex
import sysconfig
import traceback
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import TYPE_CHECKING

import msgspec

import sequencer
from sequencer.protocol.errors import DecodeError
from sequencer.testing.devnet.api.queries import DevnetQueries
from sequencer.testing.devnet.comparison import find_disagreement
from sequencer.testing.devnet.diagnosis import diagnose
from sequencer.testing.devnet.errors import DevnetError, FaultFileError
from sequencer.testing.devnet.fault_types import describe_fault
from sequencer.testing.devnet.node_output import (
    SafetyFailure,
    find_safety_failure,
)
from sequencer.testing.devnet.outcomes import summarize_outcomes
from sequencer.testing.devnet.replay import Failure, Origin, SavedFaults
from sequencer.testing.interrupts import is_failure
from sequencer.testing.reports.model import Diagnosis, Finding, NodeHistory, Report
from sequencer.testing.reports.storage import make_failure_directory, write_report
from sequencer.testing.rpc import call_batch

if TYPE_CHECKING:
    from sequencer.testing.byzantine.behaviour import Behaviour
    from sequencer.testing.devnet.history import ChainReader

MAX_TIMELINE_SECONDS = 15.0


class DevnetReports(DevnetQueries):
    """The part of `Devnet` that diagnoses the nodes and writes reports."""

    def __init__(self, seed: int | None, byzantine: Mapping[str, str | type[Behaviour]]) -> None:
        super().__init__(seed, byzantine)
        self._origin = Origin(seed)
        # The first failure that the devnet has reported.
        self.failure: Failure | None = None
        # The accounts of the checkers, whose bundles a report leaves out.
        self.checker_addresses: set[str] = set()
        # The faults of `inject_faults` or `sequencer chaos`, which a failure writes to a file.
        self.saved_faults: SavedFaults | None = None
        # The outcomes that the application's calls are known to have met, or None unless `inject_faults` has run.
        self.met_outcomes: set[str] | None = None
        self._kept: Path | None = None
        self._advised_command: str | None = None
        self._has_failed = False
        """Whether an exception has ended the test, as opposed to one that the script may have caught."""
        self._diagnosed: tuple[BaseException, Diagnosis | None] | None = None
        """The latest exception of the scenario, and the state of the nodes when it was first seen."""

    @property
    def replay_command(self) -> str | None:
        """The shell command that repeats a run in virtual time. A failure prints it."""
        return None if self.seed is None else self._origin.make_command()

    @replay_command.setter
    def replay_command(self, command: str) -> None:
        self._origin.command = command

    def _read_activity(self) -> dict[str, list[str]]:
        activity = super()._read_activity()
        if self.met_outcomes is not None:
            self.met_outcomes.update(activity["outcomes"])
        return activity

    def has_evidence(self, error: BaseException) -> bool:
        """Return whether a failure gets a directory. An attached devnet has its own files, except for its faults."""
        return not isinstance(error, FaultFileError) and (not self._is_attached or self.saved_faults is not None)

    def make_report(self) -> Report:
        """Return a report with the heights and the faults of each node so far, unless the devnet does not respond."""
        report = Report("The run on a devnet", 0)
        nodes = dict[str, NodeHistory]()
        with suppress(OSError, KeyError, DevnetError):
            (reply,) = call_batch(f"{self.ready['control']}/timeline", "timeline", [{}], MAX_TIMELINE_SECONDS)
            report.seconds, histories = msgspec.convert(reply["result"], tuple[float, list[NodeHistory]])
            others = {history.name: history for history in histories}
            for node in self.control("fault_list")["nodes"]:
                name = node["name"]
                nodes[name] = others.pop(name, NodeHistory(name))
                nodes[name].role = f"{'Byzantine' if name in self.byzantine else node['role']}, {node['state']}"
            report.nodes = [*nodes.values(), *others.values()]
        return report

    def diagnose(self) -> Diagnosis | None:
        """Say what each honest validator awaits now, and which nodes lag. Return None if the devnet does not answer."""
        with suppress(OSError, KeyError, DevnetError):
            listing = self.control("fault_list")
            honest = [node for node in listing["nodes"] if node["name"] not in self.byzantine]
            record = None if self._launcher is None else self._launcher.interception.record
            diagnosis = diagnose(
                honest,
                self.make_report(),
                homes=Path(self.ready["genesis"]).parent,
                programs=self.programs,
                record=record,
            )
            faults = [f"The fault {describe_fault(fault)} is active." for fault in listing["faults"]]
            return diagnosis._replace(details=[*diagnosis.details, *faults])
        return None

    def diagnose_error(self, error: BaseException) -> Diagnosis | None:
        """Return the diagnosis for an exception's report. The first call makes it, so call this before faults end."""
        if self._diagnosed is None or self._diagnosed[0] is not error:
            self._diagnosed = (error, self.diagnose())
        return self._diagnosed[1]

    def list_safety_failures(self, names: Collection[str]) -> list[SafetyFailure]:
        """Return why any of these nodes has raised an alarm or stopped for a broken safety rule, even in the past."""
        homes = Path(self.ready["genesis"]).parent
        return [failure for name in names if (failure := find_safety_failure(name, homes / name))]

    def report_failure(self, report: Report) -> str:
        """Write a report, keep the devnet's files beside it once it stops, and return the report's summary."""
        self._kept = self._kept or make_failure_directory("devnet")
        report.notes.append(f"The logs and the stores are in {self.directory if self._is_attached else self._kept}")
        with suppress(OSError, KeyError, DevnetError):
            report.notes += self._read_activity()["crashes"]  # The failure may only be a consequence.
        if self.met_outcomes is not None:
            report.notes += summarize_outcomes(self.met_outcomes)
        if self._ready is not None:
            self._add_bundles(report)
            if not self._is_attached:
                home = shlex.quote(str(self._kept / "home"))
                report.notes.append(f"Resume its chain with: sequencer devnet --home {home}")
        cause = _name_cause(report.findings)
        advice = self._advise(self._kept, cause)
        self.failure = self.failure or Failure(self._kept, cause, advice)
        report.notes += advice
        earlier = len(list(self._kept.glob("report*.html")))
        return write_report(report, self._kept / f"report{earlier or ''}.html")

    def _advise(self, directory: Path, cause: str) -> list[str]:
        """Save the faults, and return sentences with the commands that replay and shrink a failure."""
        self._advised_command = self._origin.make_command()
        if self.saved_faults is not None:
            return self.saved_faults.write(directory, cause, self._advised_command)
        return [] if self.seed is None else [f"Replay it with: {self._advised_command}"]

    def _add_bundles(self, report: Report) -> None:
        try:
            report.sent_bundles = self._open_chain().list_bundles(self.checker_addresses, report.nodes)
        except (OSError, DevnetError, DecodeError) as error:
            report.notes.append(f"The report lacks the bundles of the chain: {error}.")

    def _open_chain(self) -> ChainReader:
        """Return a reader for the blocks of an honest node, or raise `OSError` if none is running."""
        from sequencer.testing.devnet.history import choose_reader

        running = [node for node in self.control("fault_list")["nodes"] if node["state"] == "running"]
        return choose_reader(node["rpc"] for node in running if node["name"] not in (*self.byzantine, *self.programs))

    def report_error(self, error: BaseException) -> str:
        """Keep the devnet with a report of a scenario's exception, unless an earlier failure has been reported."""
        self._has_failed = True
        if self._kept is not None:
            lines = [f"The devnet is kept in {self._kept}"]
            if self._advised_command != self._origin.make_command():  # A later test of a shared devnet has failed.
                directory = Path(mkdtemp(prefix="later-", dir=self._kept))
                lines += self._advise(directory, _name_cause([_describe_exception(error)]))
            return "\n".join(lines)
        report = self.make_report()
        report.findings = [_describe_exception(error)]
        report.add_diagnosis(self.diagnose_error(error))
        with suppress(OSError, KeyError, DevnetError):
            failures = self.list_safety_failures([name for name in self.states if name not in self.byzantine])
            causes = [Finding(failure.invariant.capitalize(), "", failure.detail) for failure in failures]
            report.findings = [*causes, *report.findings]
            running = [node for node in self.control("fault_list")["nodes"] if node["state"] not in ("dead", "paused")]
            if found := find_disagreement(
                {node["name"]: node["rpc"] for node in running if node["name"] not in self.byzantine}
            ):
                place = f"on {found.node} at height {found.height}"
                report.findings = [Finding("Agreement", place, found.detail), *report.findings]
                report.values = found.values
        return self.report_failure(report)


def _describe_exception(error: BaseException) -> Finding:
    """Return the finding for a scenario's exception, whose place is the innermost line of the user's own code."""
    while isinstance(error, BaseExceptionGroup):
        error = next(filter(is_failure, error.exceptions), error.exceptions[0])
    libraries = [Path(sysconfig.get_path(kind)) for kind in ("stdlib", "purelib", "platlib")]
    libraries.append(Path(sequencer.__file__).parent)
    place = ""
    for frame in traceback.extract_tb(error.__traceback__):
        if not any(map(Path(frame.filename).is_relative_to, libraries)):
            place = f"in {Path(frame.filename).name}, line {frame.lineno}"
    summary = str(error).partition("; last log lines")[0][:2_000]
    return Finding("The scenario", place, f"{type(error).__name__}: {summary}", is_exception=True)


def _name_cause(findings: Sequence[Finding]) -> str:
    """Return a phrase that is the same for all runs that fail in the same way, whatever their heights and values."""
    if not findings:
        return "an unnamed failure"
    if findings[0].is_exception:
        return f"{findings[0].detail.partition(':')[0]} {findings[0].place}".rstrip()
    return f"a violation of {findings[0].rule.lower()}"
