"""The checker fails a network that gets conditions, dependencies, speculation or gossip wrong."""

import time
from collections.abc import Sequence
from typing import Any

import pytest
import trio

from sequencer.node.runtime.publisher import Publisher
from sequencer.ordering.lanes.own_lane import OwnLane
from sequencer.ordering.mempool.window import BYTES_PER_WEIGHT
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.replica.executors.speculative_execution import Speculation
from sequencer.testing import Checker, Devnet, ViolationError
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release
ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
LOAD_SECONDS = 6


def run_checker(rollups: str = ROLLUPS, *, seconds: float = LOAD_SECONDS, options: Sequence[str] = ()) -> str:
    """Send bundles for some virtual seconds, or until the first violation, and return the notes of the report."""
    devnet = Devnet(1, rollups, options=options, time="virtual", seed=1)
    with devnet, Checker(devnet, recovery_seconds=15) as checker:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and not checker.violations:
            trio.run(pass_virtual_time, 0.5)
    return " ".join(checker.notes)


def test_summary_counts_what_has_occurred_and_the_report_disclaims_the_rest(capsys: pytest.CaptureFixture[str]) -> None:
    subjects = (
        "false conditions",
        "conflicts",
        "passed outputs",
        "several external rollups",
        "gossiped bundles",
        "large bundles",
    )
    notes = run_checker()
    _, checked, _, _ = capsys.readouterr().err.splitlines()
    assert "batching more bytes at once than a batch holds" in notes
    assert [subject for subject in subjects if f"{subject} (" not in checked] == []

    notes = run_checker("feed:data")
    _, checked, _, _ = capsys.readouterr().err.splitlines()
    for subject in subjects[1:]:
        assert subject not in checked
        assert subject in notes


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


def test_longer_run_reaches_every_size_and_every_dependency_that_is_not_too_old() -> None:
    notes = run_checker(seconds=25)
    assert "a dependency that was too old." in notes
    assert "bytes" not in notes


@pytest.mark.parametrize("mutant", ["deps_ignored", "unknown_dependency_accepted"])
def test_A16_network_that_ignores_a_failed_dependency_violates_atomicity(mutant: str) -> None:
    with pytest.raises(ViolationError, match=r"^Atomicity.* committed, although its dependency"):
        run_checker("alpha,beta", options=["--mutant", mutant])


@pytest.mark.parametrize("size", [BYTES_PER_WEIGHT, MAX_ITEM_BYTES])
def test_executor_that_does_not_gossip_bundles_of_one_size_violates_durability(
    size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish = Publisher.publish

    def publish_some(publisher: Publisher, items: list[bytes]) -> None:
        publish(publisher, [item for item in items if len(item) != size])

    monkeypatch.setattr(Publisher, "publish", publish_some)
    with pytest.raises(ViolationError, match=rf"(?s)^Durability.* as {size:,} bytes"):
        run_checker()


def test_validator_that_loses_the_items_behind_a_full_batch_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    pop_items = OwnLane._pop_items

    def pop_and_lose_the_rest(lane: OwnLane) -> object:
        items = pop_items(lane)
        pop_items(lane)
        return items

    monkeypatch.setattr(OwnLane, "_pop_items", pop_and_lose_the_rest)
    with pytest.raises(ViolationError, match=r"^(Durability|Progress)"):
        run_checker("alpha", seconds=10)


def test_only_embedded_rollup_gets_a_bundle_that_overtakes_its_predecessor() -> None:
    with Devnet(1, "alpha,gamma:executors=1", time="virtual", seed=1) as devnet, Checker(devnet) as checker:
        assert checker.wait(lambda: any(sent.has_gap and sent.is_held for sent in checker.workload.submissions))


def test_each_bundle_of_the_checker_spans_two_rollups_if_all_rollups_are_external() -> None:
    rollups = "red:executors=1,green:executors=1,blue:executors=1"
    with Devnet(1, rollups, time="virtual", seed=1) as devnet, Checker(devnet) as checker:
        trio.run(pass_virtual_time, LOAD_SECONDS)
    spans = [submission.bundle.rollups for submission in checker.workload.submissions]
    assert min(map(len, spans)) == 2
    assert set().union(*spans) == {"red", "green", "blue"}
