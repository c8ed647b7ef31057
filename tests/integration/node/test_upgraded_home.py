"""A home that has been upgraded twice still answers for its history, and its remedies still work (U4)."""

import re
import shutil
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.cli.commands.exports import read_export
from sequencer.cli.main import main
from sequencer.node.extensions.upgrades.plan_file import PlanFile
from sequencer.node.home.home import change_setting, get_peer_address, read_home
from sequencer.node.home.upgrades import EXPORT_FILE, PLAN_FILE, get_upgrade_directory, read_predecessors
from sequencer.node.node import run_node
from sequencer.node.store.store_format import STORE_FORMAT
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.version import FIRST_VERSION_OF_EVM_RULES, PROTOCOL_VERSION
from sequencer.sdk import BundleBuilder, Client, operation, sign_bundle
from sequencer.sdk.errors import ResponseError
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, EthNode, start_node
from tests.support.core.evm import ALICE
from tests.support.homes import Homes
from tests.support.node_calls import get_commitments, get_height, wait_for_height
from tests.support.store import corrupt_frame, hash_tree
from tests.support.waiting import wait_until

NAMES = ("val0", "gamma-0")
ROLLUPS = "alpha,evm-a:evm,evm-b:evm,feed:data,gamma:key_value:executors=1"


@pytest.fixture
async def node(world: World, tmp_path: Path) -> AsyncIterator[EthNode]:
    """A validator with an archive, beside an executor."""
    parameters = {"evm_max_item_gas": 1 << 25, "timeout_ticks": 256}
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, epoch_ms=1_000, parameters=parameters)
    change_setting(homes.get_home("val0"), "storage.archive", "true")
    async with httpx.AsyncClient(verify=False, timeout=60) as http:
        node = await start_node(homes, http)
        await homes.start("gamma-0")
        yield node


async def get_status(node: EthNode) -> Any:
    async with node.homes.client(node.name) as client:
        return await client.call("seq_status", {})


async def upgrade(node: EthNode, names: tuple[str, ...] = NAMES, **parameters: int) -> None:
    """Upgrade these nodes, and wait until they have executed blocks of the new genesis."""
    homes = node.homes
    epoch = (await get_status(node))["epoch"]
    await homes.kill(*names)
    plan = PlanFile(
        genesis_hash=homes.genesis.hash,
        last_epoch=epoch + 2,
        protocol_version=PROTOCOL_VERSION,
        store_format=STORE_FORMAT,
        parameters=parameters,
    )
    paths = [homes.get_home(name) for name in names]
    completed = len(list(paths[0].glob("upgrades/*")))
    for home in paths:
        (home / PLAN_FILE).write_bytes(plan.to_bytes())
    await homes.start(*names)
    await wait_until(lambda: all(len(list(home.glob("upgrades/*"))) > completed for home in paths))
    await homes.kill(*names)
    await homes.start(*names)
    homes.genesis = homes.loaded["val0"].genesis
    await wait_for_height(homes, homes.genesis.header.height + 3, *names)


async def send_joint_bundle(homes: Homes) -> bytes:
    """Commit a bundle with legs on the data rollup and the external rollup, and return its id."""
    alice = homes.accounts["alice"]
    builder = BundleBuilder(homes.genesis).add_data("feed", alice, [b"hello"])
    builder = builder.add_leg("gamma", alice, [operation("set", "kv/a", 1)])
    async with homes.client("val0") as client:
        receipt = await client.transact(builder, alice, seconds=90)
    assert receipt.status is Status.COMMIT, receipt.reason
    return receipt.bundle_id


async def make_history(node: EthNode) -> list[tuple[Any, ...]]:
    """Send transactions of each kind, and return a query about them for each method that reads history."""
    logger = await node.deploy(LOGGER)
    gas = node.homes.genesis.parameters.evm_max_item_gas
    receipt = await node.transact(node.wallet.make(to=logger, data=(7).to_bytes(32), gas=gas))
    block = receipt["blockNumber"]
    digest = receipt["transactionHash"]
    joint = await send_joint_bundle(node.homes)
    status = await get_status(node)
    height = status["height"]
    epoch = status["epoch"]
    await node.poll("seq_getEpochChanges", epoch, path="/")
    await node.wait_for_next_block()
    call = {"from": ALICE, "to": logger, "data": bytes(32)}
    by_hash = "eth_getTransactionReceipt eth_getTransactionByHash debug_traceTransaction trace_transaction"
    by_block = "eth_getBlockReceipts debug_traceBlockByNumber trace_block"
    by_id = "seq_getTransactionReceipt seq_getBundleReceipt"
    return [
        *((method, digest) for method in f"{by_hash} {by_id} seq_getRawBundle ots_traceTransaction".split()),
        *((method, block) for method in by_block.split()),
        *((method, joint) for method in by_id.split()),
        *(
            (method, call, block)
            for method in ("eth_call", "eth_estimateGas", "eth_createAccessList", "debug_traceCall")
        ),
        ("eth_simulateV1", {"blockStateCalls": [{"calls": [call]}] * 2}, block),
        ("eth_getBlockByNumber", "0x0", True),
        ("eth_getBlockByHash", receipt["blockHash"], True),
        ("eth_getLogs", {"fromBlock": "0x0", "toBlock": block}),
        ("trace_filter", {"fromBlock": block, "toBlock": block}),
        ("ots_getContractCreator", logger),
        ("eth_feeHistory", "0x80", block, [50]),
        ("eth_getBalance", ALICE, block),
        ("eth_getStorageAt", logger, "0x0", block),
        ("seq_getBlock", height, True),
        ("seq_getState", "alpha", make_balance_key("gold", node.homes.accounts["bob"].address), height),
        ("seq_validators", epoch),
        ("seq_validators", node.homes.genesis.first_epoch),
        ("seq_getEpochChanges", epoch, 1),
        ("seq_getProof", "effects", digest),
        ("seq_getProof", "inclusion", joint),
        ("seq_getProof", "outcome", joint),
        ("seq_getProof", "verdict", "gamma", joint),
        ("seq_getProof", "list", "feed", height),
    ]


async def ask(node: EthNode, query: tuple[Any, ...]) -> Any:
    result = await node.call(*query, path="/" if query[0].startswith("seq_") else "/evm/evm-a")
    assert result is not None, query
    if query[0] == "seq_getBundleReceipt":  # Any restart loses these diagnostics.
        return result | {"gossip": None, "waited_for": None, "deadline": None}
    return result


async def test_U4_history_gives_the_same_answers_after_two_upgrades(
    node: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.store.claims.RECENT_EPOCHS", 1_000)
    homes = node.homes
    first = homes.genesis
    joint = await send_joint_bundle(homes)
    expected = []
    for changes in (
        {"evm_max_item_gas": 1 << 24, "evm_gas_per_second": 10**6},
        {"fee_base": 7, "evm_gas_burst": 10**7},
    ):
        queries = [
            *await make_history(node),
            ("seq_getSolvency", 0),
            ("seq_getClaims", ALICE, 0),
            ("seq_getProof", "solvency", homes.accounts["bob"].address, "gold", 0),
        ]
        expected += [(query, await ask(node, query)) for query in queries]
        await upgrade(node, NAMES, **changes)

    for query, result in expected:
        assert await ask(node, query) == result, query
    height = await get_height(homes, "val0")
    assert len(await get_commitments(homes, "val0", height)) == height
    url = httpx.URL(node.url)
    async with await trio.open_tcp_stream(url.host, url.port or 0) as events:
        await events.send_all(b"GET /events?from=1 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        received = b""
        while f"\nid: {height}\n".encode() not in received:
            received += await anext(events)
    ids = [int(number) for number in re.findall(rb"\nid: (\d+)\n", received)][:height]
    assert ids == list(range(1, height + 1))

    second, _ = read_predecessors(homes.get_home("val0"), homes.genesis)
    async with Client(node.url, first) as client, aclosing(client.follow_data("feed", 1)) as stream:
        await client.get_proof_file("outcome", id=joint)
        blocks = [await anext(stream) for _ in range(second.header.height)]
        assert [publication.entries for block in blocks for publication in block.publications] == [(b"hello",)] * 2
        for expected_height in range(second.header.height + 1, height + 1):
            assert (await anext(stream)).height == expected_height
        await client.get_proof_file("outcome", id=joint)
    async with homes.client("val0") as client:
        await client.get_proof_file("outcome", id=joint)  # It starts from the newest genesis.

    def read_with_earlier_evm(home: Path, genesis: Genesis) -> list[Genesis]:
        version = FIRST_VERSION_OF_EVM_RULES - 1
        return [replace(old, protocol_version=version) for old in read_predecessors(home, genesis)]

    monkeypatch.setattr("sequencer.node.node.read_predecessors", read_with_earlier_evm)
    await homes.kill()
    await homes.start()
    running_code = ("debug_", "trace_", "ots_trace", "eth_call", "eth_estimate", "eth_create", "eth_simulate")
    for query, result in expected:
        if query[0].startswith(running_code):
            assert "protocol version" in (await node.fail(*query))[1], query
        elif query[0].startswith("eth_"):
            assert await ask(node, query) == result, query


async def test_U4_remedies_restore_a_lone_validator_and_its_executor_after_two_upgrades(node: EthNode) -> None:
    homes = node.homes
    old = await send_joint_bundle(homes)
    await upgrade(node, fee_base=7)
    await upgrade(node, fee_base=8)
    exported = homes.genesis.header.height

    async def stop_and_remove(*patterns: str) -> None:
        await homes.kill(*NAMES)
        for path in [path for name in NAMES for pattern in patterns for path in homes.get_home(name).glob(pattern)]:
            (shutil.rmtree if path.is_dir() else Path.unlink)(path)

    async def start_and_check() -> None:
        await homes.start(*NAMES)
        await send_joint_bundle(homes)
        assert (await ask(node, ("seq_getBundleReceipt", old)))["status"] == "committed"

    for patterns in (("state", "snapshots"), ("index.sqlite*", "lineage")):
        await stop_and_remove(*patterns)
        await start_and_check()
        assert (await get_status(node))["archive_first_height"] == 0

    await stop_and_remove("archive.sqlite*")
    await start_and_check()
    assert (await get_status(node))["archive_first_height"] == exported
    assert "not available" in (await node.fail("eth_getBalance", ALICE, "0x1"))[1]

    await stop_and_remove("state", "snapshots")
    own, other = (get_upgrade_directory(homes.get_home(name), homes.genesis) / EXPORT_FILE for name in NAMES)
    for damage in (partial(own.write_bytes, b"damaged"), own.unlink):
        damage()
        with pytest.raises(LocalError, match="copy that file"):
            await run_node(read_home(homes.get_home("val0")))
    shutil.copyfile(other, own)
    await start_and_check()

    # A damaged block of a predecessor never returns, so a client must not wait for it.
    await homes.kill(*NAMES)
    corrupt_frame(homes.get_home("val0"), "executed", exported)
    await homes.start(*NAMES)
    assert (await node.ask("seq_getBlocks", exported, path="/"))["error"]["data"]["oldest_height"] == exported + 1
    async with homes.client("val0") as client, aclosing(client.follow_final(exported)) as stream:
        with pytest.raises(ResponseError, match=f"start at {exported + 1}"):
            await anext(stream)

    await stop_and_remove("archive.sqlite*")
    change_setting(homes.get_home("val0"), "storage.archive", "false")
    await start_and_check()


async def test_U4_receipt_of_a_bundle_that_waited_across_an_upgrade_verifies_against_the_new_genesis(
    node: EthNode,
) -> None:
    homes = node.homes
    await homes.kill("gamma-0")
    alice = homes.accounts["alice"]
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, []).add_leg("gamma", alice, [])
    signed = sign_bundle(builder.build(alice, 0, 0), [alice])
    async with homes.client("val0") as client:
        await client.send(signed)
    await node.wait_for_next_block()

    await upgrade(node, ("val0",), fee_base=7)
    shutil.copy(homes.get_home("val0") / PLAN_FILE, homes.get_home("gamma-0"))
    await homes.start("gamma-0")

    async with homes.client("val0") as client:
        assert (await client.wait_for_final(signed.id, 90)).index is None
    trace = await ask(node, ("seq_getBundleReceipt", signed.id))
    assert trace["ordered_at"]["height"] <= homes.genesis.header.height < trace["decided_at"]["height"]


async def run_command(*arguments: object) -> int:
    return await trio.to_thread.run_sync(main, list(map(str, arguments)))


async def test_commands_that_read_a_home_change_nothing_and_a_new_archive_replays_from_its_export(
    node: EthNode, tmp_path: Path
) -> None:
    homes = node.homes
    await upgrade(node, snapshot_interval_heights=8)
    await send_joint_bundle(homes)
    await homes.kill(*NAMES)
    home = homes.get_home("val0")
    shutil.rmtree(home / "snapshots")
    (home / "index.sqlite").unlink()
    before = hash_tree(home)

    assert await run_command("node", "config", "check", "--home", home) == 0
    assert await run_command("node", "export", "--home", home, "--output", tmp_path / "export") == 0
    # `init --predecessor`, `bridge approve` and `bridge hand-over` read a home's store through this function.
    assert read_export(tmp_path / "export", home, None, None).commitment.height > homes.genesis.header.height
    export = get_upgrade_directory(homes.get_home("gamma-0"), homes.genesis) / EXPORT_FILE
    address = get_peer_address(homes.loaded["val0"])
    joining = ("--full-node", "--archive", "--peers", address, "--rpc", "127.0.0.1:0")
    continuing = ("--genesis", home / "genesis.bin", "--export", export, "--predecessor", home)
    assert await run_command("init", "--home", homes.get_home("full0"), *joining, *continuing) == 0
    assert hash_tree(home) == before

    shutil.rmtree(homes.get_home("full0") / "snapshots")
    await homes.start("val0", "full0")
    await wait_for_height(homes, await get_height(homes, "val0") + 1, "full0")

    # The old states return with another node's archive.
    for name in ("val0", "full0"):
        await homes.get_virtual_node(name).stop()
    joined = homes.get_home("full0")
    shutil.copyfile(home / "archive.sqlite", joined / "archive.sqlite")
    await homes.start("val0", "full0")
    await wait_for_height(homes, await get_height(homes, "val0") + 1, "full0")
    assert await EthNode(homes, node.http, "full0").call("eth_getBalance", ALICE, "0x1")

    # Without the export, a node that is no archive fetches the state from its peers.
    await homes.kill("full0")
    change_setting(joined, "storage.archive", "false")
    (joined / "archive.sqlite").unlink()
    (get_upgrade_directory(joined, homes.genesis) / EXPORT_FILE).unlink()
    shutil.rmtree(joined / "snapshots")
    await homes.start("full0")
    await wait_for_height(homes, await get_height(homes, "val0") + 1, "full0")


async def test_home_of_a_later_release_stops_a_node_before_it_changes_anything(node: EthNode) -> None:
    await node.homes.kill(*NAMES)
    home = node.homes.get_home("val0")
    before_the_change = read_home(home)
    (home / "store_format").write_text(f"{STORE_FORMAT + 1}\n")
    (home / "config.toml").write_text("setting_of_that_release = 1")
    before = hash_tree(home)

    with pytest.raises(LocalError, match="a later release"):
        read_home(home)
    with pytest.raises(LocalError, match="a later release"):
        await run_node(before_the_change)
    assert await run_command("node", "config", "set", "--home", home, "storage.archive", "true") == 2

    assert hash_tree(home) == before
