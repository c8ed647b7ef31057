"""Require that the Ethereum methods of a node agree with each other about a block, its transactions and its logs."""

from __future__ import annotations

from functools import partial
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.testing.chaos.node_reader import NodeReader


def check_block(node: NodeReader, rollup: str, transaction_hash: str) -> None:
    """Cross-check the block of a transaction that the SDK has reported as committed, and that has emitted logs."""
    ask = partial(node.ask, rollup=rollup)
    receipt = ask("eth_getTransactionReceipt", transaction_hash) or {}
    outcome = {"status": receipt.get("status"), "has_logs": bool(receipt.get("logs"))}
    node.compare(f"the committed transaction {transaction_hash}", {"status": "0x1", "has_logs": True}, outcome)
    if not receipt.get("logs"):
        return
    number = receipt["blockNumber"]
    block = ask("eth_getBlockByNumber", number, True)
    receipts = ask("eth_getBlockReceipts", number)

    def expect(expected: Any, method: str, *parameters: object) -> None:
        node.compare(f"{method}{parameters} on {rollup}", expected, ask(method, *parameters))

    expect(block, "eth_getBlockByHash", receipt["blockHash"], True)
    expect(hex(len(receipts)), "eth_getBlockTransactionCountByNumber", number)
    node.compare(
        f"the raw header of block {number} of {rollup}", block["hash"], _hash(ask("debug_getRawHeader", number))
    )
    gas = 0
    for index, (transaction, listed) in enumerate(zip(block["transactions"], receipts, strict=False)):
        expect(transaction, "eth_getTransactionByHash", listed["transactionHash"])
        expect(transaction, "eth_getTransactionByBlockNumberAndIndex", number, hex(index))
        expect(listed, "eth_getTransactionReceipt", transaction["hash"])
        raw = ask("eth_getRawTransactionByHash", transaction["hash"])
        node.compare(f"the raw form of a transaction on {rollup}", transaction["hash"], _hash(raw))
        gas += int(listed["gasUsed"], 16)
        node.compare(f"the cumulative gas of {transaction['hash']}", hex(gas), listed["cumulativeGasUsed"])
    node.compare(f"the gas of block {number} of {rollup}", hex(gas), block["gasUsed"])
    base_fees = ask("eth_feeHistory", "0x1", number, [])["baseFeePerGas"]
    node.compare(f"the fee history of block {number} of {rollup}", block["baseFeePerGas"], base_fees[0])

    logs = [log for listed in receipts for log in listed["logs"]]
    indices = [int(log["logIndex"], 16) for log in logs]
    node.compare(f"the log indices of block {number} of {rollup}", list(range(len(logs))), indices)
    expect(logs, "eth_getLogs", {"blockHash": block["hash"]})
    for wanted in logs:
        topics = wanted["topics"]
        matches = [log for log in logs if (log["address"], log["topics"][: len(topics)]) == (wanted["address"], topics)]
        criteria = {"fromBlock": number, "toBlock": number, "address": wanted["address"], "topics": topics}
        expect(matches, "eth_getLogs", criteria)


def check_trace(archive: NodeReader, rollup: str, transaction_hash: str) -> None:
    """Require that a replay of a transaction on its earlier state has the gas and the logs of its receipt."""
    receipt = archive.ask("eth_getTransactionReceipt", transaction_hash, rollup=rollup) or {}
    logs = [[log["topics"], log["data"]] for log in receipt.get("logs", ())]
    options = {"tracer": "callTracer", "tracerConfig": {"withLog": True}}
    trace = archive.ask("debug_traceTransaction", transaction_hash, options, rollup=rollup)
    traced = [trace["gasUsed"], [[log["topics"], log["data"]] for log in trace.get("logs", ())]]
    archive.compare(f"the trace of {transaction_hash}", [receipt.get("gasUsed"), logs], traced)


def _hash(data: str | None) -> str | None:
    return data and to_hex(keccak(bytes.fromhex(data[2:])))
