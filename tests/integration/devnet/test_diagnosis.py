"""The report of a stall points to its cause, and that of a fork is a failure of Agreement."""

import json
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal
from unittest.mock import patch

import pytest

from p2p.libp2p_network import Libp2pNetwork
from sequencer.node.monitoring.logs import EVENT_LOG_FILE
from sequencer.ordering.consensus import voting_rules
from sequencer.ordering.consensus.block_tree import BlockTree
from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.protocol.chain.block import BlockHeader
from sequencer.testing import Checker, Devnet, ViolationError, wait_until
from sequencer.testing.devnet.virtual import node as virtual_node
from sequencer.testing.reports.storage import FAILURES_VARIABLE

pytestmark = pytest.mark.release

FORKING = dict.fromkeys(("val2", "val3"), "equivocating_leader,echoing_voter")


@pytest.fixture(autouse=True)
def keep_failures_in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(FAILURES_VARIABLE, str(tmp_path / "failures"))


def stall_without_val1() -> tuple[str, str]:
    """Return the summary and the page of a run that must fail while val1 is dead."""
    devnet = Devnet(rollups="alpha,beta", time="virtual", seed=2)
    with (  # noqa: PT012
        pytest.raises(ViolationError, match=r"^Progress") as raised,
        devnet,
        Checker(devnet, rate=1, recovery_seconds=6) as checker,
    ):
        devnet.kill("val1")
        checker.wait(lambda: False, extra_seconds=30)
    return str(raised.value), (devnet.directory / "report.html").read_text()


def test_lost_broadcasts_are_reported_as_missing_votes_of_a_running_validator(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop_at_first_missing_peer(network: Libp2pNetwork, stream: Any, payload: bytes) -> None:
        for name in network._links:
            if not network.send(name, stream, payload):
                return

    monkeypatch.setattr(Libp2pNetwork, "broadcast", stop_at_first_missing_peer)
    summary, page = stall_without_val1()
    assert '<g class="message">' in page
    for text in (summary, page):
        # The kind of the missing vote depends on how far the view has come when the checker gives up.
        lost = re.search(r"The (notarize|nullify) vote from val0 in view \d+ has not reached val2, val3", text)
        assert lost
        assert re.search(r"Consensus is in view \d+ of epoch 0", text)
        assert "val1 is dead" in text
        assert re.search(rf"val[23], in view [^.]* awaits {lost[1]} votes from val0, val1", text)
        assert "nullification of view" not in text


def test_overlooked_nullification_is_reported_as_an_objection(monkeypatch: pytest.MonkeyPatch) -> None:
    check_parent = voting_rules.check_parent_certified

    def look_in_wrong_view(
        header: BlockHeader, view: int, digest: bytes, get_record: Callable[[int], ViewRecord | None]
    ) -> voting_rules.RuleResult:
        def get_wrong_record(wanted: int) -> ViewRecord | None:
            return get_record(wanted + 1 if wanted > header.parent_view else wanted)

        return check_parent(header, view, digest, get_wrong_record)

    monkeypatch.setattr(voting_rules, "check_parent_certified", look_in_wrong_view)
    for text in stall_without_val1():
        for name in ("val0", "val2", "val3"):
            assert re.search(rf"{name}, [^.]* awaiting the nullification of view \d+", text)


@pytest.mark.parametrize("mode", ["real", "virtual"])
def test_timeout_of_a_scenario_is_explained_although_it_heals_afterwards(mode: Literal["real", "virtual"]) -> None:
    devnet = Devnet(validators=2, rollups="alpha", time=mode, seed=1 if mode == "virtual" else None)
    with pytest.raises(TimeoutError) as raised, devnet:  # noqa: PT012
        devnet.pause("val1")
        height = devnet.get_height("val0") + 4
        try:
            devnet.wait_for_height(["val0"], height, max_seconds=6)
        finally:
            devnet.heal()
            devnet.wait_for_height(["val0"], height)
    (summary,) = raised.value.__notes__
    assert "val1 is paused" in summary
    assert re.search(r"val0, in view \d+ of epoch 0, .*awaits .*val1", summary)


def test_slow_executor_is_named_with_its_limits_and_does_not_blame_its_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_node, "draw_limits", lambda generator: {"work_per_slice": 1})
    devnet = Devnet(validators=1, rollups="alpha,gamma:executors=3", time="virtual", seed=1)
    devnet.has_small_limits = True
    estimates = []
    with devnet, Checker(devnet, rate=6):
        devnet.cpu_cost("gamma-0", 60)
        wait_until(lambda: devnet.get_height("val0") > devnet.get_height("gamma-0") + 40, 60, "a lag")
        diagnosis = devnet.diagnose()
        for milliseconds in range(60, 0, -3):  # At one of these costs the lag is steady, like the error of a clock.
            devnet.cpu_cost("gamma-0", milliseconds)
            devnet.wait_for_height(["val0"], devnet.get_height("val0") + 12)
            estimates.append(devnet.call("gamma-0", "seq_status")["clock_skew_ms"])
    assert [skew_ms for skew_ms in estimates if skew_ms is not None and int(skew_ms) >= 1_000] == []
    assert diagnosis is not None
    assert diagnosis.stalled_view is None
    assert re.match(r"gamma-0 is \d+ blocks behind.*work_per_slice=1", diagnosis.details[0])
    assert all("gamma-0" in detail for detail in diagnosis.details)


def test_repeated_refusals_of_one_leader_are_logged_once_across_epochs(monkeypatch: pytest.MonkeyPatch) -> None:
    def reject_every_other_view(header: BlockHeader, *arguments: object) -> voting_rules.RuleResult:
        return voting_rules.Reject("V7", "its view is even") if header.view % 2 == 0 else voting_rules.Accept()

    with Devnet(validators=1, rollups="alpha", options=["--epoch-seconds", "5"], time="virtual", seed=1) as devnet:
        wait_until(lambda: devnet.call("val0", "seq_status")["epoch"] >= 1, 60, "the second epoch")
        monkeypatch.setattr(voting_rules, "check_time", reject_every_other_view)
        wait_until(lambda: devnet.call("val0", "seq_status")["epoch"] >= 4, 60, "the fifth epoch")
        events = map(json.loads, (devnet.get_home("val0") / EVENT_LOG_FILE).read_text().splitlines())
    (refusal,) = (event for event in events if event["event"] == "proposal_refused")
    assert (refusal["level"], refusal["leader"], refusal["epoch"]) == ("warning", "val0", 1)
    assert "its view is even" in refusal["reason"]


def test_fork_is_a_failure_of_agreement_without_raw_json() -> None:
    devnet = Devnet(rollups="alpha,beta", byzantine=FORKING, time="virtual", seed=1)
    with pytest.raises(ViolationError, match=r"^Agreement") as raised, devnet, Checker(devnet, rate=2) as checker:
        checker.wait(lambda: False)
    assert "exited by itself" not in str(raised.value)
    assert "{" not in str(raised.value)


def stop_at_fork(devnet: Devnet) -> None:
    """Make val0 finalize a block that does not descend from its head, and wait until it has exited."""
    finalize = BlockTree.finalize

    def finalize_on_other_head(tree: BlockTree, digest: bytes) -> object:
        tree.head = replace(tree.head, time_ms=0)
        return finalize(tree, digest)

    with patch.object(BlockTree, "finalize", finalize_on_other_head):
        wait_until(lambda: devnet.states["val0"] == "dead", 60, "val0 to exit")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_stop_at_a_fork_is_a_failure_of_agreement_even_after_a_restart(is_restarted: bool) -> None:
    devnet = Devnet(validators=1, rollups="alpha,beta", time="virtual", seed=1)
    with pytest.raises(ViolationError, match=r"^Agreement .* val0 stopped") as raised, devnet, Checker(devnet, rate=1):  # noqa: PT012
        stop_at_fork(devnet)
        if is_restarted:
            devnet.restart("val0")
    assert "Progress" not in str(raised.value)


def test_stop_at_a_fork_is_reported_ahead_of_the_exception_of_a_scenario() -> None:
    devnet = Devnet(validators=1, rollups="alpha", time="virtual", seed=1)
    with pytest.raises(TimeoutError) as raised, devnet:  # noqa: PT012
        stop_at_fork(devnet)
        devnet.wait_for_height(["val0"], 100, max_seconds=1)
    assert raised.value.__notes__[0].startswith("Agreement failed: val0 stopped")
