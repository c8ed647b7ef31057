"""A validator signs after a restart once it has heard from a quorum, and only with its own vote log (D1, D3b)."""

import shutil
from itertools import combinations

import pytest

from sequencer.node.home.home import KEY_DIRECTORY, HomeError, read_home
from sequencer.node.home.key_sets import KEY_SET_FILES
from sequencer.node.home.registration import rotate_keys
from sequencer.testing import Devnet, wait_until


@pytest.mark.parametrize(
    ("size", "is_star"),
    [(1, False), (4, False), pytest.param(4, True, marks=pytest.mark.release)],
    ids=["alone", "mesh", "star"],
)
def test_D3b_distant_validators_resume_after_a_short_power_cut_of_all(size: int, is_star: bool) -> None:
    with Devnet(size, "alpha", profile="public", time="virtual", seed=1) as devnet:
        names = devnet.validators
        for name in names:
            devnet.delay(name, 300)
        if is_star:
            for first, second in combinations(names[1:], 2):
                devnet.partition([first], [second])
        devnet.wait_for_height(names, 5)
        height = max(map(devnet.get_height, names))
        for name in names:
            devnet.power_cut(name)
        for name in names:
            devnet.restart(name)
        devnet.wait_for_height(names, height + 5)
        assert {devnet.call(name, "seq_status")["role"] for name in names} == {"validator"}


def test_D1_validator_with_the_data_of_another_becomes_an_observer_and_keeps_its_stake() -> None:
    with Devnet(4, "alpha", time="virtual", seed=1, strict=False) as devnet:
        # Only val2 and val3 see a notarization and vote to finalize. The others vote to nullify that view.
        with devnet.drop("notarize", sender=["val2", "val3"], receiver=["val0", "val1"]) as lost:
            lost.wait_for_message()
            with devnet.drop("finalize", sender="val3") as withheld:
                withheld.wait_for_message()
                devnet.kill("val2")
                devnet.kill("val3")
        wait_until(lambda: "stalled" in devnet.call("val1", "seq_status")["problems"], 60, "the halt")
        home = devnet.get_home("val3")
        for path in home.glob("index.sqlite*"):
            path.unlink()
        for name in ("blocks", "snapshots", "votes"):
            shutil.rmtree(home / name)
            shutil.copytree(devnet.get_home("val1") / name, home / name)

        devnet.restart("val3")
        assert devnet.call("val3", "seq_status")["role"] == "observer"
        devnet.restart("val2")
        devnet.wait_for_height(devnet.validators, devnet.get_height("val0") + 10)
        assert devnet.call("val0", "seq_getSlashings") == []
        with pytest.raises(HomeError) as raised:
            rotate_keys(read_home(home))
        assert raised.value.reason == "no_vote_log"


def test_D1_validator_keeps_its_log_after_it_has_rotated_and_destroyed_its_first_keys() -> None:
    with Devnet(4, "alpha", options=["--param", "epoch_ms=5000"], time="virtual", seed=1) as devnet:
        home = devnet.get_home("val3")
        devnet.rotate_keys("val3")
        new_key = "0x" + read_home(home).keys.key_sets[-1].public_key.hex()

        def list_keys() -> list[str]:
            return [member["public_key"] for member in devnet.call("val3", "seq_validators")["validators"]]

        wait_until(lambda: new_key in list_keys(), 60, "the committee with the new key")
        for name in KEY_SET_FILES:
            (home / KEY_DIRECTORY / name).unlink()
        devnet.restart("val3")
        devnet.wait_for_height(["val3"], devnet.get_height("val0") + 5)
        assert devnet.call("val3", "seq_status")["role"] == "validator"
