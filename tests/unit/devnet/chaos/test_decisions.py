"""Tests of the index of bundle outcomes that scenarios build from blocks."""

from __future__ import annotations

from typing import Any

from sequencer.codec import encode
from sequencer.devnet.chaos.decisions import DecisionLog, ObservedDecision
from sequencer.types.item import ItemKind


def make_block(height: int, results: dict[str, str], outcomes: dict[str, tuple[str, str]], resolved: int) -> Any:
    return {
        "height": height,
        "results": [{"id": key, "status": status, "reason": "UNFUNDED"} for key, status in results.items()],
        "outcomes": [{"id": key, "outcome": outcome, "reason": reason} for key, (outcome, reason) in outcomes.items()],
        "rollups": [
            {"id": 0, "rollup": "system", "resolved_height": None, "leaves": ["0x9201"] * len(results)},
            {"id": 3, "rollup": "gamma", "resolved_height": resolved, "leaves": []},
        ],
    }


def make_log() -> DecisionLog:
    log = DecisionLog()
    log.add(make_block(1, {"a": "pending", "b": "committed", "c": "inadmissible"}, {"b": ("COMMIT", "")}, 0))
    log.add(make_block(2, {"c": "pending", "a": "inadmissible"}, {}, 0))
    log.add(make_block(5, {}, {"a": ("ABORT", "NO:gamma:EQUALS@legs[1]"), "c": ("ABORT", "TIMEOUT:gamma")}, 4))
    return log


def test_bundle_is_ordered_where_it_was_first_admitted() -> None:
    log = make_log()
    assert log.ordered == {"a": 1, "b": 1, "c": 2}
    assert log.decided["c"] == ObservedDecision(5, "ABORT", "TIMEOUT:gamma")
    assert log.get_latencies(["a", "b", "c"]) == [0, 3, 4]
    assert log.resolved_heights == {"gamma": 4}


def test_outcomes_are_counted_by_reason() -> None:
    log = make_log()
    assert log.count(["a", "b", "c", "d"]) == {"NO:gamma": 1, "COMMIT": 1, "TIMEOUT:gamma": 1, "pending": 1}


def test_bundle_that_is_inadmissible_stays_undecided() -> None:
    log = DecisionLog()
    log.add(make_block(1, {"a": "inadmissible"}, {}, 0))
    assert (log.decided, log.count(["a"])) == ({}, {"UNFUNDED": 1})


def test_only_accepted_heartbeats_are_recorded() -> None:
    log = DecisionLog()
    for height, status in ((1, "committed"), (2, "inadmissible")):
        block = make_block(height, {"a": status, "b": "committed"}, {}, 0)
        envelopes = [encode((kind, bytes(32))) for kind in (ItemKind.HEARTBEAT, ItemKind.BUNDLE)]
        block["rollups"][0]["leaves"] = ["0x" + envelope.hex() for envelope in envelopes]
        log.add(block)
    assert log.heartbeats == [1]
