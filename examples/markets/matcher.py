"""Keeps an order book and settles its matches, with no funds except ether for gas on the base asset's chain."""

import logging
from typing import NoReturn

import anyio

from examples.markets.book import Book, Entry, Match
from examples.markets.exchange import Exchange, SignedOrder, decode_unfillable
from sequencer.sdk import ClientError, LocalError
from sequencer.sdk.evm import EvmClient, RevertedError, recover_address

POLL_SECONDS = 0.05
RETRY_SECONDS = 1.0


class Matcher:
    """Matches one book. The contract enforces every order's limits, so an outdated book costs only gas."""

    def __init__(self, evm: EvmClient, exchange: Exchange, book: Book, key: bytes) -> None:
        self.book = book
        self._evm = evm
        self._exchange = exchange
        self._key = key

    async def submit(self, signed: SignedOrder) -> bytes:
        """Add as much of an order as its maker can pay for, and return its id. Raise `LocalError` if it is refused."""
        entry = self.book.make_entry(self._exchange.hash_order(signed.order), signed)
        if recover_address(entry.id, signed.signature) != signed.order.maker:
            raise LocalError("signature: must be the maker's EIP-712 signature for this exchange")
        entry.lots = await self._fetch_lots(entry)
        if not entry.lots:
            raise LocalError("order: is expired, filled or cancelled, or its maker lacks the balance or the allowance")
        self.book.add(entry)
        return entry.id

    async def step(self) -> bool:
        """Settle the best match, or reduce an order that prevents it, and return True. Return False if no prices cross.

        Raises:
            ClientError: The node failed, or the match reverted through no order's fault.
        """
        match = self.book.find_match()
        if match is None:
            return False
        was_reduced = await self._reduce(match.ask) or await self._reduce(match.bid)
        if not was_reduced:
            await self._settle(match)
        return True

    async def run(self) -> NoReturn:
        """Match until cancelled. Failures are logged and retried."""
        while True:
            try:
                has_progressed = await self.step()
                delay = 0 if has_progressed else POLL_SECONDS
            except ClientError as error:
                logging.getLogger(__name__).warning("cannot settle a match: %s", error)
                delay = RETRY_SECONDS
            await anyio.sleep(delay)

    async def _settle(self, match: Match) -> None:
        """Send a match and update both orders. If the contract blames one of them, reduce or remove it instead."""
        ask, bid, lots = match
        remaining_ask_lots = ask.lots - lots
        remaining_bid_lots = bid.lots - lots
        call = self._exchange.make_match(ask.make_fill(lots), bid.make_fill(lots), key=self._key)
        try:
            await self._evm.transact(call)
        except RevertedError as error:
            unfillable = decode_unfillable(error.revert_data)
            if unfillable is None:
                raise
            blamed = ask if unfillable.order_id == ask.id else bid
            was_reduced = await self._reduce(blamed)
            if not was_reduced:
                # A maker could withdraw funds just for the match and restore them, so a sound order is removed too.
                self.book.resize(blamed, lots=0)
        else:
            self.book.resize(ask, remaining_ask_lots)
            self.book.resize(bid, remaining_bid_lots)

    async def _reduce(self, entry: Entry) -> bool:
        """Limit an order to what it can sell now, and return whether that is less than before."""
        lots = await self._fetch_lots(entry)
        if lots >= entry.lots:
            return False
        self.book.resize(entry, lots)
        return True

    async def _fetch_lots(self, entry: Entry) -> int:
        return await self._exchange.fetch_available(self._evm, entry.signed.order) // entry.amount_per_lot
