from __future__ import annotations

from sequencer.types.bundle import Bundle
from sequencer.types.genesis import Genesis
from sequencer.types.primitives import Address, Height


class Accounts:
    """Sequence numbers and fees. The sum of fee balances, held fees and burned fees is constant (A6, A17)."""

    def __init__(self, genesis: Genesis) -> None:
        self.deposits = dict(genesis.fee_balances)
        self.sequences: dict[tuple[Address, int], int] = {}
        self.held = 0
        self.burned = 0
        self._base = genesis.parameters.fee_base
        self._per_operation = genesis.parameters.fee_per_operation
        self._per_rollup_height = genesis.parameters.fee_per_rollup_height

    def compute_hold(self, bundle: Bundle) -> int:
        """Return the bundle's maximum fee, which applies if it stays pending until its deadline."""
        return self._compute_fee(bundle, bundle.decide_within)

    def _compute_fee(self, bundle: Bundle, heights: int) -> int:
        operations = sum(len(leg.operations) for leg in bundle.legs)
        rent = self._per_rollup_height * len(bundle.rollups) * heights
        return self._base + self._per_operation * operations + rent

    def refuse(self, bundle: Bundle, height: Height, hold: int) -> str:
        """Return the reason why the bundle is inadmissible, or an empty string (A3)."""
        expected = self.sequences.get((bundle.payer, bundle.channel), 0)
        if bundle.sequence != expected:
            return "SEQUENCE_USED" if bundle.sequence < expected else "SEQUENCE_GAP"
        if not bundle.valid_from <= height <= bundle.valid_until:
            return "NOT_YET_VALID" if height < bundle.valid_from else "EXPIRED"
        return "" if self.deposits.get(bundle.payer, 0) >= hold else "UNFUNDED"

    def admit(self, bundle: Bundle, hold: int) -> None:
        """Consume the sequence number and reserve the maximum fee (A6)."""
        self.sequences[bundle.payer, bundle.channel] = bundle.sequence + 1
        self.deposits[bundle.payer] -= hold
        self.held += hold

    def settle(self, bundle: Bundle, hold: int, reason: str, heights: int) -> int:
        """Burn the fee of a bundle that was pending for `heights` blocks, refund the rest and return the fee."""
        fee = self._compute_fee(bundle, heights if bundle.decide_within else 0)
        if reason.startswith(("TIMEOUT:", "SUSPENDED:")):
            fee = self._base  # The payer is not charged for an executor outage.
        self.held -= hold
        self.burned += fee
        self.deposits[bundle.payer] += hold - fee
        return fee
