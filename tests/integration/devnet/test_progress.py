"""`Checker` requires service while faults last, and says what it could not require."""

import itertools
import time

import pytest
import trio

from p2p.libp2p_network import Libp2pNetwork
from p2p.protocols import StreamName
from sequencer.testing import Checker, Devnet, DevnetError, ViolationError, wait_until
from sequencer.testing.chaos.runner import ChaosNetwork, run_chaos
from sequencer.testing.devnet import assumptions
from sequencer.testing.invariants import ObservedDecision
from tests.support.tools import needs_engine
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release
EXCEPTIONS = "Passed with exceptions"


@pytest.fixture
def broken_broadcast(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give all nodes a bug that shows only while a peer is missing: a broadcast ends at that peer."""

    def broadcast(network: Libp2pNetwork, stream: StreamName, payload: bytes) -> None:
        for peer in network._links:
            if not network.send(peer, stream, payload):
                return

    monkeypatch.setattr(Libp2pNetwork, "broadcast", broadcast)


def read_summary(capsys: pytest.CaptureFixture[str]) -> dict[str, str]:
    lines = (line.partition(": ") for line in capsys.readouterr().err.splitlines())
    return {title: phrases for title, _, phrases in lines}


@pytest.mark.usefixtures("broken_broadcast")
def test_network_that_halts_while_one_validator_is_dead_fails_although_it_would_recover() -> None:
    with Devnet(rollups="alpha,beta", time="virtual", seed=1) as devnet:
        checker = Checker(devnet, rate=2, recovery_seconds=15)
        with pytest.raises(ViolationError, match=r"Progress failed .* no new bundle .* during kill val0"), checker:
            devnet.kill("val0")


@pytest.mark.usefixtures("broken_broadcast")
def test_chaos_fails_on_a_network_that_halts_during_a_power_cut() -> None:
    network = ChaosNetwork(4, "alpha,beta", is_virtual=True)
    result = run_chaos(seed=57, minutes=1 / 6, network=network, on_progress=print)
    assert result.error is None
    assert "during" in result.violations[0].detail


def test_network_that_stalls_for_20_seconds_after_a_crash_fails_in_virtual_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with Devnet(rollups="alpha", time="virtual", seed=1) as devnet:

        def crash_and_stall() -> None:
            devnet.kill("val0")
            stall_broadcasts(monkeypatch, seconds=20)

        with pytest.raises(ViolationError, match=r"within 15 s, during kill val0"), Checker(devnet, rate=2):
            crash_and_stall()


def stall_broadcasts(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Give all nodes a bug that drops their broadcasts for a while."""
    end = time.monotonic() + seconds
    broadcast = Libp2pNetwork.broadcast

    def broadcast_later(network: Libp2pNetwork, stream: StreamName, payload: bytes) -> None:
        if time.monotonic() > end:
            broadcast(network, stream, payload)

    monkeypatch.setattr(Libp2pNetwork, "broadcast", broadcast_later)


def test_partition_at_the_end_of_a_script_is_checked_before_it_is_healed(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(rollups="alpha", time="virtual", seed=1) as devnet, Checker(devnet, rate=4):
        devnet.partition(["val3"])
    assert "commits and RPC answers during partition val3 | " in read_summary(capsys)["Checked"]


def test_summary_names_an_exceeded_assumption_and_a_fault_that_was_too_short(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Devnet(rollups="alpha", time="virtual", seed=1) as devnet, Checker(devnet, rate=2):
        devnet.pause("val0")
        trio.run(pass_virtual_time, 0.6)
        devnet.kill("val1")
    summary = read_summary(capsys)
    assert "during" not in summary["Checked"]
    assert "no quorum of correct validators" in summary[EXCEPTIONS]
    assert "progress during pause val0, which ended too soon" in summary["Not checked"]


@pytest.mark.parametrize(
    "rollups",
    ["alpha,gamma:executors=1", pytest.param("left:evm:executors=1,gamma:evm:executors=1", marks=needs_engine)],
)
def test_rollup_that_shares_all_its_bundles_with_a_dead_one_is_checked_alone(
    rollups: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with Devnet(validators=1, rollups=rollups, time="virtual", seed=1) as devnet, Checker(devnet, rate=4):
        devnet.kill("gamma-0")
    summary = read_summary(capsys)
    assert "the isolation of the other rollups from gamma" in summary["Checked"]
    assert "progress was not guaranteed on gamma while it lacked a majority" in summary[EXCEPTIONS]


def test_summary_claims_no_commits_if_the_only_rollup_is_dead(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(validators=1, rollups="gamma:executors=1", time="virtual", seed=1) as devnet, Checker(devnet, rate=2):
        devnet.kill("gamma-0")
    summary = read_summary(capsys)
    assert "during" not in summary["Checked"]
    assert "isolation" not in summary["Checked"]


def test_rate_that_reaches_a_node_only_every_20_seconds_raises_no_false_alarm() -> None:
    with Devnet(rollups="alpha", time="virtual", seed=1) as devnet, Checker(devnet, rate=0.2):
        devnet.kill("val3")


def test_executor_without_gossip_gets_no_bundles() -> None:
    devnet = Devnet(1, "alpha,gamma:executors=1", options=["--no-gossip"], time="virtual", seed=1)
    with devnet, Checker(devnet) as checker:
        pass
    assert "gossiped bundles" in checker.notes[-1]


def test_summary_names_an_instant_restart(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(validators=1, rollups="alpha", time="virtual", seed=1) as devnet, Checker(devnet, rate=0.5):
        devnet.restart("val0")
    unchecked = read_summary(capsys)["Not checked"]
    assert "the restart of val0, which ended too soon" in unchecked


def test_wrong_use_of_the_checker_names_the_remedy() -> None:
    with Devnet(validators=1, rollups="alpha", time="virtual", seed=1) as devnet:
        with pytest.raises(DevnetError, match="rate: "):
            Checker(devnet, rate=0)
        with pytest.raises(DevnetError, match="report: "):
            Checker(devnet, report=devnet.directory)
        with pytest.raises(DevnetError, match="byzantine: "):
            Checker(devnet, byzantine=["val0"])
        with pytest.raises(DevnetError, match="with Checker"):
            Checker(devnet).wait_for_commits()


def test_timeout_is_a_violation_only_while_the_executors_run() -> None:
    with Devnet(validators=1, rollups="alpha,gamma:executors=1", time="virtual", seed=1) as devnet:
        checker = Checker(devnet, rate=4)
        with pytest.raises(ViolationError, match="aborted with TIMEOUT:gamma, although"), checker:  # noqa: PT012
            checker.wait_for_commits()
            decided = (sent for sent in checker.workload.submissions if sent.decision)
            misreported = next(sent for sent in decided if "gamma" in sent.bundle.rollups)
            checker.wait_for_commits()
            devnet.kill("gamma-0")
            assert checker.wait(lambda: checker.count_outcomes()["TIMEOUT"] > 0)
            misreported.decision = ObservedDecision(height=1, is_committed=False, reason="TIMEOUT:gamma")
        (violation,) = checker.violations
        assert misreported.bundle.id in violation.detail


@pytest.mark.parametrize(
    "rollups", ["alpha,beta,gamma:executors=1", pytest.param("alpha,gamma:evm:executors=1", marks=needs_engine)]
)
def test_other_rollups_and_the_reserves_are_checked_if_the_only_executor_lies(
    rollups: str, capsys: pytest.CaptureFixture[str]
) -> None:
    byzantine = {"gamma-0": "false_attestations"}
    devnet = Devnet(validators=1, rollups=rollups, byzantine=byzantine, time="virtual", seed=1)
    with devnet, Checker(devnet, rate=4, recovery_seconds=10):
        trio.run(pass_virtual_time, 2)
    summary = read_summary(capsys)
    assert "conservation" in summary["Checked"]
    assert "atomicity and progress were not guaranteed on gamma" in summary[EXCEPTIONS]


def test_unequal_powers_outlast_elections_and_decide_which_crashes_are_tolerated(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Devnet(rollups="alpha", powers=[5, 1, 1], options=["--epoch-seconds", "1"], time="virtual", seed=1) as devnet:
        wait_until(lambda: devnet.call("val0", "seq_status")["epoch"] > 3, 60, "several elections")
        with Checker(devnet, rate=2) as checker:
            assert checker.committees.get_latest_powers() == {"val0": 5, "val1": 1, "val2": 1}
            devnet.kill("val1")
            devnet.kill("val2")
        assert "1 of 3 validators running, quorum intact" in (devnet.directory / "home/faults.log").read_text()
        devnet.retire_validators("val0")
        stakes = devnet.call("val0", "seq_getStakes")["stakes"]
        assert [int(stake["bonded"]) for stake in stakes if stake["name"] == "val0"] == [0]
    assert "during kill val1 and during kill val2" in read_summary(capsys)["Checked"]


def test_summary_names_only_the_two_of_three_executors_that_lie(capsys: pytest.CaptureFixture[str]) -> None:
    byzantine = {"gamma-0": "false_attestations", "gamma-1": "false_attestations"}
    devnet = Devnet(validators=1, rollups="alpha,gamma:executors=3", byzantine=byzantine, time="virtual", seed=1)
    with devnet, Checker(devnet, rate=4):
        trio.run(pass_virtual_time, 2)
    checked = read_summary(capsys)["Checked"]
    assert "misbehaviour of gamma-0 and during misbehaviour of gamma-1" in checked
    assert "gamma-2" not in checked


def test_progress_is_checked_with_one_validator_dead_and_all_nodes_at_the_bounds_of_correctness(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Devnet(time="virtual", seed=1) as devnet, Checker(devnet, rate=4):
        for node, sign in zip(devnet.nodes, itertools.cycle((1, -1))):
            devnet.delay(node, assumptions.MAX_TIMELY_DELAY_MS)
            devnet.loss(node, assumptions.MAX_TIMELY_LOSS)
            devnet.clock_skew(node, sign * assumptions.MAX_TIMELY_SKEW_SECONDS)
            devnet.bandwidth(node, len(devnet.validators) * assumptions.MIN_TIMELY_BANDWIDTH_PER_VALIDATOR)
        devnet.kill("val3")
    summary = read_summary(capsys)
    assert "commits and RPC answers during" in summary["Checked"]
    assert "progress" not in summary["Not checked"]
    assert "Passed" in summary
