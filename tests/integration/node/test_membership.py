"""Validators that rotate their keys, lose their disks or fall behind while the committee changes."""

from __future__ import annotations

import shutil
from collections.abc import Collection
from pathlib import Path

import pytest
import trio

from sequencer.api.keys import write_key
from sequencer.cli.main import main
from sequencer.node.genesis.network import make_validator_keys
from sequencer.node.home.config import NodeConfig
from sequencer.node.home.config_file import override
from sequencer.node.home.home import Home, HomeError, NodeKeys, compute_peer_ids, read_home, write_home
from sequencer.node.home.key_sets import KEY_SET_FILES
from sequencer.node.home.registration import make_home_registration, rotate_keys
from sequencer.protocol.items.outcome import Status
from tests.support.node_cluster import NodeCluster
from tests.support.terminal import Terminal
from tests.support.waiting import wait_until

EPOCH_MS = 500
MAX_SECONDS = 90


async def register(cluster: NodeCluster, home: Home) -> None:
    account = cluster.stake_accounts[home.config.name]
    async with cluster.nodes["val0"].client as client:
        receipt = await client.set_keys(account, make_home_registration(home, account.address))
    assert receipt.status is Status.COMMIT


async def wait_until_serving(cluster: NodeCluster, observer: str, homes: Collection[Home]) -> None:
    """Wait until the observer's committee lists the newest keys of all `homes`."""
    keys = {f"0x{home.keys.key_sets[-1].public_key.hex()}" for home in homes}
    with trio.fail_after(MAX_SECONDS):
        async with cluster.nodes[observer].client as client:
            while True:
                if keys <= {each["public_key"] for each in (await client.call("seq_validators", {}))["validators"]}:
                    return


async def replace_home(cluster: NodeCluster, name: str) -> Home:
    """Destroy a validator's home, and start and register a new one."""
    await cluster.kill(name)
    config = cluster.nodes[name].home.config
    shutil.rmtree(cluster.get_home(name))
    write_home(cluster.get_home(name), config, make_validator_keys(b"new", name), cluster.genesis)
    await cluster.start(name)
    await register(cluster, cluster.nodes[name].home)
    return cluster.nodes[name].home


async def assert_needed_for_a_quorum(cluster: NodeCluster, stopped: str, *others: str) -> None:
    """With one of four validators stopped, a transfer becomes final only if all others sign."""
    await cluster.kill(stopped)
    assert (await cluster.transfer(others[0], 1)).status is Status.COMMIT
    for name in others:
        async with cluster.nodes[name].client as client:
            assert not await client.call("seq_getEvidence", {})


@pytest.mark.slow
async def test_K2_validators_sign_with_keys_that_were_rotated_at_run_time_or_created_after_a_lost_disk(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, epoch_ms=EPOCH_MS)
    await cluster.start()
    rotated = rotate_keys(cluster.nodes["val1"].home)
    await wait_until(lambda: any(entry["event"] == "keys_added" for entry in cluster.read_log("val1")))
    await register(cluster, rotated)
    replaced = await replace_home(cluster, "val2")
    await wait_until_serving(cluster, "val2", [rotated, replaced])
    await assert_needed_for_a_quorum(cluster, "val3", "val0", "val1", "val2")
    assert not any(entry.get("peer") == "val1" for entry in cluster.read_log("val0") if entry["level"] == "warning")
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_E6_stale_validator_and_a_full_node_with_only_a_seed_catch_up_through_open_hosts(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, epoch_ms=EPOCH_MS)
    await cluster.start()
    await cluster.wait_for_height(2, "val3")
    await cluster.kill("val3")
    stale = tmp_path / "stale"
    shutil.copytree(cluster.get_home("val3"), stale / "val3")
    moved = await replace_home(cluster, "val3")
    await wait_until_serving(cluster, "val0", [moved])
    await wait_until(lambda: "val3" not in {peer.name for peer in cluster.hub.get("val0").peers.values()}, MAX_SECONDS)

    assert moved.config.p2p.advertise is not None
    seeds = {compute_peer_ids(moved.keys)["open"]: moved.config.p2p.advertise}
    config = override(NodeConfig("full"), {"p2p.seeds": seeds})
    write_home(cluster.get_home("full"), config, NodeKeys((), None, None, bytes(32)), cluster.genesis)
    await cluster.start("full")
    await wait_until_serving(cluster, "full", [moved])

    await cluster.kill("val3", "full")
    shutil.rmtree(cluster.get_home("val3"))
    (stale / "val3").rename(cluster.get_home("val3"))
    await cluster.start("val3")
    await wait_until_serving(cluster, "val3", [moved])
    nursery.cancel_scope.cancel()


async def get_problems(cluster: NodeCluster, name: str) -> dict[str, str]:
    async with cluster.nodes[name].client as client:
        return dict((await client.get_status()).problems)


async def wait_for_problem(cluster: NodeCluster, name: str, problem: str, is_present: bool = True) -> None:
    with trio.fail_after(MAX_SECONDS):
        while True:
            if (problem in await get_problems(cluster, name)) == is_present:
                return


def has_logged(cluster: NodeCluster, name: str, problem: str) -> bool:
    return any(entry["level"] == "warning" and problem in entry.get("problems", ()) for entry in cluster.read_log(name))


@pytest.mark.slow
async def test_K2_validator_reports_a_key_that_was_registered_from_a_copy_and_signs_once_it_arrives(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0", "val1"), epoch_ms=EPOCH_MS)
    shutil.copytree(cluster.get_home("val1"), tmp_path / "copy")
    await cluster.start()
    copy = rotate_keys(read_home(tmp_path / "copy"))
    await register(cluster, copy)
    await wait_until_serving(cluster, "val0", [copy])  # The chain of two halts here.
    await wait_for_problem(cluster, "val1", "missing_key")
    await wait_until(lambda: has_logged(cluster, "val1", "missing_key"), MAX_SECONDS)
    assert "missing_key" not in await get_problems(cluster, "val0")

    (tmp_path / "copy" / "keys" / "1").rename(cluster.get_home("val1") / "keys" / "1")
    await cluster.wait_for_height(await cluster.get_height("val0") + 3, seconds=MAX_SECONDS)
    assert (await cluster.transfer("val1", 1)).status is Status.COMMIT
    assert "missing_key" not in await get_problems(cluster, "val1")
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_D1_validator_that_gets_its_key_back_within_an_epoch_continues_its_vote_log_and_its_lane(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster, keys, hidden = NodeCluster(tmp_path, nursery), tmp_path / "val3" / "keys", tmp_path / "hidden"
    await cluster.start()
    assert (await cluster.transfer("val3", 1)).status is Status.COMMIT
    await cluster.kill("val3")
    rotate_keys(cluster.nodes["val3"].home)
    hidden.mkdir()
    for name in KEY_SET_FILES:
        (keys / name).rename(hidden / name)
    await cluster.start("val3")
    await wait_for_problem(cluster, "val3", "missing_key")
    await cluster.wait_for_height(await cluster.get_height("val0") + 5, "val3", seconds=MAX_SECONDS)

    hidden.rename(keys / "2")
    await wait_for_problem(cluster, "val3", "missing_key", is_present=False)
    await assert_needed_for_a_quorum(cluster, "val2", "val3", "val0", "val1")
    nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.guide("staking", "Jailing")
async def test_K5_jailed_validator_says_so_and_serves_again_after_unjail(
    nursery: trio.Nursery, tmp_path: Path, terminal: Terminal
) -> None:
    names = ("val0", "val1", "val2", "val3", "val4")
    cluster = NodeCluster(tmp_path / "net", nursery, names, epoch_ms=2 * EPOCH_MS, parameters={"jail_min_views": 8})
    await cluster.start(*names[:4])
    owner = cluster.stake_accounts["val4"]
    async with cluster.nodes["val0"].client as client:
        with trio.fail_after(3 * MAX_SECONDS):
            while not (await client.get_stakes(owner.address)).stakes[0].is_jailed:
                await cluster.wait_for_height(await cluster.get_height("val0") + 1, "val0", seconds=MAX_SECONDS)
        await cluster.start("val4")
        await wait_for_problem(cluster, "val4", "jailed")
        write_key(tmp_path / "val4-stake.pem", cluster.stake_seeds["val4"])
        options = f"--rpc {client.endpoint.url}"
        await trio.to_thread.run_sync(terminal.run, "unjail", options, {"net/accounts/val0": "val4"})
    await wait_for_problem(cluster, "val4", "jailed", is_present=False)
    await wait_until_serving(cluster, "val0", [cluster.nodes["val4"].home])
    nursery.cancel_scope.cancel()


def test_D1_keys_are_not_rotated_in_a_home_without_its_vote_log(tmp_path: Path) -> None:
    assert main(["init", "--home", str(tmp_path), "--validators", "a=127.0.0.1:21000"]) == 0
    rotated = rotate_keys(read_home(tmp_path / "a"))
    assert read_home(tmp_path / "a").keys == rotated.keys
    shutil.rmtree(tmp_path / "a" / "votes")
    with pytest.raises(HomeError) as caught:
        rotate_keys(rotated)
    assert caught.value.reason == "no_vote_log"
    assert len(read_home(tmp_path / "a").keys.key_sets) == 2
