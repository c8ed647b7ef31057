"""Running nodes follow a plan through an upgrade, also if they are late, alone, mistaken or killed (U1-U4)."""

import json
import os
import shutil
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
import trio

from sequencer.api import methods
from sequencer.api.errors import ErrorCode
from sequencer.api.keys import read_key
from sequencer.api.mnemonic import derive_key
from sequencer.api.transactions import RawTransaction
from sequencer.node.extensions.upgrades.preparation import prepare_start
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.node.home.home import change_setting, read_home
from sequencer.node.home.upgrades import get_upgrade_directory
from sequencer.node.store.node_store import JOURNAL_FILE
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.sdk import Account
from sequencer.sdk.bridge import Bridge, L1Client
from sequencer.sdk.errors import ResponseError
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.devnet.virtual.world import World
from tests.support.geth import needs_geth
from tests.support.homes import NAMES, Homes, find_validator_address
from tests.support.node_calls import (
    get_commitments,
    get_gold,
    get_height,
    read_log,
    read_votes,
    send_transfer,
    sign_transfer,
    wait_for_height,
)
from tests.support.tools import TOOL_PATH, needs_foundry
from tests.support.upgrades import WAIT_SECONDS, Operators, commit_transfer

ETHER = 10**9
"""In gwei."""
Capture = pytest.CaptureFixture[str]


async def plan_next_release(operators: Operators, last_epoch: int) -> Path:
    """Return a plan of a later release, with a parameter and a field that this one does not know."""
    plan = await operators.plan(last_epoch)
    text = plan.read_text().replace(f"version = {PROTOCOL_VERSION}", f"version = {PROTOCOL_VERSION + 1}")
    plan.write_text(text + "new_field = 1\n[parameters]\nnew_limit = 7\n")
    return plan


async def test_U1_every_role_upgrades_twice_in_place_and_keeps_its_settings_and_blocks(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:2], rollups="alpha:executors=1", epoch_ms=500)
    operators = Operators(homes, capsys)
    names = (*homes.names, "alpha-0", "archive")
    await homes.start(*names[:-1])
    await homes.start_full_node("archive", {"storage.archive": True})
    settings = {name: (tmp_path / name / "config.toml").read_text() for name in names}
    await commit_transfer(homes, 5)
    height = await get_height(homes, "val0")
    commitments = await get_commitments(homes, "val0", height)

    for idle_ms in (50, 40):
        await operators.upgrade_all(names, "--param", f"idle_ms={idle_ms}")
        assert homes.genesis.parameters.idle_ms == idle_ms
        await commit_transfer(homes, 1)

    assert await get_gold(homes, "alpha-0", "bob") == USER_BALANCE + 7
    await wait_for_height(homes, await get_height(homes, "val0"), *names)
    for name in names:
        assert (tmp_path / name / "config.toml").read_text() == settings[name]
        assert await get_commitments(homes, name, height) == commitments
    assert (await operators.upgrade("val0", "--plan", tmp_path / "val0" / "upgrade.toml"))["status"] == "applied"
    assert (await operators.upgrade("val0", "--cancel", code=2))["error"] == "already_upgraded"
    await homes.kill(*names)
    assert (await operators.upgrade("val0", "--undo", code=2))["error"] == "chain_continued"


async def test_U1_node_that_waits_for_a_release_serves_reads_and_resumes_when_the_plan_is_cancelled(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:1], epoch_ms=500)
    operators = Operators(homes, capsys)
    plan = await plan_next_release(operators, 0)
    scheduled = await operators.upgrade("val0", "--plan", plan)
    export = tmp_path / "val0" / "upgrade" / "export"
    for _ in range(2):
        await homes.start()
        description = await operators.wait_for_problem("last_epoch_ended", "val0")
        assert export.exists()
        assert f"protocol version {PROTOCOL_VERSION + 1}" in description
        await homes.kill()
    await homes.start()
    assert await get_gold(homes, "val0", "bob") == USER_BALANCE
    async with homes.client("val0") as client:
        upgrade = (await client.get_status()).upgrade
        with pytest.raises(ResponseError) as refusal:
            await client.endpoint.request(methods.SEND_TRANSACTION, methods.SendParams(RawTransaction(b"any item")))
    assert refusal.value.code == ErrorCode.UNAVAILABLE
    assert upgrade is not None
    assert upgrade.plan_id == scheduled["plan_id"]

    (tmp_path / "val0" / "upgrade.toml").write_text("last_epoch = ")
    assert "plan-upgrade" in await operators.wait_for_problem("upgrade_blocked", "val0")
    assert export.exists()
    await operators.upgrade("val0", "--cancel")
    await operators.wait_for_status("val0", lambda status: status.epoch > 2)
    assert not export.exists()

    assert "later last epoch" in (await operators.upgrade("val0", "--plan", plan, code=2))["message"]
    shutil.copy(plan, tmp_path / "val0" / "upgrade.toml")
    assert "later last epoch" in await operators.wait_for_problem("upgrade_blocked", "val0")
    assert (await send_transfer(homes, "val0", 1)).status is Status.COMMIT


async def test_U1_validator_that_gets_the_plan_after_the_halt_follows_with_the_transaction_that_it_accepted(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:2], epoch_ms=500)
    operators = Operators(homes, capsys)
    plan = await operators.plan(0)
    next_release = await plan_next_release(operators, 0)
    await operators.schedule(plan, "val0")
    await homes.start()
    await operators.wait_for_status("val1", lambda status: status.epoch == 1)
    transfer = await sign_transfer(homes, "val1", 3)
    await operators.wait_for_upgrade("val0")
    async with homes.client("val1") as client:
        await client.send(transfer)

    # The upgrade forgets unordered batches, so the transaction must be in the journal.
    await operators.schedule(next_release, "val1")
    await operators.wait_for_problem("last_epoch_ended", "val1")
    assert transfer.item_bytes in (tmp_path / "val1" / JOURNAL_FILE).read_bytes()
    await operators.schedule(plan, "val1")
    await operators.wait_for_upgrade("val1")
    async with homes.client("val0") as client:
        assert (await client.wait_for_final(transfer.id, 90)).status is Status.COMMIT


async def test_U4_nodes_that_were_offline_reach_the_halt_over_libp2p_from_peers_that_have_upgraded(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, rollups="alpha:executors=1", epoch_ms=500)
    operators = Operators(homes, capsys)
    late = ("val3", "alpha-0")
    await operators.schedule(await operators.plan(1), *NAMES, "alpha-0")
    await homes.start(*NAMES[:3])
    await operators.wait_for_upgrade(*NAMES[:3])
    await wait_for_height(homes, homes.genesis.header.height + 3, *NAMES[:3])

    await homes.start(*late)
    await operators.wait_for_upgrade(*late)
    await operators.wait_for_status("val3", lambda status: not status.problems)
    await homes.kill("val2")  # The quorum now needs the late validator.
    await commit_transfer(homes, 1)
    assert not [entry for name in (*NAMES, *late) for entry in read_log(homes, name) if entry["event"] == "peer_banned"]


async def test_U4_executor_that_is_behind_upgrades_with_the_export_of_another_node(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:1], rollups="alpha:executors=1", epoch_ms=500)
    operators = Operators(homes, capsys)
    await homes.start("val0", "alpha-0")
    await commit_transfer(homes, 5)
    await wait_for_height(homes, await get_height(homes, "val0") + 30, "alpha-0")
    await homes.kill("alpha-0")
    await operators.upgrade_all(("val0",))

    export = get_upgrade_directory(tmp_path / "val0", homes.genesis) / "export"
    for _ in range(2):
        result = await operators.upgrade("alpha-0", "--plan", tmp_path / "val0" / "upgrade.toml", "--export", export)
        assert result["genesis_hash"] == "0x" + homes.genesis.hash.hex()
    await homes.start("alpha-0")
    await wait_for_height(homes, await get_height(homes, "val0") + 3, "alpha-0")
    await commit_transfer(homes, 1)
    assert await get_gold(homes, "alpha-0", "bob") == USER_BALANCE + 6

    await homes.kill("alpha-0")
    for directory in ("state", "snapshots"):
        shutil.rmtree(tmp_path / "alpha-0" / directory)
    await homes.start("alpha-0")
    assert await get_gold(homes, "alpha-0", "bob") == USER_BALANCE + 6


async def test_U4_executor_and_archive_that_missed_a_transfer_and_two_upgrades_follow_with_their_exports(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:1], rollups="alpha:executors=3", epoch_ms=500)
    operators = Operators(homes, capsys)
    names = ("val0", "alpha-0", "alpha-1")
    late = ("alpha-2", "archive")
    await homes.start(*names, "alpha-2")
    await homes.start_full_node("archive", {"storage.archive": True})
    await wait_for_height(homes, 20, *late)
    await homes.kill(*late)
    await commit_transfer(homes, 5)
    for _ in range(2):
        await operators.upgrade_all(names)
        files = get_upgrade_directory(tmp_path / "val0", homes.genesis)
        options = ("--plan", files / "upgrade.toml", "--export", files / "export")
        await operators.upgrade("alpha-2", *options)
        assert "--force" in (await operators.upgrade("archive", *options, code=2))["message"]
        await operators.upgrade("archive", *options, "--force")

    peers = [homes.get_url(name) for name in names[1:]]
    change_setting(tmp_path / "alpha-2", "executor.peers", json.dumps(peers))
    await homes.start(*late)
    await wait_for_height(homes, await get_height(homes, "val0") + 3, *late)
    assert await get_gold(homes, "alpha-2", "bob") == USER_BALANCE + 5


async def test_U4_validator_with_a_mistaken_plan_takes_the_right_one_and_never_returns(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:2], epoch_ms=500)
    operators = Operators(homes, capsys)
    right = await operators.plan(0, "--param", "idle_ms=50")
    mistaken = await operators.plan(0, "--param", "idle_ms=500")
    await operators.schedule(right, "val0")
    await operators.schedule(mistaken, "val1")
    await homes.start()
    await operators.wait_for_upgrade("val1", "val0")

    assert "stop that process" in (await operators.upgrade("val1", "--plan", right, code=2))["message"]
    await homes.kill("val1")
    await operators.schedule(right, "val1")
    assert (await operators.upgrade("val1", "--plan", mistaken, code=2))["error"] == "genesis_left"
    await homes.start("val1")
    assert (await send_transfer(homes, "val1", 1)).status is Status.COMMIT


async def test_U4_validator_that_upgraded_alone_returns_to_its_network_with_its_votes(
    tmp_path: Path, world: World, capsys: Capture
) -> None:
    homes = Homes(tmp_path, world, NAMES[:2], epoch_ms=500)
    operators = Operators(homes, capsys)
    for _ in range(2):
        genesis = homes.genesis
        await operators.schedule(await operators.plan(operators.find_next_epoch(*homes.names)), "val1")
        await homes.start()
        await operators.wait_for_upgrade("val1")
        await homes.kill("val1")
        assert (await operators.upgrade("val1", "--undo"))["genesis_hash"] == "0x" + genesis.hash.hex()
        assert homes.genesis.first_epoch - 1 in {vote.epoch for vote in read_votes(homes, "val1")}
        homes.genesis = genesis
        await homes.start("val1")
        assert (await send_transfer(homes, "val1", 1)).status is Status.COMMIT
        await operators.upgrade_all(homes.names)
        await homes.kill()


class Killed(BaseException):
    """Stands for the end of the process."""


async def test_U4_switch_that_is_killed_before_any_rename_completes_at_the_next_start(
    tmp_path: Path, world: World, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    homes = Homes(tmp_path, world, NAMES[:1], epoch_ms=500)
    operators = Operators(homes, capsys)
    home = tmp_path / "val0"
    await operators.schedule(await plan_next_release(operators, 1), "val0")
    await homes.start()
    await operators.wait_for_problem("last_epoch_ended", "val0")
    height = await get_height(homes, "val0")
    commitments = await get_commitments(homes, "val0", height)
    await homes.kill()
    await operators.schedule(await operators.plan(1), "val0")
    home.rename(tmp_path / "halted")
    rename = os.replace
    renames_left = 0

    def rename_or_die(source: Path, target: Path) -> None:
        nonlocal renames_left
        renames_left -= 1
        if renames_left < 0:
            raise Killed
        rename(source, target)

    for renames in count():
        renames_left = renames
        shutil.copytree(tmp_path / "halted", home)
        with monkeypatch.context() as patch, suppress(Killed):
            patch.setattr(os, "replace", rename_or_die)
            prepare_start(read_home(home))
            break
        await homes.start()
        status = await operators.wait_for_status("val0", lambda status: status.height > height)
        assert status.genesis_hash != homes.genesis.hash
        assert await get_commitments(homes, "val0", height) == commitments
        await homes.kill()
        shutil.rmtree(home)
    assert renames > 8


@pytest.mark.release
@needs_foundry
@needs_geth
@pytest.mark.timeout(400)
async def test_A57_ether_that_attested_rollups_received_before_an_upgrade_is_withdrawn_after_it(
    tmp_path: Path,
    nursery: trio.Nursery,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    l1_anvil: Anvil,
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("PATH", TOOL_PATH)
    net = tmp_path / "net"
    homes = Homes(tmp_path / "unused", nursery, ("a",))
    operators = Operators(homes, capsys)
    executors = {"on-geth": "on-geth-0", "on-evm": "on-evm-0"}
    names = ("a", *executors.values())
    payer_key = derive_key(5)
    owner_key = b"\x57" * 32
    owner = get_address(owner_key)
    l1 = ("--l1", l1_anvil.url)
    paying = (*l1, "--l1-key", "0x" + payer_key.hex())
    validators = ("--validators", f"a={find_validator_address()}")
    rollups = "escrow:evm,on-geth:geth:executors=1,on-evm:evm:executors=1"
    options = ("--rollups", rollups, "--param", "epoch_ms=2000", "--recovery-address", "0x" + owner.hex())
    await operators.run("init", "--home", net, *validators, *options, *paying)

    payer = Account(read_key(net / "accounts" / "faucet.pem"))
    change_setting(net / "a", "l1.poll_seconds", "0.2")
    await homes.start_in(net, *names)
    for rollup, executor in executors.items():
        async with homes.client(executor) as client, L1Client(l1_anvil.url) as endpoint:
            await (await Bridge.connect(client, endpoint)).deposit(payer_key, rollup, owner, 5 * ETHER, payer=payer)
    await operators.upgrade_all(names)
    await homes.kill(*names)

    # Nobody has relayed so far, so the relayer starts with the checkpoints of the previous genesis.
    (net / "a" / "relayer.key").write_text(derive_key(6).hex())
    for setting, value in (("relayer_key_file", "relayer.key"), ("turn_seconds", "0"), ("poll_seconds", "0.2")):
        change_setting(net / "a", f"l1.{setting}", value)
    await homes.start_in(net, *names)
    await wait_for_height(homes, await get_height(homes, "a") + 3, *names)
    for rollup, executor in executors.items():
        async with homes.client(executor) as client, L1Client(l1_anvil.url) as endpoint:
            bridge = await Bridge.connect(client, endpoint)
            height = await bridge.start_withdrawal(owner_key, rollup, owner, 3 * ETHER, payer=payer)
            await bridge.wait_until_anchored(height, WAIT_SECONDS)
            assert await bridge.collect(payer_key, owner) == 3 * ETHER
            assert round((await client.get_bridge_status()).backings[rollup] / ETHER, 2) == 2
    await homes.kill(*names)
