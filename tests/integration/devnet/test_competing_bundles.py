"""The checker fails a network that gets conditions, speculation or gossip wrong, and says what it has exercised."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from sequencer.node.runtime.publisher import Publisher
from sequencer.replica.attestation.speculation import Speculation
from sequencer.testing import Checker, Devnet, ViolationError
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release
ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
LOAD_SECONDS = 6


def run_checker(rollups: str = ROLLUPS) -> None:
    with Devnet(1, rollups, time="virtual", seed=1) as devnet, Checker(devnet, recovery_seconds=15):
        trio.run(pass_virtual_time, LOAD_SECONDS)


def test_summary_counts_what_has_occurred_and_disclaims_the_rest(capsys: pytest.CaptureFixture[str]) -> None:
    subjects = ("false conditions", "conflicts", "passed outputs", "several external rollups", "gossiped bundles")
    run_checker()
    _, checked, _ = capsys.readouterr().err.splitlines()
    assert [subject for subject in subjects if f"{subject} (" not in checked] == []

    run_checker("feed:data")
    _, checked, unchecked = capsys.readouterr().err.splitlines()
    for subject in subjects[1:]:
        assert subject not in checked
        assert subject in unchecked


def test_ignored_conditions_violate_atomicity(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.vm.builtin.interpreter.check_condition", lambda *arguments: None)
    with pytest.raises(ViolationError, match=r"^Atomicity"):
        run_checker()


def test_executor_that_forgets_undecided_writes_violates_atomicity(monkeypatch: pytest.MonkeyPatch) -> None:
    run_legs = Speculation._run

    def run_without_writes(*arguments: Any) -> object:
        return run_legs(*arguments)._replace(writes={})

    monkeypatch.setattr(Speculation, "_run", run_without_writes)
    with pytest.raises(ViolationError, match="Atomicity") as raised:
        run_checker()
    assert 2 <= str(raised.value).count("This is the history of bundle") <= 5


def test_executor_that_keeps_an_outdated_verdict_violates_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    find_verdict = Speculation._find_local_verdict

    def keep_verdict(speculation: Speculation, rollup: int, ancestors: Any, prediction: Any, state: Any) -> object:
        key = (prediction.entry.id, rollup)
        if key in speculation._runs:
            speculation._runs[key] = speculation._runs[key]._replace(ancestors=ancestors)
        return find_verdict(speculation, rollup, ancestors, prediction, state)

    monkeypatch.setattr(Speculation, "_find_local_verdict", keep_verdict)
    with pytest.raises(ViolationError, match=r"(?s)Progress failed.*TIMEOUT.*gossiped the verdict"):
        run_checker()


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_executor_that_does_not_gossip_some_bundles_violates_durability(
    is_encrypted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish = Publisher.publish

    def publish_some(publisher: Publisher, items: list[bytes]) -> None:
        publish(publisher, [item for item in items if (b"decrypt" in item) != is_encrypted])

    monkeypatch.setattr(Publisher, "publish", publish_some)
    with pytest.raises(ViolationError, match=r"(?s)^Durability.* \w+-0 held bundle.*No recorded message"):
        run_checker()
