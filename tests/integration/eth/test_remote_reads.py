"""The block that a call names determines what it sees of other chains, and all its frames see one time."""

from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.node.home.home import change_setting
from sequencer.protocol.chain.directory import RollupRequest
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import ROLLUPS, EthNode
from tests.integration.node.test_registration import wait_for_rollup
from tests.support.core.evm import CHAIN_B
from tests.support.homes import Homes
from tests.support.remote_reads import ORACLE, READER, Reading, make_read, parse_reading

B = "/evm/evm-b"
ADDRESS = b"\x51" * 20
READ = make_read(ADDRESS, CHAIN_B, ADDRESS)
FUTURE = 4_000_000_000


@pytest.fixture
async def devnet(world: World, tmp_path: Path, http: httpx.AsyncClient) -> EthNode:
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, is_development=True)
    change_setting(homes.get_home("val0"), "storage.archive", "true")
    await homes.start()
    node = EthNode(homes, http)
    await node.call("anvil_setCode", ADDRESS, READER)
    await node.call("anvil_setCode", ADDRESS, ORACLE, path=B)
    return node


async def read(node: EthNode, block: str, call: dict[str, str] = READ) -> Reading:
    """Return the result of `eth_call`, after checking that traces and simulations agree with it."""
    output = await node.call("eth_call", call, block)
    assert (await node.call("trace_call", call, ["trace"], block))["output"] == output
    assert (await node.call("debug_traceCall", call, block, {"tracer": "callTracer"}))["output"] == output
    reading = parse_reading(output)
    assert reading.time == reading.remote_time
    (simulated,) = await node.call("eth_simulateV1", {"blockStateCalls": [{"calls": [call]}]}, block)
    later = parse_reading(simulated["calls"][0]["returnData"])
    assert later == Reading(later.time, later.time, reading.remote_number + 1, reading.updated_at)
    return reading


async def test_remote_write_appears_at_pending_at_once_and_at_latest_with_the_next_block(node: EthNode) -> None:
    oracle = await node.deploy(ORACLE, CHAIN_B)
    call = make_read(await node.deploy(READER), CHAIN_B, oracle)
    number = await node.call("eth_blockNumber")
    before = await read(node, number, call)
    await node.transact(node.wallet.make(CHAIN_B, to=oracle, data=b"\1"))

    latest = parse_reading(await node.call("eth_call", call, "latest"))
    assert latest == before or await node.call("eth_blockNumber") != number
    assert await read(node, number, call) == before
    pending = parse_reading(await node.call("eth_call", call, "pending"))
    assert 0 < pending.updated_at <= pending.time == pending.remote_time

    await node.wait_for_next_block()
    latest = parse_reading(await node.call("eth_call", call, "latest"))
    assert pending.updated_at == latest.updated_at <= latest.time == latest.remote_time


async def test_old_block_keeps_what_it_saw_as_the_head_through_all_controls(devnet: EthNode) -> None:
    update = "eth_sendTransaction", {"to": ADDRESS, "data": "0x01"}
    steps: list[tuple[Any, ...]] = [
        update,
        ("anvil_setStorageAt", ADDRESS, "0x0", (7).to_bytes(32)),
        ("anvil_mine", "0x3", "0x64"),
        ("evm_snapshot",),
        ("evm_increaseTime", 1_000),
        update,
        ("evm_revert", "0x1"),
        ("evm_setTime", 1_000),
        update,
    ]
    seen = {}
    for step in steps:
        await devnet.call(*step, path=B)
        reading = await read(devnet, "latest")
        assert reading.updated_at == int(await devnet.call("eth_getStorageAt", ADDRESS, "0x0", path=B), 16)
        assert reading.updated_at <= reading.time
        number = await devnet.call("eth_blockNumber")
        assert await read(devnet, number) == reading
        seen[number] = reading
    assert {number: await read(devnet, number) for number in seen} == seen
    assert (await read(devnet, "0x3")).remote_number == 3


async def test_override_of_the_time_applies_to_all_frames(devnet: EthNode) -> None:
    for block in ("latest", "pending"):
        reading = parse_reading(await devnet.call("eth_call", READ, block, {}, {"time": "0x5"}))
        assert reading.time == reading.remote_time == 5


async def test_only_set_time_can_go_below_the_head_of_another_chain(devnet: EthNode) -> None:
    await devnet.call("evm_setNextBlockTimestamp", FUTURE)
    await devnet.call("eth_sendTransaction", {"to": ADDRESS}, path=B)
    assert "evm_setTime" in (await devnet.fail("evm_setNextBlockTimestamp", FUTURE - 1))[1]
    assert await devnet.call("evm_setTime", 1_000) == 0
    assert "evm_setTime" in (await devnet.fail("evm_setNextBlockTimestamp", 999))[1]
    await devnet.call("evm_mine", 1_001)
    assert (await read(devnet, "latest")).time == 1_001


@pytest.mark.parametrize("is_development", [False, True])
async def test_registered_chain_is_absent_from_earlier_blocks_and_never_reads_the_future(
    world: World, tmp_path: Path, http: httpx.AsyncClient, is_development: bool
) -> None:
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, epoch_ms=1_000, is_development=is_development)
    await homes.start()
    node = EthNode(homes, http)
    if is_development:
        await node.call("evm_increaseTime", 1_000)
    else:
        await node.wait_for_next_block()
    oracle = await node.deploy(ORACLE, CHAIN_B)
    await node.transact(node.wallet.make(CHAIN_B, to=oracle, data=b"\1"))
    request = RollupRequest("late", "evm", state_quota=1 << 28, call_group=1)
    async with homes.client("val0") as client:
        await client.register_rollup(homes.accounts["alice"], request)
        with trio.fail_after(60):
            await wait_for_rollup(client, "late")
    on_late = partial(node.call, path="/evm/late")

    for block in ("earliest", "latest", "pending"):
        output = await on_late(
            "eth_call", make_read(ADDRESS, CHAIN_B, oracle), block, {to_hex(ADDRESS): {"code": READER}}
        )
        reading = parse_reading(output)
        assert 0 < reading.updated_at <= reading.time == reading.remote_time

    await node.transact(node.wallet.make())
    call = make_read(CALLS_ADDRESS, int(await on_late("eth_chainId"), 16), ADDRESS)
    assert await node.call("eth_call", call, "latest")
    assert (await node.fail("eth_call", call, "0x1"))[1].startswith("execution reverted")
