"""`sequencer load` tests atomicity across rollups of every kind, or says that it could not."""

import json
from collections import Counter

import pytest
import trio

from sequencer.sdk import Client
from sequencer.testing import Devnet
from sequencer.testing.devnet.traffic.legs import Mark
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.mixed import Marker, read_markers, run_mixed_load
from tests.support.devnet import run_cli, run_json
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

EXTERNAL_ROLLUPS = "red:executors=1,green:executors=1"
LOAD = ("load", "--rate", "10", "--seconds", "2", "--bundles", "1")
"""This sends twenty bundles, of which two abort."""


def test_each_bundle_spans_both_rollups_if_all_rollups_are_external() -> None:
    with Devnet(1, EXTERNAL_ROLLUPS, time="virtual", seed=1) as devnet:
        command = run_cli(devnet, *LOAD, "--json")
        spans = Counter[frozenset[str]]()
        for block in devnet.get_blocks("val0", 1, devnet.get_height("val0") + 1):
            for outcome in block["outcomes"]:
                if legs := devnet.call("val0", "seq_getBundleReceipt", id=outcome["id"])["legs"]:
                    spans[frozenset(leg["rollup"] for leg in legs)] += 1
    assert (command.returncode, command.stderr) == (0, "")
    assert spans.keys() == {frozenset({"red", "green"})}
    assert json.loads(command.stdout)["bundles_compared"] == 20


def test_load_fails_if_executors_keep_half_of_an_aborted_bundle() -> None:
    options = ["--mutant", "abort_skips_a_rollup"]
    with Devnet(1, EXTERNAL_ROLLUPS, options=options, time="virtual", seed=1) as devnet:
        command = run_cli(devnet, *LOAD, "--json")
    assert command.returncode == 1
    assert json.loads(command.stdout)["bundles_partial"] == 2
    assert "atomicity failed" in command.stderr


@pytest.mark.parametrize(
    ("rollups", "share", "untested"),
    [("solo", "1", "solo"), ("alpha,beta", "0", "alpha, beta"), ("alpha,beta,feed:data", "1", "feed")],
)
def test_load_names_the_rollups_on_which_it_could_not_test_atomicity(rollups: str, share: str, untested: str) -> None:
    with Devnet(1, rollups, time="virtual", seed=1) as devnet:
        command = run_cli(devnet, "load", "--rate", "10", "--seconds", "1", "--bundles", share)
    assert command.returncode == 0
    assert f"warning: atomicity was not tested on {untested}, because" in command.stderr


@pytest.mark.release
def test_load_that_knows_no_executor_asks_for_one() -> None:
    with Devnet(1, EXTERNAL_ROLLUPS, time="virtual", seed=1) as devnet:
        report = trio.run(run_mixed_load, [devnet.get_url("val0")], Phase(10, 1), 1, None)
    assert report.bundles_compared == 0
    (warning,) = report.list_warnings()
    assert "not tested on green, red" in warning
    assert "--rpc" in warning


@pytest.mark.release
@pytest.mark.parametrize("dead", ["red-0", "red-2"])
def test_load_reads_from_another_executor_if_one_is_dead(dead: str) -> None:
    with Devnet(1, "red:executors=3,green:executors=1", time="virtual", seed=1) as devnet:
        devnet.kill(dead)
        assert run_json(devnet, *LOAD)["bundles_compared"] == 20


@pytest.mark.release
@needs_engine
@pytest.mark.parametrize(
    "rollups",
    [
        "inner:evm,red:executors=3,green:executors=1",
        "a:evm:executors=1,b:evm:executors=1,red:executors=1",
        "inner:evm,rho:transfer:executors=1:security=validity",
        pytest.param("a:geth:executors=1,red:executors=1", marks=needs_geth),
    ],
)
def test_load_compares_every_bundle_without_an_embedded_rollup_with_operations(rollups: str) -> None:
    with Devnet(1, rollups, time="real" if "geth" in rollups else "virtual") as devnet:
        for _ in range(2):  # The second run must continue from the nonces of the first.
            assert run_json(devnet, *LOAD)["bundles_compared"] == 20


@pytest.mark.release
def test_markers_are_read_although_the_executor_lags_behind_the_validator() -> None:
    async def read(urls: list[str], min_height: int) -> list[bool]:
        async with Client(urls) as client:
            genesis = await client.fetch_genesis()
            markers = [Marker(rollup, Mark.draw()) for rollup in genesis.rollups]
            return [is_present for _, is_present in await read_markers(client, markers, min_height)]

    with Devnet(1, "alpha,gamma:executors=1", time="virtual", seed=1, strict=False) as devnet:
        devnet.delay("val0", 1_500)
        height = devnet.get_height("val0") + 3
        devnet.wait_for_height(["val0"], height)
        assert devnet.get_height("gamma-0") < height
        assert trio.run(read, devnet.list_urls(), height) == [False, False]
