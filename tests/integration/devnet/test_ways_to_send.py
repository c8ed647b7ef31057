"""Each way to send meets each fault. The payment happens at most once, and what the user is told is true.

A cell starts a payment with accounts of its own, and applies the fault to its first submission. If the user then has no
outcome, the cell continues the payment as the documents say, which for a command means repeating it.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from sequencer.cli.main import build_command
from sequencer.cli.sending.payments import is_paying
from sequencer.cli.wording import find_command
from sequencer.sdk.sending.submission import Submission
from sequencer.testing import Devnet
from tests.support.cli import list_commands
from tests.support.devnet import SHORT_RETENTION, wait_for_pruning
from tests.support.sending.gate import Gate, open_gate
from tests.support.sending.local_faults import JOURNAL_FAULTS, ClosingPipe, FullDisk
from tests.support.sending.ways import GAS, OPEN, ROLLUPS, WAYS, Cell, Way
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry, needs_node
from tests.support.typescript import compile_package

SHORT_SECONDS = 1.5
"""A wait that ends before a node has noticed that it is cut off."""
WITHOUT_PAYMENT = {
    *("devnet", "new", "build", "status", "simulate", "node", "fault", "proof", "query"),
    *("account balance", "account new", "account import", "account list", "account show"),
    *("bundle simulate", "bundle trace", "bundle follow", "bridge status", "bridge approve"),
    *("stake export-registration", "stake list", "rollup genesis", "rollup list"),
}
"""The commands, or whole groups, that sign no transaction."""
ONLY_ON_THE_L1 = {"init", "bridge freeze", "bridge exit", "bridge hand-over"}
"""These pay through no node, and the contract accepts each only once. `test_settlement.py` has the faults of an L1."""
WITH_OWN_TRAFFIC = {"example", "conformance", "chaos", "load", "bench", "prove", "bridge relay"}
"""Test tools and services, whose repetition is meant to send more."""


def test_every_command_is_in_the_table_or_known_to_make_no_payment() -> None:
    paths = [path for path in list_commands() if path]
    commands = {" ".join(path) for path in paths if not any(other[:-1] == path for other in paths)}
    exempt = WITHOUT_PAYMENT | ONLY_ON_THE_L1 | WITH_OWN_TRAFFIC
    signing = {command for command in commands if command not in exempt and command.split()[0] not in exempt}
    assert signing == {way.command for way in WAYS if way.command}


def test_every_command_in_the_table_looks_for_its_journal_after_an_early_failure() -> None:
    for command in {way.command for way in WAYS if way.command} | ONLY_ON_THE_L1 - {"init"}:
        assert is_paying(find_command(build_command(), command.split())[0].callback), command


@dataclass
class Column:
    """The cells of one fault, on a devnet of their own."""

    devnet: Devnet
    gate: Gate
    cells: dict[Way, Cell]
    monkeypatch: pytest.MonkeyPatch

    def send(self, way: Way, nodes: list[str], seconds: float = 20) -> str:
        """Return what a user who knows these nodes is told within about `seconds`."""
        cell = self.cells[way]
        cell.nodes = nodes
        cell.seconds = seconds
        create = Submission.__init__

        def create_with_limit(submission: Submission, parcel: Any, limit: float, *rest: Any, **options: Any) -> None:
            create(submission, parcel, min(limit, seconds), *rest, **options)  # The commands have no option for this.

        with self.monkeypatch.context() as patch:
            patch.setattr(Submission, "__init__", create_with_limit)
            return way.send(cell)

    @contextmanager
    def intercept(self, way: Way, nodes: list[str], reports: list[str], seconds: float = 20) -> Iterator[str]:
        """Start a payment, and yield the node for which the gate holds it. Then add the user's report to `reports`."""
        self.gate.arm(way.triggers)
        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(self.send, way, nodes, seconds)
            try:
                yield self.gate.wait_for_request()
            finally:
                reports.append(sending.result())

    def interrupt(self, way: Way) -> list[str]:
        """Let a payment run, but cut its user off from all nodes before the first answer. Return the report."""
        reports: list[str] = []
        self.cells[way].fund(way)
        with self.intercept(way, [self.choose_node(way)], reports, SHORT_SECONDS):
            self.gate.is_down = True
            self.gate.forward()
            self.gate.release(is_lost=True)
        self.gate.is_down = False
        return reports

    def continue_if_open(self, way: Way, reports: list[str], nodes: list[str], seconds: float = 20) -> list[str]:
        return [*reports, self.send(way, nodes, seconds)] if reports[-1] == OPEN else reports

    def list_commands(self) -> list[Way]:
        return [way for way in self.cells if way.command]

    def choose_node(self, way: Way) -> str:
        return "left-0" if way.chain == "left" else "val1"

    def list_nodes(self) -> list[str]:
        """Return the running nodes. The first validator comes last, because the test itself reads from it."""
        running = [name for name, state in self.devnet.states.items() if state == "running"]
        return sorted(running, key=lambda name: name == "val0")


def wait_for_blocks(devnet: Devnet, count: int) -> None:
    devnet.wait_for_height(["val0"], devnet.call("val0", "seq_status")["height"] + count)


def dead_node(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The first node acknowledges the payment, and dies before any peer has it."""
    for way, cell in column.cells.items():
        reports: list[str] = []
        cell.fund(way)
        # The TypeScript client knows one node, so its user continues on another.
        with column.intercept(way, column.list_nodes(), reports, 20 if way.recovers else 4) as node:
            if way.chain != "l1":  # Otherwise the node would hold the call.
                column.devnet.partition([node])
            column.gate.forward()
            column.gate.release(is_lost=False)
            column.devnet.kill(node)
        reports = column.continue_if_open(way, reports, column.list_nodes(), 4)
        column.devnet.heal()
        yield way, column.continue_if_open(way, reports, column.list_nodes())


def restart(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The user's only node dies before it has answered, and returns two blocks later."""
    for way, cell in column.cells.items():
        reports: list[str] = []
        cell.fund(way)
        with column.intercept(way, [column.choose_node(way)], reports, 40) as node:
            column.gate.forward()
            column.devnet.kill(node)
            column.gate.release(is_lost=True)
            wait_for_blocks(column.devnet, 2)
            column.devnet.heal()
        yield way, column.continue_if_open(way, reports, [node])


def lost_answer(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The payment runs, but the connection breaks in place of the acknowledgement."""
    for way, cell in column.cells.items():
        reports: list[str] = []
        cell.fund(way)
        with column.intercept(way, column.list_nodes(), reports):
            column.gate.forward()
            wait_for_blocks(column.devnet, 1)
            column.gate.release(is_lost=True)
        yield way, column.continue_if_open(way, reports, column.list_nodes())


def node_behind(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The user continues on a node that was cut off just before the payer was funded, and then on a current one."""
    for way in column.cells:
        behind = "left-1" if way.chain == "left" else "full0"
        column.devnet.partition([behind])
        reports = column.continue_if_open(way, column.interrupt(way), [behind], SHORT_SECONDS)
        column.devnet.heal()
        yield way, column.continue_if_open(way, reports, [behind])


def pruning(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The user continues after all nodes have pruned the payment's block."""
    interrupted = {way: column.interrupt(way) for way in column.cells}
    wait_for_pruning(column.devnet)
    for way, reports in interrupted.items():
        yield way, column.continue_if_open(way, reports, column.list_nodes(), 8)


def upgrade(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The user continues after an upgrade, whose cap on gas makes some of the payments invalid."""
    interrupted = {way: column.interrupt(way) for way in column.cells}
    column.devnet.schedule_upgrade(f"evm_max_item_gas={GAS - 1}")
    column.devnet.wait_for_upgrade(300)
    for way, reports in interrupted.items():
        yield way, column.continue_if_open(way, reports, column.list_nodes())


def no_node(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The user repeats a command while no node answers, and again afterwards."""
    for way in column.list_commands():
        reports = column.interrupt(way)
        column.gate.is_down = True
        reports = column.continue_if_open(way, reports, [column.choose_node(way)], SHORT_SECONDS)
        column.gate.is_down = False
        yield way, column.continue_if_open(way, reports, column.list_nodes())


def broken_journal(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """The user repeats a command under each fault of its journal's bytes, lock and directory, and after the repair."""
    for way in column.list_commands():
        reports = column.interrupt(way)
        for journal, fault in product(column.cells[way].list_journals(), JOURNAL_FAULTS):
            with fault(journal):
                assert column.send(way, column.list_nodes()) == OPEN, (way.name, fault)
        yield way, column.continue_if_open(way, reports, column.list_nodes())


def broken_output(column: Column) -> Iterator[tuple[Way, list[str]]]:
    """A command prints its outcome to a full disk, and its repetition to a pipe that closes after one write."""
    for way in column.list_commands():
        if way.status == "aborted":  # An abort leaves nothing open, so the repetition would be a new attempt.
            continue
        cell = column.cells[way]
        cell.fund(way)
        cell.make_stdout = FullDisk
        reports = [column.send(way, column.list_nodes())]
        cell.make_stdout = ClosingPipe
        yield way, column.continue_if_open(way, reports, column.list_nodes())


OPTIONS: dict[object, list[str]] = {pruning: SHORT_RETENTION.split(), upgrade: ["--epoch-seconds", "10"]}


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "fault", [dead_node, restart, lost_answer, node_behind, pruning, upgrade, no_node, broken_journal, broken_output]
)
@pytest.mark.parametrize(
    "is_real",
    [pytest.param(False, id="virtual"), pytest.param(True, id="real", marks=[needs_foundry, needs_node])],
)
@needs_engine
def test_payment_happens_once_and_its_report_is_true(
    fault: Callable[[Column], Iterator[tuple[Way, list[str]]]],
    is_real: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", TOOL_PATH)
    options = ["--param", f"evm_max_item_gas={GAS}", *OPTIONS.get(fault, ()), *(["--l1", "anvil"] * is_real)]
    package = compile_package(tmp_path) if is_real else None
    timing: dict[str, Any] = {"time": "real"} if is_real else {"time": "virtual", "seed": 1}
    with (
        Devnet(4, ROLLUPS, full_nodes=1, options=options, strict=False, **timing) as devnet,
        open_gate(devnet) as gate,
    ):
        ways = [way for way in WAYS if way.is_real == is_real]
        cells = {way: Cell(devnet, gate, tmp_path / f"cell-{index}", package) for index, way in enumerate(ways)}
        told = dict(fault(Column(devnet, gate, cells, monkeypatch)))
        wait_for_blocks(devnet, 5)  # A second copy would have run by now.
        counts = {way: way.count_payments(cell) for way, cell in cells.items()}
    wrong = {}
    for way, reports in told.items():
        # After pruning, no node can tell the outcome. A payment through the L1 is done with once it is `pending`.
        allowed = {way.status, *[OPEN] * (fault is pruning), *["pending"] * (way.chain == "l1")}
        # A way that waits for the outcome must get past a fault of one node by itself.
        must_recover = way.recovers and fault in (dead_node, restart, lost_answer)
        print(f"{way.name}: executed {counts[way]} time(s), reported as {reports}")
        if counts[way] != 1 or reports[-1] not in allowed or (must_recover and len(reports) > 1):
            wrong[way.name] = (counts[way], reports)
    assert wrong == {}
