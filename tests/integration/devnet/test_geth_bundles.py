"""Bundles on geth rollups through the example, and under the checker while processes are killed."""

from __future__ import annotations

import shutil

import psutil
import pytest

from examples import mixed
from sequencer.testing.chaos.checker import Checker
from sequencer.testing.devnet.api import Devnet, wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(400),
    pytest.mark.skipif(not shutil.which("geth"), reason="needs geth"),
]
BUNDLES = 200


def test_example_mixed_passes_on_geth() -> None:
    assert mixed.main(is_json=True, uses_geth=True) == 0


def test_no_bundle_is_partial_and_all_geths_agree_while_geth_executors_and_validators_are_killed() -> None:
    def wait_for_bundles(count: int) -> None:
        def is_reached() -> bool:
            return (
                bool(checker.violations) or sum(bool(each.decision) for each in checker.workload.submissions) >= count
            )

        wait_until(is_reached, 150, f"{count} decided bundles")

    def kill_geth(executor: str) -> None:
        def list_children() -> list[psutil.Process]:
            return list(psutil.Process(devnet.get_pid(executor)).children(recursive=True))

        wait_until(lambda: any(each.name() == "geth" for each in list_children()), 60, "geth")
        next(each for each in list_children() if each.name() == "geth").kill()

    with Devnet(validators=1, rollups="a:client:executors=3,b:client:executors=3") as devnet:
        checker = Checker(devnet, rate=20, recovery_seconds=120)
        with checker:
            wait_for_bundles(40)
            kill_geth("a-0")
            devnet.kill("b-1")
            wait_for_bundles(100)
            devnet.restart("b-1")
            devnet.restart("val0")
            wait_for_bundles(BUNDLES)
    assert {"committed", "NO"} <= checker.count_outcomes().keys()
