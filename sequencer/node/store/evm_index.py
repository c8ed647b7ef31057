"""The table of the SQLite index that locates the blocks of EVM rollups, which are stored in EXECUTED frames.

Blocks are found by number here, and by their own or a transaction's hash through `transaction_index`. The Bloom filter
lets a search for logs skip a block without reading it. After `evm_revert`, a new block replaces the row of the
reverted block with its number, and readers ignore the rows above the head.
"""

import sqlite3

from sequencer.protocol.results.executed import ExecutedBlock

SCHEMA = """
CREATE TABLE evm_blocks (
    height INTEGER, rollup INTEGER, number INTEGER NOT NULL, bloom BLOB NOT NULL,
    PRIMARY KEY (height, rollup, number)) WITHOUT ROWID;
CREATE UNIQUE INDEX evm_blocks_by_number ON evm_blocks (rollup, number);
CREATE INDEX evm_blocks_with_logs ON evm_blocks (rollup, number) WHERE bloom != x'';
"""

_IN_RANGE = "WHERE rollup = ? AND number >= ? AND number < ?"
_WITH_LOGS = f"evm_blocks INDEXED BY evm_blocks_with_logs {_IN_RANGE} AND bloom != x''"
FIND_EVM_HEIGHT = "SELECT height FROM evm_blocks WHERE rollup = ? AND number = ?"
FIND_FIRST_SEALED = "SELECT MIN(+number) FROM evm_blocks WHERE +rollup = ? AND height > ?"
"""The plus signs make SQLite search by height."""
FIND_EVM_BLOCKS = f"SELECT number, height, bloom FROM evm_blocks {_IN_RANGE} ORDER BY number"
FIND_EVM_BLOCKS_WITH_LOGS = f"SELECT number, height, bloom FROM {_WITH_LOGS} ORDER BY number LIMIT ?"
COUNT_EVM_BLOCKS = f"SELECT COUNT(*) FROM evm_blocks {_IN_RANGE}"
COUNT_EVM_BLOCKS_WITH_LOGS = f"SELECT COUNT(*) FROM (SELECT 1 FROM {_WITH_LOGS} LIMIT ?)"


def put_evm_blocks(db: sqlite3.Connection, block: ExecutedBlock) -> None:
    """Index the EVM blocks that were sealed at one height. The filter of a block without logs takes no space."""
    for sealed in block.evm_blocks:
        row = block.header.height, sealed.rollup, sealed.header.number, sealed.header.logs_bloom.lstrip(b"\0")
        db.execute("INSERT OR REPLACE INTO evm_blocks VALUES (?, ?, ?, ?)", row)
