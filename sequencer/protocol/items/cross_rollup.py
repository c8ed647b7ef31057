"""Cross-rollup messages, which transfer an asset asynchronously (A19).

An operation on the source rollup debits the sender and adds a message to that rollup's outbox. A later item, the
delivery, credits the recipient on the destination rollup. A Merkle path to the source's outbox root authorizes the
delivery, so it needs no signature and anyone can submit it.
"""

from __future__ import annotations

from functools import cached_property
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.codec import WireStruct, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import MAX_OPERATIONS_PER_LEG
from sequencer.protocol.items.leaves import LegIndex, MerklePath, encode_leg_leaf
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, Digest, Height, RollupId

DELIVER_KIND = 5
"""The item kind of a delivery."""


class CrossRollupMessage(WireStruct, frozen=True, dict=True):
    """An amount in transit. The last three fields identify the sending operation and make the message unique."""

    source: RollupId
    destination: RollupId
    asset: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9]{1,16}\Z")]
    sender: Address
    to: Address
    amount: Annotated[int, Meta(ge=1)]
    bundle_id: Digest
    leg: LegIndex
    operation: Annotated[int, Meta(ge=0, lt=MAX_OPERATIONS_PER_LEG)]

    def validate(self) -> None:
        if self.source == self.destination:
            raise DecodeError("destination", "must differ from the source")

    @property
    def is_deposit(self) -> bool:
        """Whether the message comes from the L1 instead of an outbox (B5)."""
        return self.source == SYSTEM_NAMESPACE

    @cached_property
    def id(self) -> Digest:
        """The key that prevents a second delivery.

        It hashes every field, so a forged message cannot take the id of a genuine message or of a bundle (A2, A12).
        """
        return hash_tagged(Tag.MESSAGE, self.to_bytes())

    def to_bytes(self) -> bytes:
        """Return the message's leaf under the source's outbox root."""
        return encode(self)


class MessageDelivery(WireStruct, frozen=True, dict=True):
    """An item that delivers a message, with proof that the source rollup sent it."""

    message: CrossRollupMessage
    height: Height
    """The height of the outbox root to which `path` leads."""
    path: MerklePath

    @cached_property
    def leg_leaves(self) -> tuple[tuple[RollupId, bytes], ...]:
        """The leaves under the batch root. A delivery is listed as two legs, on the destination and the source (A2)."""
        message, digest = self.message, hash_tagged(Tag.LEG, self.message.to_bytes())
        rollups = (message.destination, message.source)
        return tuple((rollup, encode_leg_leaf(message.id, i, 2, digest)) for i, rollup in enumerate(rollups))

    @cached_property
    def item_bytes(self) -> bytes:
        """The encoding as an item, with an empty list of signatures."""
        return encode((DELIVER_KIND, self, ()))
