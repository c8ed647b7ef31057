"""State sync between real nodes after the first blocks have been pruned, including corrupt snapshots."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.bit_rot import BitRot
from tests.support.node_cluster import NAMES, NodeCluster

pytestmark = pytest.mark.slow

FULL = "full0"
RETAIN = 8


@pytest.fixture(autouse=True)
def _prune_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the tests by pruning more often than every 32 heights."""
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)


async def start_pruned(nursery: trio.Nursery, directory: Path, *names: str) -> NodeCluster:
    """Start the named validators, or all, and wait until they have pruned their first blocks."""
    cluster = NodeCluster(directory, nursery, retain_heights=RETAIN)
    await cluster.start(*names)
    await pay_bob(cluster)
    await wait_until_pruned(cluster, names or NAMES)
    return cluster


async def pay_bob(cluster: NodeCluster) -> None:
    """Transfer 5 gold and wait for the balance, because the receipt can be pruned before a client reads it."""
    async with cluster.nodes["val0"].client as client:
        await client.send(await cluster.sign_transfer("val0", 5))
    with trio.fail_after(60):
        while await cluster.get_gold("val0", "bob") != 1_000_005:
            pass


async def wait_until_pruned(cluster: NodeCluster, names: tuple[str, ...]) -> None:
    with trio.fail_after(60):
        for name in names:
            while (await get_status(cluster, name))["oldest_height"] < RETAIN:
                await trio.lowlevel.checkpoint()


async def get_status(cluster: NodeCluster, name: str) -> dict[str, Any]:
    async with cluster.nodes[name].client as client:
        return dict(await client.call("seq_status", {}))


def read_snapshot_height(cluster: NodeCluster, name: str) -> int:
    """Return the height of the first snapshot that the node installed from peers."""
    return next(int(entry["height"]) for entry in cluster.read_log(name) if entry["event"] == "snapshot_installed")


async def get_commitment(cluster: NodeCluster, name: str, height: int) -> str:
    async with cluster.nodes[name].client as client:
        return str((await client.call("seq_getBlock", {"height": height}))["commitment"]["digest"])


async def test_R2_new_full_node_installs_a_snapshot_and_requests_only_later_blocks(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = await start_pruned(nursery, tmp_path)
    height = await cluster.get_height("val0")
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", math.inf)  # The compared block must not be pruned.

    await cluster.start_full_node(FULL)

    await cluster.wait_for_height(height, FULL)
    height = await cluster.get_height(FULL) + 2
    await cluster.wait_for_height(height, FULL, "val1")
    assert await cluster.get_gold(FULL, "bob") == 1_000_005
    assert await get_commitment(cluster, FULL, height) == await get_commitment(cluster, "val1", height)
    status = await get_status(cluster, FULL)
    assert (status["role"], status["alarm"], status["faulty_snapshot_peers"]) == ("full", None, {})
    requested = [await cluster.get_metrics(name, "sequencer_follower_lowest_requested_height") for name in NAMES]
    assert (
        min(lowest for samples in requested for lowest in samples) == read_snapshot_height(cluster, FULL) + 1 > RETAIN
    )
    nursery.cancel_scope.cancel()


async def test_R1_R2_validator_votes_again_after_state_sync_and_another_restart(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, retain_heights=RETAIN)
    await cluster.start()
    await cluster.wait_for_height(3)
    await cluster.kill("val3")
    await pay_bob(cluster)
    await wait_until_pruned(cluster, NAMES[:3])

    await cluster.start("val3")

    await cluster.wait_for_height(await cluster.get_height("val0") + 3, "val3")
    assert await cluster.get_gold("val3", "bob") == 1_000_005
    await cluster.kill("val0")  # Every quorum now needs val3.
    await cluster.wait_for_height(await cluster.get_height("val1") + 3, "val1", "val3")
    await cluster.kill("val3")
    await cluster.start("val3")
    await cluster.wait_for_height(await cluster.get_height("val1") + 3, "val1", "val3")
    assert (await get_status(cluster, "val3"))["role"] == "validator"
    nursery.cancel_scope.cancel()


async def test_R2_peer_with_a_corrupt_snapshot_is_reported_and_another_is_used(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = await start_pruned(nursery, tmp_path)
    with BitRot([cluster.get_home("val0")]):
        # A full node tries val0 first, unless val0's offer is late or for an older snapshot.
        for name in (f"full{number}" for number in range(8)):
            await cluster.start_full_node(name)
            await cluster.wait_for_height(await cluster.get_height("val1") + 3, name)
            if faulty := list((await get_status(cluster, name))["faulty_snapshot_peers"]):
                break
            await cluster.kill(name)
    assert faulty == ["val0"]
    nursery.cancel_scope.cancel()


async def test_R2_nothing_is_installed_if_all_snapshots_are_corrupt(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = await start_pruned(nursery, tmp_path)
    with BitRot([cluster.get_home(name) for name in NAMES]):
        await cluster.start_full_node(FULL)

        with trio.fail_after(30):
            while len((status := await get_status(cluster, FULL))["faulty_snapshot_peers"]) < len(NAMES):
                await trio.lowlevel.checkpoint()
    assert (status["height"], status["commitment"]) == (0, None)
    nursery.cancel_scope.cancel()


def test_bit_rot_corrupts_one_byte_and_restores_it(tmp_path: Path) -> None:
    path = tmp_path / "snapshots" / "1.snapshot"
    path.parent.mkdir()
    path.write_bytes(bytes(100))
    with BitRot([tmp_path]):
        assert sum(byte != 0 for byte in path.read_bytes()) == 1
    assert path.read_bytes() == bytes(100)
