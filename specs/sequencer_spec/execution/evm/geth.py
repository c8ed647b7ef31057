"""How the executors of a geth rollup divide its items into blocks (execution-clients.md, A38).

Each function changes `rollup`, the state that those executors keep. It follows from the log alone.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.attestation import RootAttestation
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import MAX_VALUE_BYTES, Digest


class Cursor(NamedTuple):
    """How far the rollup has come. Items and blocks are numbered from 1."""

    last_item: U64 = 0
    last_taken: U64 = 0
    sealed: U64 = 0
    timestamp: U64 = 0
    """That of the last block that has opened."""
    certified: U64 = 0
    certified_hash: Digest = ZERO_DIGEST


class Block(NamedTuple):
    """A block that is not yet certified. `sealed_height` is 0 while it is open."""

    timestamp: U64
    first_item: U64
    last_item: U64
    gas: U64 = 0
    extra_data: bytes = b""
    sealed_height: U64 = 0


class Item(NamedTuple):
    """A wrapper that did not abort at its position, with the gas that it declares on this rollup."""

    id: Digest
    height: U64
    position: U64
    gas: U64
    status: Status


def _read(rollup: State, name: str, layout: type) -> Any:
    value = rollup.get(f"geth/{name}")
    return decode(value, layout) if isinstance(value, bytes) else None


def add_item(rollup: State, entry: LogEntry, gas: int) -> None:
    """Make an admitted wrapper wait behind the others (A38)."""
    cursor = _read(rollup, "cursor", Cursor) or Cursor()
    number = cursor.last_item + 1
    rollup[f"geth/item/{number}"] = encode(Item(entry.item_id, entry.block.height, entry.index, gas, Status.PENDING))
    rollup[f"geth/undecided/{entry.item_id.hex()}"] = number
    rollup["geth/cursor"] = encode(cursor._replace(last_item=number))


def record_outcome(rollup: State, bundle: Bundle, status: Status) -> None:
    """Record the outcome of an item, and keep the bundle of a committed one (A38)."""
    number = int(rollup.pop(f"geth/undecided/{bundle.id.hex()}"))
    rollup[f"geth/item/{number}"] = encode(_read(rollup, f"item/{number}", Item)._replace(status=status))
    if status is Status.COMMIT:
        data = encode(bundle)
        for index, start in enumerate(range(0, len(data), MAX_VALUE_BYTES)):
            rollup[f"geth/item/{number}/{index}"] = data[start : start + MAX_VALUE_BYTES]
        rollup["geth/history"] = keccak(bytes(rollup.get("geth/history", b"")) + bundle.id)


def end_height(rollup: State, position: BlockPosition, gas_limit: int) -> None:
    """Seal the open block, open the next one and fill it, as far as each is due (A38)."""
    cursor, second = _read(rollup, "cursor", Cursor), position.time_ms // 1_000
    if cursor is None:
        return
    block = _read(rollup, f"block/{cursor.sealed + 1}", Block)
    if block is not None and second > block.timestamp and _is_decided(rollup, block):
        rollup[f"geth/block/{cursor.sealed + 1}"] = encode(block._replace(sealed_height=position.height))
        cursor, block = cursor._replace(sealed=cursor.sealed + 1), None
    for number in range(cursor.last_taken + 1, cursor.last_item + 1):
        item = _read(rollup, f"item/{number}", Item)
        if item.status is Status.ABORT:
            del rollup[f"geth/item/{number}"]
            cursor = cursor._replace(last_taken=number)
            continue
        if block is None and second > cursor.timestamp:
            block, cursor = Block(second, number, number), cursor._replace(timestamp=second)
        if block is None or block.timestamp != second or block.gas + item.gas > gas_limit:
            break
        extra_data = item.height.to_bytes(8) + item.position.to_bytes(4)
        block = block._replace(last_item=number, gas=block.gas + item.gas, extra_data=extra_data)
        rollup[f"geth/block/{cursor.sealed + 1}"] = encode(block)
        cursor = cursor._replace(last_taken=number)
    rollup["geth/cursor"] = encode(cursor)


def _is_decided(rollup: State, block: Block) -> bool:
    items = [_read(rollup, f"item/{number}", Item) for number in range(block.first_item, block.last_item + 1)]
    return all(item is None or item.status is not Status.PENDING for item in items)


def forget_certified_blocks(rollup: State, roots: RootAttestation) -> None:
    """Replace the blocks that were sealed by the height of the roots with the last one's number and hash (A38)."""
    cursor = _read(rollup, "cursor", Cursor) or Cursor()
    for number in range(cursor.certified + 1, cursor.sealed + 1):
        block = _read(rollup, f"block/{number}", Block)
        if block.sealed_height > roots.height:
            break
        for key in [key for key in rollup if key.startswith("geth/item/")]:
            if block.first_item <= int(key.split("/")[2]) <= block.last_item:
                del rollup[key]
        del rollup[f"geth/block/{number}"]
        rollup["geth/cursor"] = encode(cursor._replace(certified=number, certified_hash=roots.receipt_root))
