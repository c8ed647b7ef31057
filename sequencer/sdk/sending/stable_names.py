"""Describe a payment in bytes that no release changes, from which journals and their actions take their names.

The wire encoding would not do. A new field changes it, and a repeated payment would then overlook its journal.
"""

from hashlib import sha256

from msgspec import Struct, structs

from sequencer.protocol.codec import encode
from sequencer.protocol.items.bundle import Bundle

_FIELD_COUNTS = {
    "Bundle": 11,
    "Leg": 6,
    "Operation": 2,
    "OutputReference": 2,
    "Equals": 2,
    "AtLeast": 2,
    "InRange": 3,
    "NonceIs": 2,
    "HeightWindow": 2,
    "TimeWindow": 2,
    "RollupRequest": 11,
    "Plugin": 2,
}
"""How many fields each type had when it first named a journal. Never change a number."""


def encode_stably(value: Struct) -> bytes:
    """Return the encoding that a value had in protocol version 23, as long as all later fields have their defaults."""
    return encode(_list_values(value))


def name_bundle(bundle: Bundle) -> str:
    """Return the id in hex that a bundle had in protocol version 23, under the same condition."""
    terms = _list_fields(bundle)[1:]
    terms[6] = [sha256(b"ssq-leg0" + encode_stably(leg)).digest() for leg in bundle.legs]
    return sha256(b"ssq-bndl" + bundle.network_id + encode(terms)).hexdigest()


def _list_values(value: object) -> object:
    if isinstance(value, Struct):
        return _list_fields(value)
    return list(map(_list_values, value)) if isinstance(value, tuple | list) else value


def _list_fields(value: Struct) -> list[object]:
    """Return a struct's tag and first fields, and the name and value of each later field that is set."""
    count = _FIELD_COUNTS[type(value).__name__]
    tag = value.__struct_config__.tag
    values = [*([] if tag is None else [tag]), *structs.astuple(value)[:count]]
    if len(value.__struct_fields__) > count:
        later = structs.fields(value)[count:]
        values += [(field.name, own) for field in later if (own := getattr(value, field.name)) != field.default]
    return list(map(_list_values, values))
