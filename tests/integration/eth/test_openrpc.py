"""A real node with EVM rollups serves exactly the methods of the OpenRPC document, and answers as it says."""

from collections.abc import Sequence

from sequencer.protocol.ethereum.hashing import keccak
from tests.integration.eth.conftest import LOGGER, EthNode
from tests.support.core.evm import ALICE, CHAIN_A, CHAIN_B, FOREVER
from tests.support.openrpc import DOCUMENT, METHODS


async def test_discover_returns_the_document_only_at_the_root(node: EthNode) -> None:
    assert await node.call("rpc.discover", path="/") == DOCUMENT
    code, message = await node.fail("rpc.discover")
    assert (code, "served at /" in message) == (-32601, True)


async def test_response_of_every_method_matches_the_document(node: EthNode) -> None:
    """`EthNode.ask` validates each call."""
    logger = await node.deploy(LOGGER)
    raws = node.wallet.bind(node.wallet.make(to=logger, data=bytes(32)), node.wallet.make(CHAIN_B))
    bundle = {"txs": raws, "validUntil": hex(FOREVER)}
    digest = keccak(raws[0])
    unsigned = {"txs": [{"chainId": hex(CHAIN_A), "from": ALICE, "to": logger}], "conditions": [{"chainId": CHAIN_A}]}
    for each in (bundle, unsigned):
        assert (await node.call("seq_simulateRawBundle", each, path="/"))["legs"][0]["logs"]
    await node.call("seq_sendRawBundle", bundle, path="/")
    async with node.homes.client(node.name) as client:
        await client.wait_for_final(digest)

    item = {"item": b"\x00"}
    params: dict[str, Sequence[object]] = {
        **dict.fromkeys(("seq_sendTransaction", "seq_sendBundle", "seq_simulateBundle"), (item,)),
        **dict.fromkeys(("seq_getTransactionReceipt", "seq_getBundleReceipt", "seq_getRawBundle"), (digest,)),
        **dict.fromkeys(("seq_sendRawBundle", "seq_simulateRawBundle"), (bundle,)),
        "seq_sendTransactions": [[item]],
        "seq_getBlocks": [1, None, True],
        "seq_getState": ["alpha", "kv/a"],
        "seq_getOutcomes": [[digest, bytes(32)]],
        "seq_getAccount": [bytes(32)],
        "seq_getAccounts": [[bytes(32)]],
        "seq_getBalances": ["alpha", bytes(32)],
        "seq_findIds": ["0x0000"],
        "seq_getProof": ["outcome", digest],
        "seq_getClaims": [bytes(20)],
        "seq_getEpochChanges": [0],
        "seq_getRollupState": [0],
        "seq_getClientBlocks": [1, 1],
        "seq_queryClient": ["alpha"],
        "dev_getEntries": ["system"],
        "dev_getRoots": [],
    }
    responses = {name: await node.ask(name, *params.get(name, ()), path="/") for name in METHODS}
    assert {name: each["error"]["code"] for name, each in responses.items() if "error" in each} == {
        "seq_sendTransaction": -32003,
        "seq_sendBundle": -32003,
        "seq_getRollupState": -32001,
        "seq_getClientBlocks": -32001,
        "seq_queryClient": -32602,
        "seq_getUnprovenSteps": -32602,
        "seq_getProvenBalances": -32602,
        "seq_subscribe": -32004,
        "seq_bridgeStatus": -32004,
        "seq_simulateRawBundle": -32000,
    }
