"""A user's workloads run under drawn or saved faults, and every kind of failure keeps its evidence."""

import html
import os
import re
import shlex
import subprocess
import sys
import textwrap
import threading
import time
import unittest
from pathlib import Path

import pytest
import trio

from sequencer import sdk
from sequencer.cli.main import main
from sequencer.testing import Checker, Devnet, DevnetError, ViolationError, inject_faults, ledger
from sequencer.testing.devnet.replay import read_unreached_episodes
from sequencer.testing.random_faults import workloads
from tests.integration.devnet.test_user_node import VOTER
from tests.support.geth import needs_geth
from tests.support.guides import read_blocks
from tests.support.tools import TOOL_PATH, needs_foundry
from tests.support.waiting import wait_virtual_time

GUIDE = "test-your-application"


@pytest.fixture(autouse=True)
def failures(tmp_path, monkeypatch):
    monkeypatch.setenv("SEQUENCER_FAILURES", str(tmp_path / "failures"))
    return tmp_path / "failures"


def make_devnet(validators=1, rollups="alpha", **options):
    return Devnet(validators, rollups, time="virtual", seed=1, **options)


def make_payment(client, amount=1, rollup="alpha"):
    accounts = {entry.name: sdk.Account(entry.seed) for entry in client.get_dev_accounts()}

    def pay():
        transfer = sdk.operation("transfer", "gold", accounts["bob"].address, amount)
        builder = sdk.BundleBuilder(client.genesis).add_leg(rollup, accounts["alice"], [transfer])
        client.transact(builder, accounts["alice"], seconds=100)
        threading.Event().wait(1)  # The next customer arrives.

    return pay


def test_saved_faults_repeat_the_run_and_the_report_has_the_bundles_between_them(failures, monkeypatch):
    def run():
        with pytest.raises(AssertionError) as raised, make_devnet() as devnet, devnet.client() as client:  # noqa: PT012
            make_payment(client, amount=10**12)()
            inject_faults(devnet, make_payment(client), seconds=10)
            trace_hash = devnet.trace_hash
            raise AssertionError
        return trace_hash, devnet.directory, raised.value.__notes__[0]

    trace_hash, kept, note = run()
    assert f"SEQUENCER_FAULTS={kept}/faults.txt SEQUENCER_TIME=virtual SEQUENCER_SEED=1" in note
    assert f"fault shrink {kept}/faults.txt -- " in note
    assert f"sequencer devnet --home {kept}/home" in note
    assert re.match(r"# .*AssertionError in test_inject_faults.py, line \d+\n\d\.0 ", (kept / "faults.txt").read_text())
    timeline = html.unescape((kept / "report.html").read_text()).partition('id="timeline"')[2]
    events = re.findall(r"s</td><td>([\w ]+)</td>", timeline)
    assert (events[0], events[-1]) == ("Aborted", "Committed")
    assert "Fault" in events[events.index("Committed") :]
    assert 'transfer("gold", bob, 1)' in timeline
    monkeypatch.setenv("SEQUENCER_FAULTS", str(kept / "faults.txt"))
    assert run()[0] == trace_hash


def test_exception_of_a_workload_ends_the_run_at_once_and_is_raised_as_it_is(tmp_path):
    error = KeyError("mine")

    def fail_during_the_outage():
        if devnet.states["val0"] == "dead":
            raise error

    (tmp_path / "faults.txt").write_text("2 kill('val0')\n500 heal()\n550 pause('val0')")
    with pytest.raises(KeyError) as raised, make_devnet() as devnet, devnet.client() as client:  # noqa: PT012
        started = time.monotonic()
        try:
            pay = make_payment(client)
            inject_faults(devnet, pay, fail_during_the_outage, seconds=600, faults=tmp_path / "faults.txt")
        finally:
            seconds = time.monotonic() - started
    assert raised.value is error
    assert seconds < 30
    assert read_unreached_episodes(devnet.directory / "faults.txt") == 1
    page = (devnet.directory / "report.html").read_text()
    assert "val0 is dead" in page
    assert "transfer(" in page


def test_summary_counts_the_faults_and_the_calls(tmp_path, capsys):
    (tmp_path / "faults.txt").write_text("1 pause('val0')")  # The end of the run heals it.
    with make_devnet() as devnet:
        inject_faults(devnet, lambda: wait_virtual_time(1), seconds=3, faults=tmp_path / "faults.txt")
        assert devnet.faults == []
    summary = capsys.readouterr().err
    assert re.search(r"faults: 1 pause; episodes of faults: 1; calls of workloads: \d+ <lambda>", summary)
    assert "the network's guarantees, which need a Checker" in summary
    assert summary.endswith("Passed: none of your own checks has failed under these faults.\n")


def test_end_of_a_list_replaces_the_seconds_and_heals_the_last_episode(tmp_path):
    (tmp_path / "faults.txt").write_text("1 pause('val0')\n2 end()")
    with make_devnet() as devnet:
        started = time.monotonic()
        inject_faults(devnet, seconds=600, faults=tmp_path / "faults.txt")
        assert 2 <= time.monotonic() - started < 30  # These seconds are virtual.
        assert devnet.faults == []


@pytest.mark.parametrize(("first_list", "line"), [("", 2), ("0.2 pause('val0')\n0.4 heal()\n", 4)])
def test_list_that_is_never_injected_fails_the_run(tmp_path, first_list, line):
    def run(calls):
        with make_devnet() as devnet:
            for _ in range(calls):
                inject_faults(devnet, seconds=1, faults=tmp_path / "faults.txt")
        return devnet.verdict

    (tmp_path / "faults.txt").write_text(f"{first_list}---\n0.5 kill('val0')\n1 heal()\n")
    with pytest.raises(DevnetError, match=f"line {line}: this list was never injected"):
        run(calls=1)
    assert run(calls=2).startswith("Passed")


def test_run_that_ignores_the_variable_has_no_verdict(monkeypatch):
    monkeypatch.setenv("SEQUENCER_FAULTS", "faults.txt")
    with make_devnet() as devnet:
        devnet.checked.append("my own check")
    assert devnet.verdict.startswith("No verdict: the faults of $SEQUENCER_FAULTS were not injected")


def test_devnet_without_a_checker_or_faults_prints_one_line(capsys):
    with make_devnet() as devnet:
        devnet.restart("val0")
    assert re.fullmatch(r"No verdict: .* seed 1 and trace hash \w+\.\n", capsys.readouterr().err)


def test_mistakes_in_the_call_are_named(tmp_path, monkeypatch):
    async def pay():
        await trio.lowlevel.checkpoint()

    monkeypatch.setattr(workloads, "MAX_FINISH_SECONDS", 1)
    (tmp_path / "mild.txt").write_text("0 clock_skew('val0', -1)")
    (tmp_path / "unknown.txt").write_text("\n1 pause('val9')")
    with make_devnet() as devnet:
        with pytest.raises(DevnetError, match="without parentheses"):
            inject_faults(devnet, None, seconds=10)
        with pytest.raises(DevnetError, match=r"trio\.run"):
            inject_faults(devnet, pay, seconds=10)
        with pytest.raises(DevnetError, match="at least 9"):
            inject_faults(devnet, seconds=1)
        with pytest.raises(DevnetError, match=r"unknown.txt, line 2: .*val9"):
            inject_faults(devnet, seconds=1, faults=tmp_path / "unknown.txt")
        with pytest.raises(TimeoutError, match="<lambda> has not returned"):
            inject_faults(devnet, lambda: wait_virtual_time(5), seconds=1, faults=tmp_path / "mild.txt")
        with Checker(devnet), pytest.raises(DevnetError, match="pass it as checker"):
            inject_faults(devnet, seconds=10)


def test_report_names_a_behaviour_and_a_bad_file_leaves_no_evidence(tmp_path, failures):
    (tmp_path / "faults.txt").write_text("0 loss('val0', 10)")
    with pytest.raises(DevnetError, match="line 1"), make_devnet() as devnet:
        inject_faults(devnet, seconds=1, faults=tmp_path / "faults.txt")
    assert not failures.exists()
    (tmp_path / "faults.txt").write_text("0 misbehave('val3', 'silent_leader')\n8 heal()")
    with make_devnet(4) as devnet:
        inject_faults(devnet, seconds=1, faults=tmp_path / "faults.txt")
        labels = [span.label for node in devnet.make_report().nodes for span in node.faults]
    assert "val3 misbehaves as silent_leader" in labels


def test_violation_ends_the_run_and_the_report_leaves_out_the_checkers_bundles():
    devnet = make_devnet(rollups="alpha,beta", options=["--mutant", "abort_skips_a_rollup"])
    with pytest.raises(ViolationError), devnet, devnet.client() as client:  # noqa: PT012
        pay = make_payment(client)
        pay()
        with Checker(devnet) as checker:
            inject_faults(devnet, pay, seconds=3_600, checker=checker)
    assert "a violation of" in (devnet.directory / "faults.txt").read_text()
    signers = re.findall(
        r"signed by (\w+)", (devnet.directory / "report.html").read_text().partition('id="timeline"')[2]
    )
    assert set(signers) == {"alice"}


@pytest.mark.parametrize(
    ("error", "is_kept"),
    [
        (pytest.fail.Exception("failed"), True),
        (BaseExceptionGroup("", [pytest.fail.Exception("in a nursery")]), True),
        (SystemExit(1), True),
        (SystemExit(0), False),
        (pytest.skip.Exception("skipped"), False),
        (pytest.xfail.Exception("expected"), False),
        (unittest.SkipTest(), False),
    ],
    ids=["fail", "group", "exit 1", "exit 0", "skip", "xfail", "SkipTest"],
)
def test_each_kind_of_failure_keeps_the_devnet_and_nothing_else_does(failures, error, is_kept):
    with pytest.raises(type(error)), make_devnet():
        raise error
    assert bool(list(failures.glob("*/report.html"))) == is_kept


OWN_FIXTURE = """
import pytest
from sequencer.testing import Devnet

@pytest.fixture
def network():
    with Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        yield devnet

def test_fails(network):
    assert network.get_height("val0") < 0
"""


def test_failed_assertion_keeps_the_devnet_of_a_users_fixture_and_is_not_called_caught(tmp_path, failures):
    (tmp_path / "test_own.py").write_text(OWN_FIXTURE)
    (tmp_path / "elsewhere").mkdir()
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", str(tmp_path / "test_own.py")]
    output = subprocess.run(command, cwd=tmp_path / "elsewhere", capture_output=True, text=True, check=False).stdout
    assert len(list(failures.glob("*/*/val0"))) == 1
    assert " ../test_own.py::test_fails\n" in output
    assert "caught" not in output


@pytest.mark.release
@pytest.mark.timeout(600)
def test_faults_of_a_failed_chaos_run_are_saved_and_replayed(failures, monkeypatch, capsys):
    def run():
        assert main(["chaos", "--time", "virtual", "--seed", "1", "--rollups", "alpha,beta"]) == 1
        return capsys.readouterr().err

    def break_after_two_episodes(audit):
        if audit._audits == 1:
            audit._checker.fail("durability", f"the trace is {audit._devnet.trace_hash}")
        audit._audits += 1

    monkeypatch.setattr("sequencer.testing.chaos.service_audit.ServiceAudit.run", break_after_two_episodes)
    first = run()
    (path,) = failures.glob("*/faults.txt")
    assert f"fault shrink {path} -- {sys.executable} -m sequencer chaos --schedule-minutes 2 --seed 1" in first
    monkeypatch.setenv("SEQUENCER_FAULTS", str(path))
    assert re.findall(r"the trace is \w+", run()) == re.findall(r"the trace is \w+", first)


@pytest.mark.release
@pytest.mark.timeout(600)
def test_workload_and_checker_pass_on_validators_executors_and_a_full_node():
    devnet = make_devnet(4, "alpha,gamma:transfer:executors=1", full_nodes=1)
    with devnet, devnet.client() as client, Checker(devnet, rate=2) as checker:
        inject_faults(devnet, make_payment(client, rollup="gamma"), seconds=38, checker=checker)
    assert "episodes of faults: 4" in devnet.exercised


@needs_foundry
@needs_geth
@pytest.mark.release
@pytest.mark.timeout(900)
def test_real_processes_get_faults_with_geth_a_client_an_l1_and_a_users_node(monkeypatch):
    monkeypatch.setenv("PATH", TOOL_PATH + os.pathsep + os.environ["PATH"])
    monkeypatch.setattr("sequencer.testing.random_faults.injection.secrets.token_hex", lambda: "1")
    devnet = Devnet(
        rollups="alpha,g:geth:executors=1,book:client:executors=1",
        options=["--l1", "anvil"],
        clients={"book": ledger.COMMAND},
        commands={"val3": shlex.join(["node", str(VOTER)])},
    )
    with devnet, devnet.client() as client:
        devnet.allows_unused_rollups = True
        inject_faults(devnet, make_payment(client), seconds=40)
    assert "episodes of faults: 4" in devnet.exercised


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.guide("test-your-application")
def test_guide_goes_from_a_workload_to_a_shrunk_regression_test(terminal, monkeypatch):
    monkeypatch.delenv("SEQUENCER_FAILURES")
    shop, test = read_blocks(GUIDE, "Write a workload and a check", "python")
    Path("shop.py").write_text(shop)
    Path("test_shop.py").write_text(test)
    terminal.run("Read the failure", code=1)
    terminal.follow("Shrink the faults", "cp ")
    Path("test_shop.py").write_text(test.replace("seconds=40", 'seconds=40, faults="outage.txt"'))
    terminal.enter("pytest test_shop.py", code=1)
    (fixed,) = read_blocks(GUIDE, "Fix it, and keep the test", "python")
    buggy = shop[shop.index("        try:") : shop.index("        if receipt")]
    Path("shop.py").write_text(shop.replace(buggy, textwrap.indent(fixed.strip(), " " * 8) + "\n"))
    terminal.run("pytest -s")
    # The terminal takes a command that begins with a variable for an assignment.
    seeds = terminal.run("Try many seeds", replace={"SEQUENCER_SEEDS=1-100": "env SEQUENCER_SEEDS=1-2"})
    assert seeds.has_printed("2 of 2 seeds passed.")
    (fixture,) = read_blocks(GUIDE, "Share a devnet between tests", "python")
    Path("test_shared.py").write_text(f"{fixture}\n\ndef test_runs(shared_devnet):\n    assert shared_devnet.nodes\n")
    terminal.enter("pytest test_shared.py")
