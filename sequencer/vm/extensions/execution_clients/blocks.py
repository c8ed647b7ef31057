"""The rule that divides a rollup's items into blocks (A38).

An *item* waits until the *open* block takes it. That block is *sealed* once its timestamp has passed and its items are
decided. A sealed block stays in the state until the log certifies its hash, so that a slow executor can still
build it. The keys are:

    client/cursor          a `Cursor`
    client/block/<n>       a `Block`, from the first uncertified one to the open one
    client/item/<i>        an `Item`, numbered from 1 in log order
    client/item/<i>/<k>    the k-th 1,024 bytes of its bundle, once it has committed
    client/undecided/<id>  the number of an undecided item
"""

from collections.abc import Iterator
from itertools import count, takewhile

from msgspec import structs

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import U32, U64, WireStruct, decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Digest, Height
from sequencer.protocol.readable_state import State, read_bytes
from sequencer.protocol.state.journal import Journal

_CURSOR_KEY = "client/cursor"


class Cursor(WireStruct, frozen=True):
    """The counters that record a rollup's progress through its items and blocks."""

    last_item: U64 = 0
    last_taken: U64 = 0
    """The items above this one are waiting."""
    sealed: U64 = 0
    """The number of the last sealed block."""
    timestamp: U64 = 0
    """The timestamp of the last block that was opened."""
    certified: U64 = 0
    """The number of the last block whose hash the log has certified."""
    certified_hash: Digest = ZERO_DIGEST


class Block(WireStruct, frozen=True):
    """An open or sealed block."""

    timestamp: U64
    first_item: U64
    last_item: U64
    gas: U64 = 0
    """The declared gas of its items."""
    position: bytes = b""
    """The height and index of its last item."""
    sealed_height: Height = 0
    """Zero while it is open."""


class Item(WireStruct, frozen=True):
    """A bundle that is queued for a block. A bundle that aborts as soon as it is ordered is never queued."""

    id: Digest
    height: Height
    index: U32
    gas: U64
    status: Status = Status.PENDING


def get_block_capacity(rollup: Rollup) -> int:
    """Return the gas that the items of one block may declare."""
    return 2 * rollup.gas_per_second


def read_cursor(state: State) -> Cursor:
    """Return the cursor of a rollup's state."""
    data = read_bytes(state, _CURSOR_KEY)
    return decode(data, Cursor, "cursor") if data else Cursor()


def read_block(state: State, number: int) -> Block | None:
    """Return a block, or None if it is certified or not yet open."""
    data = read_bytes(state, f"client/block/{number}")
    return decode(data, Block, "block") if data else None


def list_items(state: State, block: Block) -> Iterator[tuple[int, Item]]:
    """Yield a block's items in order, with their numbers."""
    for number in range(block.first_item, block.last_item + 1):
        if (item := _read_item(state, number)) is not None:
            yield number, item


def read_bundle(state: State, number: int) -> Bundle:
    """Return the bundle of a committed item."""
    return decode_stored(b"".join(read_bytes(state, key) for key in _list_chunk_keys(state, number)), Bundle, "bundle")


def _read_item(state: State, number: int) -> Item | None:
    data = read_bytes(state, f"client/item/{number}")
    return decode(data, Item, "item") if data else None


def _list_chunk_keys(state: State, number: int) -> list[str]:
    return list(takewhile(state.get, (f"client/item/{number}/{index}" for index in count())))


def find_last_commit(state: State) -> int:
    """Return the number of the last committed item that still waits for a block, or 0 if there is none."""
    cursor = read_cursor(state)
    last = 0
    for number in range(cursor.last_taken + 1, cursor.last_item + 1):
        item = _read_item(state, number)
        if item is None or item.status is Status.PENDING:
            break
        if item.status is Status.COMMIT:
            last = number
    return last


def find_covering_block(state: State, height: Height) -> int | None:
    """Return the number of a block after which the chain has every committed item that was ordered up to `height`.

    Return None if such an item still waits for a block.
    """

    def is_needed(item: Item | None) -> bool:
        return item is not None and item.status is Status.COMMIT and item.height <= height

    cursor = read_cursor(state)
    if any(is_needed(_read_item(state, number)) for number in range(cursor.last_taken + 1, cursor.last_item + 1)):
        return None
    for number in range(cursor.sealed + 1, cursor.certified, -1):
        block = read_block(state, number)
        if block is not None and any(is_needed(item) for _, item in list_items(state, block)):
            return number
    return cursor.certified


def is_at_rest(state: State) -> bool:
    """Return whether the state stays as it is until another item is admitted."""
    cursor = read_cursor(state)
    return cursor.last_taken == cursor.last_item and read_block(state, cursor.certified + 1) is None


def add_item(state: Journal, item: Item) -> None:
    """Append an undecided bundle to the items that wait for a block."""
    cursor = read_cursor(state)
    number = cursor.last_item + 1
    state.set(f"client/item/{number}", encode(item))
    state.set(f"client/undecided/{item.id.hex()}", number)
    state.set(_CURSOR_KEY, encode(structs.replace(cursor, last_item=number)))


def decide_item(state: Journal, bundle: Bundle, status: Status) -> None:
    """Record a bundle's outcome. One that aborts at its position is not an item, and is ignored."""
    number = state.get_amount(key := f"client/undecided/{bundle.id.hex()}")
    if (item := _read_item(state, number)) is None:
        return
    state.set(key, None)
    state.set(f"client/item/{number}", encode(structs.replace(item, status=status)))
    data = encode(bundle) if status is Status.COMMIT else b""
    for index, start in enumerate(range(0, len(data), MAX_VALUE_BYTES)):
        state.set(f"client/item/{number}/{index}", data[start : start + MAX_VALUE_BYTES])


def advance(state: Journal, height: Height, now: int, gas_limit: int) -> None:
    """Seal, open and fill blocks at the end of a height, whose time is `now` in the unit of the blocks' timestamps."""
    cursor = before = read_cursor(state)
    block = read_block(state, cursor.sealed + 1)
    has_ended = block is not None and now > block.timestamp
    if block and has_ended and all(item.status is not Status.PENDING for _, item in list_items(state, block)):
        cursor = structs.replace(cursor, sealed=cursor.sealed + 1)
        state.set(f"client/block/{cursor.sealed}", encode(structs.replace(block, sealed_height=height)))
        block = None
    for number in range(cursor.last_taken + 1, cursor.last_item + 1):
        item = _read_item(state, number)
        assert item is not None
        if item.status is Status.ABORT:
            state.set(f"client/item/{number}", None)
        else:
            if block is None and now > cursor.timestamp:
                block = Block(now, number, number)
                cursor = structs.replace(cursor, timestamp=now)
            if block is None or now > block.timestamp or block.gas + item.gas > gas_limit:
                break
            position = item.height.to_bytes(8) + item.index.to_bytes(4)
            block = structs.replace(block, last_item=number, gas=block.gas + item.gas, position=position)
            state.set(f"client/block/{cursor.sealed + 1}", encode(block))
        cursor = structs.replace(cursor, last_taken=number)
    if cursor != before:
        state.set(_CURSOR_KEY, encode(cursor))


def certify(state: Journal, height: Height, block_hash: Digest) -> None:
    """Record the certified hash of the last block that was sealed at `height`, and forget the blocks up to it."""
    cursor = read_cursor(state)
    for number in range(cursor.certified + 1, cursor.sealed + 1):
        block = read_block(state, number)
        assert block is not None
        if block.sealed_height > height:
            break
        for item_number in range(block.first_item, block.last_item + 1):
            for key in (f"client/item/{item_number}", *_list_chunk_keys(state, item_number)):
                state.set(key, None)
        state.set(f"client/block/{number}", None)
        state.set(_CURSOR_KEY, encode(structs.replace(cursor, certified=number, certified_hash=block_hash)))
