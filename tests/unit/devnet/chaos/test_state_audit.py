"""Tests that the state audit detects each kind of violation and is independent of node code."""

import subprocess
import sys

import pytest

from sequencer.devnet.chaos.decisions import DecisionLog, ObservedDecision
from sequencer.devnet.chaos.state_audit import Marker, Sample, StateAudit, choose_height, sum_assets
from sequencer.types.cross_rollup import CrossRollupMessage

ALL = ("alpha", "beta", "gamma")
COMMITTED, ABORTED, NOT_ON_GAMMA, COMMITTED_LATER = "kv/m/1", "kv/m/2", "kv/m/3", "kv/m/4"
MARKERS = [
    Marker("0x01", COMMITTED, ALL),
    Marker("0x02", ABORTED, ALL),
    Marker("0x03", NOT_ON_GAMMA, ("alpha", "beta")),
    Marker("0x04", COMMITTED_LATER, ALL),
]
DECISIONS = {
    "0x01": ObservedDecision(5, "COMMIT"),
    "0x02": ObservedDecision(6, "ABORT"),
    "0x03": ObservedDecision(5, "COMMIT"),
    "0x04": ObservedDecision(9, "COMMIT"),
}


def make_sample() -> Sample:
    """Return the correct state at height 8."""
    rollups = {
        "alpha": {COMMITTED: "1", NOT_ON_GAMMA: "1", "balance/gold/aa": "7"},
        "beta": {COMMITTED: "1", NOT_ON_GAMMA: "1", "pool/gold-silver/gold": "2"},
        "gamma": {COMMITTED: "1", "balance/gold/aa": "3"},
    }
    return Sample(8, rollups, {"deposit/aa": "90", "held": "6", "burned": "4", "sequence/aa/0": "1"})


def find_violations(sample: Sample) -> list[str]:
    audit = StateAudit(MARKERS)
    audit.check(make_sample(), DECISIONS)
    audit.check(sample, DECISIONS)
    return [violation.invariant for violation in audit.violations]


def test_correct_state_has_no_violation() -> None:
    assert find_violations(make_sample()) == []


@pytest.mark.parametrize(
    ("rollups", "key", "value", "invariant"),
    [
        (["gamma"], COMMITTED, None, "atomicity"),
        (["alpha"], ABORTED, "1", "atomicity"),
        (["beta"], NOT_ON_GAMMA, None, "atomicity"),
        (["gamma"], COMMITTED_LATER, "1", "atomicity"),
        (ALL, COMMITTED, None, "outcome"),
        (ALL, ABORTED, "1", "outcome"),
        (ALL, COMMITTED_LATER, "1", "outcome"),
        (["gamma"], NOT_ON_GAMMA, "1", "unknown_marker"),
        (["alpha"], "kv/m/9", "1", "unknown_marker"),
        (["alpha"], "balance/gold/aa", "8", "supply"),
        (["system"], "deposit/aa", "89", "fees"),
    ],
)
def test_changed_or_deleted_key_is_detected(rollups: list[str], key: str, value: str | None, invariant: str) -> None:
    sample = make_sample()
    for rollup in rollups:
        state = sample.rollups.get(rollup, sample.system)
        if value is None:
            del state[key]
        else:
            state[key] = value
    assert find_violations(sample) == [invariant]


def test_remaining_rollups_are_audited_while_one_is_unavailable() -> None:
    sample = make_sample()
    del sample.rollups["gamma"]
    sample.is_complete = False
    assert find_violations(sample) == []
    del sample.rollups["beta"][COMMITTED]
    assert find_violations(sample) == ["atomicity"]


def test_message_in_flight_counts_towards_the_supply() -> None:
    message = CrossRollupMessage(3, 1, "gold", b"s" * 32, b"t" * 32, 70_000, b"i" * 32, 0, 0)
    sample = make_sample()
    sample.rollups["gamma"]["outbox/" + "69" * 32] = "0x" + message.to_bytes().hex()
    assert sum_assets(sample) == {"gold": 7 + 2 + 3 + 70_000}


def test_samples_alternate_between_the_latest_height_and_recent_decisions() -> None:
    log = DecisionLog()
    log.height = 40
    assert choose_height(log, 1) == 40
    log.decided = {hex(height): ObservedDecision(height, "COMMIT") for height in range(3, 20)}
    heights = [choose_height(log, turn) for turn in range(20)]
    assert heights[::2] == [40] * 10
    assert set(heights[1::2]) == set(range(12, 20))


def test_audit_loads_no_node_code() -> None:
    program = "import sys, sequencer.devnet.chaos.state_audit; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    loaded = {name for name in modules if name.startswith(("sequencer", "p2p")) and ".chaos" not in name}
    assert loaded == {
        "sequencer",
        "sequencer.errors",
        "sequencer.devnet",
        *(f"sequencer.devnet.{name}" for name in ("api", "errors", "ready")),
    }
