"""The proof of the entries that a data rollup published at one height. Nodes build it for the block stream (A23).

A data rollup orders opaque entries, which are published when their bundle commits. The rollup's receipt root lists its
legs that were decided at a height, so one Merkle root fixes their number, order and outcomes. The bundle id in each
receipt in turn fixes the content:

    exec root ── execution entry ── receipt root ── bundle id ── leg digest ── entries
"""

from typing import Annotated

from msgspec import Meta, structs

from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.items.bundle import MAX_DEPS, Bundle, Leg, MaxPrice
from sequencer.protocol.items.leaves import ExecutionEntry, LegIndex, MerklePath
from sequencer.protocol.items.stored_bundles import Bundle22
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

    @staticmethod
    def from_bundle(bundle: Bundle, rollup: RollupId) -> CommittedBundle:
        """Return the part of a bundle that concerns `rollup`."""
        layout = CommittedBundle22 if isinstance(bundle, Bundle22) else CommittedBundle
        fields = structs.asdict(bundle)
        del fields["network_id"]
        fields["legs"] = tuple([leg if leg.rollup == rollup else leg.digest for leg in bundle.legs])
        return layout(**fields)

    def compute_id(self, network_id: Digest) -> Digest:
        """Return the id of the whole bundle (A1)."""
        digests = [leg.digest if isinstance(leg, Leg) else leg for leg in self.legs]
        layout = Bundle22 if isinstance(self, CommittedBundle22) else Bundle
        return layout(network_id=network_id, **structs.asdict(self)).compute_id(digests)


class CommittedBundle22(CommittedBundle, frozen=True, tag=3):
    """The same for a bundle of protocol version 22 (U8)."""

    decide_within: U64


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
    bundles: tuple[CommittedBundle | CommittedBundle22 | AbortedBundle, ...]
    """In the order of their decisions. Only the size of the enclosing message limits their number."""
