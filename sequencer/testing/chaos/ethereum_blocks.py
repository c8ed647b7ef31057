"""Read the latest blocks of an EVM rollup, and verify their JSON against their hashes.

Every field of a header, a transaction or a receipt is either covered by the block's hash or follows from such fields.
The blocks can therefore serve as the reference for all other Ethereum methods.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.block import BLOOM_BYTES, Log, compute_bloom, encode_receipt
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.testing.chaos.node_reader import NodeReader
from sequencer.testing.rpc import CallError

MAX_BLOCKS = 24
_HEADER_FIELDS = (
    *("parentHash", "sha3Uncles", "miner", "stateRoot", "transactionsRoot", "receiptsRoot", "logsBloom", "difficulty"),
    *("number", "gasLimit", "gasUsed", "timestamp", "extraData", "mixHash", "nonce", "baseFeePerGas"),
    *("withdrawalsRoot", "blobGasUsed", "excessBlobGas", "parentBeaconBlockRoot", "requestsHash"),
)
_HEADER_NUMBERS = (
    *("difficulty", "number", "gasLimit", "gasUsed", "timestamp", "baseFeePerGas", "blobGasUsed", "excessBlobGas"),
)
_CALL_FIELDS = ("gas", "to", "value", "input")
_FEE_FIELDS = ("maxPriorityFeePerGas", "maxFeePerGas")
_TRANSACTION_FIELDS = {
    0: ("nonce", "gasPrice", *_CALL_FIELDS, "v", "r", "s"),
    1: ("chainId", "nonce", "gasPrice", *_CALL_FIELDS, "accessList", "yParity", "r", "s"),
    2: ("chainId", "nonce", *_FEE_FIELDS, *_CALL_FIELDS, "accessList", "yParity", "r", "s"),
    4: ("chainId", "nonce", *_FEE_FIELDS, *_CALL_FIELDS, "accessList", "authorizationList", "yParity", "r", "s"),
}
_LIST_FIELDS = {
    "accessList": ("address", "storageKeys"),
    "authorizationList": ("chainId", "address", "nonce", "yParity", "r", "s"),
}


@dataclass(frozen=True, slots=True)
class SealedBlock:
    """A block with whole transactions, and its receipts, as JSON."""

    fields: dict[str, Any]
    receipts: list[dict[str, Any]]

    @property
    def number(self) -> int:
        return int(self.fields["number"], 16)

    @property
    def transactions(self) -> list[dict[str, Any]]:
        return list(self.fields["transactions"])

    @property
    def logs(self) -> list[dict[str, Any]]:
        return [log for receipt in self.receipts for log in receipt["logs"]]

    def encode_header(self) -> bytes:
        """Return the header in RLP."""
        return rlp.encode(
            [
                int(self.fields[name], 16) if name in _HEADER_NUMBERS else _read(self.fields[name])
                for name in _HEADER_FIELDS
            ]
        )

    def encode_receipts(self) -> list[bytes]:
        """Return the receipts as they appear under the receipts root."""
        return [
            encode_receipt(
                encode_transaction(transaction),
                receipt["status"] == "0x1",
                int(receipt["cumulativeGasUsed"], 16),
                int(receipt["logsBloom"], 16),
                map(rlp.encode, _read_logs(receipt["logs"])),
            )
            for transaction, receipt in zip(self.transactions, self.receipts, strict=False)
        ]


def encode_transaction(fields: dict[str, Any]) -> bytes:
    """Return the signed bytes of a transaction, given its JSON."""
    kind = int(fields["type"], 16)
    encoded = rlp.encode([_read_field(name, fields.get(name)) for name in _TRANSACTION_FIELDS[kind]])
    return bytes([kind]) + encoded if kind else encoded


def read_blocks(node: NodeReader, rollup: str, last: int, after_seconds: int) -> list[SealedBlock]:
    """Return the verified blocks up to number `last` whose timestamps are above `after_seconds`, oldest first."""
    numbers = [hex(number) for number in range(last, max(0, last - MAX_BLOCKS), -1)]
    responses = node.request_all([("eth_getBlockByNumber", [number, True]) for number in numbers], rollup)
    results: list[Any] = [response.get("result") for response in responses]
    found = takewhile(bool, results)  # Older ones may be pruned.
    newer = [fields for fields in found if int(fields["timestamp"], 16) > after_seconds][::-1]
    receipts = node.ask_all([("eth_getBlockReceipts", [fields["number"]]) for fields in newer], rollup)
    if None in receipts:
        raise CallError(f"{node.name} lacks the receipts of a block of {rollup}")
    blocks = list(map(SealedBlock, newer, receipts, strict=True))
    for block in blocks:
        subject = f"block {block.number} of {rollup}"
        node.compare_fields(subject, _derive_fields(block), block.fields)
        node.compare_fields(f"the receipts of {subject}", _derive_receipts(block), block.receipts)
    parents = [block.fields["parentHash"] for block in blocks[1:]]
    node.compare(f"the order of the blocks of {rollup}", [block.fields["hash"] for block in blocks[:-1]], parents)
    return blocks


def _derive_fields(block: SealedBlock) -> dict[str, object]:
    raws = list(map(encode_transaction, block.transactions))
    return {
        "hash": to_hex(keccak(block.encode_header())),
        "transactions": [{"hash": to_hex(keccak(raw)), **_locate(block, index)} for index, raw in enumerate(raws)],
        "transactionsRoot": to_hex(compute_list_root(raws)),
        "receiptsRoot": to_hex(compute_list_root(block.encode_receipts())),
        "logsBloom": _format_bloom(block.logs),
        "gasUsed": hex(sum(int(receipt["gasUsed"], 16) for receipt in block.receipts)),
    }


def _derive_receipts(block: SealedBlock) -> list[dict[str, object]]:
    receipts: list[dict[str, object]] = []
    gas = 0
    log_count = 0
    for index, (transaction, receipt) in enumerate(zip(block.transactions, block.receipts, strict=False)):
        gas += int(receipt["gasUsed"], 16)
        position = {"transactionHash": transaction["hash"], **_locate(block, index)}
        log_indices = range(log_count, log_count + len(receipt["logs"]))
        log_count = log_indices.stop
        price = int(transaction.get("maxFeePerGas", transaction["gasPrice"]), 16)
        if "maxPriorityFeePerGas" in transaction:
            price = min(price, int(block.fields["baseFeePerGas"], 16) + int(transaction["maxPriorityFeePerGas"], 16))
        created = keccak(rlp.encode((_read(transaction["from"]), int(transaction["nonce"], 16))))[12:]
        derived = {
            "cumulativeGasUsed": hex(gas),
            "effectiveGasPrice": hex(price),
            "contractAddress": None if transaction["to"] else to_hex(created),
            "logs": [{**position, "logIndex": hex(log_index), "removed": False} for log_index in log_indices],
            "logsBloom": _format_bloom(receipt["logs"]),
        }
        receipts.append({name: transaction[name] for name in ("type", "from", "to")} | position | derived)
    return receipts


def _locate(block: SealedBlock, index: int) -> dict[str, str]:
    return {"blockHash": block.fields["hash"], "blockNumber": block.fields["number"], "transactionIndex": hex(index)}


def _format_bloom(logs: Sequence[dict[str, Any]]) -> str:
    return to_hex(compute_bloom(_read_logs(logs)).to_bytes(BLOOM_BYTES))


def _read_logs(logs: Sequence[dict[str, Any]]) -> list[Log]:
    return [Log(_read(log["address"]), tuple(map(_read, log["topics"])), _read(log["data"])) for log in logs]


def _read_field(name: str, value: Any) -> rlp.Encodable:
    if name in _LIST_FIELDS:
        return [[_read_field(member, entry.get(member)) for member in _LIST_FIELDS[name]] for entry in value or ()]
    if name == "storageKeys":
        return list(map(_read, value))
    if name in ("to", "input", "address"):
        return _read(value or "0x")
    return int(value or "0x0", 16)


def _read(data: str) -> bytes:
    return bytes.fromhex(data[2:])
