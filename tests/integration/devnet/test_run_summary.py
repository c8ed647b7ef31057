"""A fault script ends with its verdict, which names each guarantee that did not apply or was not tested."""

from pathlib import Path

import pytest
import trio

from sequencer.testing import Checker, Devnet, ViolationError
from tests.support.waiting import pass_virtual_time

PASSED = "Passed: nothing that was checked has failed."


def read_verdict(capsys: pytest.CaptureFixture[str]) -> str:
    return capsys.readouterr().err.splitlines()[-1]


def test_summary_begins_with_the_faults_and_leaves_the_gaps_of_the_load_to_the_report(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "run.html"
    with Devnet(1, "alpha,beta", full_nodes=1, time="virtual", seed=1) as devnet, Checker(devnet, report=page):
        devnet.restart("full0")
        devnet.delay("val0", 10)
    _, checked, unchecked, verdict = capsys.readouterr().err.splitlines()
    assert checked.startswith("Checked: commits and RPC answers during delay val0")
    assert unchecked.startswith("Not checked: progress during the restart of full0, which ended too soon;")
    assert verdict == PASSED
    assert str(page) in unchecked
    assert "bundles on several external rollups" not in unchecked
    assert "bundles on several external rollups" in page.read_text()


@pytest.mark.release
@pytest.mark.parametrize("strict", [True, False])
def test_verdict_and_report_name_the_rollup_whose_executors_lie(
    strict: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "run.html"
    devnet = Devnet(1, byzantine={"gamma-0": "false_attestations"}, time="virtual", seed=1, strict=strict)
    with devnet, Checker(devnet, report=page):
        trio.run(pass_virtual_time, 2)
    verdict = read_verdict(capsys)
    assert verdict.startswith(
        "Passed with exceptions: atomicity and progress were not guaranteed on gamma, "
        "which lacked a majority of honest executors; the first outcome on gamma that differs"
    )
    assert verdict in page.read_text()


@pytest.mark.release
def test_fault_outside_the_block_of_the_checker_is_listed_as_not_checked(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(1, "alpha,beta", full_nodes=1, time="virtual", seed=1) as devnet:
        with Checker(devnet):
            devnet.restart("full0")
        devnet.kill("full0")
    assert "\nNot checked: the effects of kill while no Checker ran;" in capsys.readouterr().err


@pytest.mark.release
def test_script_that_exits_early_has_no_verdict(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit), Devnet(1, "alpha,beta", time="virtual", seed=1) as devnet, Checker(devnet):
        raise SystemExit(0)
    assert read_verdict(capsys).startswith("No verdict: the script exited")


@pytest.mark.release
def test_script_that_catches_a_violation_has_no_verdict(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))  # A failed run keeps its files.
    devnet = Devnet(1, "alpha,beta", options=["--mutant", "abort_skips_a_rollup"], time="virtual", seed=1)
    with devnet, pytest.raises(ViolationError), Checker(devnet):
        trio.run(pass_virtual_time, 5)
    assert read_verdict(capsys).startswith("No verdict: the script has caught an error")


@pytest.mark.release
def test_lying_minority_of_executors_is_no_exception(capsys: pytest.CaptureFixture[str]) -> None:
    devnet = Devnet(1, "alpha,gamma:executors=3", byzantine={"gamma-0": "false_attestations"}, time="virtual", seed=1)
    with devnet, Checker(devnet):
        trio.run(pass_virtual_time, 2)
    assert read_verdict(capsys) == PASSED


@pytest.mark.release
def test_verdict_names_the_byzantine_validators_that_hold_a_third_of_the_power(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Devnet(3, "alpha,beta", time="virtual", seed=1) as devnet, Checker(devnet, byzantine=["val2"]):
        pass
    assert read_verdict(capsys) == (
        "Passed with exceptions: no guarantee applied while Byzantine validators (val2) "
        "held at least a third of the power."
    )


@pytest.mark.release
@pytest.mark.parametrize(
    ("rollups", "byzantine"), [("alpha", []), ("alpha,feed:data", []), ("alpha,gamma:executors=1", ["gamma-0"])]
)
def test_verdict_says_if_no_two_rollups_could_be_compared(
    rollups: str, byzantine: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with Devnet(1, rollups, time="virtual", seed=1) as devnet, Checker(devnet, byzantine=byzantine):
        pass
    assert "atomicity across rollups was not tested" in read_verdict(capsys)


@pytest.mark.release
def test_checker_whose_block_raises_gives_no_verdict_although_the_script_goes_on(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Devnet(1, "alpha,beta", time="virtual", seed=1) as devnet, pytest.raises(KeyError), Checker(devnet):
        raise KeyError
    assert read_verdict(capsys).startswith("No verdict")


@pytest.mark.release
def test_checker_on_an_attached_devnet_gives_a_verdict(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(1, "alpha,beta", strict=False) as owner:
        with Devnet.attach(owner.directory / "ready.json") as devnet, Checker(devnet):
            pass
        assert read_verdict(capsys) == PASSED
