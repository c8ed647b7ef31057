"""A devnet's report says where nodes have diverged, and nothing that happens later hides a violation."""

import os
import re
import signal
from pathlib import Path
from typing import Any

import pytest

from sequencer.cli.main import main
from sequencer.node.rpc.node_backend import NodeBackend
from sequencer.testing import Devnet, wait_until
from sequencer.testing.chaos import runner
from sequencer.testing.checker.checker import Checker, ViolationError
from sequencer.testing.invariants import Violation
from sequencer.testing.reports.storage import FAILURES_VARIABLE

pytestmark = pytest.mark.release

UNEVEN_METERS = """
import contextlib, functools, os
from sequencer.execution.atomicity.meters import Meters

@functools.cache
def is_first_process():
    with contextlib.suppress(FileExistsError), open(__file__ + ".taken", "x"):
        return True
    return False

def add_unevenly(self, namespace, resource, amount, *arguments, add=Meters.add):
    add(self, namespace, resource, amount and amount + {surplus}, *arguments)

Meters.add = add_unevenly
"""


@pytest.fixture(autouse=True)
def keep_failures_in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(FAILURES_VARIABLE, str(tmp_path / "failures"))


def fail(*_: object) -> None:
    raise RuntimeError("a later error")


@pytest.mark.parametrize("surplus", ["is_first_process()", "os.getpid() % 997"], ids=["alarm", "no quorum"])
def test_diverged_nodes_are_reported_with_the_key_and_both_values(
    surplus: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sitecustomize.py").write_text(UNEVEN_METERS.format(surplus=surplus))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with pytest.raises(ViolationError) as raised, Devnet(4, "alpha,beta") as devnet, Checker(devnet) as checker:
        wait_until(lambda: bool(checker.violations), 60, "a violation")
    pattern = r"Agreement .*state_root .*system.* meter/.* val\d has (0x\w+), but val\d has (?!\1)0x\w+.* A54"
    assert re.match(pattern, str(raised.value))


@pytest.mark.parametrize("joins_during_run", [False, True])
@pytest.mark.release
def test_rollup_node_without_a_seat_is_reported_if_it_serves_another_state(
    joins_during_run: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    list_entries = NodeBackend.list_entries

    async def list_doubled_entries(backend: NodeBackend, height: int, rollup: int, prefix: str) -> Any:
        """Change only what the node serves, because a wrong root would make it raise an alarm by itself."""
        listing = await list_entries(backend, height, rollup, prefix)
        if backend._name != "public" or rollup != backend.amended_genesis.get_rollup_by_name("gamma").id:
            return listing
        return listing._replace(entries=tuple((key, 2 * value) for key, value in listing.entries))

    monkeypatch.setattr(NodeBackend, "list_entries", list_doubled_entries)
    devnet = Devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1)
    with pytest.raises(ViolationError), devnet:  # noqa: PT012
        if not joins_during_run:
            devnet.add_rollup_node("public", "gamma")
        with Checker(devnet) as checker:
            checker.wait_for_commits()
            if joins_during_run:
                devnet.add_rollup_node("public", "gamma")
    assert checker.violations[0].node == "public"


@pytest.mark.parametrize("event", ["error", "SIGTERM", "teardown"])
def test_violation_comes_before_a_later_event(event: str, monkeypatch: pytest.MonkeyPatch) -> None:
    seed = None if event == "SIGTERM" else 1
    options = ["--mutant", "abort_skips_a_rollup"]
    devnet = Devnet(1, "alpha,beta", options=options, time="real" if seed is None else "virtual", seed=seed)
    with (  # noqa: PT012
        pytest.raises(ViolationError, match=r"^(Atomicity|Conservation)") as raised,
        devnet,
        Checker(devnet) as checker,
    ):
        wait_until(lambda: bool(checker.violations), 60, "a violation")
        if event == "error":
            fail()
        elif event == "SIGTERM":
            signal.raise_signal(signal.SIGTERM)
        else:
            monkeypatch.setattr(Devnet, "make_report", fail)
    assert ("a signal" if event == "SIGTERM" else "a later error") in str(raised.value)


@pytest.mark.parametrize(("has_violation", "status"), [(True, 1), (False, 2)])
def test_terminated_chaos_run_writes_its_report(
    has_violation: bool, status: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def terminate(self: runner._AuditingRunner, *_: object, **__: object) -> None:
        if has_violation:
            self.checker.violations.append(Violation("durability", 1, "a bundle is lost"))
        signal.raise_signal(signal.SIGTERM)

    monkeypatch.setattr(runner._AuditingRunner, "run", terminate)
    report = tmp_path / "report.html"
    assert main(["chaos", "--rollups", "alpha,beta", "--report", str(report)]) == status
    assert "a signal" in report.read_text()
    assert ("a bundle is lost" in report.read_text()) == has_violation
