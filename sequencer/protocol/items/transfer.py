"""Transfers, which move an asset between two rollups without making either wait for the other (A19).

The operation `send` debits the sender. When its bundle commits, every node derives the transfer from the operation and
queues it. The block then appends a delivery, which credits the recipient.
"""

from collections.abc import Container, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.codec import WireStruct, decode, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.display import readable
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import MAX_OPERATIONS_PER_LEG, SEND, Bundle, OutputReference
from sequencer.protocol.items.leaves import LegIndex
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, Digest, Height, RollupId

DELIVER_KIND = 5
"""The item kind of a delivery."""


@readable("amount", "asset")
class Transfer(WireStruct, frozen=True, dict=True):
    """An amount in transit. The last three fields identify the sending operation and make the transfer unique."""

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
        """Whether the transfer comes from the L1 (B5)."""
        return self.source == SYSTEM_NAMESPACE

    @cached_property
    def id(self) -> Digest:
        """The id of the delivery, under which it has a receipt."""
        return hash_tagged(Tag.TRANSFER, self.to_bytes())

    def to_bytes(self) -> bytes:
        return encode(self)

    @property
    def item_bytes(self) -> bytes:
        """The delivery as an item. Only execution appends one to a block, and it is invalid in a batch."""
        return encode((DELIVER_KIND, self, ()))


def list_sends(
    bundle: Bundle,
    sources: Container[RollupId],
    outputs: Mapping[int, Mapping[str, int] | None],
    destinations: Mapping[RollupId, Height],
    height: Height,
) -> list[Transfer]:
    """Return the transfers that a bundle at `height` sends from some rollups, given its outputs by leg.

    `destinations` has the first height of each rollup with balances. A `send` with another destination or with invalid
    arguments has no transfer. Only a false verdict approves one.
    """
    transfers = []
    for index, leg in enumerate(bundle.legs if bundle.sends else ()):
        for position, operation in enumerate(leg.operations if leg.rollup in sources else ()):
            if operation.name == SEND and len(operation.arguments) == 4:
                destination, asset, to, amount = operation.arguments
                if isinstance(amount, OutputReference):
                    amount = (outputs.get(amount.leg) or {}).get(amount.name, 0)
                fields = leg.rollup, destination, asset, leg.signer, to, amount, bundle.id, index, position
                with suppress(DecodeError):
                    transfers.append(decode(encode(fields), Transfer, "transfer"))
    return [transfer for transfer in transfers if destinations.get(transfer.destination, height + 1) <= height]
