"""What the simulator, `Checker`, `Devnet` and the pytest fixture keep and say after a run."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from sequencer.protocol.items.transfer import Transfer
from sequencer.testing import Devnet, DevnetError
from sequencer.testing.behaviours import Behaviour, Effect, get_own_proposal
from sequencer.testing.checker.checker import Checker, ViolationError
from sequencer.testing.reports.page import render_page
from sequencer.testing.reports.storage import FAILURES_VARIABLE
from sequencer.testing.simulation.allocation import REKEYED_ROLLUP
from sequencer.testing.simulation.failures.explanation import explain_seed, read_rule_titles
from sequencer.testing.simulation.mutants.catalogue import MUTANTS
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.vm.journal_vm import JournalVM
from tests.support.guides import read_blocks
from tests.support.terminal import Terminal
from tests.support.tools import needs_chromium, needs_engine
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release

FAILING_TEST = """
import pytest
from sequencer.testing import Devnet

ARGUMENTS = {"validators": 1, "rollups": "alpha", "time": "virtual", "seed": 1}

@pytest.mark.devnet(**ARGUMENTS)
def test_fails(devnet):
    assert not devnet.validators, f"the price is {6 * 7}"

if __name__ == "__main__":
    with Devnet(**ARGUMENTS) as devnet:
        test_fails(devnet)
"""


@pytest.fixture(autouse=True)
def failures(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv(FAILURES_VARIABLE, str(tmp_path / "failures"))
    return tmp_path / "failures"


def run_python(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=180, check=False)


def test_violation_keeps_the_logs_and_names_the_node_the_bundle_and_the_faults(failures: Path) -> None:
    devnet = Devnet(
        validators=1, rollups="alpha,beta", options=["--mutant", "abort_skips_a_rollup"], time="virtual", seed=2
    )
    with pytest.raises(ViolationError) as raised, devnet, Checker(devnet) as checker:  # noqa: PT012
        devnet.delay("val0", 7)
        while not checker.violations:
            checker.wait_for_commits()
    for pattern in ("Atomicity failed on val0", r"Block \d+ aborted it", "on alpha should be absent, but is 1"):
        assert re.search(pattern, str(raised.value))
    assert list(failures.iterdir()) == [devnet.directory]
    assert (devnet.directory / "home/val0/node.log").exists()
    assert "delay val0 milliseconds=7" in (devnet.directory / "report.html").read_text()


def test_fixture_keeps_the_devnet_of_a_failed_test_and_of_no_other(tmp_path: Path, failures: Path) -> None:
    marker = 'import pytest\npytestmark = pytest.mark.devnet(validators=1, rollups="alpha", time="virtual", seed=1)\n'
    tests = "def test_passes(devnet): pass\ndef test_fails(devnet): pytest.fail('<b>')\n"
    (tmp_path / "test_user.py").write_text(marker + tests)
    output = run_python(tmp_path, "-m", "pytest", "-q").stdout
    (kept,) = failures.iterdir()
    assert "1 failed, 1 passed" in output
    assert f"The full report is {kept}/report.html" in output
    assert "Failed: &lt;b&gt;" in (kept / "report.html").read_text()


@pytest.mark.parametrize("arguments", [["-m", "pytest", "-q", "--no-header", "-rN"], ["test_user.py"]])
def test_failed_assertion_is_printed_once(tmp_path: Path, arguments: list[str]) -> None:
    (tmp_path / "test_user.py").write_text(FAILING_TEST)
    result = run_python(tmp_path, *arguments)
    output = result.stdout + result.stderr
    assert "The full report is" in output
    assert output.count("the price is 42") == 1


@pytest.mark.guide("byzantine-nodes", "Simulate, replay and shrink")
def test_behaviour_of_the_guide_runs_in_the_simulator_and_on_a_devnet(
    tmp_path: Path, terminal: Terminal, failures: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    behaviour, scenario, *_ = read_blocks("byzantine-nodes", "Write a behaviour", "python")
    (project := tmp_path / "project").mkdir()
    (project / "slow_voter.py").write_text(behaviour)
    (project / "scenario.py").write_text(scenario)
    monkeypatch.chdir(project)
    assert terminal.run("--byzantine", "--evm --json", {"0:10": "0:1"}).result["fired"]["slow_voter:SlowVoter"]
    terminal.run("--mutant", "--shrink-seconds 0 --workers 1", code=1)
    assert {"replay.json", "report.html"} <= {path.name for path in failures.glob("*/*")}
    command = ["-m", "sequencer", "simulate", "--seeds", "0:1", "--byzantine", "1", "--json", "--behaviours"]
    for name, remedy in (("slow_voter:Send", "subclass"), ("missing:Class", "PYTHONPATH")):
        refused = run_python(project, *command, name)
        assert (refused.returncode, remedy in refused.stdout + refused.stderr) == (2, True)
    finished = run_python(tmp_path, "project/scenario.py")
    assert finished.returncode == 0, finished.stderr


def test_every_rule_that_a_mutant_breaks_has_a_title() -> None:
    assert {mutant.rule for mutant in MUTANTS.values()} <= read_rule_titles().keys()


@needs_engine
def test_transcript_changes_nothing_and_reports_only_real_differences() -> None:
    options = SimulationOptions(byzantine=1, evm="always")
    with MUTANTS["fee_not_burned"].apply():
        result, report = explain_seed(0, options)
        assert result.trace_hash == run_seed(0, options).trace_hash
    assert "A17" in report.findings[0].rule
    assert report.values
    assert all(value.subject.endswith("on system") for value in report.values)


def test_wrong_balance_on_an_executor_is_traced_to_an_item_without_a_marker(monkeypatch: pytest.MonkeyPatch) -> None:
    credit = JournalVM.credit

    def credit_twice(vm: JournalVM, message: Transfer) -> None:
        for _ in range(1 + (message.destination == REKEYED_ROLLUP)):
            credit(vm, message)

    monkeypatch.setattr(JournalVM, "credit", credit_twice)
    _, report = explain_seed(1, SimulationOptions(external="always", faults=()))
    assert "(executor of epsilon)" in report.findings[0].place
    assert f"bundle {report.bundles[0].id}, which uses the key balance/" in report.cause
    assert report.values


@needs_chromium
def test_pages_show_the_offending_view_and_bundle_without_loading_anything() -> None:
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.set_viewport_size({"width": 400, "height": 800})
        requests: list[str] = []
        page.on("request", lambda request: requests.append(request.url))
        for name, selector, pattern in (
            ("parent_digest_unchecked", ".finding", r"The parent is justified.* on val\d in view \d+"),
            ("abort_skips_a_rollup", "#bundle", r"(?s)ordered it.*aborted it.*wrongly ended with its writes"),
        ):
            mutant = MUTANTS[name]
            assert mutant.seed is not None
            with mutant.apply():
                _, report = explain_seed(mutant.seed, mutant.options)
            page.set_content(render_page(report))
            assert re.search(pattern, page.locator(selector).first.inner_text())
            assert page.locator("#nodes .node").count() == len(report.nodes) >= 4
            assert page.locator("#messages .message", has_text="proposal").first.is_visible()
            assert page.evaluate("document.documentElement.scrollWidth") == 400
        assert requests == []


class LateLeader(Behaviour):
    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if get_own_proposal(effect) is None:
            return (effect,)
        self.perform(effect, delay_us=450_000)
        return ()


def test_passing_run_shows_the_effect_of_a_late_leader_and_saves_its_plots(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "run.html"

    def measure_median(byzantine: dict[str, type[Behaviour]]) -> float:
        with Devnet(byzantine=byzantine, time="virtual", seed=1) as devnet, Checker(devnet, report=page):
            trio.run(pass_virtual_time, 5)
        (median,) = re.findall(r"^Exercised: .*time to a decision: median (\S+) s", capsys.readouterr().err)
        return float(median)

    assert measure_median({"val3": LateLeader}) > 1.5 * measure_median({})
    for text in ("found no violations", '<section id="latency">', '<section id="nodes">'):
        assert text in page.read_text()


def test_run_that_fails_after_its_checker_has_passed_leaves_no_passing_report(tmp_path: Path) -> None:
    page = tmp_path / "run.html"
    devnet = Devnet(rollups="alpha", time="virtual", seed=1)
    with pytest.raises(DevnetError, match="matched no message"), devnet, Checker(devnet, report=page):
        devnet.drop("proposal", view=999_999)
    assert not page.exists()
