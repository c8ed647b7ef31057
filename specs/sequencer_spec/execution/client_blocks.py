"""How executors divide a rollup's items into blocks for its client (execution-clients.md, A38).

Each function changes `rollup`, the state that those executors keep. It follows from the log alone.
"""

from hashlib import sha256
from typing import Any, NamedTuple

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.layout import MS_PER_SECOND, split_into_chunks
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.attestation import RootAttestation
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.genesis import Rollup
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, Height


class Cursor(NamedTuple):
    """How far the rollup has come. Items and blocks are numbered from 1 (A38c)."""

    last_item: U64 = 0
    last_taken: U64 = 0
    sealed: U64 = 0
    timestamp: U64 = 0
    """That of the last block that has opened."""
    certified: U64 = 0
    certified_hash: Digest = ZERO_DIGEST


class Block(NamedTuple):
    """A block that is not yet certified. `sealed_height` is 0 while it is open (A38)."""

    timestamp: U64
    first_item: U64
    last_item: U64
    gas: U64 = 0
    extra_data: bytes = b""
    sealed_height: U64 = 0


class Item(NamedTuple):
    """A bundle that did not abort at its position, with the gas that it declares on this rollup (A38)."""

    id: Digest
    height: U64
    position: U64
    gas: U64
    status: Status


def _read(rollup: State, name: str, layout: type) -> Any:
    """Decode the cursor, a block or an item under `client/`, or return None if it is absent (A38c)."""
    value = rollup.get(f"client/{name}")
    return decode(value, layout) if isinstance(value, bytes) else None


def add_item(rollup: State, entry: LogEntry, gas: int) -> None:
    """Make an admitted bundle the last item that waits for a block of the client (A38)."""
    cursor = _read(rollup, "cursor", Cursor) or Cursor()
    number = cursor.last_item + 1
    item = Item(entry.item_id, height=entry.block.height, position=entry.index, gas=gas, status=Status.PENDING)

    rollup[f"client/item/{number}"] = encode(item)
    rollup[f"client/undecided/{entry.item_id.hex()}"] = number
    rollup["client/cursor"] = encode(cursor._replace(last_item=number))


def record_outcome(rollup: State, bundle: Bundle, status: Status) -> None:
    """Record the outcome of an item, and keep a committed bundle for the client's block (A38)."""
    number = int(rollup.pop(f"client/undecided/{bundle.id.hex()}"))
    item = _read(rollup, f"item/{number}", Item)
    rollup[f"client/item/{number}"] = encode(item._replace(status=status))

    if status is Status.COMMIT:
        for index, chunk in enumerate(split_into_chunks(encode(bundle))):
            rollup[f"client/item/{number}/{index}"] = chunk
        history = bytes(rollup.get("client/history", b""))
        rollup["client/history"] = sha256(history + bundle.id).digest()


def end_height(rollup: State, position: BlockPosition, settings: Rollup) -> None:
    """Seal the open block, open the next one and fill it, as far as each is due (A38)."""
    cursor = _read(rollup, "cursor", Cursor)
    if cursor is None:
        return

    is_geth_rollup = settings.chain_id != 0
    ms_per_unit = MS_PER_SECOND if is_geth_rollup else 1
    time = position.time_ms // ms_per_unit
    cursor = _seal_if_due(rollup, cursor, time, position.height)
    cursor = _take_waiting_items(rollup, cursor, time, gas_limit=2 * settings.gas_per_second)
    rollup["client/cursor"] = encode(cursor)


def _seal_if_due(rollup: State, cursor: Cursor, time: int, height: Height) -> Cursor:
    """Seal the open block if its time has passed and its items are decided, and return the new cursor (A38)."""
    number = cursor.sealed + 1
    block = _read(rollup, f"block/{number}", Block)
    if block is None or time <= block.timestamp or not _is_decided(rollup, block):
        return cursor

    rollup[f"client/block/{number}"] = encode(block._replace(sealed_height=height))
    return cursor._replace(sealed=number)


def _take_waiting_items(rollup: State, cursor: Cursor, time: int, gas_limit: int) -> Cursor:
    """Open a block if that is due, let it take the waiting items that fit, and return the new cursor (A38)."""
    block_number = cursor.sealed + 1
    block = _read(rollup, f"block/{block_number}", Block)

    for number in range(cursor.last_taken + 1, cursor.last_item + 1):
        item = _read(rollup, f"item/{number}", Item)
        if item.status is Status.ABORT:
            del rollup[f"client/item/{number}"]
            cursor = cursor._replace(last_taken=number)
            continue

        if block is None and time > cursor.timestamp:
            block = Block(timestamp=time, first_item=number, last_item=number)
            cursor = cursor._replace(timestamp=time)
        if block is None or block.timestamp != time or block.gas + item.gas > gas_limit:
            break

        position = item.height.to_bytes(8) + item.position.to_bytes(4)
        block = block._replace(last_item=number, gas=block.gas + item.gas, extra_data=position)
        rollup[f"client/block/{block_number}"] = encode(block)
        cursor = cursor._replace(last_taken=number)
    return cursor


def _is_decided(rollup: State, block: Block) -> bool:
    """Return whether all items of a client's open block are decided, so that it can be sealed (A38)."""
    items = [_read(rollup, f"item/{number}", Item) for number in range(block.first_item, block.last_item + 1)]
    return all(item is None or item.status is not Status.PENDING for item in items)


def forget_certified_blocks(rollup: State, roots: RootAttestation) -> None:
    """Replace the blocks that were sealed by the height of the roots with the last one's number and hash (A38c)."""
    cursor = _read(rollup, "cursor", Cursor) or Cursor()
    for number in range(cursor.certified + 1, cursor.sealed + 1):
        block = _read(rollup, f"block/{number}", Block)
        if block.sealed_height > roots.height:
            break

        item_keys = [key for key in rollup if key.startswith("client/item/")]
        for key in item_keys:
            item_number, _, _ = key.removeprefix("client/item/").partition("/")
            if block.first_item <= int(item_number) <= block.last_item:
                del rollup[key]
        del rollup[f"client/block/{number}"]
        rollup["client/cursor"] = encode(cursor._replace(certified=number, certified_hash=roots.receipt_root))
