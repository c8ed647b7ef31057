"""A run fails if a user's behaviour is misspelt, returns nonsense or never acts."""

import pytest

from sequencer.cli.common import ExitCode
from sequencer.cli.main import main
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.events import PeerConnected
from sequencer.replica.replica import Replica
from sequencer.testing.behaviours import Behaviour, Effect, ExecutorBehaviour, get_own_attestations, get_own_vote
from sequencer.testing.byzantine.core import ByzantineCore
from sequencer.testing.byzantine.registry import BEHAVIOURS, find_behaviour
from sequencer.testing.simulation.behaviour_registry import list_untested
from sequencer.testing.simulation.features import FEATURES
from tests.support.core.replicas import ReplicaCluster


class Idle(Behaviour):
    """Follows the protocol."""


class SilentVoter(Behaviour):
    """Drops its votes without reporting that it has fired."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        return (effect,) if get_own_vote(effect) is None else ()


class IdleExecutor(ExecutorBehaviour):
    """Follows the protocol."""


class SilentExecutor(ExecutorBehaviour):
    """Publishes no attestation."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        return () if get_own_attestations(effect) else (effect,)


def run_hooks(hooks: dict[str, object]) -> list[str]:
    """Connect peers to a validator whose behaviour has these hooks, and return the names that `on_action` gets."""
    cluster = ReplicaCluster(indices=[0])
    behaviour = type("Own", (Behaviour,), {"name": "own", **hooks})
    reported: list[str] = []
    core = ByzantineCore(Replica(cluster.replicas[0].config), [behaviour], frozenset(), reported.append)
    core.start(cluster.now)
    for peer in (1, 2):
        core.handle(PeerConnected(peer), cluster.now)
    return reported


def test_only_a_behaviour_that_deviates_is_reported_and_only_once() -> None:
    assert run_hooks({"on_effect": lambda self, effect: [effect]}) == []
    assert run_hooks({"on_effect": lambda self, effect: ()}) == ["own"]
    assert run_hooks({"on_event": lambda self, event: False}) == ["own"]
    assert run_hooks({"start": Behaviour.record_fired}) == ["own"]


@pytest.mark.parametrize(("hook", "result"), [("on_event", None), ("on_effect", None), ("on_effect", ("vote",))])
def test_hook_with_a_result_of_the_wrong_type_raises(hook: str, result: object) -> None:
    with pytest.raises(TypeError, match=hook):
        run_hooks({hook: lambda self, argument: result})


@pytest.mark.parametrize("method", ["on_efect", "onEvent", "on_message", "strat"])
def test_misspelt_hook_is_refused(method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "Misspelt", type("Misspelt", (Behaviour,), {method: lambda self: None}))
    with pytest.raises(LocalError, match=method):
        find_behaviour(f"{__name__}:Misspelt")


def test_methods_of_built_in_behaviours_are_not_taken_for_misspelt_hooks() -> None:
    for behaviour in BEHAVIOURS.values():
        assert issubclass(find_behaviour(f"{behaviour.__module__}:{behaviour.__name__}"), behaviour)


def test_each_own_behaviour_must_act_but_one_built_in_one_suffices() -> None:
    assert list_untested(["own:Own", "twins", "silent_leader"], acted=["twins"]) == ["own:Own"]
    assert list_untested(["twins"], acted=[]) == ["twins"]


@pytest.mark.parametrize(("name", "status"), [("Idle", ExitCode.CHECK_FAILED), ("SilentVoter", 0)])
def test_simulation_passes_only_if_the_behaviour_acts(
    name: str, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["simulate", "--seeds=0:1", "--faults=none", "--byzantine=1", f"--behaviours={__name__}:{name}"]
    arguments += ["--features", ",".join(f"{feature}=never" for feature in FEATURES)]
    assert main(arguments) == status
    output = capsys.readouterr()
    assert name in (output.err if status else output.out)


@pytest.mark.release
@pytest.mark.parametrize(("name", "status"), [("IdleExecutor", ExitCode.CHECK_FAILED), ("SilentExecutor", 0)])
def test_simulation_adds_executors_for_their_behaviour_and_passes_only_if_it_acts(
    name: str, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["simulate", "--seeds=0:1", "--faults=none", f"--behaviours={__name__}:{name}"]
    arguments += ["--features", ",".join(f"{feature}=never" for feature in FEATURES)]
    assert main(arguments) == status
    output = capsys.readouterr()
    assert name in (output.err if status else output.out)
