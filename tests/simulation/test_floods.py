"""Floods fill a replica's in-memory tables up to their bounds and no further (I11)."""

import pytest

from sequencer.ordering.consensus import block_tree, state
from sequencer.replica.certification import certifier
from sequencer.testing.simulation.checkers.bounds import BoundsChecker
from tests.support.core.checkers import CheckerHarness
from tests.support.floods.registry import FLOODS, Flood, run_flood

pytestmark = pytest.mark.release


@pytest.fixture
def short_history(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the bounds of the tables with one entry per height, which a chain needs minutes to fill."""
    monkeypatch.setattr(certifier, "MAX_OWN_DIGESTS", 256)
    monkeypatch.setattr(block_tree, "MAX_FINALIZED_HEADERS", 128)
    monkeypatch.setattr(state, "MAX_FINALIZED_HEADERS", 128)


@pytest.mark.parametrize("name", FLOODS)
def test_I11_flood_fills_its_tables_without_exceeding_a_bound(name: str, request: pytest.FixtureRequest) -> None:
    if name == "long_chain":
        request.getfixturevalue("short_history")
    result = run_flood(FLOODS[name])
    assert (result.violations, result.unfilled) == ([], {})


def test_flood_that_sends_nothing_reports_its_table_as_unfilled() -> None:
    result = run_flood(Flood(lambda harness: None, ("lane_chain",)))
    assert list(result.unfilled) == ["lane_chain"]


def test_I11_flood_detects_an_unbounded_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certifier.CommitmentCertifier, "_count", _store_without_limit)
    result = run_flood(FLOODS["future_commitments"])
    assert {violation.rule for violation in result.violations} == {"I11"}


def _store_without_limit(
    self: certifier.CommitmentCertifier, signer: int, height: int, digest: bytes, signature: bytes
) -> None:
    self._votes[signer][height] = (digest, signature)


def test_I11_checker_records_the_peak_size_and_reports_only_sizes_above_the_bound() -> None:
    harness = CheckerHarness()
    checker = BoundsChecker(harness.history)
    for size in (3, 4, 2):
        checker.check_tables(0, {"table": (size, 4)})
    assert (checker.largest, harness.rules) == ({"table": (4, 4)}, [])
    checker.check_tables(0, {"table": (5, 4)})
    assert harness.rules == ["I11"]
