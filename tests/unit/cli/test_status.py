"""The rollup summaries that `sequencer status` prints."""

from __future__ import annotations

from typing import Any

import pytest

from sequencer.cli.commands.query import describe_rollup, describe_status, describe_window_clock

ROLLUP: dict[str, Any] = {
    "name": "gamma",
    "kind": "external",
    "is_executed": False,
    "resolved_height": None,
    "certified_resolved_height": 84,
    "is_suspended": False,
    "is_frozen": False,
    "evm_chain_id": None,
    "security": "attested",
    "final_height": None,
}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, {"external", "certified", "84"}),
        ({"is_suspended": True}, {"external", "certified", "84", "suspended"}),
        ({"is_executed": True, "resolved_height": 90}, {"external", "90"}),
        ({"security": "optimistic", "final_height": 90}, {"external", "certified", "84", "90"}),
        ({"is_frozen": True}, {"external", "frozen"}),
        ({"kind": "embedded", "is_executed": True, "resolved_height": 90}, {"embedded", "90"}),
    ],
)
def test_summary_shows_only_the_facts_that_apply(changes: dict[str, Any], expected: set[str]) -> None:
    summary = describe_rollup({**ROLLUP, **changes})
    facts = ("embedded", "external", "certified", "84", "90", "suspended", "frozen")
    assert {fact for fact in facts if fact in summary} == expected


def test_each_rollup_becomes_a_field_and_other_fields_are_unchanged() -> None:
    status = {"name": "val0", "problems": {}, "warnings": {"state_full:gamma": "no room"}}
    assert describe_status({**status, "rollups": [ROLLUP, {**ROLLUP, "name": "delta"}]}) == {
        "name": "val0",
        "health": "ok",
        "warning state_full:gamma": "no room",
        "rollup gamma": describe_rollup(ROLLUP),
        "rollup delta": describe_rollup(ROLLUP),
    }


@pytest.mark.parametrize(("state", "word"), [("running", "running"), ("expensive", "650"), ("cooldown", "stopped")])
def test_status_says_why_the_window_clock_is_stopped(state: str, word: str) -> None:
    assert word in describe_window_clock({"state": state, "upload_price": 650, "max_upload_price": 32})
