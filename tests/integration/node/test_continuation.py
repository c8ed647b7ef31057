"""Real nodes stop or lose their quorum, and their operators continue the network with the commands (U1-U5)."""

from __future__ import annotations

import threading
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.api import methods
from sequencer.api.errors import ErrorCode
from sequencer.api.mnemonic import derive_key
from sequencer.api.transactions import RawTransaction
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import change_setting
from sequencer.node.store.disk import Disk
from sequencer.node.store.epoch_changes import EpochChangeStore
from sequencer.node.store.export_file import open_export_file, write_export_file
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.inbox import WEI_PER_GWEI
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import BundleBuilder, Client, operation, sign_bundle
from sequencer.sdk.bridge import Bridge, L1Client
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing.devnet.l1.anvil import Anvil
from tests.support.cli import JsonCli
from tests.support.geth import needs_geth
from tests.support.node_cluster import NAMES, NodeCluster
from tests.support.terminal import Terminal
from tests.support.tools import TOOL_PATH, needs_foundry
from tests.support.waiting import wait_until


class Commands:
    """Runs commands in a thread, so that the nodes keep running."""

    def __init__(self, capture: pytest.CaptureFixture[str]) -> None:
        self._cli = JsonCli(capture)

    async def __call__(self, *arguments: object, code: int = 0) -> Any:
        return await trio.to_thread.run_sync(partial(self._cli, *arguments, code=code))


async def start_continuation(cluster: NodeCluster, directory: Path, *names: str) -> None:
    cluster.move(directory, names[0])
    for name in names:
        change_setting(directory / name, "rpc.listen", "127.0.0.1:0")
    await cluster.start(*names)


async def commit_transfer(cluster: NodeCluster, amount: int) -> None:
    """Repeat a transfer until it commits, because an executor on a busy machine can miss the deadline."""
    while (await cluster.transfer("val0", amount)).status is not Status.COMMIT:
        await cluster.wait_for_height(await cluster.get_height("val0") + 5, "alpha-0")


async def wait_for_stop(cluster: NodeCluster, *names: str) -> None:
    with trio.fail_after(120):
        for name in names:
            async with cluster.nodes[name].client as client:
                while "last_epoch_ended" not in (await client.get_status()).problems:
                    await trio.lowlevel.checkpoint()


@pytest.mark.guide("upgrades", "init --home a ")
async def test_U2_network_that_lost_its_quorum_continues_with_keys_that_each_operator_generated(
    tmp_path: Path, nursery: trio.Nursery, capsys: pytest.CaptureFixture[str], terminal: Terminal
) -> None:
    old, new, net, cli = tmp_path / "old", tmp_path / "new", tmp_path / "net", Commands(capsys)
    cluster = NodeCluster(old, nursery)
    await cluster.start()
    first = await cluster.transfer("val0", 2)
    await cluster.transfer("val0", 3)
    gold = [await cluster.get_gold("val0", name) for name in ("alice", "bob")]
    export = ("node", "export", "--home", old / "val0", "--output")
    await cli(*export, tmp_path / "export", code=2)  # The node is running.
    await cluster.kill()
    height = (await cli(*export, tmp_path / "export"))["height"]
    await cli(*export, tmp_path / "stale", "--height", first.certified_height)
    source = ("--export", tmp_path / "export", "--predecessor")

    names = ("val0", "eve")
    for port, name, owner in zip((21_000, 21_010), names, NAMES, strict=False):
        account = "0x" + cluster.stake_accounts[owner].address.hex()
        await cli("init", "--home", new / name, "--keys", f"{name}=127.0.0.1:{port}", "--stake-account", account)
    members = [each for name in names for each in ("--member", new / name / "member.json")]
    assembled = await cli("init", "--home", net, *members, *source, old / "val0" / "genesis.bin")
    assert assembled["continues"].endswith(f" at {height}")
    assert sorted(path.name for path in net.iterdir()) == ["genesis.bin", "members.json", "peers.txt"]

    data = bytearray(open_export_file(tmp_path / "export")[0])
    data[data.rindex(gold[1].to_bytes(4)) + 3] ^= 1
    write_export_file(tmp_path / "forged", bytes(data), ())
    join = ("init", "--home", new / "val0", "--genesis", net / "genesis.bin")
    for name in ("forged", "stale"):
        await cli(*join, "--export", tmp_path / name, "--predecessor", old / "val0", code=1)
    await cli(*join, code=2)
    paths = {"--home a": "--home new/val0", "new/genesis": "net/genesis", "a.export": "export", "old/a": "old/val0"}
    terminal.run("init", replace=paths)
    await cli("init", "--home", new / "eve", "--genesis", net / "genesis.bin", *source, old / "val0" / "genesis.bin")
    await cli("init", "--home", new / "full", "--full-node", "--genesis", net / "genesis.bin")

    archive = ("init", "--home", new / "archive", "--full-node", "--archive", "--genesis", net / "genesis.bin")
    assert "--export" in (await cli(*archive, code=2))["message"]
    await cli(*archive, "--name", "archive", *source, old / "val0")

    await start_continuation(cluster, new, *names, "full", "archive")
    assert [await cluster.get_gold("eve", name) for name in ("alice", "bob")] == gold
    await cluster.transfer("eve", 2)
    await cluster.kill("val0", "archive")
    await cluster.start("val0", "archive")
    await cluster.wait_for_height((await cluster.transfer("eve", 1)).height, "full", "val0", "archive")
    assert await cluster.get_gold("full", "bob") == await cluster.get_gold("val0", "bob") == gold[1] + 3


async def test_U1_end_of_the_last_epoch_is_reported_only_once_an_export_would_have_it(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_saving, may_save, save = threading.Event(), threading.Event(), EpochChangeStore.save

    def save_late(store: EpochChangeStore, change: EpochChange) -> None:
        is_saving.set()
        may_save.wait()
        save(store, change)

    monkeypatch.setattr(EpochChangeStore, "save", save_late)
    monkeypatch.setattr("sequencer.node.runtime.group_commit.FAST_WRITE_SECONDS", 0)  # Only the thread may block.
    cluster = NodeCluster(tmp_path, nursery, ("val0",), epoch_ms=500)
    change_setting(cluster.get_home("val0"), "upgrade.last_epoch", "0")
    try:
        await cluster.start()
        await wait_until(is_saving.is_set)
        async with cluster.nodes["val0"].client as client:
            assert "last_epoch_ended" not in (await client.get_status()).problems
    finally:
        may_save.set()
    await wait_for_stop(cluster, "val0")
    await cluster.kill()


async def test_U1_nodes_stop_after_their_last_epoch_and_an_external_rollup_continues_from_it(
    tmp_path: Path, nursery: trio.Nursery, capsys: pytest.CaptureFixture[str]
) -> None:
    old, new, cli = tmp_path / "old", tmp_path / "new", Commands(capsys)
    cluster = NodeCluster(old, nursery, NAMES[:2], rollups="alpha:executors=1", epoch_ms=1_000)
    names = (*cluster.names, "alpha-0")

    async def restart(last_epoch: int, *chosen: str) -> None:
        await cluster.kill(*names)
        for name in chosen:
            change_setting(old / name, "upgrade.last_epoch", str(last_epoch))
        await cluster.start(*names)

    for name in names:
        change_setting(old / name, "upgrade.last_epoch", "0")
    await cluster.start(*names)
    await wait_for_stop(cluster, *names)
    async with cluster.nodes["val0"].client as client:
        with pytest.raises(ResponseError) as refusal:
            await client.endpoint.request(methods.SEND_TRANSACTION, methods.SendParams(RawTransaction(b"any item")))
    assert refusal.value.code == ErrorCode.UNAVAILABLE

    first_end = await cluster.get_height("val0")
    await restart(-1, *names)
    await cluster.wait_for_height(await cluster.get_height("val0") + 1, *names)
    await commit_transfer(cluster, 5)
    await cluster.kill(*names)
    change_setting(old / "val0", "upgrade.last_epoch", "0")
    with pytest.RaisesGroup(ConfigError, allow_unwrapped=True, flatten_subgroups=True):
        await cluster.start("val0")
    last_epoch = max(EpochChangeStore(old / name / "epochs", Disk()).end for name in names) + 1
    await restart(last_epoch, *names)
    await wait_for_stop(cluster, *names)
    gold = await cluster.get_gold("alpha-0", "bob")
    await cluster.kill(*names)

    results = [await cli("node", "export", "--home", old / name, "--output", tmp_path / name) for name in names]
    assert {(each["epoch"], each["ends_epoch"]) for each in results} == {(last_epoch, True)}
    assert len({each["commitment"] for each in results}) == 1
    create = ("init", "--home", new, "--validators", "val0=127.0.0.1:21000", "--predecessor", old / "val0")
    early = await cli("node", "export", "--home", old / "val0", "--output", tmp_path / "early", "--height", first_end)
    assert early["trust"] == f"0:{early['commitment']}"
    clash = ("--export", tmp_path / "val1", "--validators", "alpha-0=127.0.0.1:21000")
    assert "an executor has this name" in (await cli(*create, *clash, code=2))["message"]
    await cli(*create, "--export", tmp_path / "val1", "--param", "idle_ms=50")
    upgrade = ("node", "upgrade", "--genesis", new / "genesis.bin", "--output", new / "alpha-0", "--home")
    assert "new keys" in (await cli(*upgrade, old / "val0", code=2))["message"]
    assert (await cli(*upgrade, old / "alpha-0"))["height"] == results[0]["height"]
    await start_continuation(cluster, new, "val0", "alpha-0")
    assert cluster.genesis.parameters.idle_ms == 50
    await commit_transfer(cluster, 1)
    await cluster.wait_for_height(await cluster.get_height("val0"), "alpha-0")
    assert await cluster.get_gold("alpha-0", "bob") == gold + 1 == USER_BALANCE + 6

    # The second continuation resumes below the executor's last transfer, which it must therefore forget.
    async with cluster.nodes["val0"].client as client:
        payment = await client.pay(cluster.accounts["bob"], cluster.accounts["alice"].address, 1)
    height, third = payment.certified_height, tmp_path / "third"
    await commit_transfer(cluster, 10)
    await cluster.wait_for_height(await cluster.get_height("val0"), "alpha-0")
    await cluster.kill("val0", "alpha-0")
    await cli("node", "export", "--home", new / "val0", "--output", tmp_path / "second", "--height", height)
    create = ("init", "--home", third, "--validators", "val0=127.0.0.1:21000", "--export", tmp_path / "second")
    assert "another genesis" in (await cli(*create, "--predecessor", old / "val0", code=1))["message"]
    await cli(*create, "--predecessor", new / "genesis.bin")
    upgrade = ("node", "upgrade", "--genesis", third / "genesis.bin", "--output", third / "alpha-0", "--home")
    assert "directly follows" in (await cli(*upgrade, old / "alpha-0", code=2))["message"]
    await cli(*upgrade, new / "alpha-0")
    await start_continuation(cluster, third, "val0", "alpha-0")
    await commit_transfer(cluster, 2)
    await cluster.wait_for_height(await cluster.get_height("val0"), "alpha-0")
    assert await cluster.get_gold("alpha-0", "bob") == gold + 3


@pytest.mark.slow
@pytest.mark.guide("upgrades", "node upgrade")
async def test_U4_clients_of_a_continuation_find_a_waiting_bundle_and_the_head_of_an_external_evm_rollup(
    tmp_path: Path,
    nursery: trio.Nursery,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    terminal: Terminal,
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    old, new, cli = tmp_path / "old", tmp_path / "new", Commands(capsys)
    rollups, parameters = "absent:executors=1,far:evm:executors=1", {"max_blocking_ticks": 256}
    cluster = NodeCluster(old, nursery, ("val0",), rollups=rollups, parameters=parameters)
    alice, latest = cluster.accounts["alice"], ("far", "eth_getBlockByNumber", "latest")
    await cluster.start("val0", "far-0")
    async with cluster.nodes["far-0"].client as client:
        evm = EvmClient(client)
        await evm.transact(Call("far", bytes(20), value=1, key=derive_key(0)), seconds=WAIT_SECONDS)
        head = await evm.request(*latest, False)
        builder = BundleBuilder(cluster.genesis)
        builder.add_leg("absent", alice, [operation("transfer", "gold", alice.address, 1)])
        waiting = sign_bundle(builder.build(alice, 0, await cluster.get_height("val0"), decide_within=256), [alice])
        await client.send(waiting)
        with trio.fail_after(WAIT_SECONDS):
            while (await client.get_receipt(waiting.id)).height is None:
                await trio.lowlevel.checkpoint()
    height = await cluster.get_height("far-0")
    async with cluster.nodes["far-0"].client as client:
        await client.pay(cluster.accounts["bob"], alice.address, 1)  # Its receipt needs a later certificate.
    await cluster.kill("val0", "far-0")
    assert (await cli("node", "export", "--home", old / "far-0", "--output", tmp_path / "export"))["height"] > height
    source = ("--export", tmp_path / "export", "--predecessor", old / "val0" / "genesis.bin")
    await cli("init", "--home", new, "--validators", "val0=127.0.0.1:21000", *source, "--param", "idle_ms=50")
    terminal.run("node upgrade", replace={"/x": "/far-0"})
    old_genesis = cluster.genesis

    await start_continuation(cluster, new, "val0", "far-0")
    async with cluster.nodes["far-0"].client as client:
        assert (await client.get_receipt(waiting.id)).status == "pending"
        assert await EvmClient(client).request(*latest, False) == head
        assert await EvmClient(client).request("far", "eth_getBlockByHash", head["hash"], False) == head
        trace = await cli("bundle", "trace", "0x" + waiting.id.hex(), "--rpc", client.endpoint.url)
        assert trace["status"] == "pending"
        outdated = ("--genesis", old / "val0" / "genesis.bin", "--rpc", client.endpoint.url)
        assert "after an upgrade" in (await cli("proof", "sync", *outdated, code=2))["message"]

    async with cluster.nodes["val0"].client as client, Client(client.endpoint.url, old_genesis) as stale:
        receipt = await client.wait_for_final(waiting.id, WAIT_SECONDS)
        assert (receipt.index, receipt.decided_height > cluster.genesis.header.height) == (None, True)
        with pytest.raises(LocalError, match="after an upgrade"):
            await stale.wait_for_final(waiting.id)
        with pytest.raises(LocalError, match="after an upgrade"):
            await stale.pay(alice, cluster.accounts["bob"].address, 1)
        assert (await client.get_account(alice.address)).pending_sequences[0] == 1


COUNTER = bytes.fromhex("67" + "5f546001015f5500" + "5f5260086018f3")
"""Deploys a contract that increments its first storage slot on every call."""
ETHER = 10**9
"""In gwei."""
WAIT_SECONDS = 120


@pytest.mark.slow
@needs_foundry
@pytest.mark.timeout(400)
@pytest.mark.guide("upgrades", "1. Stop", "2. Export", "init --home new", "5. Hand over the contract", "6. Start")
async def test_U5_continuation_keeps_contracts_and_takes_over_the_bridge_with_a_quorums_approval(
    tmp_path: Path,
    nursery: trio.Nursery,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    l1_anvil: Anvil,
    terminal: Terminal,
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    old, new, cli, names = tmp_path / "old", tmp_path / "new", Commands(capsys), ("a", "b")
    key, payer, relayer = derive_key(4), derive_key(5), derive_key(6)
    address, l1 = get_address(key), ("--l1", l1_anvil.url)
    paying = (*l1, "--l1-key", "0x" + payer.hex())
    validators = ("--validators", "a=127.0.0.1:21000,b=127.0.0.1:21010")
    options = ("--rollups", "evm-a:evm", "--param", "epoch_ms=2000", "--recovery-address", "0x" + address.hex())
    await cli("init", "--home", old, *validators, *options, *paying)
    cluster = NodeCluster(tmp_path / "unused", nursery, names)

    async def start(directory: Path) -> None:
        (directory / "a" / "relayer.key").write_text(relayer.hex())
        for setting, value in (("relayer_key_file", "relayer.key"), ("turn_seconds", "0")):
            change_setting(directory / "a", f"l1.{setting}", value)
        for name in names:
            change_setting(directory / name, "l1.poll_seconds", "0.2")
        await start_continuation(cluster, directory, *names)

    async def withdraw(bridge: Bridge, gwei: int) -> int:
        await bridge.wait_until_anchored(await bridge.start_withdrawal(key, "evm-a", address, gwei), WAIT_SECONDS)
        return await bridge.collect(payer, address)

    await start(old)
    async with cluster.nodes["a"].client as client, L1Client(l1_anvil.url) as endpoint:
        bridge, evm = await Bridge.connect(client, endpoint), EvmClient(client)
        await bridge.wait_for_entry(await bridge.deposit(key, "evm-a", address, 5 * ETHER), WAIT_SECONDS)
        counter = await evm.deploy("evm-a", COUNTER, key=key)
        await evm.transact(Call("evm-a", counter, key=key), seconds=WAIT_SECONDS)
        assert await withdraw(bridge, ETHER) == ETHER
        balance = await evm.get_balance("evm-a", address)
        first_block = await evm.request("evm-a", "eth_getBlockByNumber", "0x0", False)

        await cluster.kill()
        last_epoch = max(EpochChangeStore(old / name / "epochs", Disk()).end for name in names) + 1
        change_setting(old / "a", "l1.relayer_key_file", '""')  # The hand-over has to post the last checkpoints.
        for name in names:
            terminal.run("1. Stop", replace={"old/a": f"old/{name}", "240": last_epoch})
        await cluster.start()
        await wait_for_stop(cluster, *names)
        await cluster.kill()
        waiting = await bridge.contract.deposit(key, 1, address, 2 * ETHER)

    terminal.enter(f"export L1_URL={l1_anvil.url} KEY=0x{payer.hex()}")
    terminal.follow("2. Export")
    hosts = {
        "a.example.org:21000": terminal.get_address(21000),
        "b.example.org:21000": terminal.get_address(21010),
        ",c=c.example.org:21000,e=e.example.org:21000": "",
    }
    terminal.run("init", "--l1 $L1_URL --param evm_gas_burst=20000000", hosts)
    approvals = [terminal.run("bridge approve", replace={"old/a": f"old/{name}"})["approval"] for name in names]
    genesis, source = ("--genesis", new / "genesis.bin"), ("--export", "a.export", "--predecessor", old / "genesis.bin")
    await cli("bridge", "hand-over", approvals[0], *genesis, *source, *paying, code=1)
    handed = terminal.run("hand-over", "--json", {"0xAPPROVAL_A 0xAPPROVAL_B 0xAPPROVAL_C": " ".join(approvals)})
    assert len(handed.result["transactions"]) > 1
    assert not (await cli("bridge", "hand-over", *approvals, *genesis, *source, *paying))["transactions"]

    terminal.stop(terminal.follow("6. Start"))
    await start(new)
    async with cluster.nodes["a"].client as client, L1Client(l1_anvil.url) as endpoint:
        bridge, evm = await Bridge.connect(client, endpoint), EvmClient(client)
        await bridge.wait_for_entry(waiting, WAIT_SECONDS)
        assert await evm.get_balance("evm-a", address) == balance + 2 * ETHER * WEI_PER_GWEI
        await evm.transact(Call("evm-a", counter, key=key), seconds=WAIT_SECONDS)
        assert int(await evm.request("evm-a", "eth_getStorageAt", counter, "0x0", "latest"), 16) == 2
        assert await evm.request("evm-a", "eth_getBlockByNumber", "0x0", False) == first_block
        with pytest.raises(ResponseError, match="before the last upgrade"):
            await evm.request("evm-a", "eth_getStorageAt", counter, "0x0", "0x1")
        head = await evm.request("evm-a", "eth_getBlockByNumber", "latest", False)
        assert int(head["gasLimit"], 16) > cluster.genesis.parameters.evm_block_gas_limit
        assert await withdraw(bridge, 3 * ETHER) == 3 * ETHER


@pytest.mark.slow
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
    old = tmp_path / "old"
    new = tmp_path / "new"
    cli = Commands(capsys)
    executors = {"on-geth": "on-geth-0", "on-evm": "on-evm-0"}
    names = ("a", *executors.values())
    payer_key = derive_key(5)
    owner_key = b"\x57" * 32
    owner = get_address(owner_key)
    l1 = ("--l1", l1_anvil.url)
    paying = (*l1, "--l1-key", "0x" + payer_key.hex())
    validators = ("--validators", "a=127.0.0.1:21000")
    rollups = "escrow:evm,on-geth:geth:executors=1,on-evm:evm:executors=1"
    options = ("--rollups", rollups, "--param", "epoch_ms=2000", "--recovery-address", "0x" + owner.hex())
    await cli("init", "--home", old, *validators, *options, *paying)
    cluster = NodeCluster(tmp_path / "unused", nursery, ("a",))

    change_setting(old / "a", "l1.poll_seconds", "0.2")
    await start_continuation(cluster, old, *names)
    for rollup, executor in executors.items():
        async with cluster.nodes[executor].client as client, L1Client(l1_anvil.url) as endpoint:
            await (await Bridge.connect(client, endpoint)).deposit(payer_key, rollup, owner, 5 * ETHER)
    await cluster.kill(*names)
    last_epoch = EpochChangeStore(old / "a" / "epochs", Disk()).end + 1
    for name in names:
        change_setting(old / name, "upgrade.last_epoch", str(last_epoch))
    await cluster.start(*names)
    await wait_for_stop(cluster, *names)
    await cluster.kill(*names)

    await cli("node", "export", "--home", old / "a", "--output", tmp_path / "export")
    export = ("--export", tmp_path / "export")
    source = (*export, "--predecessor", old / "genesis.bin")
    genesis = ("--genesis", new / "genesis.bin")
    await cli("init", "--home", new, *validators, *source, *l1)
    for executor in executors.values():
        await cli("node", "upgrade", "--home", old / executor, *genesis, "--output", new / executor)
    approved = await cli("bridge", "approve", "--home", old / "a", *genesis, *export)
    await cli("bridge", "hand-over", approved["approval"], *genesis, *source, *paying)

    (new / "a" / "relayer.key").write_text(derive_key(6).hex())
    for setting, value in (("relayer_key_file", "relayer.key"), ("turn_seconds", "0"), ("poll_seconds", "0.2")):
        change_setting(new / "a", f"l1.{setting}", value)
    await start_continuation(cluster, new, *names)
    await cluster.wait_for_height(await cluster.get_height("a") + 3, *names)
    for rollup, executor in executors.items():
        async with cluster.nodes[executor].client as client, L1Client(l1_anvil.url) as endpoint:
            bridge = await Bridge.connect(client, endpoint)
            height = await bridge.start_withdrawal(owner_key, rollup, owner, 3 * ETHER)
            await bridge.wait_until_anchored(height, WAIT_SECONDS)
            assert await bridge.collect(payer_key, owner) == 3 * ETHER
            assert round((await client.get_bridge_status()).backings[rollup] / ETHER, 2) == 2
    await cluster.kill(*names)
