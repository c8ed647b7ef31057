"""State sync between real nodes after the first blocks have been pruned, including corrupt snapshots."""

import math
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.testing.devnet.virtual.world import World
from tests.support.bit_rot import BitRot
from tests.support.homes import NAMES, Homes
from tests.support.node_calls import get_gold, get_height, get_metrics, read_log, sign_transfer, wait_for_height
from tests.support.waiting import sleep_between_polls

FULL = "full0"
RETAIN = 8


@pytest.fixture(autouse=True)
def _prune_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the tests by pruning more often than every 32 heights."""
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", 0.05)


async def start_pruned(world: World, directory: Path, *names: str) -> Homes:
    """Start the named validators, or all, and wait until they have pruned their first blocks."""
    homes = Homes(directory, world, retain_heights=RETAIN)
    await homes.start(*names)
    await pay_bob(homes)
    await wait_until_pruned(homes, names or NAMES)
    return homes


@asynccontextmanager
async def corrupt_snapshots(homes: Homes, *names: str) -> AsyncIterator[None]:
    """Start `BitRot` from a script thread, so that its own thread runs in virtual time."""
    paths = [homes.get_home(name) for name in names]
    stack = ExitStack()
    await trio.to_thread.run_sync(lambda: stack.enter_context(BitRot(paths)))
    try:
        yield
    finally:
        await trio.to_thread.run_sync(stack.close)


async def pay_bob(homes: Homes) -> None:
    """Transfer 5 gold and wait for the balance, because the receipt can be pruned before a client reads it."""
    async with homes.client("val0") as client:
        await client.send(await sign_transfer(homes, "val0", 5))
    with trio.fail_after(60):
        while await get_gold(homes, "val0", "bob") != 1_000_005:
            await sleep_between_polls()


async def wait_until_pruned(homes: Homes, names: tuple[str, ...]) -> None:
    with trio.fail_after(60):
        for name in names:
            while (await get_status(homes, name))["oldest_height"] < RETAIN:
                await sleep_between_polls()


async def get_status(homes: Homes, name: str) -> dict[str, Any]:
    async with homes.client(name) as client:
        return dict(await client.call("seq_status", {}))


def read_snapshot_height(homes: Homes, name: str) -> int:
    """Return the height of the first snapshot that the node installed from peers."""
    return next(int(entry["height"]) for entry in read_log(homes, name) if entry["event"] == "snapshot_installed")


async def get_commitment(homes: Homes, name: str, height: int) -> str:
    async with homes.client(name) as client:
        return str((await client.call("seq_getBlock", {"height": height}))["commitment"]["digest"])


async def test_R2_new_full_node_installs_a_snapshot_and_requests_only_later_blocks(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    homes = await start_pruned(world, tmp_path)
    height = await get_height(homes, "val0")
    monkeypatch.setattr("sequencer.node.node.MAINTENANCE_SECONDS", math.inf)  # The compared block must not be pruned.

    await homes.start_full_node(FULL)

    await wait_for_height(homes, height, FULL)
    height = await get_height(homes, FULL) + 2
    await wait_for_height(homes, height, FULL, "val1")
    assert await get_gold(homes, FULL, "bob") == 1_000_005
    assert await get_commitment(homes, FULL, height) == await get_commitment(homes, "val1", height)
    status = await get_status(homes, FULL)
    assert (status["role"], status["alarm"], status["faulty_snapshot_peers"]) == ("full", None, {})
    requested = [await get_metrics(homes, name, "sequencer_follower_lowest_requested_height") for name in NAMES]
    assert min(lowest for samples in requested for lowest in samples) == read_snapshot_height(homes, FULL) + 1 > RETAIN


async def test_R1_R2_validator_votes_again_after_state_sync_and_another_restart(world: World, tmp_path: Path) -> None:
    homes = Homes(tmp_path, world, retain_heights=RETAIN)
    await homes.start()
    await wait_for_height(homes, 3)
    await homes.kill("val3")
    await pay_bob(homes)
    await wait_until_pruned(homes, NAMES[:3])

    await homes.start("val3")

    await wait_for_height(homes, await get_height(homes, "val0") + 3, "val3")
    assert await get_gold(homes, "val3", "bob") == 1_000_005
    await homes.kill("val0")  # Every quorum now needs val3.
    await wait_for_height(homes, await get_height(homes, "val1") + 3, "val1", "val3")
    await homes.kill("val3")
    await homes.start("val3")
    await wait_for_height(homes, await get_height(homes, "val1") + 3, "val1", "val3")
    assert (await get_status(homes, "val3"))["role"] == "validator"


async def test_R2_peer_with_a_corrupt_snapshot_is_reported_and_another_is_used(world: World, tmp_path: Path) -> None:
    homes = await start_pruned(world, tmp_path)
    async with corrupt_snapshots(homes, "val0"):
        # A full node tries val0 first, unless val0's offer is late or for an older snapshot.
        for name in (f"full{number}" for number in range(8)):
            await homes.start_full_node(name)
            await wait_for_height(homes, await get_height(homes, "val1") + 3, name)
            if faulty := list((await get_status(homes, name))["faulty_snapshot_peers"]):
                break
            await homes.kill(name)
    assert faulty == ["val0"]


async def test_R2_nothing_is_installed_if_all_snapshots_are_corrupt(world: World, tmp_path: Path) -> None:
    homes = await start_pruned(world, tmp_path)
    async with corrupt_snapshots(homes, *NAMES):
        await homes.start_full_node(FULL)

        with trio.fail_after(30):
            while len((status := await get_status(homes, FULL))["faulty_snapshot_peers"]) < len(NAMES):
                await sleep_between_polls()
    assert (status["height"], status["commitment"]) == (0, None)


def test_bit_rot_corrupts_one_byte_and_restores_it(tmp_path: Path) -> None:
    path = tmp_path / "snapshots" / "1.snapshot"
    path.parent.mkdir()
    path.write_bytes(bytes(100))
    with BitRot([tmp_path]):
        assert sum(byte != 0 for byte in path.read_bytes()) == 1
    assert path.read_bytes() == bytes(100)
