"""Read the bundles that a node has stored, including those of protocol version 22 (U8).

A bundle of that version has the field `decide_within` after `valid_until`, and lacks `no_verdict`. Its signatures and
its id cover that layout, so it cannot simply be converted. No block admits one any more, but old blocks hold them,
some may be pending when their network upgrades, and a challenge of an old step carries one.
"""

from typing import Any, overload

from msgspec import Struct, structs

from sequencer.protocol.codec import U64, convert, decode, decode_untyped, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import peek_client_item_id
from sequencer.protocol.primitives import Digest


class Bundle22(Bundle, frozen=True):
    """A bundle of protocol version 22. It is stored as a current bundle with one more field."""

    decide_within: U64 = 0
    """Its own timeout. Only the id still depends on it."""

    def compute_id(self, legs: list[Digest]) -> Digest:
        return hash_tagged(Tag.BUNDLE, self.network_id, encode(self._list_signed_fields(legs)))

    def _list_signed_fields(self, legs: object) -> tuple[object, ...]:
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.decide_within)
        return (*terms, self.deps, legs, self.no_wait, self.max_price)


def encode_as_signed(bundle: Bundle) -> bytes:
    """Return a bundle in the layout of the protocol version for which it was signed."""
    if isinstance(bundle, Bundle22):
        return encode((bundle.network_id, *bundle._list_signed_fields(bundle.legs)))
    return encode(bundle)


@overload
def decode_stored[T](data: bytes, schema: type[T], path: str) -> T: ...
@overload
def decode_stored(data: bytes, schema: object, path: str) -> Any: ...
def decode_stored(data: bytes, schema: Any, path: str) -> Any:
    """Like `decode`, but each `Bundle` within the value may also be one of version 22.

    Such a bundle gets `no_verdict` if it has no timeout, which is also true of one that touches no external rollup.
    """
    try:
        return decode(data, schema, path)
    except DecodeError as error:
        try:
            untyped = decode_untyped(data, path)
            current = _convert_bundles(untyped)
        except DecodeError, RecursionError:
            raise error from None
    return _restore_bundles(convert(current, schema, path), untyped)


def identify_stored_item(item: bytes) -> Digest:
    """Return the id that a client's item had under its own protocol version, even if it is invalid under this one."""
    try:
        return decode_stored(item, SignedBundle, "item").id
    except DecodeError:
        return peek_client_item_id(item)


def _split_timeout(value: Any) -> tuple[tuple[object, ...], int] | None:
    """Return the current fields and the timeout of an array that is a bundle of version 22, and otherwise None."""
    match value:
        case (bytes(), bytes(), int(), int(), int(), int(), int(timeout), deps, tuple(legs), no_wait, max_price):
            fields = (*value[:6], deps, legs, no_wait, timeout == 0, max_price)
        case (bytes(), bytes(), int(), int(), int(), int(), tuple(), tuple(), _, no_verdict, _, int(timeout)):
            if no_verdict != (timeout == 0):  # The id does not cover it, so a peer must not be free to choose it.
                return None
            fields = value[:-1]
        case _:
            return None
    # No schema checks the timeout, and the patterns also take a boolean for an integer.
    return (fields, timeout) if type(timeout) is int and timeout >= 0 else None


def _convert_bundles(untyped: object) -> object:
    if not isinstance(untyped, tuple):
        return untyped
    split = _split_timeout(untyped)
    return tuple(map(_convert_bundles, untyped)) if split is None else split[0]


def _restore_bundles(value: Any, untyped: Any) -> Any:
    """Return a decoded value in which the bundles that `_convert_bundles` has changed have their timeouts again."""
    if isinstance(value, Bundle):
        split = _split_timeout(untyped)
        return value if split is None else Bundle22(*structs.astuple(value), split[1])  # type: ignore[call-arg]
    if isinstance(value, Struct):
        fields = structs.astuple(value)
        untyped_fields = untyped[-len(fields) :]  # A tag precedes the fields.
        return type(value)(*map(_restore_bundles, fields, untyped_fields, strict=False))
    if isinstance(value, tuple):
        elements = map(_restore_bundles, value, untyped, strict=False)
        return type(value)(*elements) if hasattr(value, "_fields") else tuple(elements)
    return value
