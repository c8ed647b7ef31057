"""The methods and commands that send, simulate, trace and prove bundles of Ethereum transactions."""

from pathlib import Path
from typing import Any

from msgspec import structs

from sequencer.api.encoding import from_json
from sequencer.api.erc7796 import expand_evm_conditions
from sequencer.api.results.traces import BundleReceiptResponse
from sequencer.cli.verification import OfflineVerifier, verify_path, verify_response
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.sdk.trace import format_legs, format_steps
from tests.integration.eth.conftest import LOGGER, NO_WAY, REVERTER, EthNode
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, FOREVER


async def decide(node: EthNode, raws: list[bytes], **options: object) -> Any:
    """Send a bundle, wait for its proof, and return its report."""
    sent = await node.call("seq_sendRawBundle", {"txs": raws, "validUntil": FOREVER, **options}, path="/")
    async with node.homes.client(node.name) as client:
        await client.wait_for_final(keccak(raws[-1]))
    return await node.call("seq_getRawBundle", sent["bundleHash"])


async def test_simulated_gas_suffices_for_the_signed_legs(node: EthNode) -> None:
    logger = await node.deploy(LOGGER, CHAIN_B)
    # This contract reverts unless its call of the logger succeeds, which needs more gas than the call spends.
    caller = await node.deploy(bytes.fromhex(f"60015f525f5f60205f5f73{logger.hex()}5af16027575f5ffd5b"), CHAIN_B)
    legs = [node.wallet.make(value=1), node.wallet.make(CHAIN_B, to=caller), node.wallet.make(value=2)]
    calls = [{"chainId": hex(leg.chain_id or 0), "from": ALICE, "to": leg.to, "value": hex(leg.value)} for leg in legs]

    simulated = await node.call("seq_simulateRawBundle", {"txs": calls}, path="/")

    assert (simulated["status"], [len(leg["logs"]) for leg in simulated["legs"]]) == ("committed", [0, 1, 0])
    assert await node.call("eth_getTransactionCount", ALICE) == "0x0"
    limits = [int(leg["gasEstimate"], 16) for leg in simulated["legs"]]
    raws = node.wallet.bind(*(structs.replace(leg, gas=gas) for leg, gas in zip(legs, limits, strict=True)))
    assert (await node.call("seq_simulateRawBundle", {"txs": raws, "validUntil": FOREVER}))["status"] == "committed"
    report = await decide(node, raws)
    assert (report["status"], limits[0]) == ("committed", 25_300)
    assert limits[1] < 1.1 * int(report["legs"][1]["gasUsed"], 16)


async def test_abort_is_explained_and_proven_after_a_restart(node: EthNode, tmp_path: Path) -> None:
    reverter = await node.deploy(REVERTER, CHAIN_B)
    raws = node.wallet.bind(node.wallet.make(), node.wallet.make(CHAIN_B, to=reverter, data=NO_WAY), node.wallet.make())
    hashes = ["0x" + keccak(raw).hex() for raw in raws]
    simulated = await node.call("seq_simulateRawBundle", {"txs": raws})
    report = await decide(node, raws)
    for legs in (simulated["legs"], report["legs"]):
        assert [leg["status"] for leg in legs] == ["succeeded", "failed", "skipped"]
        assert (legs[1]["error"], legs[1]["revertData"]) == ("execution reverted: no way", "0x" + NO_WAY.hex())

    await node.homes.kill()
    await node.homes.start()

    assert await node.call("seq_getRawBundle", hashes[2]) == report
    receipt = await node.call("eth_getTransactionReceipt", hashes[0])
    assert receipt["bundleHash"] == report["bundleHash"]
    assert all(fact in receipt["abortReason"] for fact in ("evm-b", "leg 1", "no way"))
    trace = await node.call("seq_getBundleReceipt", hashes[0], path="/")
    decoded = from_json(trace, BundleReceiptResponse)
    steps = "\n".join((*format_legs(decoded), *format_steps(decoded)))
    assert trace["id"] == report["bundleHash"]
    for digest in (trace["id"], hashes[1], receipt["blockHash"]):
        assert await node.call("seq_findIds", digest[:11], path="/") == [digest]
    assert all(text in steps for text in ("no way", *hashes))
    verifier = OfflineVerifier(node.homes.genesis, None, None, None, allow_unbonded=False, directory=tmp_path)
    verify_response(proof := bytes.fromhex(trace["proof"][2:]), {"kind": "outcome", "id": hashes[1]}, verifier.light)
    (path := tmp_path / "receipt").write_bytes(proof)
    (verified,) = verify_path(path, verifier, None)
    assert (verified["outcome"], verified["transactions"]) == ("ABORT", hashes)


async def test_legs_of_a_pending_bundle_are_found_until_it_is_replaced(node: EthNode) -> None:
    raws = node.wallet.bind(node.wallet.make(nonce=1), node.wallet.make(CHAIN_B))
    sent = await node.call("seq_sendRawBundle", {"txs": raws, "validUntil": hex(FOREVER)})
    assert (await node.call("eth_getTransactionByHash", keccak(raws[1]), path="/evm/evm-b"))["blockHash"] is None
    report = await node.call("seq_getRawBundle", keccak(raws[0]))
    assert (report["bundleHash"], report["status"], len(report["legs"])) == (sent["bundleHash"], "pending", 2)

    await node.transact(node.wallet.make(CHAIN_B, nonce=0, max_fee_per_gas=10**10))

    assert (await node.call("seq_getRawBundle", sent["bundleHash"]))["status"] == "replaced"
    assert await node.call("eth_getTransactionByHash", keccak(raws[0])) is None
    assert await node.call("seq_getRawBundle", bytes(32)) is None


async def test_A30_binding_covers_the_conditions_but_not_the_order_of_their_keys(node: EthNode) -> None:
    account = "0x" + BOB.hex()
    signed = [{"chainId": CHAIN_A, "timestampMin": 1, "knownAccounts": {account: {"nonce": "0x7", "0x0": "0x0"}}}]
    sent = [{"knownAccounts": {account: {"0x00": "0x0", "nonce": 7}}, "timestampMin": "0x1", "chainId": hex(CHAIN_A)}]
    raws = node.wallet.bind(node.wallet.make(), conditions=expand_evm_conditions(signed))

    code, message = await node.fail("seq_sendRawBundle", {"txs": raws, "validUntil": FOREVER})
    assert (code, "txs[0]" in message) == (-32000, True)
    assert (await node.fail("seq_sendRawBundle", {"txs": raws}))[0] == -32602
    report = await decide(node, raws, conditions=sent)
    assert (report["reason"], report["legs"][0]["status"]) == ("NO:evm-a:CONDITION@conditions[2]", "skipped")
