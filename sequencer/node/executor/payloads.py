"""The sealed blocks of a geth rollup, which an executor stores before its geth imports them (A37).

geth loses its recent blocks when it is killed, and the sequencer may have pruned their items by then.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta

from sequencer.api.encoding import read_hex, to_hex
from sequencer.node.executor.geth import ZERO_ADDRESS, ZERO_HASH
from sequencer.node.executor.geth_genesis import compute_cancun_hash
from sequencer.node.store.schema_version import check_schema_version, create_schema
from sequencer.protocol.codec import U64, WireStruct, decode, encode
from sequencer.protocol.errors import StoreError
from sequencer.protocol.ethereum.block import BLOOM_BYTES, Header
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.protocol.primitives import Digest

PAYLOADS_FILE = "payloads.sqlite"
MAX_PAGE_BYTES = 1 << 20
MAX_PAGE_PAYLOADS = 256
_COLUMNS = "(number INTEGER PRIMARY KEY, hash BLOB NOT NULL, payload BLOB NOT NULL)"
_SCHEMA = f"CREATE TABLE IF NOT EXISTS payloads {_COLUMNS}; CREATE TABLE IF NOT EXISTS staged {_COLUMNS};"
SCHEMA_VERSION = 1
"""The version of the file's tables.

No export holds these blocks, so a release that raises this version must convert the file.
"""


def check_payloads_format(home: Path) -> None:
    """Raise `LocalError` if the home has the blocks of a geth rollup in another format. Change nothing."""
    check_schema_version(home / PAYLOADS_FILE, SCHEMA_VERSION, "run that version")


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

    def to_json(self) -> dict[str, Any]:
        """Return the payload as the Engine API's JSON object `ExecutionPayloadV3`."""
        return {
            "blockHash": to_hex(self.compute_hash()),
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
            "feeRecipient": ZERO_ADDRESS,
            "prevRandao": ZERO_HASH,
            "withdrawals": [],
            "blobGasUsed": "0x0",
            "excessBlobGas": "0x0",
        }

    def compute_hash(self) -> Digest:
        """Return the hash of the block, which covers every field."""
        header = Header(
            parent_hash=self.parent_hash,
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
        return compute_cancun_hash(header)


class PayloadStore:
    """Stores a geth rollup's blocks, from 1 to `last_number`.

    The methods block, are thread-safe and may raise `StoreError`.

    Downloaded blocks are verified from the newest to the oldest. They are *staged* until they reach the stored ones.
    """

    def __init__(self, path: Path, first_hash: Digest) -> None:
        self._path = path
        self._first_hash = first_hash
        self._lock = threading.Lock()
        self._connection = sqlite3.connect(path, check_same_thread=False)
        with self._transaction() as database:
            database.execute("PRAGMA journal_mode = WAL")
            database.execute("PRAGMA synchronous = FULL")
            create_schema(database, _SCHEMA, SCHEMA_VERSION)
            self.last_number: int = database.execute("SELECT max(number) FROM payloads").fetchone()[0] or 0

    def close(self) -> None:
        with self._lock:
            self._connection.close()

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            with self._lock, self._connection:
                yield self._connection
        except sqlite3.Error as error:
            raise StoreError(f"{self._path}: {error}") from error

    def append(self, payload: Payload, block_hash: Digest) -> None:
        """Store the next block durably."""
        with self._transaction() as database:
            database.execute("INSERT INTO payloads VALUES (?, ?, ?)", (payload.number, block_hash, encode(payload)))
        self.last_number = payload.number

    def get(self, number: int) -> Payload:
        """Return a stored block."""
        with self._transaction() as database:
            (data,) = database.execute("SELECT payload FROM payloads WHERE number = ?", (number,)).fetchone()
        return decode(data, Payload, "payload")

    def list_hashes(self, first: int, last: int) -> list[Digest]:
        """Return the hashes of the blocks in an inclusive range, as far as they exist. It may start at the genesis."""
        with self._transaction() as database:
            query = "SELECT hash FROM payloads WHERE number BETWEEN ? AND ? ORDER BY number"
            return [self._first_hash] * (first <= 0) + [
                block_hash for (block_hash,) in database.execute(query, (first, last))
            ]

    def stage(self, blocks: Sequence[tuple[Payload, Digest]]) -> None:
        """Keep verified blocks, each with its hash, until their ancestors have arrived."""
        with self._transaction() as database:
            rows = [(payload.number, block_hash, encode(payload)) for payload, block_hash in blocks]
            database.executemany("INSERT OR REPLACE INTO staged VALUES (?, ?, ?)", rows)

    def append_staged(self, last: int) -> None:
        """Store the staged blocks, which must continue the stored ones up to `last`."""
        with self._transaction() as database:
            query = "INSERT INTO payloads SELECT * FROM staged WHERE number > ? AND number <= ?"
            database.execute(query, (self.last_number, last))
            database.execute("DELETE FROM staged")
        self.last_number = last

    def delete_above(self, last: int) -> None:
        """Delete the blocks above a number, and all staged ones."""
        with self._transaction() as database:
            database.execute("DELETE FROM payloads WHERE number > ?", (last,))
            database.execute("DELETE FROM staged")
        self.last_number = min(self.last_number, last)


def read_page(path: Path, first: int, last: int) -> list[bytes]:
    """Return encoded blocks from the file of a `PayloadStore`, in descending order from `last`, until a page is full.

    This has a connection of its own, so requests of other executors never delay a block.
    """
    page = list[bytes]()
    size = 0
    if not path.exists() or not first <= last < 2**63:
        return page
    query = "SELECT number, payload FROM payloads WHERE number BETWEEN ? AND ? ORDER BY number DESC LIMIT ?"
    with suppress(sqlite3.OperationalError), closing(sqlite3.connect(path)) as database:
        for number, data in database.execute(query, (first, last, MAX_PAGE_PAYLOADS)):
            if number != last - len(page) or size >= MAX_PAGE_BYTES:
                break
            page.append(data)
            size += len(data)
    return page
