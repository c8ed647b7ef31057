"""Turn the events of a devnet into lines, and keep those in its directory."""

import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from sequencer import __version__
from sequencer.api.timestamps import format_time
from sequencer.node.home.config import NodeConfig
from sequencer.node.monitoring.logs import MAX_LOG_BYTES, BestEffortHandler
from sequencer.protocol.display import escape
from sequencer.testing.devnet.fault_types import describe_fault
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.devnet.supervision.blocks import BlockLog, BlockSummary
from sequencer.testing.devnet.supervision.reports import CallReport

DEVNET_LOG_FILE = "devnet.log"
FAULT_LOG_FILE = "faults.log"


@dataclass(slots=True)
class Totals:
    """The latest height, and the transaction outcomes observed since the supervisor started."""

    height: int = 0
    committed: int = 0
    aborted: int = 0
    inadmissible: int = 0

    def add(self, summary: BlockSummary) -> None:
        self.height = summary.height
        self.committed += summary.committed
        self.aborted += summary.aborted
        self.inadmissible += summary.inadmissible

    def describe(self) -> str:
        return f"Stopped at height {self.height}: {self.committed} committed, {self.aborted} aborted"


class Reporter(Protocol):
    """Presents devnet events to the user."""

    def on_ready(self, ready: Ready, seconds: float) -> None:
        """Report the contents of the ready file and the startup time."""

    def on_block(self, summary: BlockSummary, /) -> None: ...

    def on_call(self, report: CallReport, /) -> None: ...

    def on_node_exited(self, name: str, message: str, has_quorum: bool) -> None:
        """Report an unexpected exit, and whether enough validators (or executors of its rollup) remain."""

    def on_fault(self, fault: Mapping[str, Any]) -> None:
        """Report a fault, or a `restart`, `resume` or `heal`, in the form that `fault_list` uses."""

    def on_relay(self, event: Mapping[str, Any], /) -> None:
        """Report a checkpoint that the relayer has posted, or its failure to do so."""

    def on_stopped(self, totals: Totals, /) -> None: ...


class LineReporter(ABC):
    """Formats a line with the time for each non-empty block, fault and node exit."""

    def __init__(self, blocks: BlockLog) -> None:
        self._blocks = blocks

    @abstractmethod
    def _format_time(self) -> str: ...

    @abstractmethod
    def _write(self, lines: Sequence[str], color: str | None = None, *, is_fault: bool = False) -> None:
        """Output the lines of one event. `is_fault` says that the event changes which faults are in effect."""

    def _write_event(self, text: str, color: str | None = None, *, is_fault: bool = False) -> None:
        first, *others = text.split("\n")
        lines = [f" {self._format_time()}  {first}", *(f"    {line}" for line in others)]
        self._write(lines, color, is_fault=is_fault)

    def on_block(self, summary: BlockSummary) -> None:
        if lines := self._blocks.on_block(summary, time.monotonic(), self._format_time()):
            self._write(lines, "yellow" if summary.aborted else None)

    def on_call(self, report: CallReport) -> None:
        heading = f" {self._format_time()}  {report.rollup}  {report.method}"
        self._write([heading, *(f"    {line}" for line in report.lines)])

    def on_node_exited(self, name: str, message: str, has_quorum: bool) -> None:
        self._write_event(f"{name} {message}", "yellow" if has_quorum else "red", is_fault=True)

    def on_fault(self, fault: Mapping[str, Any]) -> None:
        self._write_event(f"fault: {describe_fault(fault)}", "magenta", is_fault=True)

    def on_relay(self, event: Mapping[str, Any]) -> None:
        self._write_event(f"L1: {event['message']}", "cyan" if event["event"] == "checkpoint" else "yellow")


class FileReporter(LineReporter):
    """Appends all lines to `devnet.log`, and those of faults, exits, starts and stops also to `faults.log`.

    Each file is rotated once. The faults have their own, so that no number of blocks can push them out.
    """

    def __init__(
        self, directory: Path, configs: Sequence[NodeConfig], warnings: Sequence[str], max_bytes: int = MAX_LOG_BYTES
    ) -> None:
        """Open no file yet. The caller may add to `warnings` until the devnet is ready."""
        super().__init__(BlockLog(shows_all_aborts=True))
        self._configs = configs
        self._warnings = warnings
        self._devnet_log, self._fault_log = (
            BestEffortHandler(directory / name, maxBytes=max_bytes, backupCount=1, encoding="utf-8", delay=True)
            for name in (DEVNET_LOG_FILE, FAULT_LOG_FILE)
        )

    def close(self) -> None:
        for handler in (self._devnet_log, self._fault_log):
            with suppress(OSError):
                handler.close()

    def _format_time(self) -> str:
        """Return the time in UTC, as in the nodes' logs. Only `time.time` follows a virtual clock."""
        return format_time(int(1_000 * time.time()))

    def _write(self, lines: Sequence[str], color: str | None = None, *, is_fault: bool = False) -> None:
        record = logging.makeLogRecord({"msg": "\n".join(escape(line.expandtabs()) for line in lines)})
        self._devnet_log.handle(record)
        if is_fault:
            self._fault_log.handle(record)

    def on_ready(self, ready: Ready, seconds: float) -> None:
        """Record the start without the banner, which has private keys."""
        self._blocks.shows_idle = ready["profile"] != "development"
        self._write_event(f"Started sequencer {__version__} devnet at {ready['rpc']}", is_fault=True)
        for config in self._configs:
            for fault in _describe_configured_faults(config):
                self._write_event(f"fault: {fault}", is_fault=True)
        for warning in dict.fromkeys(self._warnings):
            self._write_event(f"warning: {warning}")

    def on_stopped(self, totals: Totals) -> None:
        self._write_event(totals.describe(), is_fault=True)


def _describe_configured_faults(config: NodeConfig) -> Iterator[str]:
    """Yield the faults that the options of this start have given a node."""
    if config.devnet.behaviours:
        yield f"misbehave {config.name} {','.join(config.devnet.behaviours)}"
    if config.devnet.mutant:
        yield f"mutant {config.name} {config.devnet.mutant}"
    if not config.validator.lane:
        yield f"disable_lane {config.name}"
