"""An order book with price-time priority, which performs no I/O.

An *ask* sells the *base* asset for the *quote* asset, and a *bid* does the opposite. Orders are for whole *lots* of the
base asset, at a whole *price* in the quote asset per lot. No match then needs rounding, so no remainder is too small to
be filled.
"""

from __future__ import annotations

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
        self.base, self.quote, self.lot = base, quote, lot
        self.asks: list[Entry] = []
        self.bids: list[Entry] = []
        self._max_orders = max_orders_per_side

    def make_entry(self, order_id: bytes, signed: SignedOrder) -> Entry:
        """Express an order in lots, or raise `LocalError` if it does not fit this book."""
        order = signed.order
        if (order.sold, order.bought) not in ((self.base, self.quote), (self.quote, self.base)):
            pair = " and ".join(f"0x{each.token.hex()} on chain {each.chain}" for each in (self.base, self.quote))
            raise LocalError(f"order: must trade {pair}")
        is_ask = order.sold == self.base
        base, quote = (order.sell_amount, order.buy_amount) if is_ask else (order.buy_amount, order.sell_amount)
        if base % self.lot or quote % (lots := base // self.lot):
            raise LocalError(f"order: must be for whole lots of {self.lot}, at a whole price per lot")
        return Entry(order_id, signed, is_ask, quote // lots, lots, order.sell_amount // lots)

    def add(self, entry: Entry) -> None:
        """Insert an order, or update the lots of a known one. A full side drops its worst order.

        Raises:
            LocalError: The side is full, and this order would be its worst.
        """
        side = self._get_side(entry)
        if known := next((each for each in side if each.id == entry.id), None):
            known.lots = entry.lots
            return
        insort(side, entry, key=lambda each: each.price if each.is_ask else -each.price)
        if len(side) > self._max_orders and side.pop() is entry:
            raise LocalError(f"order: the book is full; offer a better price than {side[-1].price}")

    def resize(self, entry: Entry, lots: int) -> None:
        """Set an order's remaining lots, and remove it if there are none."""
        entry.lots = lots
        self._get_side(entry)[:] = [each for each in self._get_side(entry) if each.lots > 0]

    def find_match(self) -> Match | None:
        """Return the next trade, if the best prices cross."""
        if not self.asks or not self.bids or self.asks[0].price > self.bids[0].price:
            return None
        return Match(self.asks[0], self.bids[0], min(self.asks[0].lots, self.bids[0].lots))

    def _get_side(self, entry: Entry) -> list[Entry]:
        return self.asks if entry.is_ask else self.bids
