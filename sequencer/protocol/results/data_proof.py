"""The proof of the entries that a data rollup published at one height. Nodes build it for the block stream (A23).

A data rollup orders opaque entries, which are published when their bundle commits. The rollup's receipt root lists its
legs that were decided at a height, so one Merkle root fixes their number, order and outcomes. The bundle id in each
receipt in turn fixes the content:

    exec root ── execution entry ── receipt root ── bundle id ── leg digest ── entries
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from sequencer.protocol.codec import U64, WireStruct, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.items.bundle import MAX_DEPS, Bundle, Leg, MaxPrice
from sequencer.protocol.items.leaves import ExecutionEntry, LegIndex, MerklePath
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import Address, Digest, Height, RollupId


class CommittedBundle(WireStruct, frozen=True, tag=1, tag_field="status"):
    """The fields of a `Bundle`, with the legs on other rollups replaced by their digests."""

    payer: Address
    nonce_key: U64
    sequence: U64
    valid_from: Height
    valid_until: U64
    deps: Annotated[tuple[Digest, ...], Meta(max_length=MAX_DEPS)]
    legs: Annotated[tuple[Leg | Digest, ...], Meta(max_length=MAX_LEGS)]
    no_wait: bool
    no_verdict: bool
    max_price: MaxPrice

    @classmethod
    def from_bundle(cls, bundle: Bundle, rollup: RollupId) -> CommittedBundle:
        """Return the part of a bundle that concerns `rollup`."""
        legs = tuple([leg if leg.rollup == rollup else leg.digest for leg in bundle.legs])
        return cls(
            payer=bundle.payer,
            nonce_key=bundle.nonce_key,
            sequence=bundle.sequence,
            valid_from=bundle.valid_from,
            valid_until=bundle.valid_until,
            deps=bundle.deps,
            legs=legs,
            no_wait=bundle.no_wait,
            no_verdict=bundle.no_verdict,
            max_price=bundle.max_price,
        )

    def compute_id(self, network_id: Digest) -> Digest:
        """Return the id of the whole bundle (A1)."""
        digests = [leg.digest if isinstance(leg, Leg) else leg for leg in self.legs]
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.deps)
        options = (self.no_wait, self.no_verdict, self.max_price)
        return hash_tagged(Tag.BUNDLE, network_id, encode((*terms, digests, *options)))


class AbortedBundle(WireStruct, frozen=True, tag=2, tag_field="status"):
    """A bundle that published nothing. The verifier needs it only to recompute the receipt root."""

    id: Digest
    leg_indices: Annotated[tuple[LegIndex, ...], Meta(min_length=1, max_length=MAX_LEGS)]
    """The bundle's legs on the data rollup."""


class DataProof(WireStruct, frozen=True):
    """All bundles that were decided on a data rollup at one height. An empty list proves that there were none."""

    roots: ExecutionEntry
    path: MerklePath
    """From `roots` to the exec root of the height's commitment."""
    bundles: tuple[CommittedBundle | AbortedBundle, ...]
    """In the order of their decisions. Only the size of the enclosing message limits their number."""
