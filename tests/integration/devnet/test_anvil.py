"""Rollups that run on real anvil processes (A36-A39)."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import psutil
import pytest
import trio
from msgspec import structs

from sequencer.api import execution as api
from sequencer.api.errors import ErrorCode
from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.node.executor import gateway
from sequencer.node.executor.adapter.anvil import AnvilAdapter
from sequencer.node.home.home import change_setting
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.sdk.errors import NotFinalError, ResponseError, UnreachableError
from sequencer.sdk.evm import Call, EvmClient, RevertedError, SignedItem
from sequencer.sdk.transport import Endpoint, Params
from tests.support.core.evm import EvmHarness, sign
from tests.support.devnet import start_devnet
from tests.support.node_cluster import NodeCluster
from tests.support.tools import TOOL_PATH, needs_foundry

pytestmark = pytest.mark.slow

KEYS = [derive_key(index) for index in range(10)]
ALICE, BOB = KEYS[:2]
GAS = 100_000
_T = TypeVar("_T")
GUARDED_COUNTER = bytes.fromhex("60128060095f395ff3" + "34600e575f546001015f550000005b5f5ffd")
"""Initcode of a contract that increments slot 0, but reverts if it receives ether."""


@pytest.fixture(autouse=True)
def anvil_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", TOOL_PATH)


async def retry(call: Callable[[], Awaitable[_T]], is_done: Callable[[_T], object] = lambda _: True) -> _T:
    """Repeat a call while the node is unavailable or the result is not the awaited one."""
    with trio.fail_after(60):
        while True:
            try:
                if is_done(result := await call()):
                    return result
            except ResponseError as error:
                if not error.is_retryable:
                    raise
            with trio.move_on_after(0.1):  # Leaves the CPU to the nodes.
                await trio.Event().wait()


async def deploy_counters(client: EvmClient, rollups: Sequence[str]) -> bytes:
    (address,) = {await client.deploy(rollup, GUARDED_COUNTER, key=ALICE, salt=bytes(32)) for rollup in rollups}
    return address


async def read_counter(client: EvmClient, rollup: str, address: bytes) -> int:
    return int(await retry(partial(client.request, rollup, "eth_getStorageAt", address, "0x0", "latest")), 16)


@asynccontextmanager
async def open_cluster(directory: Path, rollups: str, **options: Any) -> AsyncIterator[NodeCluster]:
    async with trio.open_nursery() as nursery:
        yield NodeCluster(directory, nursery, ("val0",), rollups=rollups, **options)
        nursery.cancel_scope.cancel()
    assert find_anvils(psutil.Process()) == []


def connect(cluster: NodeCluster, *names: str) -> EvmClient:
    addresses = [cluster.nodes[name].addresses for name in names or cluster.nodes]
    return EvmClient([each.rpc for each in addresses if each], cluster.genesis)


async def get_error(call: Awaitable[object]) -> ResponseError:
    with pytest.raises(ResponseError) as raised:
        await call
    return raised.value


def test_devnet_without_anvil_says_how_to_install_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", "")
    assert main(["devnet", "--validators", "1", "--port", "0", "--rollups", "a:anvil:executors=1"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "@foundry-rs/anvil" in line


@needs_foundry
async def test_A39_endpoint_sends_bundles_and_hides_the_client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=1,b:anvil:executors=1") as cluster:
        await cluster.start("val0", "a-0", "b-0")
        async with connect(cluster) as client, connect(cluster, "val0") as validator:
            counter = await deploy_counters(client, "ab")
            good, bad = [Call(name, counter, key=ALICE) for name in "ab"], Call("b", counter, key=BOB, value=1, gas=GAS)
            await client.send_bundle([*good, good[0]])
            with pytest.raises(RevertedError) as aborted:
                await client.send_bundle([good[0], bad])
            outcome = aborted.value.outcome
            assert outcome is not None
            assert outcome.item is not None
            assert outcome.reason == "NO:b:REVERTED@legs[1].entries[0]"
            assert [await read_counter(client, name, counter) for name in "ab"] == [2, 1]

            # The anvil of rollup a still holds the aborted leg in its tentative block 3.
            assert await client.request("a", "eth_blockNumber") == "0x2"
            assert await client.request("a", "eth_getBlockByNumber", "0x3", False) is None
            assert (await client.request("a", "eth_getBlockByNumber", "pending", False))["number"] == "0x2"
            for method in ("eth_getTransactionReceipt", "eth_getTransactionByHash"):
                assert await client.request("a", method, outcome.item.hashes[0]) is None
            await get_error(client.request("a", "eth_getStorageAt", counter, "0x0", "0x3"))
            assert await client.request("a", "eth_getLogs", {"fromBlock": "0x0", "toBlock": "0x9"}) == []
            assert await client.get_nonce("a", get_address(ALICE)) == 3

            for method in ("anvil_setBalance", "evm_mine", "exec_open", "eth_sendTransaction"):
                assert (await get_error(client.request("a", method))).code == ErrorCode.METHOD_NOT_FOUND
            assert (await get_error(validator.request("a", "eth_chainId"))).data["executors"] == ["a-0"]
            lifted = client.request("a", "eth_sendRawTransaction", outcome.item.transactions[0].raw)
            assert (await get_error(lifted)).data["reason"] == "BAD_BINDING"
            with pytest.raises(RevertedError):
                await client.call(bad)
            with pytest.raises(RevertedError):  # A plain transaction that reverts is still included.
                await client.transact(bad)
            assert await client.get_nonce("b", get_address(BOB)) == 1

            for call, message in (
                (Call("a", counter, key=ALICE, gas=GAS, nonce=0), "nonce too low"),
                (Call("a", counter, key=b"\x01" * 32, gas=GAS), "insufficient funds"),
            ):
                assert (await get_error(client.transact(call))).message.startswith(message)
            monkeypatch.setattr(gateway, "MAX_IN_FLIGHT_PER_SENDER", 1)
            await cluster.kill("val0")
            await client.submit(await client.sign_transaction(good[0]))
            second = await client.sign_transaction(good[0])
            assert (await get_error(client.submit(second))).data["limit"] == "sender_in_flight"


@needs_foundry
async def test_A39_calls_cannot_raise_their_gas_limit_or_override_the_block(tmp_path: Path) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=1") as cluster:
        await cluster.start("val0", "a-0")
        async with connect(cluster) as client:
            gas_left = {"data": "0x5a5f5260205ff3"}
            for field in ("gas", "gasLimit"):
                result = await retry(partial(client.request, "a", "eth_call", gas_left | {field: hex(2**48)}))
                assert int(result, 16) < api.BLOCK_GAS_LIMIT
            for method in ("eth_call", "eth_estimateGas"):
                error = await get_error(client.request("a", method, gas_left, "latest", {}, {"number": "0x9"}))
                assert error.code == ErrorCode.INVALID_PARAMS


@needs_foundry
async def test_A39_transaction_in_flight_is_found_by_its_hash(tmp_path: Path) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=3") as cluster:
        await cluster.start("val0", "a-0")  # One executor of three cannot commit it.
        async with connect(cluster, "a-0") as client:
            await client.submit(item := await client.sign_transaction(Call("a", bytes(20), key=ALICE, value=1)))
            found = await client.request("a", "eth_getTransactionByHash", item.hashes[0])
            assert (found["value"], found["blockNumber"]) == ("0x1", None)


@needs_foundry
async def test_A37_failed_transaction_with_a_huge_trace_gets_a_result() -> None:
    evm = EvmHarness()
    genesis = api.OpenParams(api.make_client_genesis(evm.genesis, evm.genesis.get_rollup_by_name("evm-a")))
    # The code passes 128 KiB to each of 300 calls, and then reverts with one byte.
    code = bytes.fromhex("5f5f620200005f60ff5afa50" * 300 + "60015ffd")
    params = api.ExecuteParams(1, evm.genesis.time_ms // 1_000, (sign(evm.make(to=b"", data=code, gas=10**6)).raw,))
    async with trio.open_nursery() as nursery, AnvilAdapter(nursery) as adapter:
        await adapter.call(api.OPEN, [genesis])
        assert (await adapter.call(api.EXECUTE, [params]))["results"] == [{"success": False, "revertData": "0x00"}]


@needs_foundry
async def test_A37_adapter_whose_client_died_fails_every_call_until_it_is_opened() -> None:
    evm = EvmHarness()
    genesis = api.OpenParams(api.make_client_genesis(evm.genesis, evm.genesis.get_rollup_by_name("evm-a")))
    params = api.ExecuteParams(1, evm.genesis.time_ms // 1_000, (sign(evm.make()).raw,))
    async with trio.open_nursery() as nursery, AnvilAdapter(nursery) as adapter:
        first = await adapter.call(api.OPEN, [genesis])
        block = {"number": 1, "hash": (await adapter.call(api.EXECUTE, [params]))["hash"]}
        assert [await adapter.call(api.FINALIZE, [block]) for _ in range(2)] == [block, block]
        for method in api.READ_METHODS:  # Anvil knows the method, although it may miss the parameters.
            try:
                await adapter.call(method, [])
            except ResponseError as error:
                assert error.code != ErrorCode.METHOD_NOT_FOUND, method  # noqa: PT017
        for anvil in find_anvils(psutil.Process()):
            anvil.kill()
        following = api.ExecuteParams(2, params.timestamp, (sign(evm.make()).raw,), block["hash"])
        for method, arguments in ((api.EXECUTE, [following]), (api.FINALIZE, [block]), ("eth_chainId", [])):
            with pytest.raises((ResponseError, UnreachableError)):
                await adapter.call(method, arguments)
        assert await adapter.call(api.OPEN, [genesis]) == first


@needs_foundry
@pytest.mark.parametrize("last_method", ["anvil_rollback", "eth_sendRawTransaction", "evm_mine"])
async def test_A37_anvil_that_dies_between_two_requests_fails_the_block_with_a_client_error(
    last_method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    evm, forward = EvmHarness(), Endpoint.call
    genesis = api.OpenParams(api.make_client_genesis(evm.genesis, evm.genesis.get_rollup_by_name("evm-a")))
    params = api.ExecuteParams(1, evm.genesis.time_ms // 1_000, (sign(evm.make()).raw,))

    async def call_and_kill(endpoint: Endpoint, method: str, parameters: Params) -> Any:
        result = await forward(endpoint, method, parameters)
        if method == last_method:
            for anvil in find_anvils(psutil.Process()):
                anvil.kill()
            await retry(trio.lowlevel.checkpoint, lambda _: not nursery.child_tasks)  # The adapter has cleaned up.
        return result

    async with trio.open_nursery() as nursery, AnvilAdapter(nursery) as adapter:
        await adapter.call(api.OPEN, [genesis])
        built = await adapter.call(api.EXECUTE, [params])
        with monkeypatch.context() as patch:
            patch.setattr(Endpoint, "call", call_and_kill)
            with pytest.raises(UnreachableError):
                await adapter.call(api.EXECUTE, [params])
        await adapter.call(api.OPEN, [genesis])
        assert await adapter.call(api.EXECUTE, [params]) == built


@needs_foundry
async def test_A39_sender_whose_bundles_abort_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gateway, "ABORT_BURST", 1)
    monkeypatch.setattr(gateway, "ABORTS_PER_SECOND", 1e-6)
    async with open_cluster(tmp_path, "a:anvil:executors=1") as cluster:
        await cluster.start("val0", "a-0")
        async with connect(cluster) as client:
            counter = await deploy_counters(client, "a")
            with pytest.raises(RevertedError):
                await client.send_bundle([Call("a", counter, key=BOB, value=1, gas=GAS)])
            refused = await get_error(client.send_bundle([Call("a", counter, key=BOB)]))
            assert refused.data["limit"] == "sender_aborts"
            await client.send_bundle([Call("a", counter, key=ALICE)])


@needs_foundry
async def test_A39_plain_transaction_is_resent_after_a_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=3") as cluster:
        await cluster.start("val0", "a-0")
        async with connect(cluster, "a-0") as client:
            with monkeypatch.context() as patch:
                patch.setattr(gateway, "DEFAULT_DECIDE_WITHIN", 0)
                await client.submit(item := await client.sign_transaction(Call("a", bytes(20), key=ALICE, value=1)))
            await retry(client.client.get_status, lambda status: status.rollups[0].is_suspended)
            await cluster.start("a-1")
            assert (await client.wait(item)).is_committed


@needs_foundry
async def test_A37_anvil_builds_the_same_blocks_whatever_it_has_discarded() -> None:
    evm = EvmHarness()
    genesis = api.OpenParams(api.make_client_genesis(evm.genesis, evm.genesis.get_rollup_by_name("evm-a")))
    # The contract stores the caller's value, PREVRANDAO, BASEFEE and the last block's hash under the block number.
    code = bytes.fromhex("3444014801600143034001435500")
    creation = evm.make(to=b"", data=bytes.fromhex("600e8060095f395ff3") + code)

    async def execute(adapter: AnvilAdapter, number: int, parent: Any, timestamp: int, *calls: Transaction) -> Any:
        params = api.ExecuteParams(number, timestamp, tuple(sign(call).raw for call in calls), parent)
        return await adapter.call(api.EXECUTE, [params])

    async with trio.open_nursery() as nursery, AnvilAdapter(nursery) as direct, AnvilAdapter(nursery) as wandering:
        for adapter in (direct, wandering):
            await adapter.call(api.OPEN, [genesis])
        parent, time = None, evm.genesis.time_ms // 1_000
        for number in range(1, 6):
            call = creation if number == 1 else evm.make(to=creation.created_address)
            first = await execute(wandering, number, parent, time + 50, structs.replace(call, value=7))
            following = structs.replace(call, nonce=number)
            await execute(wandering, number + 1, first["hash"], time + 60, following)
            for fields in (
                *({"nonce": nonce} for nonce in (number + 1, 2**64 - 2)),
                *({"value": value} for value in (10**30, 2**256 - 1)),
                *({"max_fee_per_gas": fee} for fee in (2**127, 2**128 - 1, 2**200)),
            ):
                result = await execute(wandering, number, parent, time, call, structs.replace(following, **fields))
                assert (result["status"], result["index"]) == ("invalid", 1)
            built = await execute(wandering, number, parent, time, call)
            assert built == await execute(direct, number, parent, time, call)
            assert (built["results"], built["stateRoot"] != first["stateRoot"]) == ([{"success": True}], True)
            parent = built["hash"]
            assert (await direct.call("eth_getBlockByHash", [parent, False]))["timestamp"] == hex(time)
        await direct.call(api.FINALIZE, [{"number": 5, "hash": parent}])
        await get_error(execute(direct, 1, None, time, creation))
        await get_error(direct.call(api.OPEN, [api.OpenParams(genesis.genesis | {"timestamp": "0x1"})]))
        assert await direct.call(api.OPEN, [genesis]) == {"number": 5, "hash": parent}
        assert (await wandering.call(api.OPEN, [genesis]))["number"] == 0


@needs_foundry
async def test_A38_adapter_by_url_is_rebuilt_after_restarts_and_pruning(tmp_path: Path) -> None:
    def start_adapter(address: str) -> tuple[subprocess.Popen[bytes], str]:
        command = [sys.executable, "-m", "sequencer", "node", "adapter", "anvil", "--json", "--listen", address]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        stack.callback(process.kill)
        assert process.stdout is not None
        return process, json.loads(process.stdout.readline())["url"]

    async with open_cluster(tmp_path, "a:anvil:executors=1", retain_heights=40) as cluster:
        with ExitStack() as stack:
            adapter, url = start_adapter("127.0.0.1:0")
            change_setting(cluster.get_home("a-0"), "executor.adapter_url", url)
            await cluster.start("val0", "a-0")
            async with connect(cluster, "a-0") as client:
                counter = await deploy_counters(client, "a")
                height = (await client.transact(Call("a", counter, key=ALICE))).height or 0
                head = await client.request("a", "eth_getBlockByNumber", "latest", False)
                await retry(client.client.get_status, lambda status: status.oldest_height > height)

                (anvil,) = find_anvils(psutil.Process(adapter.pid))
                adapter.kill()
                await retry(client.client.get_status, lambda status: "client_unavailable" in status.problems)
                assert count_alive([anvil]) == 0
            await trio.to_thread.run_sync(start_adapter, url.removeprefix("http://"))
            for count in (2, 3):  # The first restart meets an empty adapter, and the second one that has the chain.
                await cluster.kill("a-0")
                await cluster.start("a-0")
                async with connect(cluster, "a-0") as client:
                    assert await retry(partial(client.request, "a", "eth_getBlockByNumber", "0x2", False)) == head
                    await client.transact(Call("a", counter, key=ALICE))
                    assert await read_counter(client, "a", counter) == count


@needs_foundry
async def test_A38_executor_with_a_tampered_anvil_freezes_and_the_others_continue(tmp_path: Path) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=3") as cluster:
        await cluster.start("val0", "a-0")
        async with connect(cluster, "a-0") as victim:
            await retry(partial(victim.request, "a", "eth_blockNumber"))
            (anvil,) = find_anvils(psutil.Process())
            (port,) = [each.laddr.port for each in anvil.net_connections() if each.status == psutil.CONN_LISTEN]
            async with Endpoint(f"http://127.0.0.1:{port}") as backdoor:
                await backdoor.call("anvil_setBalance", [bytes(19) + b"\xff", "0x1"])
            await cluster.start("a-1", "a-2")
            async with connect(cluster, "a-1") as client:
                counter = await deploy_counters(client, "a")
                await client.transact(Call("a", counter, key=ALICE))
            status = await retry(victim.client.get_status, lambda status: status.rollups[0].is_frozen)
            assert "a-1, a-2 certified false outputs" in (status.alarm or "")
            assert (await get_error(victim.get_balance("a", counter))).code == ErrorCode.UNAVAILABLE


@needs_foundry
async def test_client_finds_the_outcome_after_it_has_switched_to_another_gateway(tmp_path: Path) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=2") as cluster:
        await cluster.start("val0", "a-0", "a-1")
        async with connect(cluster, "a-1") as second:
            item = await retry(partial(second.sign_transaction, Call("a", bytes(20), key=ALICE)))
            await second.submit(item)
            async with connect(cluster, "a-0", "a-1") as both:
                assert (await both.wait(item, 20)).is_committed


@needs_foundry
async def test_A39_outcomes_are_found_after_their_gateway_has_stopped_or_restarted(tmp_path: Path) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=2") as cluster:
        await cluster.start("val0", "a-0", "a-1")
        async with connect(cluster, "a-0") as client:
            good = Call("a", bytes(20), key=ALICE, gas=GAS)
            outcomes = [await client.transact(good), await client.send_bundle([good, good])]
            with pytest.raises(RevertedError) as aborted:
                await client.send_bundle([Call("a", b"", b"\xfe", key=ALICE, gas=GAS)])
            unsent = await client.sign_transaction(good)

        async def check(*names: str) -> None:
            async with connect(cluster, *names) as client:
                for expected in (*outcomes, aborted.value.outcome):
                    assert expected is not None
                    assert expected.item is not None
                    found = await client.wait(expected.item, 20)
                    assert (found.is_committed, found.reason) == (expected.is_committed, expected.reason)
                with pytest.raises(NotFinalError, match="no available executor knows it"):
                    await client.wait(unsent, 0.1)

        await cluster.kill("a-0")
        await check("a-0", "a-1")
        await cluster.start("a-0")
        await check("a-0")


@needs_foundry
async def test_A39_bundle_that_two_gateways_sent_is_reported_as_committed_by_both(tmp_path: Path) -> None:
    async with open_cluster(tmp_path, "a:anvil:executors=2") as cluster:
        await cluster.start("a-0", "a-1")  # Without the validator, both gateways find the nonce unused.
        async with connect(cluster, "a-0") as first, connect(cluster, "a-1") as second:
            item = await retry(partial(first.sign_bundle, [Call("a", bytes(20), key=ALICE, gas=GAS)]))
            for client in (first, second):
                await retry(partial(client.submit, item))
            await cluster.start("val0")
            assert [(await client.wait(item)).is_committed for client in (first, second)] == [True, True]


@needs_foundry
@pytest.mark.timeout(300)
async def test_200_bundles_stay_atomic_while_anvils_are_killed(tmp_path: Path) -> None:
    randomness = random.Random(1)
    decided: list[tuple[SignedItem, bool, str]] = []
    kills = 0

    async def send(key: bytes) -> None:
        nonlocal kills
        for number in range(20):
            failing = "ab"[number % 2] if number % 5 == 4 else None
            calls = [Call(name, counter, key=key, gas=GAS, value=int(name == failing)) for name in "ab"]
            item = await retry(partial(client.sign_bundle, calls))
            await retry(partial(client.submit, item))
            try:
                outcome = await client.wait(item, 60)
            except NotFinalError:
                await print_reports(executors, item)
                raise
            assert not (failing and outcome.is_committed)
            decided.append((item, outcome.is_committed, outcome.reason))
            if len(decided) % 25 == 10:
                with suppress(psutil.NoSuchProcess):
                    randomness.choice(find_anvils(psutil.Process(devnet.process.pid))).kill()
                    kills += 1

    with start_devnet(tmp_path, "--validators", "1", "--rollups", "a:anvil:executors=2,b:anvil:executors=2") as devnet:
        executors = devnet.ready["executors"]
        assert [each["eth_rpc"] for each in devnet.ready["rollups"]] == [
            f"{each['rpc']}/evm/{each['rollup']}" for each in executors[::2]
        ]
        async with EvmClient([each["rpc"] for each in executors]) as client:
            counter = await deploy_counters(client, "ab")
            async with trio.open_nursery() as nursery:
                for key in KEYS:
                    nursery.start_soon(send, key)
        committed = [item for item, is_committed, _ in decided if is_committed]
        reasons = [reason.partition(":")[0] for _, _, reason in decided]
        print(f"{kills} kills, outcomes", {reason or "COMMIT": reasons.count(reason) for reason in set(reasons)})
        assert (len(decided), kills >= 6, len(committed) >= 80, "NO" in reasons) == (200, True, True, True)

        heads: dict[str, set[tuple[str, str]]] = {"a": set(), "b": set()}
        for executor in executors:
            name = executor["rollup"]
            async with EvmClient(executor["rpc"]) as client:
                await retry(partial(read_counter, client, name, counter), lambda count: count >= len(committed))
                assert await read_counter(client, name, counter) == len(committed)
                get_block = partial(client.request, name, "eth_getBlockByNumber")
                head = await get_block("latest", False)
                included = [await get_block(hex(number), False) for number in range(2, int(head["number"], 16) + 1)]
                expected = sorted(["0x" + item.hashes["ab".index(name)].hex()] for item in committed)
                assert sorted(block["transactions"] for block in included) == expected
                heads[name].add((head["hash"], head["stateRoot"]))
        assert [len(each) for each in heads.values()] == [1, 1]

        # The roots of an external rollup are certified only if both its executors sign the same ones.
        last = devnet.call(devnet.ready["rpc"], "seq_status")["height"]
        commitments = set()
        for node in (*devnet.ready["validators"], *executors):
            async with EvmClient(node["rpc"]) as client:
                status = await retry(
                    client.client.get_status,
                    lambda status: all((each.certified_resolved_height or 0) >= last for each in status.rollups),
                )
                assert status.alarm is None
                blocks = await client.client.call("seq_getBlocks", {"from": last})
                commitments.add(blocks["blocks"][0]["commitment"]["digest"])
        assert len(commitments) == 1

        anvils = find_anvils(psutil.Process(devnet.process.pid))
        assert len(anvils) == len(executors)
        for executor in executors:
            os.kill(executor["pid"], 9)
        await retry(partial(trio.to_thread.run_sync, count_alive, anvils), lambda count: count == 0)


async def print_reports(executors: Sequence[dict[str, Any]], item: SignedItem) -> None:
    """Print what each executor knows about a bundle, and its status."""
    for executor in executors:
        async with Endpoint(executor["rpc"]) as endpoint:
            for call in (("seq_getRawBundle", [item.id], f"evm/{executor['rollup']}"), ("seq_status", [], "")):
                try:
                    print(executor["name"], call[0], await endpoint.call(*call))
                except (ResponseError, UnreachableError) as error:
                    print(executor["name"], call[0], "failed:", error)


def count_alive(processes: Sequence[psutil.Process]) -> int:
    count = 0
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            count += process.status() != psutil.STATUS_ZOMBIE
    return count


def find_anvils(parent: psutil.Process) -> list[psutil.Process]:
    """Return the live anvil processes below a process."""
    anvils = []
    for child in parent.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if child.name() == "anvil" and child.status() != psutil.STATUS_ZOMBIE:
                anvils.append(child)
    return anvils
