"""The parameters and results of the methods that serve provers (specs/extensions/validity-proofs.md)."""

from typing import TYPE_CHECKING

from msgspec import Struct, field

from sequencer.api.encoding import U64, Amount, Hex32, StrictStruct, Text, make_scalar, read_hex
from sequencer.protocol.secured_rollups.payments import UnprovenSteps, ValidityRecord
from sequencer.protocol.validity_proofs.state import ProvenState
from sequencer.protocol.validity_proofs.step import KEY_BYTES, Payment

MAX_BALANCES_PER_QUERY = 2_000

if TYPE_CHECKING:
    Hex24 = bytes
else:
    Hex24 = make_scalar("Hex24", read_hex, min_bytes=KEY_BYTES, max_bytes=KEY_BYTES)


class UnprovenStepsParams(StrictStruct, frozen=True):
    """Selects a validity rollup."""

    rollup: Text


class ProvenBalancesParams(StrictStruct, frozen=True):
    """Selects a page of the balances of a validity rollup."""

    rollup: Text
    start: U64 | None = field(name="from", default=None)


class PaymentInfo(Struct, frozen=True):
    """A step as the circuit sees it. A key of zeros stands for no payer or no recipient."""

    payer: Hex24
    recipient: Hex24
    amount: Amount


class UnprovenStepsResponse(Struct, frozen=True, kw_only=True):
    """The proven state of a validity rollup, and the steps that its next proof should cover."""

    domain: Hex32
    genesis_digest: Hex32
    root: Hex32
    size: U64
    step_chain: Hex32
    void_chain: Hex32
    proven_steps: U64
    """The number of final steps, which is also the number of the first payment."""
    steps: U64
    """The number of all steps, including those after the last payment."""
    latest_step_chain: Hex32
    first_segment: U64
    end_segment: U64
    payments: tuple[PaymentInfo, ...]

    @classmethod
    def from_unproven_steps(cls, unproven: UnprovenSteps) -> UnprovenStepsResponse:
        record = unproven.record
        state = unproven.record.proven
        return cls(
            domain=record.domain,
            genesis_digest=record.genesis_digest,
            root=state.root,
            size=state.size,
            step_chain=state.step_chain,
            void_chain=state.void_chain,
            proven_steps=record.proven_steps,
            steps=record.steps,
            latest_step_chain=record.step_chain,
            first_segment=unproven.first_segment,
            end_segment=unproven.end_segment,
            payments=tuple(
                PaymentInfo(
                    payment.payer.to_bytes(KEY_BYTES), payment.recipient.to_bytes(KEY_BYTES), Amount(payment.amount)
                )
                for payment in unproven.payments
            ),
        )

    def to_unproven_steps(self) -> UnprovenSteps:
        """Reverse `from_unproven_steps`, or raise `ValueError` if a payment is out of range."""
        state = ProvenState(self.root, self.size, self.step_chain, self.void_chain)
        record = ValidityRecord(
            domain=self.domain,
            genesis_digest=self.genesis_digest,
            proven=state,
            proven_steps=self.proven_steps,
            step_chain=self.latest_step_chain,
            steps=self.steps,
        )
        payments = (
            Payment(number, int.from_bytes(payment.payer), int.from_bytes(payment.recipient), payment.amount)
            for number, payment in enumerate(self.payments, self.proven_steps)
        )
        return UnprovenSteps(record, self.first_segment, self.end_segment, tuple(payments))


class BalanceInfo(Struct, frozen=True):
    """A state key and its amount, which may be 0."""

    key: str
    amount: Amount


class ProvenBalancesResponse(Struct, frozen=True):
    """Balances after the last final step: those of the genesis, and then the others in the order of their creation."""

    proven_steps: U64
    balances: tuple[BalanceInfo, ...]
    next: U64 | None
    """The value of `from` for the next page, or null after the last."""
