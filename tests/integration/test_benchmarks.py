"""The programs in scripts/benchmarks make their tables and plots."""

import json
import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.support.cosmos import STOCK, find_wasmd
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import needs_engine

MAX_SECONDS = 240
BUILD_SECONDS = 900
"""Go may have to compile CometBFT."""


def run_benchmark(
    name: str, *arguments: str | Path, status: int = 0, seconds: float = MAX_SECONDS
) -> subprocess.CompletedProcess[str]:
    """Run a benchmark as a program, which must exit with `status`."""
    command = [sys.executable, "-m", f"scripts.benchmarks.{name}", *map(str, arguments)]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=seconds, check=False)
    assert result.returncode == status, result.stderr
    return result


def read_row(output: str) -> dict[str, str]:
    """Return the cells of the only row of a Markdown table, by the titles of their columns."""
    titles, _, cells = (line[1:-1].split("|") for line in output.splitlines() if line.startswith("|"))
    return {title.strip(): cell.strip() for title, cell in zip(titles, cells, strict=True)}


def test_each_block_costs_a_validator_two_votes_from_each_peer_and_three_quorums_of_verifications() -> None:
    result = json.loads(run_benchmark("scale", "--validators=7", "--seconds=3", "--json").stdout)
    votes, commitments, batches = (result["costs"][name] for name in ("Vote", "CommitmentVote", "Batch"))
    verifications = sum(cost["verifications"] for cost in result["costs"].values())
    assert votes["messages"] == pytest.approx(2 * 6, rel=0.2)  # The period begins and ends within a view.
    assert votes["bytes"] / votes["messages"] == pytest.approx(110, abs=10)
    assert batches["verifications"] == pytest.approx(batches["messages"], rel=0.2)
    assert 0 < commitments["messages"] <= 6 * 1.2
    assert 3 * 4 * 0.8 <= verifications - batches["verifications"] <= (3 * 5 + 1) * 1.2
    assert 100 < result["p50_ms"] <= result["p99_ms"] < 2_000


@needs_engine
@pytest.mark.release
def test_hostile_program_is_measured_in_several_slices() -> None:
    row = read_row(run_benchmark("hostile_bytecode", "--gas=1200000", "jumps").stdout)
    assert row["Program"] == "jumps"
    assert int(row["Slices"]) > 1


@pytest.mark.release
def test_failed_section_is_reported_and_keeps_the_tables_of_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))  # The section `data` then finds no Go to build CometBFT.
    (tmp_path / "data.md").write_text("an earlier table\n")
    options = ["--simulated-sizes=2", f"--output={tmp_path}", f"--plots={tmp_path}"]
    errors = run_benchmark("report", "data", "simulation", *options, status=1).stderr
    assert set(re.findall(r"the section (\w+) failed", errors)) == {"data"}
    assert "cometbft" in errors
    assert (tmp_path / "report.md").read_text() == "an earlier table\n\n" + (tmp_path / "simulation.md").read_text()
    assert len(ElementTree.parse(tmp_path / "cost-validators.svg").findall("{*}circle")) == 2 * 4


@pytest.mark.release
@pytest.mark.guide("benchmarking", "The whole report", "Simulating large networks")
def test_scripts_of_the_guide_make_their_tables(terminal: Terminal) -> None:
    terminal.enter(f"export PYTHONPATH='{ROOT}'")
    assert "Verifications" in terminal.run("benchmarks.scale", "--seconds 1", {"4 16 50 100": "2 4"}).output
    # The other sections need an idle machine for ten minutes.
    terminal.run("benchmarks.report", "simulation --simulated-sizes 2 --output . --plots .")
    assert "Verifications" in Path("report.md").read_text()


@pytest.mark.release
def test_script_of_the_guide_times_swaps_in_message_delays() -> None:
    (script,) = read_blocks("benchmarking", "A swap against delay and faults", "python")
    command = [sys.executable, "-c", script]
    output = subprocess.run(command, capture_output=True, text=True, timeout=MAX_SECONDS, check=True).stdout
    near, distant, with_dead_node = map(float, re.findall(r"^delay .*: (.+) s$", output, re.MULTILINE))
    assert near < 0.5 < distant <= with_dead_node


@pytest.mark.release
@pytest.mark.guide("benchmarking", "Routes, distance and failures")
def test_bundle_benchmark_of_the_guide_makes_its_table(terminal: Terminal) -> None:
    terminal.enter(f"export PYTHONPATH='{ROOT}'")
    options = "--routes gossip --delay-ms 20 --rates 10 --seconds 1 --validators 1"
    assert "| 20 | gossip | 10 |" in terminal.run("benchmarks.routes", options).output


@needs_engine
@pytest.mark.release
def test_benchmark_of_ordinary_calls_commits_every_kind_of_bundle() -> None:
    output = run_benchmark("ordinary_calls", "--validators=1", "--seconds=1", "--rate=5").stdout
    generated = ("Generator, one request", "Generator, the SDK's two requests", "Generator, Ethereum wallets")
    for row in ("60 kB of data, by gossip", *generated, "`transact` on 100 clients", "Overload"):
        assert f"| {row} |" in output


@needs_engine
@pytest.mark.release
@pytest.mark.timeout(BUILD_SECONDS)
def test_this_node_and_its_peers_commit_the_same_load() -> None:
    find_wasmd(STOCK)
    output = run_benchmark("peers", "--rounds=1", "--seconds=2", seconds=BUILD_SECONDS).stdout
    rates = re.findall(r"^\| (This node|CometBFT|wasmd)[^|]*\| ([\d,.]+) ", output, re.MULTILINE)
    assert [name for name, rate in rates if float(rate.replace(",", "")) > 0] == ["This node", "CometBFT", "wasmd"]


@pytest.mark.release
@pytest.mark.timeout(BUILD_SECONDS)
def test_this_node_and_both_tunings_of_cometbft_deliver_data() -> None:
    options = ["--networks", "200", "tuned", "stock", "--rounds=1", "--seconds=4"]
    output = run_benchmark("ordering_data", *options, seconds=BUILD_SECONDS).stdout
    rates = re.findall(r"^\| (?:This node|CometBFT)[^|]*\|[^|]*\| ([\d.]+) ", output, re.MULTILINE)
    assert [float(rate) > 0 for rate in rates] == [True] * 3


@pytest.mark.release
def test_command_and_sender_publish_both_files() -> None:
    output = run_benchmark("publishing", "--rounds=1", "--scale=0.01").stdout
    assert len(re.findall(r"^\| [\d,]+ lines ", output, re.MULTILINE)) == 2
