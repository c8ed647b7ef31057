"""Otterscan's methods (specs/node/eth-rpc.md)."""

from typing import Any

import pytest

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from tests.integration.eth.conftest import NO_WAY, REVERTER, EthNode
from tests.integration.eth.test_traces import send_bundle
from tests.support.core.evm import ALICE

PAYEE = b"\xbb" * 20


async def deploy_factory(node: EthNode, reverter: bytes) -> bytes:
    """Return a contract that pays 1 wei to `PAYEE` and 2 to the reverter, and then creates two contracts.

    The first receives 3 wei and destroys itself in favour of `PAYEE`. The second has one byte of code.
    """
    pay = f"5f5f5f5f600173{PAYEE.hex()}5af150" + f"5f5f5f5f600273{reverter.hex()}5af150"
    create = f"7573{PAYEE.hex()}ff5f526016600a6003f050" + "6360015ff35f525f6004601c5ff5"
    return await node.deploy(bytes.fromhex(pay + create))


async def search(node: EthNode, direction: str, address: bytes, block: object, size: int) -> tuple[Any, ...]:
    page = await node.call(f"ots_searchTransactions{direction}", address, block, size)
    hashes = [transaction["hash"] for transaction in page["txs"]]
    assert [receipt["transactionHash"] for receipt in page["receipts"]] == hashes
    return hashes, page["firstPage"], page["lastPage"]


async def test_frames_operations_and_creator_omit_or_include_what_was_undone(node: EthNode) -> None:
    reverter = await node.deploy(REVERTER)
    factory = await deploy_factory(node, reverter)
    long_error = bytes(MAX_REVERT_DATA_BYTES) + b"end"
    legs = [node.wallet.make(to=factory, value=5, gas=300_000), node.wallet.make(to=reverter, data=NO_WAY)]
    aborted = await send_bundle(node, *legs, node.wallet.make(to=PAYEE))
    undone, failed, skipped = (receipt["transactionHash"] for receipt in aborted)
    digest = (await node.transact(node.wallet.make(to=factory, value=5, gas=300_000)))["transactionHash"]
    verbose = await node.transact(node.wallet.make(to=reverter, data=long_error))

    frames = await node.call("ots_traceTransaction", digest)
    assert [(each["type"], each["depth"], each["value"]) for each in frames] == [
        ("CALL", 0, "0x5"),
        ("CALL", 1, "0x1"),
        ("CALL", 1, "0x2"),
        ("CREATE", 1, "0x3"),
        ("SELFDESTRUCT", 2, "0x3"),
        ("CREATE2", 1, "0x0"),
    ]
    destroyed = frames[3]["to"]
    created = frames[5]["to"]
    operations = await node.call("ots_getInternalOperations", digest)
    assert [(each["type"], each["from"], each["to"]) for each in operations] == [
        (0, to_hex(ALICE), to_hex(factory)),
        (0, to_hex(factory), to_hex(PAYEE)),
        (2, to_hex(factory), destroyed),
        (1, destroyed, to_hex(PAYEE)),
        (3, to_hex(factory), created),
    ]
    assert await node.call("ots_traceTransaction", undone) == frames
    assert await node.call("ots_getInternalOperations", undone) == []
    assert await node.call("ots_traceTransaction", skipped) == []
    assert (await node.fail("ots_traceTransaction", bytes(32)))[0] == -32000

    hashes = digest, undone, failed, verbose["transactionHash"]
    errors = [await node.call("ots_getTransactionError", each) for each in hashes]
    assert errors == ["0x", "0x", to_hex(NO_WAY), to_hex(long_error)]

    assert await node.call("ots_getContractCreator", created) == {"hash": digest, "creator": to_hex(factory)}
    for address in (ALICE, destroyed, MAILBOX_ADDRESS):
        assert await node.call("ots_getContractCreator", address) is None
    assert [await node.call("ots_hasCode", created, block) for block in ("latest", 0)] == [True, False]
    assert [await node.call("ots_getTransactionBySenderAndNonce", ALICE, n) for n in (3, 5, 7)] == [
        failed,
        digest,
        None,
    ]
    assert await search(node, "Before", PAYEE, 0, 25) == ([digest, skipped, undone], True, True)


async def test_block_details_count_and_price_all_transactions_on_every_page(node: EthNode) -> None:
    receipts = await send_bundle(node, *(node.wallet.make(data=b"selector") for _ in range(3)))
    number = int(receipts[0]["blockNumber"], 16)

    details = await node.call("ots_getBlockDetails", number)
    page = await node.call("ots_getBlockTransactions", number, 1, 2)

    assert details == await node.call("ots_getBlockDetailsByHash", receipts[0]["blockHash"])
    assert details["block"] == await node.call("erigon_getHeaderByNumber", number)
    assert details["totalFees"] == hex(sum(int(r["gasUsed"], 16) * int(r["effectiveGasPrice"], 16) for r in receipts))
    (transaction,) = page["fullblock"].pop("transactions")
    assert (page["fullblock"], details["block"]["transactionCount"]) == (details["block"], 3)
    assert (transaction["hash"], transaction["input"]) == (receipts[2]["transactionHash"], to_hex(b"sele"))
    assert page["receipts"] == [receipts[2] | {"timestamp": details["block"]["timestamp"]}]
    assert await node.call("ots_getBlockDetails", 10**9) is None


async def test_search_pages_end_with_whole_blocks_and_at_the_limits(
    node: EthNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await node.transact(node.wallet.make(to=PAYEE))
    other = await node.transact(node.wallet.make())
    pair = await send_bundle(node, node.wallet.make(to=PAYEE), node.wallet.make(to=PAYEE))
    a, b, c = (receipt["transactionHash"] for receipt in (first, *pair))

    assert await search(node, "Before", PAYEE, 0, 1) == ([c, b], True, False)
    assert await search(node, "Before", PAYEE, pair[0]["blockNumber"], 5) == ([a], False, True)
    assert await search(node, "After", PAYEE, 0, 1) == ([a], False, True)
    assert await search(node, "After", PAYEE, 0, 5) == ([c, b, a], True, True)
    assert await search(node, "After", PAYEE, first["blockNumber"], 5) == ([c, b], True, False)
    assert (await node.fail("ots_searchTransactionsAfter", PAYEE, 0, 0))[0] == -32602

    with monkeypatch.context() as patch:
        patch.setattr("sequencer.node.rpc.eth.tracing.address_search.REPLAY_UNITS", 10**6)
        assert await search(node, "Before", PAYEE, 0, 5) == ([c, b], True, False)
        code, message = await node.fail("ots_searchTransactionsBefore", PAYEE, pair[0]["blockNumber"], 5)
        resume = int(message.split()[-1])
        assert (code, resume) == (-32000, int(other["blockNumber"], 16))
        assert (await search(node, "Before", PAYEE, resume, 5))[0] == [a]

    monkeypatch.setattr("sequencer.execution.engine.evm_history.MAX_BLOCKS", 2)
    monkeypatch.setattr("sequencer.execution.engine.evm_history.PROOF_MS", 0)
    await node.transact(node.wallet.make())
    assert await search(node, "Before", PAYEE, 0, 5) == ([c, b], True, False)
    for request in (
        ("ots_searchTransactionsBefore", PAYEE, resume + 1, 5),
        ("ots_getTransactionBySenderAndNonce", ALICE, 0),
    ):
        assert (await node.fail(*request))[1].startswith("historical state")
