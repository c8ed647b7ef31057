"""A block of a geth rollup, in the form that executors store and that the Engine API imports (A37)."""

from typing import Annotated, Any

from msgspec import Meta

from sequencer.api.encoding import read_hex, to_hex
from sequencer.node.extensions.execution_clients.geth.connection import ZERO_HASH
from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.ethereum.block import BLOOM_BYTES, Header
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.protocol.primitives import Digest


class Payload(WireStruct, frozen=True):
    """A block of a geth rollup: its Engine API payload without the hash and the fields that never vary."""

    parent_hash: Digest
    state_root: Digest
    receipts_root: Digest
    logs_bloom: Annotated[bytes, Meta(min_length=BLOOM_BYTES, max_length=BLOOM_BYTES)]
    number: U64
    gas_limit: U64
    gas_used: U64
    timestamp: U64
    extra_data: Annotated[bytes, Meta(max_length=32)]
    base_fee: Annotated[bytes, Meta(min_length=32, max_length=32)]
    transactions: tuple[bytes, ...]

    @staticmethod
    def from_json(value: dict[str, Any]) -> Payload:
        """Return the payload that the Engine API's JSON object `ExecutionPayloadV3` describes."""
        return Payload(
            parent_hash=read_hex(value["parentHash"], "parentHash"),
            state_root=read_hex(value["stateRoot"], "stateRoot"),
            receipts_root=read_hex(value["receiptsRoot"], "receiptsRoot"),
            logs_bloom=read_hex(value["logsBloom"], "logsBloom"),
            number=int(value["blockNumber"], 16),
            gas_limit=int(value["gasLimit"], 16),
            gas_used=int(value["gasUsed"], 16),
            timestamp=int(value["timestamp"], 16),
            extra_data=read_hex(value["extraData"], "extraData"),
            base_fee=int(value["baseFeePerGas"], 16).to_bytes(32),
            transactions=tuple(bytes.fromhex(transaction[2:]) for transaction in value["transactions"]),
        )

    def to_json(self, coinbase: bytes) -> dict[str, Any]:
        """Return the payload as the Engine API's JSON object `ExecutionPayloadV3`."""
        return {
            "blockHash": to_hex(self.compute_hash(coinbase)),
            "parentHash": to_hex(self.parent_hash),
            "stateRoot": to_hex(self.state_root),
            "receiptsRoot": to_hex(self.receipts_root),
            "logsBloom": to_hex(self.logs_bloom),
            "blockNumber": hex(self.number),
            "gasLimit": hex(self.gas_limit),
            "gasUsed": hex(self.gas_used),
            "timestamp": hex(self.timestamp),
            "extraData": to_hex(self.extra_data),
            "baseFeePerGas": hex(int.from_bytes(self.base_fee)),
            "transactions": list(map(to_hex, self.transactions)),
            "feeRecipient": to_hex(coinbase),
            "prevRandao": ZERO_HASH,
            "withdrawals": [],
            "blobGasUsed": "0x0",
            "excessBlobGas": "0x0",
        }

    def compute_hash(self, coinbase: bytes) -> Digest:
        """Return the hash of the block, which covers every field and the rollup's coinbase."""
        header = Header(
            parent_hash=self.parent_hash,
            coinbase=coinbase,
            state_root=self.state_root,
            transactions_root=compute_list_root(self.transactions),
            receipts_root=self.receipts_root,
            logs_bloom=self.logs_bloom,
            number=self.number,
            gas_limit=self.gas_limit,
            gas_used=self.gas_used,
            timestamp=self.timestamp,
            extra_data=self.extra_data,
            base_fee_per_gas=int.from_bytes(self.base_fee),
        )
        return keccak(header.to_bytes())
