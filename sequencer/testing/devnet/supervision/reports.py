"""What a devnet's node tells its supervisor after the startup report, as lines of JSON on its standard output."""

import os
from abc import ABC, abstractmethod
from typing import TypeAlias

import msgspec
import trio

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.console import ConsoleOutput
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.devnet.supervision.blocks import BlockSummary, summarize_block
from sequencer.testing.devnet.supervision.console import format_console
from sequencer.testing.devnet.supervision.transactions import describe_transactions

MAX_UNWRITTEN_BYTES = 16 << 20
"""The limit on unwritten reports.

A node drops reports rather than wait for a supervisor whose own output is blocked.
"""
STDOUT = 1
STDERR = 2


class CallReport(msgspec.Struct, frozen=True, tag=True):
    """The output to `console.log` of a call that is in no block."""

    rollup: str
    method: str
    lines: tuple[str, ...]


class ExecutionReport(msgspec.Struct, frozen=True, tag=True):
    """The transactions of an EVM rollup on executors at one height, with their output to `console.log`."""

    rollup: str
    height: int
    lines: tuple[str, ...]


class ActionReport(msgspec.Struct, frozen=True, tag=True):
    """A Byzantine behaviour of the node has acted for the first time."""

    behaviour: str


class OutcomeReport(msgspec.Struct, frozen=True, tag=True):
    """A call of the application has met one of `outcomes.OUTCOMES` at this node for the first time."""

    outcome: str


Report: TypeAlias = BlockSummary | CallReport | ExecutionReport | ActionReport | OutcomeReport
REPORT_DECODER: msgspec.json.Decoder[Report] = msgspec.json.Decoder(Report)


class ReportSender(ABC):
    """Turns the events of a node into reports."""

    def on_block(self, genesis: Genesis, block: ExecutedBlock) -> None:
        self.send(summarize_block(genesis, block))
        if genesis.is_development and (lines := tuple(describe_transactions(genesis, block, is_external=True))):
            (rollup,) = {genesis.get_rollup(sealed.rollup).name for sealed in block.evm_blocks if sealed.is_external}
            self.send(ExecutionReport(rollup, block.header.height, lines))

    def on_console(self, genesis: Genesis, rollup: Rollup, method: str, output: ConsoleOutput) -> None:
        self.send(CallReport(rollup.name, method, tuple(format_console(genesis, rollup.chain_id, output))))

    def on_action(self, behaviour: str) -> None:
        self.send(ActionReport(behaviour))

    def on_outcome(self, outcome: str) -> None:
        self.send(OutcomeReport(outcome))

    def send(self, report: Report) -> None:
        self.send_line(msgspec.json.encode(report) + b"\n")

    @abstractmethod
    def send_line(self, line: bytes) -> None:
        """Pass an encoded report to the supervisor without blocking."""


class ReportWriter(ReportSender):
    """The node's end of the pipe. It never blocks, and holds reports back until it has a descriptor."""

    def __init__(self) -> None:
        self._unwritten = bytearray()
        self._descriptor: int | None = None
        self._is_waiting = False

    def take_stdout(self) -> None:
        """Start writing to standard output. Whatever else prints there, such as a plug-in, goes to the log instead."""
        self.open(os.dup(STDOUT))
        os.dup2(STDERR, STDOUT)

    def open(self, descriptor: int) -> None:
        os.set_blocking(descriptor, False)
        self._descriptor = descriptor
        self._flush()

    def acknowledge(self) -> None:
        """Confirm new fault settings with an empty line."""
        self._unwritten += b"\n"
        self._flush()

    def send_line(self, line: bytes) -> None:
        if len(self._unwritten) + len(line) <= MAX_UNWRITTEN_BYTES:
            self._unwritten += line
            self._flush()

    def _flush(self) -> None:
        if self._descriptor is None or self._is_waiting:
            return
        try:
            while self._unwritten:
                del self._unwritten[: os.write(self._descriptor, self._unwritten)]
        except BlockingIOError:
            self._is_waiting = True
            trio.lowlevel.spawn_system_task(self._flush_when_writable, self._descriptor)
        except BrokenPipeError:  # The supervisor has exited, so the node is about to stop.
            self._unwritten.clear()

    async def _flush_when_writable(self, descriptor: int) -> None:
        await trio.lowlevel.wait_writable(descriptor)
        self._is_waiting = False
        self._flush()
