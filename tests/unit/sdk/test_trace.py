"""The steps and explanations that `sequencer bundle trace` prints."""

from typing import Any

import pytest
from msgspec.structs import replace

from sequencer.api.results.common import FailureInfo
from sequencer.api.results.submissions import BundleStatus
from sequencer.api.results.traces import BundleReceiptResponse, LogPosition, WaitInfo
from sequencer.node.rpc.methods.bundles import make_bundle_receipt
from sequencer.protocol.results.executed import VerdictPath
from sequencer.sdk.trace import explain, format_steps
from tests.integration.rpc.test_bundle_receipt import make_external_trace
from tests.support.core.external_rollups import EXTERNAL_GENESIS


def make_receipt(**changes: Any) -> BundleReceiptResponse:
    """Return the trace of a bundle on alpha and delta that delta has refused, with these fields changed."""
    return replace(make_bundle_receipt(make_external_trace(), None, EXTERNAL_GENESIS, {}), **changes)


def test_external_bundle_lists_ordering_waits_verdicts_and_decision_in_order() -> None:
    receipt = make_receipt(waited_for=(WaitInfo("delta", b"\x12"),), verdict_path=VerdictPath.CONFLICT)
    expected = [
        ("height 7", "index 2"),
        ("delta", "0x12"),
        ("alpha", "yes"),
        ("height 8", "delta", "yes", "executor-0, executor-1"),
        ("height 9", "delta", "verdict no,", "executor-0, executor-2"),
        ("took 3 blocks", "waited for an earlier one"),
        ("height 9", "aborted"),
        ("delta refused condition 0 of leg 1: the amount is too low.",),
    ]
    for step, facts in zip(format_steps(receipt), expected, strict=True):
        assert all(fact in step for fact in facts), step


@pytest.mark.parametrize(
    ("verdict_height", "decided_height", "facts"),
    [(7, 7, ("one block", "without waiting")), (8, 8, ("two blocks", "missed")), (7, 8, ("two blocks", "earlier one"))],
)
def test_heights_say_how_many_blocks_an_early_verdict_took(verdict_height, decided_height, facts) -> None:
    certificate = replace(make_receipt().certificates[-1], height=verdict_height, accepted=True, is_early=True)
    receipt = make_receipt(
        verdict_path=VerdictPath.EARLY, certificates=(certificate,), decided_at=LogPosition(decided_height)
    )
    (step,) = (step for step in format_steps(receipt) if step.startswith("took"))
    assert all(fact in step for fact in facts), step


def make_receipt_without_certificates(abort_reason: str, **embedded_changes: Any) -> BundleReceiptResponse:
    legs = make_receipt().legs
    assert legs is not None
    embedded = replace(legs[0], **embedded_changes)
    external = replace(legs[1], verdict=None, source=None, reason=None, lines=())
    return make_receipt(reason=abort_reason, certificates=(), legs=(embedded, external))


def test_refusal_is_explained_once_and_needs_no_other_verdict() -> None:
    path = "legs[0].conditions[0]"
    receipt = make_receipt_without_certificates(f"NO:alpha:TOO_LOW@{path}", verdict="no", reason=f"TOO_LOW@{path}")
    failure = FailureInfo(rollup="alpha", code="TOO_LOW", path=f"$.{path}", expected="5", actual="3")
    receipt = replace(receipt, failures=(failure,))
    text = "\n".join(format_steps(receipt))
    assert text.count("the amount is too low") == 1
    assert "expected 5, got 3" in text
    assert "no verdict from delta was needed" in text


def test_timeout_names_only_the_rollup_whose_verdict_is_missing() -> None:
    steps = format_steps(replace(make_receipt_without_certificates("TIMEOUT:delta"), late_rollups=("delta",)))
    assert [step for step in steps if step.startswith("no verdict")] == ["no verdict from delta arrived in time"]


@pytest.mark.parametrize(
    ("fields", "keywords"),
    [
        ({"status": "committed", "reason": ""}, ["All legs"]),
        ({"status": "committed", "is_encrypted": True, "plaintext_id": b"\x55"}, ["admitted", "trace 0x55"]),
        ({"status": "aborted", "is_encrypted": True, "reason": "WRONG_RECIPIENTS"}, ["committee", "again"]),
        ({"status": "inadmissible", "is_decrypted": True, "reason": "UNFUNDED"}, ["public", "both fees"]),
        ({"status": "unknown"}, ["never seen"]),
        ({"status": "aborted", "reason": "TIMEOUT:alpha", "late_rollups": ()}, ["earlier"]),
        ({"status": "expired"}, ["window"]),
        ({"status": "replaced", "replaced_by": b"\x77"}, ["0x77", "sequence"]),
        ({"status": "replaced", "replaced_by": None}, ["Another", "sequence"]),
        ({"status": "inadmissible", "reason": "SEQUENCE_GAP"}, ["sequence gap", "ordered"]),
        ({"status": "aborted", "reason": "TIMEOUT:gamma"}, ["gamma", "verdict"]),
        ({"status": "aborted", "reason": "SUSPENDED:gamma"}, ["gamma", "suspended"]),
        ({"status": "aborted", "reason": "NO:b:MY_CODE@legs[1].entries[0]"}, ["b refused entry 0 of leg 1: my code."]),
        ({"status": "aborted", "reason": "DEP:ab12"}, ["dependency", "ab12"]),
        ({"status": "pending", "ordered_at": None}, ["waiting", "ordered"]),
        ({"status": "pending", "ordered_at": LogPosition(height=1), "deadline": 9}, ["waiting", "height 9"]),
        ({"status": "pending", "awaited_rollups": ("delta",), "deadline": 9}, ["bundle is waiting", "from delta"]),
        ({"status": "pending", "awaited_rollups": ("delta",), "deadline": None}, ["behind an earlier", "from delta"]),
    ],
)
def test_explanation_names_the_cause_of_each_status(fields: dict[str, Any], keywords: list[str]) -> None:
    explanation = explain(make_receipt(**fields | {"status": BundleStatus(fields["status"])}))
    assert all(keyword in explanation for keyword in keywords), explanation
