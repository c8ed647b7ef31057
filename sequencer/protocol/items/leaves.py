"""The leaves of the Merkle trees in a commitment, and paths to them. Execution builds the trees for light clients.

The batch root is a tree of trees with one entry per non-empty namespace:

    batch_root
    ├── entry of namespace 0     one envelope leaf (kind and id) per item of the block
    └── entry of each rollup     one leg leaf per part of an item that addresses the rollup

The exec root has one `ExecutionEntry` per namespace, and the pending root has one leaf per unresolved item. The
encoders take plain arguments because they run for every item.
"""

from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U64, WireStruct, decode, encode
from sequencer.protocol.crypto.merkle import MAX_PATH_LENGTH, compute_path, compute_root_from_path
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import Digest, Height, RollupId

LegIndex: TypeAlias = Annotated[int, Meta(ge=0, lt=MAX_LEGS)]


class MerklePath(WireStruct, frozen=True):
    """An inclusion proof for the element at `index` in a list of `count` elements."""

    index: U64
    count: U64
    siblings: Annotated[tuple[Digest, ...], Meta(max_length=MAX_PATH_LENGTH)]

    @classmethod
    def build(cls, elements: tuple[bytes, ...], index: int) -> MerklePath:
        """Return the path of `elements[index]`. This hashes the whole list."""
        return cls(index, len(elements), compute_path(elements, index))

    def compute_root(self, element: bytes) -> Digest | None:
        """Return the root that the path implies for `element`, or None if the path is malformed."""
        return compute_root_from_path(element, self.index, self.count, self.siblings)


class ExecutionEntry(NamedTuple):
    """The roots of one namespace, which form a leaf under the exec root."""

    namespace: RollupId
    resolved_height: Height
    """All items that touch the namespace at or below this height are decided."""
    state_root: Digest
    receipt_root: Digest

    def to_bytes(self) -> bytes:
        """Return the Merkle leaf."""
        return encode(self)


class EnvelopeLeaf(NamedTuple):
    """An item's leaf in namespace 0. Its index is the item's index in the block."""

    kind: U64
    """An `ItemKind`, or 0 for an item that failed the stateless checks."""
    item_id: Digest


class LegLeaf(NamedTuple):
    """A leg's leaf in its rollup's namespace. The count lets a verifier detect a missing leg (A2)."""

    bundle_id: Digest
    leg_index: LegIndex
    leg_count: U64
    leg_digest: Digest


def encode_envelope_leaf(kind: int, item_id: Digest) -> bytes:
    """Return the encoding of an `EnvelopeLeaf`."""
    return encode((kind, item_id))


def decode_envelope_leaf(leaf: bytes) -> EnvelopeLeaf:
    """Decode an untrusted envelope leaf, or raise `DecodeError`."""
    return decode(leaf, EnvelopeLeaf, "envelope")


def get_envelope_kind(leaf: bytes) -> int:
    """Return the kind of a trusted envelope leaf without decoding it. The kind is the byte after the array header."""
    return leaf[1]


def encode_leg_leaf(bundle_id: Digest, leg_index: int, leg_count: int, leg_digest: Digest) -> bytes:
    """Return the encoding of a `LegLeaf`."""
    return encode((bundle_id, leg_index, leg_count, leg_digest))


def decode_leg_leaf(leaf: bytes) -> LegLeaf:
    """Decode an untrusted leg leaf, or raise `DecodeError`."""
    return decode(leaf, LegLeaf, "leaf")


def encode_namespace_entry(namespace: RollupId, count: int, root: Digest) -> bytes:
    """Return the entry under the batch root for a namespace whose `count` leaves hash to `root`."""
    return encode((namespace, count, root))
