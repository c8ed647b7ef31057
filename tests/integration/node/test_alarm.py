"""A node that has raised the alarm serves no results, also after a restart (C2c, E2c)."""

from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.api.errors import ErrorCode
from sequencer.node import wiring
from sequencer.node.runtime.driver import Driver
from sequencer.node.store.node_store import ALARM_FILE
from sequencer.protocol.host.effects import RaiseAlarm
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import read_votes, send_transfer
from tests.support.store import open_store

ZERO = "0x" + "00" * 32
QUERIES = {
    "seq_getState": {"rollup": "alpha", "key": "a"},
    "seq_getAccount": {"address": ZERO},
    "seq_getBlock": {"height": 1},
    "seq_getTransactionReceipt": {"id": ZERO},
    "seq_getBundleReceipt": {"id": ZERO},
    "seq_getProof": {"kind": "outcome", "id": ZERO},
}


async def assert_serves_only_its_status(homes: Homes, name: str) -> None:
    async with (
        httpx.AsyncClient(verify=False, base_url=homes.get_url(name), timeout=60) as http,
        homes.client(name) as client,
    ):
        with trio.fail_after(60):
            assert "event: error" in (await http.get("/events")).text  # The stream ends at the alarm.
        for method, params in QUERIES.items():
            response = await http.post("/", json={"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
            assert response.json()["error"]["code"] == ErrorCode.UNAVAILABLE
        status = await client.get_status()
        assert (bool(status.alarm), status.commitment, status.role == "validator") == (True, None, False)


async def test_E2c_diverged_node_serves_no_results(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    homes = Homes(tmp_path, world, ("val0",))
    await homes.start()

    def make_rejecting_driver(**arguments: Any) -> Driver:
        arguments["verify_batch"] = lambda cases: [False] * len(cases)
        return Driver(**arguments)

    monkeypatch.setattr(wiring, "Driver", make_rejecting_driver)
    await homes.start_full_node("rejecting")
    await send_transfer(homes, "val0", 1)
    await assert_serves_only_its_status(homes, "rejecting")


async def test_C2_alarm_survives_a_restart_until_the_operator_clears_it(world: World, tmp_path: Path) -> None:
    homes = Homes(tmp_path, world, ("val0",))
    with closing(open_store(homes.get_home("val0"))) as store:
        store.perform([RaiseAlarm("two blocks of one view are final")])
    await homes.start()
    await assert_serves_only_its_status(homes, "val0")
    await homes.kill()
    assert not read_votes(homes, "val0")
    (homes.get_home("val0") / ALARM_FILE).unlink()
    await homes.start()
    await send_transfer(homes, "val0", 1)
