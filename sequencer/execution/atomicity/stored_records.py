"""Encode the pending records of a snapshot, and read those of this protocol version and of version 22 (R2g, U8).

A record of version 22 has a deadline in place of its used ticks, and a bound on deadlines in each participant. It
occurs only in the export from which a network upgrades, because the next block makes all records anew.
"""

from msgspec import Raw

from sequencer.execution.atomicity.pending_record import PendingLeaf, PendingRecord, UsedTicks, check_status, make_leaf
from sequencer.protocol.codec import U32_MAX, U64, convert, decode, decode_untyped, encode
from sequencer.protocol.codec.stream import MAX_SCALAR_BYTES, ValueStream
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.merkle import compute_leaf
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.parameters import MAX_ITEM_BYTES

_ARRAY_HEADER = encode((None,) * 11)[:1]
"""The msgpack header of the eleven-element array that `PendingRecord.digest` hashes."""


def get_stored_form(record: PendingRecord) -> PendingRecord | Raw:
    """Return what a snapshot encodes for a record, which is the form that its block's commitment covers."""
    stored: PendingRecord | Raw = vars(record).get("_stored", record)
    return stored


def decode_record(data: bytes, path: str) -> PendingRecord:
    """Decode one record of a snapshot, or raise `DecodeError`."""
    try:
        return decode_stored(data, PendingRecord, path)
    except DecodeError:
        fields = _convert_version_22(decode_untyped(data, path))
        if fields is None:
            raise
    record = decode_stored(encode(fields), PendingRecord, path)
    vars(record).update(_stored=Raw(data), leaf=read_pending_leaf(ValueStream(data, path)))
    return record


def _convert_version_22(record: object) -> tuple[object, ...] | None:
    """Return the current fields of a record of version 22, whose bundle gets a whole timeout, or None for another."""
    match record:
        case (*position, int(), status, is_forced, fee, deposit, tuple(participants)):
            if all(isinstance(participant, tuple) for participant in participants):
                without_bounds = tuple(participant[:1] + participant[2:] for participant in participants)
                return (*position, UsedTicks(), status, is_forced, fee, deposit, without_bounds)
            return None
        case _:
            return None


def read_pending_leaf(stream: ValueStream) -> PendingLeaf:
    """Compute the leaf of the next record in an untrusted snapshot, hashing its participants without decoding."""
    stream.enter_array(12)
    bundle = stream.read(MAX_ITEM_BYTES)
    transfer = stream.read(MAX_ITEM_BYTES)
    if (bundle is None) == (transfer is None):
        raise DecodeError("pending.transfer", "must be present if and only if there is no bundle")
    item: Bundle | Transfer
    if bundle is None:
        item = convert(transfer, Transfer, "transfer")
    else:
        item = decode_stored(encode(bundle), Bundle, "bundle")
    fields = [stream.read_raw(MAX_SCALAR_BYTES) for _ in range(9)]
    status = decode(fields[5], Status, "pending.status")
    check_status(status, "pending.status")
    body = encode(item.id if transfer is None else transfer)
    digest = hash_tagged(Tag.PENDING, _ARRAY_HEADER, body, *fields, stream.read_raw(U32_MAX))
    deadline = decode(fields[4], U64 | UsedTicks, "pending.used_ticks")
    if isinstance(deadline, UsedTicks):
        return make_leaf(item.id, digest)
    return PendingLeaf(item.id, compute_leaf(encode((item.id, deadline if status is Status.PENDING else 0, digest))))
