"""The JSON-RPC methods of a solver, and the trader's client. `examples.markets.solver_server` serves them."""

from examples.markets.routing import Order, Quote
from sequencer.sdk import Bundle
from sequencer.sdk.rpc import Amount, Endpoint, Hex32, Hex64, ItemHex, Method, StrictStruct, Text, encode

MAX_RESPONSE_BYTES = 64 << 10


class QuoteParams(StrictStruct, frozen=True):
    """An order."""

    source_rollup: Text
    source_asset: Text
    target_rollup: Text
    target_asset: Text
    amount: Amount


class Offer(StrictStruct, frozen=True):
    """The solver's address and what it would pay."""

    solver: Hex32
    amount_out: Amount


class QuoteResponse(StrictStruct, frozen=True):
    """An offer, unless the solver has none for the order."""

    offer: Offer | None = None


class FillParams(StrictStruct, frozen=True):
    """The canonical encoding of an unsigned bundle, and the trader's signature."""

    bundle: ItemHex
    signature: Hex64


class FillResponse(StrictStruct, frozen=True):
    """The id of the bundle that the solver has signed."""

    id: Hex32


QUOTE = Method("solver_quote", QuoteParams, QuoteResponse)
FILL = Method("solver_fill", FillParams, FillResponse)


class SolverClient(Endpoint):
    """A connection to one solver, whose answers are unproven. Use it with `async with`.

    Its methods raise `UnreachableError`, `ResponseError` or `DecodeError` if the solver fails.
    """

    def __init__(self, url: str) -> None:
        super().__init__(url, MAX_RESPONSE_BYTES)

    async def quote(self, order: Order) -> Quote | None:
        """Return the solver's offer for an order, or None if it has none."""
        parameters = QuoteParams(
            source_rollup=order.source.rollup,
            source_asset=order.source.asset,
            target_rollup=order.target.rollup,
            target_asset=order.target.asset,
            amount=Amount(order.amount),
        )
        offer = (await self.request(QUOTE, parameters)).offer
        return None if offer is None else Quote(order, offer.solver, int(offer.amount_out))

    async def fill(self, bundle: Bundle, signature: bytes) -> None:
        """Ask the solver to sign and send a bundle from `build_fill`. `Client.wait_for_final` proves the outcome.

        A solver that declines, which raises `RejectedError`, or fails can still send the bundle until it expires.
        Give any replacement the same sequence number, so that only one of the two executes.
        """
        await self.request(FILL, FillParams(encode(bundle), signature))
