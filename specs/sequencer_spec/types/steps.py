"""The steps of a secured rollup and their results (secured-rollups.md, "Objects")."""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import U64, Range, encode, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.bundle import MAX_REFERENCES_PER_LEG, Bundle
from sequencer_spec.types.primitives import MAX_LEGS, Digest, Height, Identifier, LegIndex
from sequencer_spec.types.transfer import Transfer

MAX_SEGMENT_STEPS = 256


@dataclass(frozen=True)
class Step:
    """A committed bundle or delivery, with everything but the state that determines its result (W2)."""

    bundle: Bundle | None = None
    transfer: Transfer | None = None
    height: Height = 0
    time_ms: U64 = 0
    inputs: Annotated[tuple[tuple[LegIndex, Identifier, U64], ...], Range(0, MAX_LEGS * MAX_REFERENCES_PER_LEG)] = ()

    def validate(self) -> None:
        """Check that the step has a bundle or a transfer, but not both ("Step")."""
        require((self.bundle is None) != (self.transfer is None), "a step has either a bundle or a transfer")

    @property
    def item_id(self) -> Digest:
        """The id of the step's bundle or transfer ("Step")."""
        item = self.bundle or self.transfer
        assert item is not None
        return item.id

    @property
    def digest(self) -> Digest:
        """The step digest, which covers the item's id, its block and its inputs ("Step")."""
        return hash_tagged(Tag.STEP, encode((self.item_id, self.height, self.time_ms, self.inputs)))


@dataclass(frozen=True)
class Applied:
    """The state root after a step that has run, and its transfer (W9f)."""

    KIND: ClassVar = 1
    root: Digest
    transfer: Transfer | None = None


@dataclass(frozen=True)
class Void:
    """The result of a step that cannot run (W9f)."""

    KIND: ClassVar = 2
    item_id: Digest


StepResult: TypeAlias = Applied | Void
