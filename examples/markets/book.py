"""An order book with price-time priority, which performs no I/O.

An *ask* sells the *base* asset for the *quote* asset, and a *bid* does the opposite. Orders are for whole *lots* of the
base asset, at a whole *price* in the quote asset per lot. No match then needs rounding, so no remainder is too small to
be filled.
"""

from bisect import insort
from dataclasses import dataclass
from typing import NamedTuple

from examples.markets.exchange import Asset, Fill, SignedOrder
from sequencer.sdk import LocalError

MAX_ORDERS_PER_SIDE = 1_024


@dataclass(slots=True)
class Entry:
    """An order in a book."""

    id: bytes
    signed: SignedOrder
    is_ask: bool
    price: int
    lots: int
    """How many lots remain."""
    amount_per_lot: int
    """What the maker gives for one lot."""

    def make_fill(self, lots: int) -> Fill:
        return Fill(self.signed, lots * self.amount_per_lot)


class Match(NamedTuple):
    """A trade between the best ask and the best bid."""

    ask: Entry
    bid: Entry
    lots: int


class Book:
    """The orders for one pair of assets. `asks` and `bids` start with the best price, and then with the oldest."""

    def __init__(self, base: Asset, quote: Asset, lot: int, max_orders_per_side: int = MAX_ORDERS_PER_SIDE) -> None:
        self.base = base
        self.quote = quote
        self.lot = lot
        self.asks: list[Entry] = []
        self.bids: list[Entry] = []
        self._max_orders = max_orders_per_side

    def make_entry(self, order_id: bytes, signed: SignedOrder) -> Entry:
        """Express an order in lots, or raise `LocalError` if it does not fit this book."""
        order = signed.order
        if (order.sold, order.bought) not in ((self.base, self.quote), (self.quote, self.base)):
            pair = " and ".join(f"0x{asset.token.hex()} on chain {asset.chain}" for asset in (self.base, self.quote))
            raise LocalError(f"order: must trade {pair}")
        is_ask = order.sold == self.base
        base_amount = order.sell_amount if is_ask else order.buy_amount
        quote_amount = order.buy_amount if is_ask else order.sell_amount
        lots = base_amount // self.lot
        if base_amount % self.lot or quote_amount % lots:
            raise LocalError(f"order: must be for whole lots of {self.lot}, at a whole price per lot")
        return Entry(
            id=order_id,
            signed=signed,
            is_ask=is_ask,
            price=quote_amount // lots,
            lots=lots,
            amount_per_lot=order.sell_amount // lots,
        )

    def add(self, entry: Entry) -> None:
        """Insert an order, or update the lots of a known one. A full side drops its worst order.

        Raises:
            LocalError: The side is full, and this order would be its worst.
        """
        side = self._get_side(entry)
        for known in side:
            if known.id == entry.id:
                known.lots = entry.lots
                return
        insort(side, entry, key=lambda order: order.price if order.is_ask else -order.price)
        if len(side) > self._max_orders:
            worst = side.pop()
            if worst is entry:
                raise LocalError(f"order: the book is full; offer a better price than {side[-1].price}")

    def resize(self, entry: Entry, lots: int) -> None:
        """Set an order's remaining lots, and remove it if there are none."""
        entry.lots = lots
        side = self._get_side(entry)
        side[:] = [order for order in side if order.lots > 0]

    def find_match(self) -> Match | None:
        """Return the next trade, or None if a side is empty or the best prices do not cross."""
        if not self.asks or not self.bids:
            return None
        best_ask = self.asks[0]
        best_bid = self.bids[0]
        if best_ask.price > best_bid.price:
            return None
        return Match(ask=best_ask, bid=best_bid, lots=min(best_ask.lots, best_bid.lots))

    def _get_side(self, entry: Entry) -> list[Entry]:
        return self.asks if entry.is_ask else self.bids
