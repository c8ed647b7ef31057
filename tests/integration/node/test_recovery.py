"""Nodes lose their quorum, and their operators recover the network with the commands of the guide (U2-U5)."""

import shutil
from pathlib import Path

import pytest
import trio

from sequencer.api.genesis_file import read_genesis
from sequencer.api.mnemonic import derive_key
from sequencer.node.extensions.upgrades.exports import read_progress
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.node.home.config_file import override
from sequencer.node.home.home import change_setting, get_peer_address, read_home
from sequencer.node.runtime.transaction_journal import GATEWAY_JOURNAL_FILE
from sequencer.node.store.export_file import open_export_file, write_export_file
from sequencer.node.store.node_store import JOURNAL_FILE
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.sdk import BundleBuilder, Client, operation, sign_bundle
from sequencer.sdk.bridge import Bridge, L1Client
from sequencer.sdk.errors import OutdatedGenesisError, ResponseError
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.devnet.virtual.world import World
from tests.support.addresses import make_address
from tests.support.geth import needs_geth
from tests.support.homes import NAMES, Homes, find_validator_address
from tests.support.node_calls import get_gold, get_height, send_transfer, wait_for_height
from tests.support.terminal import Terminal
from tests.support.tools import TOOL_PATH, needs_foundry
from tests.support.upgrades import Operators, commit_transfer
from tests.support.waiting import sleep_between_polls


@pytest.mark.release
@pytest.mark.guide("upgrades", "init --home e ")
async def test_U2_network_that_lost_its_quorum_continues_with_one_old_validator_and_one_new(
    tmp_path: Path, nursery: trio.Nursery, capsys: pytest.CaptureFixture[str], terminal: Terminal
) -> None:
    homes = Homes(tmp_path, nursery)
    operators = Operators(homes, capsys)
    shutil.copy(tmp_path / "val0" / "genesis.bin", tmp_path / "old-genesis.bin")
    await homes.start()
    first = await send_transfer(homes, "val0", 2)
    await send_transfer(homes, "val0", 3)
    gold = await get_gold(homes, "val0", "bob")
    await operators.run("node", "export", "--home", tmp_path / "val0", "--output", tmp_path / "running", code=2)
    await homes.kill()
    export = await operators.export("val0")
    stale = await operators.export("val0", "--height", first.certified_height)
    superseded = await operators.assemble_recovery(export, ["val0"])
    genesis = await operators.assemble_recovery(export, ["val0", "e"])

    data = bytearray(open_export_file(export)[0])
    data[data.rindex(gold.to_bytes(4)) + 3] ^= 1
    write_export_file(tmp_path / "forged", bytes(data), ())
    for wrong in (tmp_path / "forged", stale):
        await operators.upgrade("val0", "--genesis", genesis, "--export", wrong, code=1)
    await operators.upgrade("val0", "--genesis", superseded, "--export", export, code=1)
    await operators.upgrade("val0", "--genesis", genesis, code=2)
    settings = read_home(tmp_path / "val0").config
    for _ in range(2):
        await operators.upgrade("val0", "--genesis", genesis, "--export", export)
    terminal.run("init", replace={"new/genesis.bin": genesis, "a.export": export})
    peers = (get_peer_address(read_home(tmp_path / "e")),)
    assert read_home(tmp_path / "val0").config == override(settings, {"p2p.peers": peers})
    await operators.run("init", "--home", tmp_path / "full", "--full-node", "--genesis", genesis)
    archive = ("init", "--home", tmp_path / "archive", "--full-node", "--archive", "--genesis", genesis)
    assert "--export" in (await operators.run(*archive, code=2))["message"]
    await operators.run(*archive, "--name", "archive", "--export", export, "--predecessor", tmp_path / "val0")

    await homes.start_in(tmp_path, "val0", "e", "full", "archive")
    assert await get_gold(homes, "e", "bob") == gold
    await send_transfer(homes, "e", 2)
    old_genesis = read_genesis(tmp_path / "old-genesis.bin")
    async with homes.client("val0") as current, Client(current.endpoint.url, old_genesis) as outdated:
        with pytest.raises(OutdatedGenesisError, match="recovery"):
            await outdated.pay(homes.accounts["bob"], make_address(0), 1)
    await homes.kill("val0", "archive")
    await homes.start("val0", "archive")
    await wait_for_height(homes, (await send_transfer(homes, "e", 1)).height, "full", "val0", "archive")
    assert await get_gold(homes, "full", "bob") == await get_gold(homes, "val0", "bob") == gold + 3


def delete_journals(home: Path) -> None:
    """Keep a node from resubmitting a lost transfer, which would look as if the transfer had not been rolled back."""
    for name in (JOURNAL_FILE, GATEWAY_JOURNAL_FILE):
        (home / name).unlink(missing_ok=True)


async def test_U4_executor_forgets_the_transfer_above_the_export_in_recoveries_before_and_after_an_upgrade(
    tmp_path: Path, world: World, capsys: pytest.CaptureFixture[str]
) -> None:
    homes = Homes(tmp_path, world, NAMES[:1], rollups="alpha:executors=1", epoch_ms=1_000)
    operators = Operators(homes, capsys)
    names = ("val0", "alpha-0")
    await homes.start(*names)
    for number in (1, 2):
        async with homes.client("val0") as client:
            payment = await client.pay(homes.accounts["bob"], homes.accounts["alice"].address, 1)
        await commit_transfer(homes, 10)
        await homes.kill(*names)
        export = await operators.export("val0", "--height", payment.certified_height)
        genesis = await operators.assemble_recovery(export, ["val0"])
        for name in names:
            await operators.upgrade(name, "--export", export, "--force")
            await operators.upgrade(name, "--genesis", genesis)
            delete_journals(tmp_path / name)
        await homes.start(*names)
        await commit_transfer(homes, 1)
        assert await get_gold(homes, "alpha-0", "bob") == USER_BALANCE + number
        await operators.upgrade_all(names)


@pytest.mark.release
@needs_geth
async def test_U4_geth_forgets_the_blocks_above_the_export(
    tmp_path: Path, nursery: trio.Nursery, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", TOOL_PATH)
    homes = Homes(tmp_path, nursery, NAMES[:1], rollups="far:geth:executors=1")
    operators = Operators(homes, capsys)
    names = ("val0", "far-0")
    payee = b"\x58" * 20

    async def pay(wei: int) -> int:
        await operators.wait_for_status("far-0", lambda status: not status.problems)
        async with homes.client("far-0") as client:
            evm = EvmClient(client)
            await evm.transact(Call("far", payee, value=wei, key=derive_key(0)), seconds=WAIT_SECONDS)
            return await evm.get_balance("far", payee)

    await homes.start(*names)
    await pay(1)
    async with homes.client("val0") as client:
        payment = await client.pay(homes.accounts["bob"], homes.accounts["alice"].address, 1)
    assert await pay(10) == 11
    await homes.kill(*names)
    export = await operators.export("val0", "--height", payment.certified_height)
    genesis = await operators.assemble_recovery(export, ["val0"])
    for name in names:
        await operators.upgrade(name, "--genesis", genesis, "--export", export, "--force")
        delete_journals(tmp_path / name)
    await homes.start(*names)
    assert await pay(100) == 101
    await homes.kill(*names)


async def test_U4_clients_of_a_continuation_find_a_waiting_bundle_and_the_head_of_an_external_evm_rollup(
    tmp_path: Path,
    world: World,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    rollups = "absent:executors=1,far:evm:executors=1"
    parameters = {"timeout_ticks": 256}
    homes = Homes(tmp_path, world, ("val0",), rollups=rollups, parameters=parameters)
    operators = Operators(homes, capsys)
    cli = operators.run
    alice = homes.accounts["alice"]
    latest = ("far", "eth_getBlockByNumber", "latest")
    await homes.start("val0", "far-0")
    async with homes.client("far-0") as client:
        evm = EvmClient(client)
        await evm.transact(Call("far", bytes(20), value=1, key=derive_key(0)), seconds=WAIT_SECONDS)
        head = await evm.request(*latest, False)
        builder = BundleBuilder(homes.genesis)
        builder.add_leg("absent", alice, [operation("transfer", "gold", alice.address, 1)])
        waiting = sign_bundle(builder.build(alice, 0, await get_height(homes, "val0")), [alice])
        await client.send(waiting)
        with trio.fail_after(WAIT_SECONDS):
            while (await client.get_receipt(waiting.id)).height is None:
                await sleep_between_polls()
    height = await get_height(homes, "far-0")
    async with homes.client("far-0") as client:
        await client.pay(homes.accounts["bob"], alice.address, 1)  # Its receipt needs a later certificate.
    await homes.kill("val0", "far-0")
    old_genesis = homes.genesis
    export = await operators.export("far-0")
    genesis = await operators.assemble_recovery(export, ["val0"], "--param", "idle_ms=50")
    assert homes.genesis.header.height > height
    for name in ("val0", "far-0"):
        await operators.upgrade(name, "--genesis", genesis, "--export", export, "--force")

    await homes.start("val0", "far-0")
    async with homes.client("far-0") as client:
        assert (await client.get_receipt(waiting.id)).status == "pending"
        assert await EvmClient(client).request(*latest, False) == head
        assert await EvmClient(client).request("far", "eth_getBlockByHash", head["hash"], False) == head
        trace = await cli("bundle", "trace", "0x" + waiting.id.hex(), "--rpc", client.endpoint.url)
        assert trace["status"] == "pending"
        outdated = ("--genesis", tmp_path / "absent-0" / "genesis.bin", "--rpc", client.endpoint.url)
        assert "is a recovery" in (await cli("proof", "sync", *outdated, code=2))["message"]

    async with homes.client("val0") as client, Client(client.endpoint.url, old_genesis) as stale:
        receipt = await client.wait_for_final(waiting.id, WAIT_SECONDS)
        assert (receipt.index, receipt.decided_height > homes.genesis.header.height) == (None, True)
        with pytest.raises(LocalError, match="is a recovery"):
            await stale.wait_for_final(waiting.id)
        with pytest.raises(LocalError, match="is a recovery"):
            await stale.pay(alice, homes.accounts["bob"].address, 1)
        assert (await client.get_account(alice.address)).pending_sequences[0] == 1


COUNTER = bytes.fromhex("67" + "5f546001015f5500" + "5f5260086018f3")
"""Deploys a contract that increments its first storage slot on every call."""
ETHER = 10**9
"""In gwei."""
WAIT_SECONDS = 120


@pytest.mark.release
@needs_foundry
@pytest.mark.timeout(400)
@pytest.mark.guide(
    "upgrades", "Export the state", "Assemble the genesis", "Hand over the contract", "upgrade --home a --genesis"
)
async def test_U5_continuation_keeps_contracts_and_takes_over_the_bridge_with_a_quorums_approval(
    tmp_path: Path,
    nursery: trio.Nursery,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    l1_anvil: Anvil,
    terminal: Terminal,
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    net = tmp_path / "net"
    names = ("a", "b")
    homes = Homes(tmp_path / "unused", nursery, names)
    operators = Operators(homes, capsys)
    cli = operators.run
    key = derive_key(4)
    payer = derive_key(5)
    relayer = derive_key(6)
    address = get_address(key)
    l1 = ("--l1", l1_anvil.url)
    paying = (*l1, "--l1-key", "0x" + payer.hex())
    addresses = {name: find_validator_address() for name in names}
    validators = ("--validators", ",".join(f"{name}={addresses[name]}" for name in names))
    options = ("--rollups", "evm-a:evm", "--param", "epoch_ms=2000", "--recovery-address", "0x" + address.hex())
    await cli("init", "--home", net, *validators, *options, *paying)
    monkeypatch.chdir(net)

    async def start(directory: Path) -> None:
        (directory / "a" / "relayer.key").write_text(relayer.hex())
        for setting, value in (("relayer_key_file", "relayer.key"), ("turn_seconds", "0")):
            change_setting(directory / "a", f"l1.{setting}", value)
        for name in names:
            change_setting(directory / name, "l1.poll_seconds", "0.2")
        await homes.start_in(directory, *names)

    async def withdraw(bridge: Bridge, gwei: int) -> int:
        await bridge.wait_until_anchored(await bridge.start_withdrawal(key, "evm-a", address, gwei), WAIT_SECONDS)
        return await bridge.collect(payer, address)

    await start(net)
    async with homes.client("a") as client, L1Client(l1_anvil.url) as endpoint:
        bridge = await Bridge.connect(client, endpoint)
        evm = EvmClient(client)
        await bridge.wait_for_entry(await bridge.deposit(key, "evm-a", address, 5 * ETHER), WAIT_SECONDS)
        counter = await evm.deploy("evm-a", COUNTER, key=key)
        await evm.transact(Call("evm-a", counter, key=key), seconds=WAIT_SECONDS)
        assert await withdraw(bridge, ETHER) == ETHER
        balance = await evm.get_balance("evm-a", address)
        first_block = await evm.request("evm-a", "eth_getBlockByNumber", "0x0", False)

        await homes.kill()
        epoch = operators.find_next_epoch(*names)
        change_setting(net / "a", "l1.relayer_key_file", '""')  # The hand-over has to post the last checkpoints.
        await homes.start()
        await operators.wait_for_status("a", lambda status: status.epoch > epoch)
        await homes.kill()
        waiting = await bridge.contract.deposit(key, 1, address, 2 * ETHER)

    terminal.enter(f"export L1_URL={l1_anvil.url} KEY=0x{payer.hex()}")
    newest = max(names, key=lambda name: read_progress(read_home(net / name)).certified_height)
    terminal.run("Export the state", replace={"--home a": f"--home {newest}"})
    for founder in homes.genesis.founders.validators:
        member = f"{founder.name} --keys {founder.name}={addresses[founder.name]}"
        terminal.run(
            "--keys", replace={"a --keys a=a.example.org:21000": member, "$ACCOUNT": "0x" + founder.account.hex()}
        )
    terminal.run("--member", "--param evm_gas_burst=20000000")
    approvals = [terminal.run("bridge approve", replace={"--home a": f"--home {name}"})["approval"] for name in names]
    genesis = ("--genesis", "new/genesis.bin")
    source = ("--export", "a.export", "--predecessor", "a/genesis.bin")
    await cli("bridge", "hand-over", approvals[0], *genesis, *source, *paying, code=1)
    handed = terminal.run("hand-over", "--json", {"0xAPPROVAL_A 0xAPPROVAL_B 0xAPPROVAL_C": " ".join(approvals)})
    assert len(handed.result["transactions"]) > 1
    assert not (await cli("bridge", "hand-over", *approvals, *genesis, *source, *paying))["transactions"]

    for name in names:
        terminal.run("node upgrade", replace={"--home a": f"--home {name}"})
    await start(net)
    async with homes.client("a") as client, L1Client(l1_anvil.url) as endpoint:
        bridge = await Bridge.connect(client, endpoint)
        evm = EvmClient(client)
        await bridge.wait_for_entry(waiting, WAIT_SECONDS)
        assert await evm.get_balance("evm-a", address) == balance + 2 * ETHER * WEI_PER_GWEI
        await evm.transact(Call("evm-a", counter, key=key), seconds=WAIT_SECONDS)
        assert int(await evm.request("evm-a", "eth_getStorageAt", counter, "0x0", "latest"), 16) == 2
        assert await evm.request("evm-a", "eth_getBlockByNumber", "0x0", False) == first_block
        with pytest.raises(ResponseError, match="kept its history through the upgrades"):
            await evm.request("evm-a", "eth_getStorageAt", counter, "0x0", "0x1")
        head = await evm.request("evm-a", "eth_getBlockByNumber", "latest", False)
        assert int(head["gasLimit"], 16) > homes.genesis.parameters.evm_block_gas_limit
        assert await withdraw(bridge, 3 * ETHER) == 3 * ETHER
