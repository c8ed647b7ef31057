"""The checker makes the executors of each external rollup predict wrongly, and names those where that fails."""

from typing import Any

import pytest
import trio

from sequencer.replica.executors.speculative_execution import Speculation
from sequencer.testing import Checker, Devnet, ViolationError, ledger
from tests.support.tools import needs_engine
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release
ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
REVISED = "new verdicts after a wrong prediction on"


def run_checker(devnet: Devnet, seconds: float = 1) -> None:
    with Checker(devnet):
        trio.run(pass_virtual_time, seconds)


def read_summary(capsys: pytest.CaptureFixture[str]) -> tuple[list[str], list[str]]:
    """Return the phrases about predictions on the lines "Checked" and "Not checked"."""
    *_, checked, unchecked, _ = capsys.readouterr().err.splitlines()

    def select(line: str) -> list[str]:
        phrases = line.partition(": ")[2].removesuffix(".").split("; ")
        return [phrase for phrase in phrases if "prediction" in phrase]

    return select(checked), select(unchecked)


def keep_first_verdicts(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Make the executors of one rollup reuse their first run of a bundle, whatever becomes of its ancestors."""
    find_verdict = Speculation._find_local_verdict

    def keep_verdict(speculation: Speculation, rollup: int, ancestors: Any, prediction: Any, state: Any) -> object:
        key = (prediction.entry.id, rollup)
        is_faulty = speculation._engine.state.amended_genesis.get_rollup(speculation._rollup).name == name
        if is_faulty and key in speculation._runs:
            speculation._runs[key] = speculation._runs[key]._replace(ancestors=ancestors)
        return find_verdict(speculation, rollup, ancestors, prediction, state)

    monkeypatch.setattr(Speculation, "_find_local_verdict", keep_verdict)


@pytest.fixture
def without_lucky_contests(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let no bundle of a contest fail, so that none causes a wrong prediction by chance."""
    monkeypatch.setattr("sequencer.testing.checker.workload.FAILURE_PATTERNS", ((False,),))


@pytest.mark.parametrize(("faulty", "seed"), [("gamma", 1), ("delta", 2), ("gamma", 3), ("delta", 4), ("gamma", 5)])
def test_executor_that_never_revises_a_verdict_violates_progress_in_a_short_run(
    faulty: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    keep_first_verdicts(monkeypatch, faulty)
    with (
        pytest.raises(ViolationError, match=r"(?s)Progress failed.*TIMEOUT.*gossiped the verdict"),
        Devnet(1, ROLLUPS, time="virtual", seed=seed) as devnet,
    ):
        run_checker(devnet, seconds=4)


@pytest.mark.usefixtures("without_lucky_contests")
@pytest.mark.parametrize("late_executor", ["gamma-0", "delta-0"])
def test_both_rollups_predict_wrongly_whichever_signs_first(
    late_executor: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with Devnet(1, ROLLUPS, time="virtual", seed=1) as devnet:
        devnet.delay("val0", 250, to=late_executor)
        run_checker(devnet)
    assert read_summary(capsys) == ([f"{REVISED} gamma, delta"], [])


@pytest.mark.usefixtures("without_lucky_contests")
@pytest.mark.parametrize(
    ("rollups", "external"),
    [
        ("a:key_value:executors=3,b:amm:executors=3,c:transfer:executors=1", "a, b, c"),
        ("a:transfer:executors=1:security=optimistic,b:transfer:executors=1:security=optimistic", "a, b"),
        pytest.param("a:transfer:executors=1,b:transfer:executors=1:security=validity", "a, b", marks=needs_engine),
        pytest.param("a:evm:executors=1,b:evm:executors=1,c:evm:executors=1", "a, b, c", marks=needs_engine),
        pytest.param("inner:evm,a:transfer:executors=1", "a", marks=needs_engine),
        pytest.param("inner:evm,a:evm:executors=1:security=optimistic", "a", marks=needs_engine),
    ],
)
def test_each_kind_of_rollup_predicts_wrongly_in_the_first_seconds(
    rollups: str, external: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with Devnet(1, rollups, time="virtual", seed=1) as devnet:
        run_checker(devnet, seconds=2)
    assert read_summary(capsys) == ([f"{REVISED} {external}"], [])


def test_summary_names_a_rollup_whose_executors_nothing_can_surprise(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1) as devnet:
        run_checker(devnet)
    assert read_summary(capsys) == ([], ["a wrong prediction on gamma, which needs another external or EVM rollup"])


@pytest.mark.usefixtures("without_lucky_contests")
def test_summary_names_the_rollups_on_which_no_wrong_prediction_occurred(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.testing.checker.predictions.EXTERNAL_SERIES", (("write", "write"),) * 4)
    with Devnet(1, ROLLUPS, time="virtual", seed=1) as devnet:
        run_checker(devnet)
    expected = [f"a wrong prediction on {name}, where none occurred" for name in ("gamma", "delta")]
    assert read_summary(capsys) == ([], expected)


def test_client_rollups_get_the_series_although_real_processes_hide_their_predictions(
    capsys: pytest.CaptureFixture[str],
) -> None:
    clients = {"a": ledger.COMMAND, "b": ledger.COMMAND}
    with Devnet(1, "a:client:executors=1,b:client:executors=1", clients=clients) as devnet, Checker(devnet) as checker:
        checker.wait_for_commits()
    decisions = [sent.decision for sent in checker.workload.submissions if "'spend'" in repr(sent.bundle.legs)]
    assert [decision and decision.is_committed for decision in decisions[:4]] == [False, False, True, False]
    expected = [f"a wrong prediction on {name}, which the checker sees only in virtual time" for name in clients]
    assert read_summary(capsys) == ([], expected)
