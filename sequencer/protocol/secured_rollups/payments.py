"""The records of validity rollups in the system state (Z3, Z6).

proven/<rollup>                     a `ValidityRecord`
proven/<rollup>/<segment mod 512>   the segment and the digest of a proven state before it that a proof has replaced
payment/<rollup>/<step>             a `PaymentRecord` for each step that is not final
"""

from collections.abc import Iterable
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U64, WireStruct, decode
from sequencer.protocol.primitives import Digest, ReadState, RollupId, StateValue
from sequencer.protocol.secured_rollups.records import read_progress, read_segment
from sequencer.protocol.validity_proofs.state import ProvenState, make_domain
from sequencer.protocol.validity_proofs.step import KEY_BYTES, Payment

TARGET_PROOF_STEPS = 512
"""One proof ends with the segment that reaches this many steps. It takes a few minutes."""
EARLIER_STATE_SLOTS = TARGET_PROOF_STEPS
"""One proof covers at most this many segments, so its first state is remembered until all of them are final."""

_EncodedKey: TypeAlias = Annotated[bytes, Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]


class ValidityRecord(WireStruct, frozen=True):
    """What validators know about a validity rollup in place of its balances."""

    domain: Digest
    genesis_digest: Digest
    """The digest of the state before the first step."""
    proven: ProvenState
    """The state after the last final step."""
    proven_steps: U64
    step_chain: Digest
    """The chain over all steps, including those that are not final."""
    steps: U64

    @classmethod
    def from_genesis(
        cls, network_id: Digest, rollup: RollupId, entries: Iterable[tuple[str, StateValue]]
    ) -> ValidityRecord:
        domain = make_domain(network_id, rollup)
        state = ProvenState.from_genesis(entries)
        return cls(domain, state.compute_digest(domain), state, 0, state.step_chain, 0)


class PaymentRecord(WireStruct, frozen=True):
    """A step that awaits its proof. The keys are big-endian."""

    item_id: Digest
    payer: _EncodedKey
    recipient: _EncodedKey
    amount: U64
    step_chain: Digest
    """The chain after this step."""


class UnprovenSteps(NamedTuple):
    """The oldest closed segments of a validity rollup that are not final."""

    record: ValidityRecord
    first_segment: int
    end_segment: int
    payments: tuple[Payment, ...]
    """The steps from `first_segment` up to but excluding `end_segment`."""

    @property
    def end_step(self) -> int:
        """The number of final steps once a proof covers these segments."""
        return self.record.proven_steps + len(self.payments)

    @property
    def is_full(self) -> bool:
        """Whether these segments have enough steps for one proof, so that no further segment would be added."""
        return len(self.payments) >= TARGET_PROOF_STEPS


def make_proven_key(rollup: RollupId) -> str:
    """Return the key of a rollup's `ValidityRecord`."""
    return f"proven/{rollup}"


def make_earlier_state_key(rollup: RollupId, segment: int) -> str:
    """Return the key that remembers a replaced proven state, which had `segment` final segments."""
    return f"proven/{rollup}/{segment % EARLIER_STATE_SLOTS}"


def make_payment_key(rollup: RollupId, step: int) -> str:
    """Return the key of a `PaymentRecord`."""
    return f"payment/{rollup}/{step}"


def read_validity(read: ReadState, rollup: RollupId) -> ValidityRecord:
    """Return the record of a validity rollup, which exists from the genesis on."""
    value = read(make_proven_key(rollup))
    assert isinstance(value, bytes)
    return decode(value, ValidityRecord, "proven")


def read_earlier_state(read: ReadState, rollup: RollupId, segment: int) -> Digest | None:
    """Return the digest of the state before a final segment, if it was a proven state and is still remembered."""
    value = read(make_earlier_state_key(rollup, segment))
    if isinstance(value, bytes) and int.from_bytes(value[:8]) == segment:
        return value[8:]
    return None


def read_payment(read: ReadState, rollup: RollupId, step: int) -> PaymentRecord:
    """Return a step that has committed and is not final."""
    value = read(make_payment_key(rollup, step))
    assert isinstance(value, bytes)
    return decode(value, PaymentRecord, "payment")


def read_unproven_steps(read: ReadState, rollup: RollupId) -> UnprovenSteps:
    """Return the oldest unproven segments of a validity rollup, which its next proof should cover."""
    progress = read_progress(read, rollup)
    payments = list[Payment]()
    end = progress.final
    while end < progress.closed and len(payments) < TARGET_PROOF_STEPS:
        segment = read_segment(read, rollup, end)
        assert segment is not None
        for step in segment.steps:
            candidate = read_payment(read, rollup, step)
            payments.append(
                Payment(step, int.from_bytes(candidate.payer), int.from_bytes(candidate.recipient), candidate.amount)
            )
        end += 1
    return UnprovenSteps(read_validity(read, rollup), progress.final, end, tuple(payments))
