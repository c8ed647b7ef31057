"""A solver, which fills orders from its own funds at fixed rates and signs each bundle after the trader."""

from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction

from examples.markets.routing import VALID_SECONDS, Holding, Order, Quote
from sequencer.sdk import (
    U64_MAX,
    Account,
    Address,
    Bundle,
    Digest,
    Genesis,
    Leg,
    LocalError,
    Operation,
    SignedBundle,
    verify_ed25519,
)

MAX_TRACKED_FILLS = 4_096
MAX_LAG_SECONDS = 10
"""How far the solver's clock may be behind the trader's."""


class DeclinedError(LocalError):
    """The solver refuses to sign a bundle."""


@dataclass(frozen=True, slots=True)
class _Payout:
    holding: Holding
    amount: int
    last_timestamp: int
    """The last timestamp at which the payout counts towards the limit."""


class Solver:
    """Quotes and signs fills. It does no I/O, and `examples.markets.solver_server` lets traders reach it."""

    def __init__(
        self,
        genesis: Genesis,
        account: Account,
        rates: Mapping[tuple[Holding, Holding], Fraction],
        limits: Mapping[Holding, int],
        window: int = 1_000,
    ) -> None:
        """Create a solver.

        Args:
            genesis: The network on which it trades.
            account: The owner of its funds.
            rates: For each (source, target), the units of the target that it pays for one unit of the source.
            limits: The most that it pays out of each holding in any `window` seconds. Every bundle that it signs
                counts unless it is released. The count is kept in memory.
            window: A number of seconds.
        """
        self.rates = rates
        self._genesis = genesis
        self._account = account
        self._limits = limits
        self._window = window
        self._payouts: dict[Digest, _Payout] = {}

    def quote(self, order: Order, timestamp: int) -> Quote | None:
        """Return an offer at the current `timestamp`, in seconds.

        Return None if the pair has no rate, if the payout would be zero or exceed the limit, or if the solver already
        counts `MAX_TRACKED_FILLS` bundles.
        """
        self._payouts = {
            bundle_id: payout for bundle_id, payout in self._payouts.items() if payout.last_timestamp >= timestamp
        }
        rate = self.rates.get((order.source, order.target), Fraction(0))
        amount = int(order.amount * rate)
        used = sum(payout.amount for payout in self._payouts.values() if payout.holding == order.target)
        available = self._limits.get(order.target, 0) - used
        if 0 < amount <= available and len(self._payouts) < MAX_TRACKED_FILLS:
            return Quote(order, self._account.address, amount)
        return None

    def sign(self, bundle: Bundle, signature: bytes, timestamp: int) -> SignedBundle:
        """Check a bundle from `build_fill`, and add the last signature to the trader's.

        The solver should send the result itself, because whoever holds it can wait for the price to move.

        Raises:
            DeclinedError: The bundle is not a timely fill at the current rate and within the limit.
        """
        self._check_terms(bundle, timestamp)
        if not verify_ed25519(bundle.payer, bundle.signing_bytes, signature):
            raise DeclinedError("signature: is not the trader's signature of this bundle")
        if not self.is_counted(bundle.id):
            self._count_payout(bundle, timestamp)
        return SignedBundle(bundle, (signature, self._account.sign(bundle)))

    def is_counted(self, bundle_id: Digest) -> bool:
        """Return whether the solver has signed this bundle and counts its payout towards the limit."""
        return bundle_id in self._payouts

    def release(self, bundle_id: Digest) -> None:
        """Stop counting a bundle that has aborted, or whose signed form nobody else has seen."""
        self._payouts.pop(bundle_id, None)

    def _check_terms(self, bundle: Bundle, timestamp: int) -> None:
        """Raise `DeclinedError` unless the bundle's network, signers and timing are those of a fill."""
        solver = self._account.address
        trader = bundle.payer
        if bundle.network_id != self._genesis.network_id:
            raise DeclinedError("network_id: is that of another network")
        # Any further leg would let the trader make the fill conditional, or hold it up on an external rollup.
        if [leg.signer for leg in bundle.legs] != [trader, solver] or trader == solver:
            raise DeclinedError(
                "legs: must be the trader's payment and the solver's payout, and the trader is the payer"
            )
        # A trader who can delay the outcome can watch the price first, and then make the bundle abort.
        if bundle.deps or not bundle.no_wait:
            raise DeclinedError("no_wait: must be set, and the bundle must have no dependencies; use build_fill")
        if bundle.valid_from:
            raise DeclinedError("valid_from: must be 0; use build_fill")
        max_valid_until = timestamp + VALID_SECONDS + MAX_LAG_SECONDS
        if not timestamp < bundle.valid_until <= max_valid_until:
            raise DeclinedError(f"valid_until: must be in {timestamp + 1}..{max_valid_until}; build a new bundle")

    def _count_payout(self, bundle: Bundle, timestamp: int) -> None:
        """Count a fill towards the limit, or raise `DeclinedError` if the solver would not quote it now."""
        payment_leg, payout_leg = bundle.legs
        source, paid = self._read_transfer(payment_leg, recipient=self._account.address)
        target, payout = self._read_transfer(payout_leg, recipient=bundle.payer)
        quote = None if source == target else self.quote(Order(source, target, paid), timestamp)
        if quote is None or payout > quote.amount_out:
            raise DeclinedError(f"legs: {paid} {source} does not buy {payout} {target} now; ask for a new quote")
        self._payouts[bundle.id] = _Payout(target, payout, last_timestamp=bundle.valid_until + self._window)

    def _read_transfer(self, leg: Leg, recipient: Address) -> tuple[Holding, int]:
        """Return what a leg transfers to `recipient` and how much. Raise `DeclinedError` for any other leg."""
        names = {rollup.id: rollup.name for rollup in self._genesis.rollups}
        match leg.operations:
            case (Operation("transfer", (str(asset), bytes(to), int(amount))),) if (
                to == recipient
                and 1 <= amount <= U64_MAX
                and leg.rollup in names
                and not (leg.conditions or leg.entries)
            ):
                return Holding(names[leg.rollup], asset), amount
        raise DeclinedError(f"legs: expected a leg that only transfers a constant amount to {recipient.hex()}")
