"""A user's behaviour can change what an executor attests, and what a validator serves to its followers."""

import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from sequencer import sdk
from sequencer.protocol.errors import LocalError
from sequencer.testing import Checker, Devnet, DevnetError, wait_until
from sequencer.testing.behaviours import (
    Behaviour,
    Effect,
    ExecutorBehaviour,
    FollowerResponse,
    SyncResponse,
    Verdict,
    VerdictList,
    get_own_attestations,
)
from sequencer.testing.byzantine.registry import BEHAVIOURS, find_behaviour, register_behaviour
from sequencer.testing.simulation import behaviour_registry
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.scheduler import SECOND
from tests.support.guides import read_blocks

LAST_SERVED_HEIGHT = 8


class Withholder(ExecutorBehaviour):
    """Publishes no attestation."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        return () if get_own_attestations(effect) else (effect,)


class Refuser(ExecutorBehaviour):
    """Refuses every bundle, a little late."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        lists = [attestation for attestation in get_own_attestations(effect) if isinstance(attestation, VerdictList)]
        for genuine in lists:
            reason = "FALSE@legs[1].conditions[0]"
            verdicts = tuple(replace(verdict, verdict=Verdict.NO, reason=reason) for verdict in genuine.verdicts)
            self.perform(self.attest([replace(genuine, verdicts=verdicts)]), delay_us=200_000)
        return () if lists else (effect,)


class Idle(ExecutorBehaviour):
    """Follows the protocol."""


class Crashing(ExecutorBehaviour):
    """Raises an error once its node has executed a few blocks."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if self.engine.state.height > LAST_SERVED_HEIGHT:
            raise KeyError("a mistake of the user")
        return (effect,)


class StingyServer(Behaviour):
    """Serves no block above `LAST_SERVED_HEIGHT`, and delays the others."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, FollowerResponse) or not isinstance(effect.message, SyncResponse):
            return (effect,)
        if all(block.header.height <= LAST_SERVED_HEIGHT for block in effect.message.blocks):
            self.perform(effect, delay_us=10_000)
        return ()


def make_devnet(byzantine: Mapping[str, str | type[Behaviour]], executors: int = 1) -> Devnet:
    rollups = f"alpha,gamma:executors={executors}"
    return Devnet(1, rollups, byzantine=byzantine, options=["--param", "idle_ms=200"], time="virtual", seed=1)


def send_bundle(devnet: Devnet) -> str:
    """Send a bundle that can succeed, and return the reason of its abort, if any."""
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        builder = sdk.BundleBuilder(client.fetch_genesis())
        for rollup in ("alpha", "gamma"):
            builder.add_leg(rollup, alice, [sdk.operation("add", "kv/count", 1)])
        return client.transact(builder, alice).reason or ""


def count_fired(devnet: Devnet, name: str) -> int:
    """Return how many of a node's behaviours have fired."""
    metrics = devnet.get_metrics(name)
    return sum(count > 0 for key, count in metrics.items() if key.startswith("sequencer_byzantine_fired"))


@pytest.fixture
def guide_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Return the name of a module with the guide's behaviours of an executor and of a supplier."""
    _, _, executor, supplier = read_blocks("byzantine-nodes", "Write a behaviour", "python")
    (tmp_path / "guide_behaviours.py").write_text(f"{executor}\n{supplier}")
    monkeypatch.syspath_prepend(tmp_path)
    yield "guide_behaviours"
    sys.modules.pop("guide_behaviours", None)


def test_censor_of_the_guide_takes_only_the_bundles_of_others() -> None:
    (script,) = read_blocks("byzantine-nodes", "Send transactions to a Byzantine node", "python")
    names: dict[str, Any] = {"__name__": "script"}
    exec(script, names)
    assert names["receipt"].status is sdk.Status.COMMIT
    assert names["batched_by"]["bob"] == "val3" != names["batched_by"]["alice"]


@pytest.mark.release
def test_guarantees_hold_while_one_executor_of_three_withholds_its_attestations() -> None:
    with make_devnet({"gamma-0": f"{__name__}:Withholder"}, executors=3) as devnet, Checker(devnet, rate=4) as checker:
        checker.wait_for_commits()


def test_verdicts_that_the_only_executor_changes_decide_bundles_also_after_a_restart() -> None:
    class LocalRefuser(Refuser):
        """No module exports this class."""

    with make_devnet({"gamma-0": LocalRefuser}) as devnet:
        devnet.restart("gamma-0")
        assert send_bundle(devnet).startswith("NO:")


@pytest.mark.release
def test_behaviour_of_an_executor_goes_on_across_epochs_and_an_upgrade() -> None:
    byzantine = {"gamma-0": f"{__name__}:Refuser"}
    options = ["--epoch-seconds", "2"]
    with Devnet(1, "alpha,gamma:executors=1", byzantine=byzantine, options=options, time="virtual", seed=1) as devnet:
        devnet.schedule_upgrade("fee_base=500")
        devnet.wait_for_upgrade()
        assert send_bundle(devnet).startswith("NO:")


def test_follower_gets_only_the_blocks_that_a_behaviour_serves() -> None:
    with make_devnet({"val0": f"{__name__}:StingyServer"}) as devnet:
        devnet.wait_for_height(["val0"], 2 * LAST_SERVED_HEIGHT)
        assert 0 < devnet.get_height("gamma-0") <= LAST_SERVED_HEIGHT


@pytest.mark.release
@pytest.mark.parametrize(("name", "error"), [("Idle", "Idle of gamma-0 never acted"), ("Crashing", "a mistake")])
def test_run_fails_if_the_behaviour_of_an_executor_never_acts_or_crashes(name: str, error: str) -> None:
    with pytest.raises(DevnetError, match=error), make_devnet({"gamma-0": f"{__name__}:{name}"}) as devnet:
        devnet.wait_for_height(["val0"], 2 * LAST_SERVED_HEIGHT)


@pytest.mark.release
def test_built_in_behaviours_of_a_minority_of_executors_act_without_harm() -> None:
    byzantine = {"gamma-0": "equivocating_executor,withheld_lists", "gamma-1": "late_verdicts,replayed_lists"}
    with make_devnet(byzantine, executors=5) as devnet, Checker(devnet, rate=4) as checker:
        wait_until(lambda: all(count_fired(devnet, name) == 2 for name in byzantine), 60, "all behaviours to fire")
        checker.wait_for_commits()


@pytest.mark.release
def test_behaviours_of_the_guide_act_on_a_devnet_and_in_the_simulator(guide_module: str) -> None:
    byzantine = {"gamma-0": f"{guide_module}:SlowExecutor", "val0": f"{guide_module}:SlowSupplier"}
    with Devnet(1, "alpha,gamma:executors=1", byzantine=byzantine, time="virtual", seed=1) as devnet:
        assert send_bundle(devnet) == ""
    options = SimulationOptions(byzantine=1, behaviours=tuple(byzantine.values()), faults=())
    result = run_seed(0, options, end_us=15 * SECOND)
    assert result.violations == ()
    assert result.behaviour_actions.keys() == set(byzantine.values())


@pytest.mark.release
def test_real_process_runs_a_class_that_it_can_import() -> None:
    with Devnet(1, "alpha,gamma:executors=1", byzantine={"gamma-0": Refuser}, time="real") as devnet:
        assert send_bundle(devnet).startswith("NO:")


def test_class_that_a_real_process_cannot_import_is_refused() -> None:
    with pytest.raises(DevnetError, match="byzantine: ") as raised:
        Devnet(byzantine={"val3": type("Local", (Behaviour,), {})}, time="real")
    assert raised.value.reason == "needs_virtual_time"


def test_classes_of_the_same_name_stay_distinct_while_they_are_registered() -> None:
    first, second = (type("Local", (Behaviour,), {}) for _ in range(2))
    with register_behaviour(first) as first_name, register_behaviour(second) as second_name:
        assert issubclass(find_behaviour(first_name), first)
        assert issubclass(find_behaviour(second_name), second)
    with pytest.raises(LocalError):
        find_behaviour(first_name)


@pytest.mark.parametrize("name", sorted(behaviour_registry.BEHAVIOURS.keys() - BEHAVIOURS.keys()))
def test_behaviour_that_needs_the_simulator_is_refused_with_its_command(name: str) -> None:
    with pytest.raises(LocalError, match="sequencer simulate"):
        find_behaviour(name)
