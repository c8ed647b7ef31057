"""The simulated scale benchmark, and the report that includes it."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

import pytest

from scripts.benchmarks.report import Session, run_sections
from scripts.benchmarks.scale import simulate
from scripts.benchmarks.tables import format_table
from tests.support.repository import ROOT
from tests.support.terminal import Terminal


def test_each_block_costs_a_validator_two_votes_from_each_peer_and_three_quorums_of_verifications() -> None:
    result = simulate(7, seconds=3)
    votes, commitments, batches = (result.costs[name] for name in ("Vote", "CommitmentVote", "Batch"))
    assert votes.messages == pytest.approx(2 * 6, rel=0.2)  # The period begins and ends within a view.
    assert votes.bytes / votes.messages == pytest.approx(110, abs=10)
    assert batches.verifications == pytest.approx(batches.messages, rel=0.2)
    assert 0 < commitments.messages <= 6 * 1.2
    assert 3 * 4 * 0.8 <= result.total.verifications - batches.verifications <= (3 * 5 + 1) * 1.2
    assert 100 < result.p50_ms <= result.p99_ms < 2_000


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_failed_section_is_reported_and_keeps_the_tables_of_the_others(tmp_path: Path) -> None:
    (tmp_path / "data.md").write_text("an earlier table\n")
    session = Session(tmp_path, tmp_path, simulated_sizes=(2,))
    run_sections(session, ["overload", "simulation"])
    (problem,) = session.problems
    assert "peak.txt" in problem
    assert (tmp_path / "report.md").read_text() == "an earlier table\n\n" + (tmp_path / "simulation.md").read_text()
    assert len(ElementTree.parse(tmp_path / "cost-validators.svg").findall("{*}circle")) == 2 * 4


@pytest.mark.slow
@pytest.mark.guide("benchmarking", "The whole report", "Simulating large networks")
def test_scripts_of_the_guide_make_their_tables(terminal: Terminal) -> None:
    terminal.enter(f"export PYTHONPATH='{ROOT}'")
    assert "Verifications" in terminal.run("benchmarks.scale", "--seconds 1", {"4 16 50 100": "2 4"}).output
    # The other sections need an idle machine for ten minutes.
    terminal.run("benchmarks.report", "simulation --simulated-sizes 2 --output . --plots .")
    assert "Verifications" in Path("report.md").read_text()


@pytest.mark.slow
@pytest.mark.guide("benchmarking", "Routes, distance and failures")
def test_bundle_benchmarks_of_the_guide_make_their_tables(terminal: Terminal) -> None:
    terminal.enter(f"export PYTHONPATH='{ROOT}'")
    options = "--routes gossip gateway --delay-ms 20 --rates 10 --seconds 1 --validators 1"
    assert "| 20 | gateway | 10 |" in terminal.run("benchmarks.routes", options).output
    options = "--rate 10 --seconds 1 --warm-up-seconds 0 --accounts 30 --failure-chart failures.svg"
    assert "Mean fee" in terminal.run("benchmarks.many_rollups", options).output
    assert "50 ms one way" in Path("failures.svg").read_text()


def test_table_rounds_numbers_and_leaves_missing_cells_empty() -> None:
    table = format_table([{"Name": "a", "Rate": 1_234.5678}, {"Name": "b", "Rate": 2.54}, {"Name": "c"}])
    assert table.splitlines() == ["| Name | Rate |", "|---|--:|", "| a | 1,235 |", "| b | 2.5 |", "| c |  |"]
