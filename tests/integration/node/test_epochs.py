"""Real nodes and their clients across many short epochs (E5, E8, E13)."""

from __future__ import annotations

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
from tests.support.node_cluster import NodeCluster

pytestmark = pytest.mark.slow


async def wait_for(cluster: NodeCluster, name: str, condition: Callable[[StatusResponse], bool]) -> StatusResponse:
    with trio.fail_after(60):
        async with cluster.nodes[name].client as client:
            while True:
                if condition(status := await client.get_status()):
                    return status
                await trio.lowlevel.checkpoint()


async def test_E8_clients_verify_across_epochs_and_a_restart_of_all_validators(
    nursery: trio.Nursery, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(*arguments: object) -> tuple[int, dict[str, object]]:
        status = await trio.to_thread.run_sync(main, [*map(str, arguments), "--json"])
        return status, json.loads(capsys.readouterr().out.splitlines()[0])

    cluster = NodeCluster(tmp_path, nursery, ("val0", "val1"), epoch_ms=1_500)
    await cluster.start()
    await wait_for(cluster, "val0", lambda status: status.epoch >= 2)
    await cluster.kill()
    await cluster.start()
    receipt = await cluster.transfer("val0", 5)
    assert receipt.certificate.epoch >= 2
    async with cluster.nodes["val0"].client as client, aclosing(client.follow_final(1)) as blocks:
        with trio.fail_after(60):
            while (await anext(blocks)).height < receipt.height:
                pass
    path, genesis = tmp_path / "receipt", tmp_path / "val0" / "genesis.bin"
    item_id, url = "0x" + receipt.bundle_id.hex(), client.endpoint.url
    assert (await run("proof", "receipt", item_id, "--out", path, "--genesis", genesis, "--rpc", url))[0] == 0
    assert (await run("proof", "sync", "--rpc", url))[1]["validators"] == list(cluster.names)
    assert (
        await run("proof", "get", "state", "--rollup", "alpha", "--key", "k", "--out", tmp_path / "state", "--rpc", url)
    )[0] == 0
    assert (await cluster.get_metrics("val0", "sequencer_epoch "))[0] >= 2
    await cluster.kill()
    status, result = await run("proof", "verify", path, "--genesis", genesis)
    assert (status, result["epoch"]) == (0, receipt.certificate.epoch)
    assert (await run("proof", "verify", tmp_path / "state", "--genesis", genesis))[0] == 0
    assert (await run("proof", "verify", tmp_path / "state", "--genesis", genesis, "--max-age", 0))[0] == 1
    assert any(entry["event"] == "epoch_started" for entry in cluster.read_log("val0"))


async def test_E13_old_network_runs_but_a_new_node_needs_the_right_trusted_epoch(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def restart_with(trust: TrustedEpoch) -> None:
        await cluster.kill("full")
        path = cluster.get_home("full") / "config.toml"
        path.write_text(re.sub(r'(?m)^trust = ".*"', f'trust = "{trust}"', path.read_text()))
        await cluster.start("full")

    async def wait_for_state(text: str) -> None:
        assert (await wait_for(cluster, "full", lambda status: text in (status.sync_state or ""))).height == 0

    # The genesis is now that of a real network, and a month old.
    monkeypatch.setattr("sequencer.protocol.light.trust.DEVELOPMENT_TIME_MS", 0)
    monkeypatch.setattr("sequencer.testing.devnet.network.DEVELOPMENT_TIME_MS", int((time.time() - 30 * 86_400) * 1000))
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)
    cluster = NodeCluster(tmp_path, nursery, ("val0",), retain_heights=8, epoch_ms=500)
    await cluster.start()
    with pytest.raises(TrustExpiredError):
        await cluster.transfer("val0", 5)
    async with Client(cluster.nodes["val0"].client.endpoint.url) as client:
        await client.fetch_genesis()
        await wait_for(cluster, "val0", lambda status: status.oldest_height >= 8 and status.epoch >= 3)
        trust = await client.sync_epochs()
    assert trust is not None

    await cluster.start_full_node("full")
    await wait_for_state(TRUST_EXPIRED)
    await cluster.kill("full")
    shutil.rmtree(cluster.get_home("full") / "epochs")
    await restart_with(TrustedEpoch(1, bytes(32)))
    await wait_for_state("sync.trust, now at epoch 1")
    await restart_with(trust)
    await cluster.wait_for_height(await cluster.get_height("val0"), "full", seconds=60)
    await wait_for(cluster, "full", lambda status: status.epoch >= trust.epoch + 4)
    assert any(entry["event"] == "snapshot_installed" for entry in cluster.read_log("full"))
    with pytest.RaisesGroup(
        pytest.RaisesExc(LocalError, check=lambda error: error.check == "trust.mismatch"), allow_unwrapped=True
    ):
        await restart_with(TrustedEpoch(1, bytes(32)))
