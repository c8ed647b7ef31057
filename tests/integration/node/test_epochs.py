"""Real nodes and their clients across many short epochs (E5, E8, E13)."""

import json
import re
import shutil
import time
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path

import pytest
import trio

from sequencer.api.results.status import StatusResponse
from sequencer.cli.main import main
from sequencer.protocol.errors import LocalError
from sequencer.protocol.light import TrustedEpoch, TrustExpiredError
from sequencer.replica.sync_scheduler import TRUST_EXPIRED
from sequencer.sdk import Client
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import get_height, get_metrics, read_log, send_transfer, wait_for_height
from tests.support.waiting import sleep_between_polls


async def wait_for(homes: Homes, name: str, condition: Callable[[StatusResponse], bool]) -> StatusResponse:
    with trio.fail_after(60):
        async with homes.client(name) as client:
            while True:
                if condition(status := await client.get_status()):
                    return status
                await sleep_between_polls()


async def test_E8_clients_verify_across_epochs_and_a_restart_of_all_validators(
    world: World, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(*arguments: object) -> tuple[int, dict[str, object]]:
        status = await trio.to_thread.run_sync(main, [*map(str, arguments), "--json"])
        return status, json.loads(capsys.readouterr().out.splitlines()[0])

    homes = Homes(tmp_path, world, ("val0", "val1"), epoch_ms=1_500)
    await homes.start()
    await wait_for(homes, "val0", lambda status: status.epoch >= 2)
    await homes.kill()
    await homes.start()
    receipt = await send_transfer(homes, "val0", 5)
    assert receipt.certificate.epoch >= 2
    async with homes.client("val0") as client, aclosing(client.follow_final(1)) as blocks:
        with trio.fail_after(60):
            while (await anext(blocks)).height < receipt.height:
                pass
    path = tmp_path / "receipt"
    genesis = tmp_path / "val0" / "genesis.bin"
    item_id = "0x" + receipt.bundle_id.hex()
    url = client.endpoint.url
    assert (await run("proof", "receipt", item_id, "--out", path, "--genesis", genesis, "--rpc", url))[0] == 0
    assert (await run("proof", "sync", "--rpc", url))[1]["validators"] == list(homes.names)
    assert (
        await run(
            "proof", "get", "state", "--rollup", "alpha", "--key", "kv/k", "--out", tmp_path / "state", "--rpc", url
        )
    )[0] == 0
    assert (await get_metrics(homes, "val0", "sequencer_epoch "))[0] >= 2
    await homes.kill()
    status, result = await run("proof", "verify", path, "--genesis", genesis)
    assert (status, result["epoch"]) == (0, receipt.certificate.epoch)
    assert (await run("proof", "verify", tmp_path / "state", "--genesis", genesis))[0] == 0
    assert (await run("proof", "verify", tmp_path / "state", "--genesis", genesis, "--max-age", 0))[0] == 1
    assert any(entry["event"] == "epoch_started" for entry in read_log(homes, "val0"))


async def test_E13_old_network_runs_but_a_new_node_needs_the_right_trusted_epoch(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def restart_with(trust: TrustedEpoch) -> None:
        await homes.kill("full")
        path = homes.get_home("full") / "config.toml"
        path.write_text(re.sub(r'(?m)^(# )?trust = ".*"', f'trust = "{trust}"', path.read_text()))
        await homes.start("full")

    async def wait_for_state(text: str) -> None:
        assert (await wait_for(homes, "full", lambda status: text in (status.sync_state or ""))).height == 0

    # The genesis is now that of a real network, and a month old.
    monkeypatch.setattr("sequencer.protocol.light.trust.DEVELOPMENT_TIME_MS", 0)
    monkeypatch.setattr("sequencer.testing.devnet.network.DEVELOPMENT_TIME_MS", int((time.time() - 30 * 86_400) * 1000))
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)
    homes = Homes(tmp_path, world, ("val0",), retain_heights=8, epoch_ms=500)
    await homes.start()
    with pytest.raises(TrustExpiredError):
        await send_transfer(homes, "val0", 5)
    async with Client(homes.get_url("val0")) as client:
        await client.fetch_genesis()
        await wait_for(homes, "val0", lambda status: status.oldest_height >= 8 and status.epoch >= 3)
        trust = await client.sync_epochs()
    assert trust is not None

    await homes.start_full_node("full")
    await wait_for_state(TRUST_EXPIRED)
    await homes.kill("full")
    shutil.rmtree(homes.get_home("full") / "epochs")
    await restart_with(TrustedEpoch(1, bytes(32)))
    await wait_for_state("sync.trust, now at epoch 1")
    await restart_with(trust)
    await wait_for_height(homes, await get_height(homes, "val0"), "full", seconds=60)
    await wait_for(homes, "full", lambda status: status.epoch >= trust.epoch + 4)
    assert any(entry["event"] == "snapshot_installed" for entry in read_log(homes, "full"))
    with pytest.RaisesGroup(
        pytest.RaisesExc(LocalError, check=lambda error: error.check == "trust.mismatch"), allow_unwrapped=True
    ):
        await restart_with(TrustedEpoch(1, bytes(32)))
