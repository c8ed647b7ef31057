"""The bundles of protocol version 22, as a challenge of one of their steps carries them (U8)."""

from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from sequencer_spec.encoding import U64, DecodeError, convert, decode_value, encode, require, to_array
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.primitives import Digest
from sequencer_spec.types.uploads import Challenge, UploadContent


@dataclass(frozen=True)
class Bundle22(Bundle):
    """A bundle of version 22, in the layout of a snapshot (U8)."""

    decide_within: U64 = 0

    @cached_property
    def id(self) -> Digest:
        """The bundle id, which covers the fields in their order of version 22 (U8)."""
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.decide_within)
        legs = [leg.digest for leg in self.legs]
        fields = (*terms, self.deps, legs, self.no_wait, self.max_price)
        return hash_tagged(Tag.BUNDLE, self.network_id, encode(fields))


def decode_upload(data: bytes) -> UploadContent:
    """Return the content of an upload, or raise `DecodeError`. A challenge may have a bundle of version 22 (W8, U8)."""
    match value := decode_value(data):
        case (Challenge.KIND, assertion, digests, index, (fields, *step), witness) if bundle := _read_bundle_22(fields):
            current_fields = decode_value(encode(to_array(bundle)[:-1]))
            current = (value[0], assertion, digests, index, (current_fields, *step), witness)
            challenge: Challenge = convert(current, Challenge)
            return replace(challenge, step=replace(challenge.step, bundle=bundle))
    content: UploadContent = convert(value, UploadContent)
    return content


def _read_bundle_22(value: Any) -> Bundle22 | None:
    """Return the bundle if an array has either layout of a bundle of version 22, and otherwise None (U8)."""
    match value:
        case (_, _, _, _, _, _, int(decide_within), deps, legs, no_wait, max_price):  # As it was signed.
            fields = (*value[:6], deps, legs, no_wait, decide_within == 0, max_price, decide_within)
        case (_, _, _, _, _, _, _, _, _, _, _, _):  # As a snapshot holds it.
            fields = value
        case _:
            return None
    bundle: Bundle22 = convert(fields, Bundle22)
    # The id does not cover `no_verdict`.
    require(bundle.no_verdict == (bundle.decide_within == 0), "no_verdict contradicts decide_within", DecodeError)
    return bundle
