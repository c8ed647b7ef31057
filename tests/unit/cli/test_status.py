"""The rollup summaries that `sequencer status` prints."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import structs

from sequencer.api.encoding import from_json, to_json
from sequencer.api.results.status import RollupStatus
from sequencer.api.security import WindowClockInfo
from sequencer.cli.commands.query import describe_rollup, describe_status, describe_window_clock
from tests.support.rpc_backend import InMemoryBackend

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
    summary = describe_rollup(from_json(ROLLUP | changes, RollupStatus))
    facts = ("embedded", "external", "certified", "84", "90", "suspended", "frozen")
    assert {fact for fact in facts if fact in summary} == expected


async def test_each_rollup_becomes_a_field_and_other_fields_are_unchanged() -> None:
    gamma = from_json(ROLLUP, RollupStatus)
    status = structs.replace(
        await InMemoryBackend().get_status(),
        problems={},
        warnings={"state_full:gamma": "no room"},
        rollups=(gamma, structs.replace(gamma, name="delta")),
    )
    unchanged = to_json(status)
    del unchanged["problems"], unchanged["warnings"], unchanged["rollups"]
    assert describe_status(status, clock=None) == {
        **unchanged,
        "health": "ok",
        "warning state_full:gamma": "no room",
        "rollup gamma": describe_rollup(gamma),
        "rollup delta": describe_rollup(gamma),
    }


@pytest.mark.parametrize(("state", "word"), [("running", "running"), ("expensive", "650"), ("cooldown", "stopped")])
def test_status_says_why_the_window_clock_is_stopped(state: str, word: str) -> None:
    clock = from_json({"state": state, "delay_ms": 0, "upload_price": 650, "max_upload_price": 32}, WindowClockInfo)
    assert word in describe_window_clock(clock)
