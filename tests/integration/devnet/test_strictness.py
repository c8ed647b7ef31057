"""A run fails if the code that its user supplied has crashed or was never used, and otherwise says what it did."""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

import pytest

from sequencer import sdk
from sequencer.testing import Checker, Devnet, DevnetError, ViolationError, wait_until
from sequencer.vm import discovery

pytestmark = pytest.mark.release
MISTAKES = """
from sequencer import vm
from sequencer.testing.behaviours import Behaviour, get_own_vote

class Typo(Behaviour):
    def on_effect(self, effect):
        vote = get_own_vote(effect)
        if vote is not None and vote.view > 6:
            vote.veiw
        return (effect,)

class Idle(Behaviour):
    def on_effect(self, effect):
        return (effect,)

def shuffle(context, arguments):
    context.set("winners", "".join(set("abcdefghijklmnopqrst")).encode())

def crash(context, arguments):
    raise KeyError("missing")

RAFFLE = vm.VMDefinition(operations={**vm.KEY_VALUE_OPERATIONS, "shuffle": shuffle, "crash": crash})
"""
LISTENER = """
import json, signal, socket, sys
seat = json.load(open(sys.argv[1]))
listener = socket.create_server(("127.0.0.1", int(seat["validators"][seat["name"]]["votes"].split("/")[4])))
signal.pause()
"""


@pytest.fixture(autouse=True)
def install_mistakes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / "mistakes.py").write_text(MISTAKES)
    metadata = tmp_path / "mistakes-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: mistakes\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text("[sequencer.vms]\nraffle = mistakes:RAFFLE\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    discovery._list_entry_points.cache_clear()
    yield
    discovery._list_entry_points.cache_clear()


def call_plugin(devnet: Devnet, operation: str) -> None:
    with devnet.client() as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        builder = sdk.BundleBuilder(client.genesis).add_leg("mine", alice, [sdk.operation(operation)])
        client.transact(builder, alice)


@pytest.mark.parametrize(("time", "seed"), [("real", None), ("virtual", 1)])
def test_crashed_behaviour_fails_the_run_although_its_node_was_restarted(
    time: Literal["real", "virtual"], seed: int | None
) -> None:
    devnet = Devnet(rollups="alpha", byzantine={"val3": "mistakes:Typo"}, time=time, seed=seed)
    with pytest.raises(DevnetError, match="veiw"), devnet:  # noqa: PT012
        wait_until(lambda: devnet.states["val3"] == "dead", 60, "the crash")
        devnet.change_setting("val3", "devnet.behaviours", [])
        devnet.heal()


def test_behaviour_that_never_acts_fails_the_run() -> None:
    devnet = Devnet(rollups="alpha", byzantine={"val3": "mistakes:Idle"}, time="virtual", seed=1)
    with pytest.raises(DevnetError, match="mistakes:Idle of val3 never acted"), devnet:
        devnet.wait_for_height(["val0"], 3)


def test_program_that_never_votes_fails_the_run(tmp_path: Path) -> None:
    (tmp_path / "listener.py").write_text(LISTENER)
    devnet = Devnet(rollups="alpha", commands={"val3": f"{sys.executable} {tmp_path}/listener.py"})
    with pytest.raises(DevnetError, match="val3 never sent a vote"), devnet:
        pass


@pytest.mark.parametrize(("time", "seed"), [("real", None), ("virtual", 1)])
def test_plugin_that_raises_or_is_never_called_fails_the_run(
    time: Literal["real", "virtual"], seed: int | None
) -> None:
    with pytest.raises(DevnetError, match="KeyError"), Devnet(1, "mine:raffle", time=time, seed=seed) as devnet:
        call_plugin(devnet, "crash")
    unused = Devnet(1, "mine:raffle", time=time, seed=seed)
    with pytest.raises(DevnetError, match="mine never got a transaction"), unused:
        pass


@pytest.mark.devnet(1, "mine:raffle,other:raffle", time="virtual", seed=1)
def test_fixture_accepts_a_test_that_uses_one_of_two_plugins(devnet: Devnet) -> None:
    call_plugin(devnet, "shuffle")


def test_plugin_survives_a_power_cut_in_virtual_time_and_its_determinism_is_not_checked(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Devnet(1, "mine:raffle:executors=1", time="virtual", seed=1) as devnet:
        call_plugin(devnet, "shuffle")
        devnet.power_cut("mine-0")
        devnet.heal()
        with devnet.client() as client:
            wait_until(
                lambda: client.get_state_proof("state", rollup="mine", key="winners").value is not None, 10, "the state"
            )
        devnet.checked.append("the state of the plug-in")
    assert "the determinism of the plug-in raffle" in capsys.readouterr().err.partition("Not checked")[2]


def test_plugin_that_depends_on_the_hash_seed_breaks_agreement(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONHASHSEED", "0")
    devnet = Devnet(1, "mine:raffle", full_nodes=1)
    with pytest.raises(ViolationError, match="Agreement"), devnet, Checker(devnet):
        call_plugin(devnet, "shuffle")


def test_passing_run_says_what_it_has_not_checked(capsys: pytest.CaptureFixture[str]) -> None:
    with Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        devnet.restart("val0")
        devnet.allows_missed_power_cuts = True
        devnet.power_cut("val0", at_sync=1_000)
        devnet.exercised.append("my own scenario")
    summary = capsys.readouterr().err
    assert "faults: 1 restart; my own scenario." in summary
    assert "plug-in" not in summary
    assert "Not checked: a power_cut of val0 whose sync never came;" in summary
    assert summary.endswith("No verdict: the guarantees were not checked, because no Checker ran to its end.\n")


def test_power_cut_whose_sync_never_comes_fails_the_run() -> None:
    with pytest.raises(DevnetError, match="never came"), Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        devnet.power_cut("val0", at_sync=1_000)


def test_power_cuts_at_a_sync_and_of_a_dead_node_pass() -> None:
    with Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        devnet.power_cut("val0", at_sync=1)
        wait_until(lambda: devnet.states["val0"] == "dead", 10, "the power cut")
        devnet.power_cut("val0")
        devnet.restart("val0")


def test_summary_names_the_operations_of_a_plugin_that_never_ran(capsys):
    with Devnet(1, "alpha,mine:raffle", time="virtual", seed=1) as devnet, Checker(devnet):
        pass
    summary = capsys.readouterr().err
    assert "Not checked: these operations of mine, which no bundle has run: crash, shuffle;" in summary
    assert "Passed with exceptions: no bundle has run an operation that the plug-in of mine defines." in summary
    with Devnet(1, "mine:raffle", time="virtual", seed=1) as devnet:
        call_plugin(devnet, "shuffle")
        devnet.checked.append("the plug-in's receipt")
    assert ("no bundle has run: crash;" in capsys.readouterr().err, devnet.exceptions) == (True, [])
