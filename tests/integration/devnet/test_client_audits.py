"""The audits of `sequencer chaos` pass on a correct devnet, and each notices a bug in what it observes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
import trio

from sequencer.execution.engine import history
from sequencer.node.rpc.eth.filters import LogCursor
from sequencer.node.rpc.eth.logs import LogMatcher
from sequencer.node.store.archive import ArchivedState
from sequencer.sdk import submission
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.finality import FinalityVerifier
from sequencer.testing import Devnet
from sequencer.testing.chaos import reconnection
from sequencer.testing.chaos.checker import Checker, ViolationError
from sequencer.testing.chaos.client_audits import ClientAudits
from sequencer.testing.chaos.runner import LONG_DEADLINE_OPTIONS
from sequencer.testing.invariants import ObservedDecision
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.slow
AUDIT_PERIOD_SECONDS = 4


@pytest.fixture(autouse=True)
def short_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let states leave the nodes' memory between two audits."""
    monkeypatch.setattr(history, "PROOF_HEIGHTS", 12)
    monkeypatch.setattr(history, "PROOF_MS", 0)


@pytest.fixture
def devnet() -> Iterator[Devnet]:
    options = ["--archive", *LONG_DEADLINE_OPTIONS]
    with Devnet(validators=1, rollups="alpha,e:evm", options=options, time="virtual", seed=1) as devnet:
        yield devnet


def audit_twice(devnet: Devnet, checker: Checker) -> None:
    with ClientAudits(devnet, checker, seed=1, archive="val0") as audits:
        for _ in range(2):
            trio.run(pass_virtual_time, AUDIT_PERIOD_SECONDS)
            audits.run()


def test_audits_pass_on_a_correct_devnet_and_each_has_checked_something(devnet: Devnet) -> None:
    with Checker(devnet, rate=2) as checker:
        audit_twice(devnet, checker)
    assert devnet.unchecked == []


def test_audits_report_bugs_in_the_archive_the_ethereum_methods_and_the_sdk(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    open_cursor = LogCursor.__init__

    def open_cursor_at_genesis(cursor: LogCursor, source: Any, head: int, criteria: Any) -> None:
        open_cursor(cursor, source, 0, criteria)

    def skip_a_block(verifier: FinalityVerifier) -> None:
        verifier.next_height += 1

    monkeypatch.setattr(LogCursor, "__init__", open_cursor_at_genesis)
    monkeypatch.setattr(LogMatcher, "may_match", lambda matcher, bloom: not matcher.size)
    monkeypatch.setattr(ArchivedState, "list_entries", lambda state, prefix: ())
    monkeypatch.setattr(FinalityVerifier, "reset", skip_a_block)
    monkeypatch.setattr(submission, "make_timeout", lambda *_: UnreachableError("nothing was sent"))
    checker = Checker(devnet, rate=2)
    details: list[str] = []
    monkeypatch.setattr(checker, "fail", lambda invariant, detail: details.append(detail))
    checker.chain.decisions["0x01"] = ObservedDecision(0, False, "TIMEOUT:gamma")
    with checker:
        audit_twice(devnet, checker)
    for expected in (
        "misreports the events of a filter for logs",
        "misreports the events of a subscription for logs",
        "misreports eth_getLogs",
        "misreports alpha at height",
        "the SDK's stream delivered block",
        "was executed, although send_and_wait raised UnreachableError",
        "bundle 0x01 aborted with TIMEOUT:gamma",
    ):
        assert expected in "\n".join(details)


def test_follower_that_waits_long_to_redial_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    with Devnet(validators=1, rollups="alpha", full_nodes=1, time="virtual", seed=1) as devnet:
        checker = Checker(devnet, rate=1)
        with pytest.raises(ViolationError, match="full0 did not reconnect to val0"), checker:  # noqa: PT012
            links = reconnection.list_links(devnet, checker)
            monkeypatch.setattr("p2p.dialer.compute_backoff", lambda *_: 10.0)
            devnet.kill("val0")
            trio.run(pass_virtual_time, 1)
            reconnection.check_reconnection(devnet, checker, links)
