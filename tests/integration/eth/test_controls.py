"""The test controls and the unlocked accounts of a development network, through JSON-RPC."""

from pathlib import Path
from typing import Any
from unittest.mock import patch

import httpx
import pytest
import trio
from eth_account import Account
from eth_account.messages import encode_defunct, encode_typed_data
from msgspec.structs import replace

from sequencer.api.contracts import WETH_ADDRESS
from sequencer.node.home.home import change_setting
from sequencer.node.rpc.eth import objects
from sequencer.protocol.ethereum.transaction import LEGACY
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.virtual.world import World
from tests.integration.eth.conftest import LOGGER, REVERTER, ROLLUPS, EthNode
from tests.support.core.evm import ALICE, BOB, sign
from tests.support.homes import NAMES, Homes
from tests.support.node_calls import get_commitments, get_height, wait_for_height

B = "/evm/evm-b"
OUTSIDER = bytes([9]) * 20


async def start(world: World, home: Path, http: httpx.AsyncClient, names: tuple[str, ...]) -> EthNode:
    await (homes := Homes(home, world, names, rollups=ROLLUPS, is_development=True)).start()
    return EthNode(homes, http)


@pytest.fixture
async def devnet(world: World, tmp_path: Path, http: httpx.AsyncClient) -> EthNode:
    return await start(world, tmp_path, http, ("val0",))


async def send(node: EthNode, path: str = "/evm/evm-a", /, **fields: object) -> Any:
    digest = await node.call("eth_sendTransaction", {"from": ALICE, "to": BOB, **fields}, path=path)
    return await node.poll("eth_getTransactionReceipt", digest, path=path)


async def get_head(node: EthNode, path: str = "/evm/evm-a") -> Any:
    return await node.call("eth_getBlockByNumber", "latest", False, path=path)


async def test_archive_never_serves_the_state_of_a_reverted_block(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    homes = Homes(tmp_path, world, ("val0",), rollups=ROLLUPS, is_development=True)
    change_setting(homes.get_home("val0"), "storage.archive", "true")
    await homes.start()
    node = EthNode(homes, http)
    for value in map(hex, range(1, 5)):
        snapshot = await node.call("evm_snapshot")
        receipt = await send(node, to=OUTSIDER, value=value)
        await node.call("anvil_mine", "0x2")
        assert await node.call("eth_getBalance", OUTSIDER, receipt["blockNumber"]) == value
        await node.call("evm_revert", snapshot)


async def test_block_is_formatted_once_for_all_readers_until_a_revert_replaces_it(devnet: EthNode) -> None:
    await devnet.call("anvil_setCode", BOB, LOGGER)
    for topic in (1, 2):
        snapshot = await devnet.call("evm_snapshot")
        receipt = await send(devnet, input=topic.to_bytes(32))
        with patch.object(objects, "BlockFormatter", wraps=objects.BlockFormatter) as formatter:
            for tag in ("latest", "0x1", "finalized"):
                assert (await devnet.call("eth_getBlockByNumber", tag, True))["hash"] == receipt["blockHash"]
                assert await devnet.call("eth_getBlockByHash", receipt["blockHash"], False)
                assert await devnet.call("eth_getBlockReceipts", tag) == [receipt]
                assert await devnet.call("eth_getLogs", {"fromBlock": tag}) == receipt["logs"]
        assert formatter.call_count == 4
        await devnet.call("evm_revert", snapshot)
        assert await devnet.call("eth_getBlockByHash", receipt["blockHash"], False) is None


async def test_other_networks_refuse_controls_and_name_the_remedy(node: EthNode) -> None:
    for method in ("evm_snapshot", "anvil_mine", "hardhat_setBalance"):
        assert "only a development network" in (await node.fail(method))[1]
    assert await node.call("eth_accounts") == []
    assert "nodes hold no keys" in (await node.fail("eth_sendTransaction", {}))[1]


async def test_edits_are_readable_at_once_and_a_later_block_replays_on_them(devnet: EthNode) -> None:
    await devnet.call("hardhat_setBalance", OUTSIDER, hex(2**256 - 1))
    await devnet.call("anvil_setCode", BOB, LOGGER)
    await devnet.call("anvil_setNonce", OUTSIDER, "0x9")
    assert await devnet.call("anvil_setStorageAt", BOB, "0x1", (5).to_bytes(32))
    assert await devnet.call("eth_blockNumber") == "0x0"
    assert await devnet.call("eth_getBalance", OUTSIDER) == hex(2**240 - 1)
    assert int(await devnet.call("eth_getStorageAt", BOB, "0x1"), 16) == 5

    assert "anvil_impersonateAccount" in (await devnet.fail("eth_sendTransaction", {"from": OUTSIDER}))[1]
    await devnet.call("anvil_impersonateAccount", OUTSIDER)
    receipt = await send(devnet, **{"from": OUTSIDER})
    assert (receipt["from"], len(receipt["logs"])) == (f"0x{OUTSIDER.hex()}", 1)
    await devnet.call("anvil_setCode", BOB, REVERTER)
    assert (await devnet.fail("eth_sendTransaction", {"to": BOB}))[0] == 3
    trace = await devnet.call("debug_traceTransaction", receipt["transactionHash"], {"tracer": "callTracer"})
    assert "error" not in trace
    assert await devnet.call("eth_getTransactionCount", OUTSIDER, "0x0") == "0x9"


async def test_revert_hides_later_blocks_and_lets_filters_see_their_replacements(devnet: EthNode) -> None:
    await devnet.call("anvil_setCode", BOB, LOGGER)
    snapshot = await devnet.call("evm_snapshot")
    watch = await devnet.call("eth_newFilter", {})
    first, second = [await send(devnet, data=bytes([number]) * 32) for number in (1, 2)]
    await send(devnet, B)
    assert len(await devnet.call("eth_getFilterChanges", watch)) == 2
    gapped = await devnet.call("eth_sendRawTransaction", sign(devnet.wallet.make(nonce=3)).raw)

    assert [await devnet.call("evm_revert", snapshot, path=B) for _ in range(2)] == [True, False]
    assert [await devnet.call("eth_blockNumber", path=path) for path in ("/evm/evm-a", B)] == ["0x0", "0x0"]
    assert await devnet.call("eth_getTransactionByHash", gapped) is None
    await devnet.call("evm_mine")
    again = await send(devnet, data=bytes([1]) * 32)
    assert (again["transactionHash"], again["blockNumber"]) == (first["transactionHash"], "0x2")
    assert await devnet.call("eth_getTransactionReceipt", second["transactionHash"]) is None
    assert await devnet.call("eth_getBlockByHash", first["blockHash"], False) is None
    assert await devnet.call("seq_getRawBundle", second["transactionHash"]) is None
    removed = [log | {"removed": True} for log in first["logs"] + second["logs"]]
    assert await devnet.call("eth_getFilterChanges", watch) == removed + again["logs"]
    assert await devnet.call("eth_getFilterChanges", watch) == []
    assert await devnet.call("eth_getLogs", {"fromBlock": "0x0"}) == again["logs"]


async def test_filter_continues_from_the_lowest_of_several_reverts_between_two_polls(devnet: EthNode) -> None:
    snapshot = await devnet.call("evm_snapshot")
    watch = await devnet.call("eth_newBlockFilter")
    await devnet.call("anvil_mine", "0x2")
    assert len(await devnet.call("eth_getFilterChanges", watch)) == 2
    await devnet.call("evm_revert", snapshot)
    receipts = [await send(devnet) for _ in range(2)]
    await devnet.call("evm_revert", await devnet.call("evm_snapshot"))
    assert await devnet.call("eth_getFilterChanges", watch) == [each["blockHash"] for each in receipts]


async def test_reset_returns_to_block_0_and_a_dump_brings_back_the_accounts(devnet: EthNode) -> None:
    genesis = await get_head(devnet)
    code = LOGGER + bytes(140_000)
    for _ in range(2):
        instance = (await devnet.call("hardhat_metadata"))["instanceId"]
        snapshot = await devnet.call("evm_snapshot")
        await devnet.call("anvil_setCode", OUTSIDER, code)
        await devnet.call("anvil_setStorageAt", OUTSIDER, "0x1", "0x5")
        receipt = await send(devnet)
        dump = await devnet.call("anvil_dumpState")
        await devnet.call("anvil_reset", {"forking": {"blockNumber": None}})
        assert (await get_head(devnet), await devnet.call("eth_getCode", OUTSIDER)) == (genesis, "0x")
        assert await devnet.call("eth_getTransactionReceipt", receipt["transactionHash"]) is None
        assert not await devnet.call("evm_revert", snapshot)
        assert (await devnet.call("hardhat_metadata"))["instanceId"] != instance
        assert await devnet.call("anvil_loadState", dump)
        assert await devnet.call("anvil_dumpState") == dump
        assert int(await devnet.call("eth_getStorageAt", OUTSIDER, "0x1"), 16) == 5


async def test_chain_settings_apply_to_the_next_blocks_of_one_chain(devnet: EthNode) -> None:
    await devnet.call("anvil_setCoinbase", OUTSIDER)
    await devnet.call("anvil_setNextBlockBaseFeePerGas", "0x0")
    await send(devnet, gasPrice="0x3")
    assert await devnet.call("eth_getBalance", await devnet.call("eth_coinbase")) == hex(3 * 21_000)
    assert (await send(devnet))["effectiveGasPrice"] == "0x0"
    assert (await send(devnet, B))["effectiveGasPrice"] == hex(10**9)
    await devnet.call("anvil_setNextBlockBaseFeePerGas", "0x64")
    assert "less than block base fee" in (await devnet.fail("eth_sendTransaction", {"to": BOB, "gasPrice": "0x0"}))[1]
    assert (await devnet.call("eth_feeHistory", "0x1", "0x1", []))["baseFeePerGas"] == ["0x0", "0x0"]


async def test_argument_out_of_range_is_refused_with_its_limit(devnet: EthNode) -> None:
    for method, argument, message in (
        ("anvil_setNextBlockBaseFeePerGas", hex(2**63), "at most"),
        ("evm_setBlockGasLimit", "0x0", "at least 5000"),
        ("evm_setBlockGasLimit", hex(2**255), "evm_max_item_gas"),
        ("anvil_mine", hex(2**63), "at most"),
        ("anvil_loadState", "0x1234", "state dump of anvil"),
        ("anvil_loadState", "\ud800", "unpaired surrogate"),
        ("anvil_reset", {"forking": {"jsonRpcUrl": "http://localhost"}}, "not supported"),
    ):
        assert message in (await devnet.fail(method, argument))[1]
    await send(devnet)


async def test_each_mined_block_has_its_own_timestamp_and_state(devnet: EthNode) -> None:
    await devnet.call("anvil_setCode", BOB, bytes.fromhex("435f5260205ff3"))  # Returns the block number.
    await devnet.call("evm_setNextBlockTimestamp", 2**32)
    await devnet.call("hardhat_mine", hex(300), "0xa")
    for number in (1, 100, 256, 257, 300):
        block = await devnet.call("eth_getBlockByNumber", hex(number), False)
        assert int(block["timestamp"], 16) == 2**32 + 10 * (number - 1)
        assert await devnet.call("eth_getBlockByHash", block["hash"], False) == block
        assert int(await devnet.call("eth_call", {"to": BOB}, hex(number)), 16) == number
    assert (await get_head(devnet, B))["timestamp"] == block["timestamp"]
    assert "lower than" in (await devnet.fail("evm_setNextBlockTimestamp", 2**32))[1]


async def test_transactions_wait_without_automine_and_share_the_mined_block(devnet: EthNode) -> None:
    await devnet.call("evm_setAutomine", False)
    hashes = [await devnet.call("eth_sendTransaction", {"to": BOB}) for _ in range(3)]
    await wait_for_height(devnet.homes, await get_height(devnet.homes, "val0") + 3)
    assert (await devnet.call("hardhat_getAutomine"), await devnet.call("eth_blockNumber")) == (False, "0x0")
    await devnet.call("evm_mine")
    head = await get_head(devnet)
    assert (head["number"], head["transactions"]) == ("0x1", hashes)
    waiting = await devnet.call("eth_sendTransaction", {"to": BOB})
    await devnet.call("evm_setIntervalMining", 1)
    await devnet.poll("eth_getTransactionReceipt", waiting)


async def test_transaction_without_a_chain_id_has_a_receipt_on_each_chain(devnet: EthNode) -> None:
    raw = sign(replace(devnet.wallet.make(to=b""), type=LEGACY, chain_id=None)).raw
    (digest,) = {await devnet.call("eth_sendRawTransaction", raw, path=path) for path in ("/evm/evm-a", B)}
    receipts = [await devnet.poll("eth_getTransactionReceipt", digest, path=path) for path in ("/evm/evm-a", B)]
    assert receipts[0]["contractAddress"] == receipts[1]["contractAddress"]
    assert receipts[0]["blockHash"] != receipts[1]["blockHash"]


async def test_transaction_without_a_chain_id_keeps_the_reason_of_the_chain_where_it_failed(devnet: EthNode) -> None:
    await devnet.call("anvil_setCode", BOB, REVERTER)
    raw = sign(replace(devnet.wallet.make(), type=LEGACY, chain_id=None)).raw
    for path in ("/evm/evm-a", B):
        digest = await devnet.call("eth_sendRawTransaction", raw, path=path)
        await devnet.poll("eth_getTransactionReceipt", digest, path=path)
    receipt = await devnet.call("eth_getTransactionReceipt", digest)
    assert "reverted" in receipt["abortReason"]
    assert (await devnet.call("seq_getRawBundle", receipt["bundleHash"]))["legs"][0]["chainId"] == hex(901)


async def test_unlocked_account_signs_messages_and_typed_data(devnet: EthNode) -> None:
    signer = (await devnet.call("eth_accounts"))[1]
    types = {"EIP712Domain": [{"name": "name", "type": "string"}], "Note": [{"name": "n", "type": "uint8"}]}
    data = {"types": types, "primaryType": "Note", "domain": {"name": "Test"}, "message": {"n": 1}}
    for message, signature in (
        (encode_defunct(b"hi"), await devnet.call("eth_sign", signer, b"hi")),
        (encode_defunct(b"hi"), await devnet.call("personal_sign", b"hi", signer)),
        (encode_typed_data(full_message=data), await devnet.call("eth_signTypedData_v4", signer, data)),
    ):
        assert Account.recover_message(message, signature=signature).lower() == signer
    assert "EIP-712" in (await devnet.fail("eth_signTypedData_v4", signer, "{}"))[1]


async def test_four_validators_agree_on_concurrent_controls_and_on_a_revert_after_a_restart(
    world: World, tmp_path: Path, http: httpx.AsyncClient
) -> None:
    first = await start(world, tmp_path, http, NAMES)
    homes = first.homes
    nodes = [EthNode(first.homes, http, name) for name in NAMES]
    async with trio.open_nursery() as calls:
        for node in nodes[:2]:
            calls.start_soon(node.call, "evm_mine")
    await wait_for_height(homes, max([await get_height(homes, name) for name in NAMES]))
    snapshot = await first.call("evm_snapshot")
    head = await get_head(first)
    assert head["number"] == "0x2"
    await send(first)
    await homes.kill(*NAMES)
    await homes.start()
    assert await nodes[2].call("evm_revert", snapshot)
    await wait_for_height(homes, height := await get_height(homes, nodes[2].name) + 1)
    assert [await get_head(node) for node in nodes] == [head] * 4
    assert len({tuple(await get_commitments(homes, name, height - 1)) for name in NAMES}) == 1


async def test_unlocked_account_with_code_can_send_only_while_it_is_impersonated(devnet: EthNode) -> None:
    await devnet.call("anvil_setCode", ALICE, LOGGER)
    await devnet.call("anvil_impersonateAccount", ALICE)
    assert (await send(devnet))["status"] == "0x1"
    await devnet.call("anvil_stopImpersonatingAccount", ALICE)
    assert "sender not an eoa" in (await devnet.fail("eth_sendTransaction", {"from": ALICE, "to": BOB}))[1]
    await devnet.call("anvil_autoImpersonateAccount", True)
    assert (await send(devnet))["status"] == "0x1"


async def get_weth(node: EthNode, owner: bytes) -> int:
    return int(await node.call("eth_call", {"to": WETH_ADDRESS, "data": encode_call("balanceOf(address)", owner)}), 16)


async def test_weth_wraps_moves_and_returns_ether(devnet: EthNode) -> None:
    await send(devnet, to=WETH_ADDRESS, value="0x7", data=encode_call("deposit()"))
    await send(devnet, to=WETH_ADDRESS, value="0x3")
    await send(devnet, to=WETH_ADDRESS, data=encode_call("approve(address,uint256)", BOB, 3))
    take = {
        "from": BOB,
        "to": WETH_ADDRESS,
        "data": encode_call("transferFrom(address,address,uint256)", ALICE, BOB, 2),
    }
    await send(devnet, **take)
    assert "insufficient allowance" in (await devnet.fail("eth_sendTransaction", take))[1]
    withdrawal = {"from": ALICE, "to": WETH_ADDRESS, "data": encode_call("withdraw(uint256)", 5)}
    await send(devnet, **withdrawal)
    assert "insufficient balance" in (await devnet.fail("eth_sendTransaction", withdrawal))[1]
    assert [await get_weth(devnet, owner) for owner in (ALICE, BOB)] == [3, 2]
    assert await devnet.call("eth_getBalance", WETH_ADDRESS) == "0x5"


async def test_dealing_tokens_sets_the_balance_but_never_a_shared_factor(devnet: EthNode) -> None:
    for balance in (5, 5, 2**256 - 1, 0):
        await devnet.call("anvil_dealERC20", ALICE, WETH_ADDRESS, hex(balance))
        assert await get_weth(devnet, ALICE) == balance
    assert await devnet.call("eth_blockNumber") == "0x0"
    await devnet.call("anvil_setCode", OUTSIDER, "0x5f546002025f5260205ff3")  # It returns twice the value of slot 0.
    for token in (OUTSIDER, BOB):
        assert "no slot found" in (await devnet.fail("anvil_dealERC20", ALICE, token, "0x0"))[1]


async def test_interval_may_be_a_fraction_of_a_second(devnet: EthNode) -> None:
    assert "0.001" in (await devnet.fail("evm_setIntervalMining", 0.0001))[1]
    await devnet.call("evm_setIntervalMining", 0.25)
    assert await devnet.call("anvil_getIntervalMining") == 0
    number = int((await send(devnet))["blockNumber"], 16)
    await devnet.poll("eth_getBlockByNumber", hex(number + 2), False)
