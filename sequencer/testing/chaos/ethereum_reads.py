"""Draw reads of the Ethereum methods from consecutive blocks, and derive the expected results from those blocks."""

import random
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum import rlp
from sequencer.testing.chaos.contract_workload import CODE, CONTRACT, SENDERS
from sequencer.testing.chaos.ethereum_blocks import SealedBlock, encode_transaction
from sequencer.testing.chaos.log_criteria import draw_criteria, list_variants, select_logs
from sequencer.testing.chaos.native_reads import RECEIPT_DETAILS
from sequencer.testing.chaos.reads import UNKNOWN, Read, draw_by_shape, omit

SAMPLED_BLOCKS = 2
SAMPLED_TRANSACTIONS = 2
SAMPLED_FILTERS = 2
ENVIRONMENT_CODE = "0x435f5242602052446040524560605246608052600143034060a05260c05ff3"
"""Returns the block's number, timestamp, randomness, gas limit and chain id, and the hash of its parent."""
ACCOUNT_CODE = "0x60015460025447604052602052" + "5f5260605ff3"
"""Returns the contract's slots 1 and 2, and its balance."""
_CALL_TRACER = {"tracer": "callTracer", "tracerConfig": {"withLog": True}}
_OTHER_TRACERS = [{"tracer": name} for name in (None, "prestateTracer", "4byteTracer", "flatCallTracer")]
_CALL_FIELDS = ("from", "to", "gas", "value", "input", "accessList", "authorizationList")
_EXPLANATIONS = frozenset({"abortReason", "failedChainId"})
"""The members of a receipt that are more exact while the node has the state."""


def draw_block_probes(generator: random.Random, chain_id: int, blocks: Sequence[SealedBlock]) -> list[Read]:
    """Return two cheap reads of every block, one of its state and one by its hash."""
    reads = [_read_environment(generator, chain_id, block) for block in blocks]
    return reads + [Read("eth_getUncleCountByBlockHash", [block.fields["hash"]], "0x0") for block in blocks]


def draw_ethereum_reads(generator: random.Random, blocks: Sequence[SealedBlock]) -> list[Read]:
    """Return reads of some of a rollup's blocks, transactions, logs and states."""
    if not blocks:
        return []
    reads: list[Read] = []
    for block in draw_by_shape(generator, blocks, lambda block: min(len(block.receipts), 2), SAMPLED_BLOCKS):
        reads += _read_block(generator, block)
    positions = [(block, index) for block in blocks for index in range(len(block.receipts))]
    for block, index in draw_by_shape(generator, positions, _get_transaction_shape, SAMPLED_TRANSACTIONS):
        reads += _read_transaction(generator, block, index)
        reads += _read_traces(generator, block.transactions[index], block.receipts[index])
    calls = [(block, index) for block, index in positions if _is_predictable(block, index)]
    for block, index in draw_by_shape(generator, calls, _get_transaction_shape, 1):
        reads += _predict(block, index)
    for _ in range(SAMPLED_FILTERS):
        reads += _read_logs(generator, blocks[generator.randrange(len(blocks)) :])
    reads += _read_overrides(generator, generator.choice(blocks))
    if len(blocks) > 1:
        reads.append(_read_fees(blocks[generator.randrange(len(blocks) - 1) :]))
    return reads


def draw_foreign_reads(generator: random.Random, blocks: Sequence[SealedBlock]) -> list[Read]:
    """Return reads that ask another rollup for a block and for a transaction, neither of which it may know."""
    reads = []
    for block in draw_by_shape(generator, blocks, lambda block: bool(block.receipts), 2):
        reads.append(Read("eth_getBlockByHash", [block.fields["hash"], False], None))
        for transaction in block.transactions[:1]:
            methods = ("eth_getTransactionByHash", "eth_getTransactionReceipt")
            reads += [Read(method, [transaction["hash"]], None) for method in methods]
    return reads


def draw_hash_lookups(generator: random.Random, blocks: Sequence[SealedBlock]) -> list[Read]:
    """Return reads that pass the hashes of blocks and transactions to the node's own endpoint."""
    hashes = [block.fields["hash"] for block in draw_by_shape(generator, blocks, lambda block: bool(block.receipts), 2)]
    reads = [Read("seq_findIds", {"prefix": digest[:20]}, [digest]) for digest in hashes]
    receipts = [receipt for block in blocks for receipt in block.receipts if receipt["to"] == to_hex(CONTRACT)]
    for receipt in draw_by_shape(generator, receipts, lambda receipt: ("bundleHash" in receipt, receipt["status"]), 2):
        outcome = {
            "id": receipt.get("bundleHash", receipt["transactionHash"]),
            "status": "committed" if receipt["status"] == "0x1" else "aborted",
        }
        reads.append(
            Read("seq_getTransactionReceipt", {"id": receipt["transactionHash"]}, outcome, varying=RECEIPT_DETAILS)
        )
    return reads


def _get_transaction_shape(position: tuple[SealedBlock, int]) -> tuple[object, ...]:
    block, index = position
    receipt = block.receipts[index]
    return receipt["type"], receipt["status"], bool(receipt["logs"]), bool(receipt["to"]), frozenset(receipt)


def _select_block(generator: random.Random, block: SealedBlock) -> object:
    """Return one of the ways to name a block in a query of its state."""
    number = block.fields["number"]
    digest = block.fields["hash"]
    return generator.choice([number, digest, {"blockNumber": number}, {"blockHash": digest}])


def _join_words(*words: int | str) -> str:
    return "0x" + "".join(f"{int(word, 16) if isinstance(word, str) else word:064x}" for word in words)


def _read_environment(generator: random.Random, chain_id: int, block: SealedBlock) -> Read:
    words = [block.fields[name] for name in ("number", "timestamp", "mixHash", "gasLimit")]
    expected = _join_words(*words, chain_id, block.fields["parentHash"])
    return Read("eth_call", [{"input": ENVIRONMENT_CODE}, _select_block(generator, block)], expected)


def _read_overrides(generator: random.Random, block: SealedBlock) -> Iterator[Read]:
    """Yield calls that return what they have overridden, and one which shows that this has not lasted."""
    number = block.fields["number"]
    address = to_hex(CONTRACT)
    slot, value, balance, seconds = (generator.randint(1, high) for high in (2, 2**64, 2**64, 2**32))
    storage = {generator.choice(["state", "stateDiff"]): {_join_words(slot): _join_words(value)}}
    overrides = {address: {"code": ACCOUNT_CODE, "balance": hex(balance), **storage}}
    expected = _join_words(value * (slot == 1), value * (slot == 2), balance)
    yield Read("eth_call", [{"to": address}, number, overrides], expected)
    yield Read("eth_getStorageAt", [address, hex(slot), number], _join_words(0))
    changes = {"time": hex(seconds), "prevRandao": _join_words(value)}
    call = {"input": "0x425f524460205260405ff3"}
    yield Read("eth_call", [call, number, None, changes], _join_words(seconds, value))


def _read_block(generator: random.Random, block: SealedBlock) -> Iterator[Read]:
    fields = block.fields
    number = fields["number"]
    hashes = [transaction["hash"] for transaction in block.transactions]
    summary = omit(fields, frozenset({"transactions"})) | {"transactionCount": len(hashes)}
    fees = sum(int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16) for receipt in block.receipts)
    details = {"block": summary, "totalFees": hex(fees)}
    for suffix, selector in (("Number", number), ("Hash", fields["hash"])):
        yield Read(f"eth_getBlockBy{suffix}", [selector, False], fields | {"transactions": hashes})
        yield Read(f"eth_getBlockBy{suffix}", [selector, True], fields)
        yield Read(f"eth_getUncleCountByBlock{suffix}", [selector], "0x0")
        yield Read("eth_getBlockReceipts", [selector], block.receipts)
        yield Read(f"eth_getBlockTransactionCountBy{suffix}", [selector], hex(len(hashes)))
        yield Read(f"eth_getTransactionByBlock{suffix}AndIndex", [selector, hex(len(hashes))], None)
    yield Read("ots_getBlockDetails", [number], details)
    yield Read("ots_getBlockDetailsByHash", [fields["hash"]], details)
    yield Read("erigon_getHeaderByNumber", [number], summary)
    page = generator.randrange(2)
    listed = {"receipts": block.receipts[page : page + 1]}
    yield Read("ots_getBlockTransactions", [number, page, 1], listed)
    yield Read("eth_getLogs", [{"blockHash": fields["hash"]}], block.logs)
    yield Read("eth_getTransactionByHash", [fields["hash"]], None)
    yield from _read_encodings(block)
    suffix, selector = generator.choice([("Number", number), ("Hash", fields["hash"])])
    yield Read(f"debug_traceBlockBy{suffix}", [selector, _CALL_TRACER], [{"txHash": digest} for digest in hashes])
    replays = [{"transactionHash": digest} for digest in hashes]
    yield Read("trace_replayBlockTransactions", [number, ["trace", "stateDiff"]], replays)
    yield Read("trace_block", [number], UNKNOWN if hashes else [])


def _read_encodings(block: SealedBlock) -> Iterator[Read]:
    number = block.fields["number"]
    raws = map(encode_transaction, block.transactions)
    body = rlp.join(raw if raw[0] >= 0x80 else rlp.encode(raw) for raw in raws)
    encoded = rlp.join((block.encode_header(), body, rlp.encode(()), rlp.encode(())))
    yield Read("debug_getRawHeader", [number], to_hex(block.encode_header()))
    yield Read("debug_getRawBlock", [number], to_hex(encoded))
    yield Read("debug_getRawReceipts", [number], list(map(to_hex, block.encode_receipts())))


def _read_transaction(generator: random.Random, block: SealedBlock, index: int) -> Iterator[Read]:
    transaction = block.transactions[index]
    receipt = block.receipts[index]
    digest = transaction["hash"]
    sender = transaction["from"]
    yield Read("eth_getTransactionByHash", [digest], transaction)
    yield Read("eth_getBlockByHash", [digest, False], None)
    yield Read("eth_getTransactionByBlockNumberAndIndex", [block.fields["number"], hex(index)], transaction)
    yield Read("eth_getTransactionByBlockHashAndIndex", [block.fields["hash"], hex(index)], transaction)
    yield Read("eth_getTransactionReceipt", [digest], receipt, varying=_EXPLANATIONS)
    for method in ("eth_getRawTransactionByHash", "debug_getRawTransaction"):
        yield Read(method, [digest], to_hex(encode_transaction(transaction)))
    yield Read("ots_getTransactionError", [digest], receipt.get("revertData", "0x"))
    if "sourceTransaction" in receipt:  # A system transaction has no sender.
        return
    own = [other for other in block.transactions if other["from"] == sender]
    selector = _select_block(generator, block)
    yield Read("eth_getTransactionCount", [sender, selector], hex(int(own[-1]["nonce"], 16) + 1))
    yield Read("eth_getBalance", [sender, selector])
    yield Read("ots_getTransactionBySenderAndNonce", [sender, transaction["nonce"]], digest)
    if bytes.fromhex(sender[2:]) in SENDERS:  # Only their own transactions involve these accounts.
        page = {"txs": own[::-1]}
        ends = frozenset({"firstPage", "lastPage"})
        yield Read("ots_searchTransactionsBefore", [sender, block.number + 1, 1], page, varying=ends)
        yield Read("ots_searchTransactionsAfter", [sender, block.number - 1, 1], page, varying=ends)
        report = {
            "bundleHash": receipt.get("bundleHash", digest),
            "status": "committed" if receipt["status"] == "0x1" else "aborted",
        }
        yield Read("seq_getRawBundle", [digest], report)


def _read_traces(generator: random.Random, transaction: dict[str, Any], receipt: dict[str, Any]) -> Iterator[Read]:
    """Yield the traces of a transaction. Its receipt determines them only if it has succeeded on a single chain."""
    digest = transaction["hash"]
    has_failed = receipt["status"] == "0x0"
    is_plain = not has_failed and receipt.keys().isdisjoint(("sourceTransaction", "remoteTransactions"))
    frame = {name: transaction[name] for name in ("from", "value", "input")} | {"gasUsed": receipt["gasUsed"]}
    call = {
        "action": {"from": transaction["from"], "value": transaction["value"]},
        "transactionHash": digest,
        "transactionPosition": int(transaction["transactionIndex"], 16),
        "blockNumber": int(transaction["blockNumber"], 16),
    }
    yield Read("debug_traceTransaction", [digest, _CALL_TRACER], frame if is_plain else UNKNOWN, may_fail=has_failed)
    yield Read("debug_traceTransaction", [digest, generator.choice(_OTHER_TRACERS)], may_fail=has_failed)
    yield Read("trace_get", [digest, []], call if is_plain else UNKNOWN)
    yield Read("trace_transaction", [digest])
    yield Read("trace_replayTransaction", [digest, ["trace", "stateDiff"]], {"transactionHash": digest})
    yield Read("ots_traceTransaction", [digest])
    yield Read("ots_getInternalOperations", [digest], [] if has_failed else UNKNOWN)


def _is_predictable(block: SealedBlock, index: int) -> bool:
    """Return whether a transaction is a call of the workload whose effects follow from the state before its block.

    A leg of an aborted bundle is not, because another leg or a condition may be the cause.
    """
    transaction = block.transactions[index]
    receipt = block.receipts[index]
    is_alone = sum(other["from"] == transaction["from"] for other in block.transactions) == 1
    is_own = transaction["to"] == to_hex(CONTRACT) and bytes.fromhex(transaction["from"][2:]) in SENDERS
    return is_own and is_alone and (receipt["status"] == "0x1" or "bundleHash" not in receipt)


def _predict(block: SealedBlock, index: int) -> Iterator[Read]:
    """Yield every way to run a call of the workload on the state before its block. Each must match its receipt."""
    transaction = block.transactions[index]
    receipt = block.receipts[index]
    call = {name: transaction[name] for name in _CALL_FIELDS if name in transaction}
    parent = hex(block.number - 1)
    sender = transaction["from"]
    word = transaction["input"][:66]
    results = {"status": receipt["status"], "returnData": word}
    if receipt["status"] == "0x1":
        logs = [{name: log[name] for name in ("address", "topics", "data")} for log in receipt["logs"]]
        results |= {"gasUsed": receipt["gasUsed"], "logs": logs}
        yield Read("eth_call", [call, parent], word)
        frame = {"gasUsed": receipt["gasUsed"], "output": word, "logs": logs}
        yield Read("debug_traceCall", [call, parent, _CALL_TRACER], frame)
        yield Read("eth_estimateGas", [call, parent])
        access_list = [{"address": to_hex(CONTRACT), "storageKeys": [_join_words(sender)]}]
        bare = {name: call[name] for name in ("from", "to", "input")}
        yield Read("eth_createAccessList", [bare, parent], {"accessList": access_list})
        yield from _read_effects(block, transaction)
        # A further block reads what the call has stored.
        reader = {"stateOverrides": {to_hex(CONTRACT): {"code": "0x33545f5260205ff3"}}, "calls": [bare]}
        request = {"blockStateCalls": [{"calls": [call]}, reader]}
        yield Read("eth_simulateV1", [request, parent], [{}, {"calls": [{"returnData": word}]}])
    else:
        error = {"error": {"code": 3, "data": word}}
        yield Read("eth_call", [call, parent], error, may_fail=True)
        yield Read("eth_estimateGas", [call, parent], error, may_fail=True)
    simulated = {"parentHash": block.fields["parentHash"], "number": block.fields["number"], "calls": [results]}
    yield Read("eth_simulateV1", [{"blockStateCalls": [{"calls": [call]}]}, parent], [simulated])
    yield Read("trace_call", [call, ["trace", "vmTrace"], parent], {"output": word})
    yield Read("trace_callMany", [[[call, ["trace"]]], parent], [{"output": word}])
    yield Read("trace_rawTransaction", [to_hex(encode_transaction(transaction)), ["trace"], parent], {"output": word})
    # The contract returns the value in a call of its own.
    calls = [{"action": {"from": sender}, "traceAddress": []}, {"action": {"to": sender}, "traceAddress": [0]}]
    span = {"fromBlock": block.fields["number"], "toBlock": block.fields["number"]}
    yield Read("trace_filter", [span | {"fromAddress": [sender]}], calls[:1])
    yield Read("trace_filter", [span | {"fromAddress": [sender], "toAddress": [sender], "mode": "union"}], calls)


def _read_effects(block: SealedBlock, transaction: dict[str, Any]) -> Iterator[Read]:
    """Yield the reads of what a successful call has done."""
    number = block.fields["number"]
    address = to_hex(CONTRACT)
    word = transaction["input"][:66]
    digest = transaction["hash"]
    sender = transaction["from"]
    frames = [{"from": sender, "to": address, "depth": 0, "output": word}, {"from": address, "to": sender, "depth": 1}]
    yield Read("ots_traceTransaction", [digest], frames)
    transfers = [{"to": frame["to"], "value": transaction["value"]} for frame in frames]
    yield Read("ots_getInternalOperations", [digest], transfers if transaction["value"] != "0x0" else [])
    yield Read("debug_traceTransaction", [digest, {}], {"failed": False})
    nonces = {"from": transaction["nonce"], "to": hex(int(transaction["nonce"], 16) + 1)}
    yield Read("trace_replayTransaction", [digest, ["stateDiff"]], {"stateDiff": {sender: {"nonce": {"*": nonces}}}})
    yield Read("eth_getStorageAt", [address, sender, number], word)
    slots = {address: ["0x0", sender]}
    yield Read("eth_getStorageValues", [slots, number], {address: [_join_words(0), word]})
    yield Read("eth_getCode", [address, number], to_hex(CODE))
    yield Read("ots_hasCode", [address, number], expected=True)
    yield Read("ots_getContractCreator", [address], {"creator": to_hex(CREATE2_DEPLOYER)}, needs_all_blocks=True)


def _read_logs(generator: random.Random, blocks: Sequence[SealedBlock]) -> Iterator[Read]:
    span = {"fromBlock": blocks[0].fields["number"], "toBlock": blocks[-1].fields["number"]}
    logs = [log for block in blocks for log in block.logs]
    for criteria in list_variants(draw_criteria(generator)):
        yield Read("eth_getLogs", [criteria | span], select_logs(logs, criteria))


def _read_fees(blocks: Sequence[SealedBlock]) -> Read:
    """Return the fee history of all blocks but the last, which has the final base fee."""
    *listed, _ = blocks
    expected = {
        "oldestBlock": listed[0].fields["number"],
        "baseFeePerGas": [block.fields["baseFeePerGas"] for block in blocks],
        "gasUsedRatio": [int(block.fields["gasUsed"], 16) / int(block.fields["gasLimit"], 16) for block in listed],
        "reward": [[hex(_find_tip(block, percentile)) for percentile in (0, 50, 100)] for block in listed],
    }
    return Read("eth_feeHistory", [hex(len(listed)), listed[-1].fields["number"], [0, 50, 100]], expected)


def _find_tip(block: SealedBlock, percentile: int) -> int:
    """Return the lowest priority fee such that this share of the block's gas has paid no more."""
    base_fee = int(block.fields["baseFeePerGas"], 16)
    tips = sorted(
        (max(0, int(receipt["effectiveGasPrice"], 16) - base_fee), int(receipt["gasUsed"], 16))
        for receipt in block.receipts
    )
    threshold = int(block.fields["gasUsed"], 16) * percentile // 100
    totals = accumulate(gas for _, gas in tips)
    return next((tip for (tip, _), total in zip(tips, totals, strict=True) if total >= threshold), 0)
