"""Read the bundles that a node has stored, including those of protocol version 22 (U8).

A bundle of that version has the field `decide_within` after `valid_until`, and lacks `no_verdict`. Its signatures and
its id cover that layout, so it cannot simply be converted. No block admits one any more, but old blocks hold them, and
some may be pending when their network upgrades.
"""

from __future__ import annotations

from typing import Any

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


def decode_stored[T](data: bytes, schema: type[T], path: str) -> T:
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
    restored: T = _restore_bundles(convert(current, schema, path), untyped)
    return restored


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
            return (*value[:6], deps, legs, no_wait, timeout == 0, max_price), timeout
        case (bytes(), bytes(), int(), int(), int(), int(), tuple(), tuple(), _, no_verdict, _, int(timeout)):
            # The id does not cover `no_verdict`, so a peer must not be free to choose it.
            return (value[:-1], timeout) if no_verdict == (timeout == 0) else None
        case _:
            return None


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
