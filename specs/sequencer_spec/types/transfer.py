"""Transfers, which move an asset between rollups (objects.md, "Transfers")."""

from dataclasses import dataclass
from typing import Annotated

from sequencer_spec.encoding import U64_MAX, Pattern, Range, encode, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.bundle import MAX_OPERATIONS_PER_LEG
from sequencer_spec.types.primitives import Address, Digest, LegIndex, RollupId

DELIVER_KIND = 5


@dataclass(frozen=True)
class Transfer:
    """An amount in transit (A19). It is the body of the delivery that a block appends."""

    source: RollupId
    destination: RollupId
    asset: Annotated[str, Pattern(r"[A-Za-z0-9]{1,16}")]
    sender: Address
    to: Address
    amount: Annotated[int, Range(1, U64_MAX)]
    bundle_id: Digest
    leg: LegIndex
    operation: Annotated[int, Range(0, MAX_OPERATIONS_PER_LEG - 1)]

    def validate(self) -> None:
        """Check that the transfer goes to another rollup than its source ("Transfer")."""
        require(self.source != self.destination, "the destination must differ from the source")

    @property
    def id(self) -> Digest:
        """The transfer id, which covers all fields ("Transfer")."""
        return hash_tagged(Tag.TRANSFER, encode(self))

    @property
    def item_bytes(self) -> bytes:
        """The encoding of the delivery that a block appends for this transfer (A19b)."""
        return encode((DELIVER_KIND, self, ()))
