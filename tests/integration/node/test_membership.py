"""Validators that rotate their keys, lose their disks or fall behind while the committee changes."""

import shutil
from collections.abc import Collection
from pathlib import Path

import pytest
import trio

from p2p.libp2p_network import Libp2pNetwork
from p2p.network import RemotePeer
from sequencer.api.keys import write_key
from sequencer.cli.main import main
from sequencer.node.genesis.network import make_validator_keys
from sequencer.node.home.config import NodeConfig
from sequencer.node.home.config_file import override
from sequencer.node.home.home import (
    Home,
    HomeError,
    NodeKeys,
    get_peer_address,
    read_home,
    write_home,
)
from sequencer.node.home.key_sets import KEY_SET_FILES
from sequencer.node.home.registration import make_home_registration, rotate_keys
from sequencer.protocol.items.outcome import Status
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import get_height, read_log, send_transfer, wait_for_height
from tests.support.terminal import Terminal
from tests.support.waiting import sleep_between_polls, wait_until

EPOCH_MS = 500
MAX_SECONDS = 90


async def register(homes: Homes, home: Home) -> None:
    account = homes.stake_accounts[home.config.name]
    async with homes.client("val0") as client:
        receipt = await client.set_keys(account, make_home_registration(home, account.address))
    assert receipt.status is Status.COMMIT


async def wait_until_serving(homes: Homes, observer: str, members: Collection[Home]) -> None:
    """Wait until the observer's committee lists the newest keys of all `members`."""
    keys = {f"0x{home.keys.key_sets[-1].public_key.hex()}" for home in members}
    with trio.fail_after(MAX_SECONDS):
        async with homes.client(observer) as client:
            while True:
                if keys <= {each["public_key"] for each in (await client.call("seq_validators", {}))["validators"]}:
                    return
                await sleep_between_polls()


async def replace_home(homes: Homes, name: str) -> Home:
    """Destroy a validator's home, and start and register a new one."""
    await homes.kill(name)
    config = homes.loaded[name].config
    shutil.rmtree(homes.get_home(name))
    write_home(homes.get_home(name), config, make_validator_keys(b"new", name), homes.genesis)
    await homes.start(name)
    await register(homes, homes.loaded[name])
    return homes.loaded[name]


async def assert_needed_for_a_quorum(homes: Homes, stopped: str, *others: str) -> None:
    """With one of four validators stopped, a transfer becomes final only if all others sign."""
    await homes.kill(stopped)
    assert (await send_transfer(homes, others[0], 1)).status is Status.COMMIT
    for name in others:
        async with homes.client(name) as client:
            assert not await client.call("seq_getEvidence", {})


async def test_K2_validators_sign_with_keys_that_were_rotated_at_run_time_or_created_after_a_lost_disk(
    world: World, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, world, epoch_ms=EPOCH_MS)
    await homes.start()
    rotated = rotate_keys(homes.loaded["val1"])
    await wait_until(lambda: any(entry["event"] == "keys_added" for entry in read_log(homes, "val1")))
    await register(homes, rotated)
    replaced = await replace_home(homes, "val2")
    await wait_until_serving(homes, "val2", [rotated, replaced])
    await assert_needed_for_a_quorum(homes, "val3", "val0", "val1", "val2")
    assert not any(entry.get("peer") == "val1" for entry in read_log(homes, "val0") if entry["level"] == "warning")


async def test_E6_stale_validator_and_a_full_node_with_only_a_seed_catch_up_through_open_hosts(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer_names: dict[str, set[str]] = {}
    set_peers = Libp2pNetwork.set_peers

    def record_peers(network: Libp2pNetwork, peers: tuple[RemotePeer, ...]) -> None:
        peer_names[network._config.name] = {peer.name for peer in peers}
        set_peers(network, peers)

    monkeypatch.setattr(Libp2pNetwork, "set_peers", record_peers)
    homes = Homes(tmp_path, world, epoch_ms=EPOCH_MS)
    await homes.start()
    await wait_for_height(homes, 2, "val3")
    await homes.kill("val3")
    stale = tmp_path / "stale"
    shutil.copytree(homes.get_home("val3"), stale / "val3")
    moved = await replace_home(homes, "val3")
    await wait_until_serving(homes, "val0", [moved])
    await wait_until(lambda: "val3" not in peer_names["val0"], MAX_SECONDS)

    config = override(NodeConfig("full"), {"p2p.peers": (get_peer_address(moved),)})
    write_home(homes.get_home("full"), config, NodeKeys((), None, None, bytes(32)), homes.genesis)
    await homes.start("full")
    await wait_until_serving(homes, "full", [moved])

    await homes.kill("val3", "full")
    shutil.rmtree(homes.get_home("val3"))
    (stale / "val3").rename(homes.get_home("val3"))
    await homes.start("val3")
    await wait_until_serving(homes, "val3", [moved])


async def get_problems(homes: Homes, name: str) -> dict[str, str]:
    async with homes.client(name) as client:
        return dict((await client.get_status()).problems)


async def wait_for_problem(homes: Homes, name: str, problem: str, is_present: bool = True) -> None:
    with trio.fail_after(MAX_SECONDS):
        while True:
            if (problem in await get_problems(homes, name)) == is_present:
                return
            await sleep_between_polls()


def has_logged(homes: Homes, name: str, problem: str) -> bool:
    return any(entry["level"] == "warning" and problem in entry.get("problems", ()) for entry in read_log(homes, name))


async def test_K2_validator_reports_a_key_that_was_registered_from_a_copy_and_signs_once_it_arrives(
    world: World, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, world, ("val0", "val1"), epoch_ms=EPOCH_MS)
    shutil.copytree(homes.get_home("val1"), tmp_path / "copy")
    await homes.start()
    copy = rotate_keys(read_home(tmp_path / "copy"))
    await register(homes, copy)
    await wait_until_serving(homes, "val0", [copy])  # The chain of two halts here.
    await wait_for_problem(homes, "val1", "missing_key")
    await wait_until(lambda: has_logged(homes, "val1", "missing_key"), MAX_SECONDS)
    assert "missing_key" not in await get_problems(homes, "val0")

    (tmp_path / "copy" / "keys" / "1").rename(homes.get_home("val1") / "keys" / "1")
    await wait_for_height(homes, await get_height(homes, "val0") + 3, seconds=MAX_SECONDS)
    assert (await send_transfer(homes, "val1", 1)).status is Status.COMMIT
    assert "missing_key" not in await get_problems(homes, "val1")


async def test_D1_validator_that_gets_its_key_back_within_an_epoch_continues_its_vote_log_and_its_lane(
    world: World, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, world)
    keys = tmp_path / "val3" / "keys"
    hidden = tmp_path / "hidden"
    await homes.start()
    assert (await send_transfer(homes, "val3", 1)).status is Status.COMMIT
    await homes.kill("val3")
    rotate_keys(homes.loaded["val3"])
    hidden.mkdir()
    for name in KEY_SET_FILES:
        (keys / name).rename(hidden / name)
    await homes.start("val3")
    await wait_for_problem(homes, "val3", "missing_key")
    await wait_for_height(homes, await get_height(homes, "val0") + 5, "val3", seconds=MAX_SECONDS)

    hidden.rename(keys / "2")
    await wait_for_problem(homes, "val3", "missing_key", is_present=False)
    await assert_needed_for_a_quorum(homes, "val2", "val3", "val0", "val1")


@pytest.mark.release
@pytest.mark.guide("staking", "Jailing")
async def test_K5_jailed_validator_says_so_and_serves_again_after_unjail(
    nursery: trio.Nursery, tmp_path: Path, terminal: Terminal
) -> None:
    names = ("val0", "val1", "val2", "val3", "val4")
    homes = Homes(tmp_path / "net", nursery, names, epoch_ms=2 * EPOCH_MS, parameters={"jail_min_views": 8})
    await homes.start(*names[:4])
    owner = homes.stake_accounts["val4"]
    async with homes.client("val0") as client:
        with trio.fail_after(3 * MAX_SECONDS):
            while not (await client.get_stakes(owner.address)).stakes[0].is_jailed:
                await wait_for_height(homes, await get_height(homes, "val0") + 1, "val0", seconds=MAX_SECONDS)
        await homes.start("val4")
        await wait_for_problem(homes, "val4", "jailed")
        write_key(tmp_path / "val4-stake.pem", homes.stake_seeds["val4"])
        options = f"--rpc {client.endpoint.url}"
        await trio.to_thread.run_sync(terminal.run, "unjail", options, {"net/accounts/val0": "val4"})
    await wait_for_problem(homes, "val4", "jailed", is_present=False)
    await wait_until_serving(homes, "val0", [homes.loaded["val4"]])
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
