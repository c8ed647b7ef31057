"""The steps of a secured rollup, which is an external rollup with fraud proofs or validity proofs (W2).

Each bundle or delivery that commits on such a rollup is a *step*. The rollup's true state results from running its
steps in order. A step that cannot run is *void* and has no effect. Any other step may have one *transfer*, which is an
amount that leaves the rollup once the step is final.
"""

from functools import cached_property
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U64, WireStruct, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import MAX_REFERENCES_PER_LEG, Bundle, Identifier
from sequencer.protocol.items.leaves import LegIndex
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Height

MAX_SEGMENT_STEPS = 256
MAX_WITNESS_BYTES = 384 << 10
"""A step is void as soon as it has loaded more than this from the state tree, so every step can be replayed (W9c)."""
MIN_WITHDRAWAL_GWEI = 1_000_000
"""The smallest withdrawal from a secured rollup, 0.001 ether.

Each new payee takes room in the system state that nothing can refuse, so it must have a cost (W9f).
"""
L1_DESTINATION = SYSTEM_NAMESPACE
"""The destination of a transfer that is a withdrawal. Its `to` is the payee, after 12 zero bytes."""


class Step(WireStruct, frozen=True, dict=True):
    """Everything but the state that determines the result of a step. Exactly one of `bundle` and `transfer` is set."""

    bundle: Bundle | None = None
    transfer: Transfer | None = None
    height: Height = 0
    """The block that ordered the bundle. It is 0 for a delivery, and so is `time_ms`."""
    time_ms: U64 = 0
    inputs: Annotated[
        tuple[tuple[LegIndex, Identifier, U64], ...], Meta(max_length=MAX_LEGS * MAX_REFERENCES_PER_LEG)
    ] = ()
    """The leg, name and amount of each output of another rollup that this rollup's legs refer to, sorted (A15)."""

    def validate(self) -> None:
        if (self.bundle is None) == (self.transfer is None):
            raise DecodeError("bundle", "must be null exactly if there is a transfer")

    @property
    def item_id(self) -> Digest:
        """The id of the bundle or transfer."""
        item = self.bundle or self.transfer
        assert item is not None
        return item.id

    @cached_property
    def digest(self) -> Digest:
        """The hash that stands for the step in its segment."""
        return hash_tagged(Tag.STEP, encode((self.item_id, self.height, self.time_ms, self.inputs)))


class Applied(WireStruct, frozen=True, tag=1, tag_field="kind"):
    """The result of a step that has run."""

    root: Digest
    """The state root after the step."""
    transfer: Transfer | None = None


class Void(WireStruct, frozen=True, tag=2, tag_field="kind"):
    """The result of a step that cannot run. The state root stays the same."""

    item_id: Digest


StepResult: TypeAlias = Applied | Void


def extend_chain(chain: Digest, step_digest: Digest) -> Digest:
    """Return a segment's hash chain after one more step. It starts from 32 zero bytes (W6)."""
    return hash_tagged(Tag.STEP_CHAIN, chain, step_digest)
