"""Keeps an order book and settles its matches, with no funds except ether for gas on the base asset's chain."""

from __future__ import annotations

import logging
from typing import NoReturn

import anyio

from examples.markets.book import Book, Entry, Match
from examples.markets.exchange import Exchange, SignedOrder, decode_unfillable
from sequencer.sdk import ClientError, LocalError
from sequencer.sdk.evm import EvmClient, RevertedError, recover_address

POLL_SECONDS, RETRY_SECONDS = 0.05, 1.0


class Matcher:
    """Matches one book. The contract enforces every order's limits, so an outdated book costs only gas."""

    def __init__(self, evm: EvmClient, exchange: Exchange, book: Book, key: bytes) -> None:
        self.book = book
        self._evm, self._exchange, self._key = evm, exchange, key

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
        """Settle the best match, or reduce an order that prevents it. Return False if no prices cross.

        Raises:
            ClientError: The node failed, or the match reverted through no order's fault.
        """
        if (match := self.book.find_match()) is None:
            return False
        if not (await self._reduce(match.ask) or await self._reduce(match.bid)):
            await self._settle(match)
        return True

    async def run(self) -> NoReturn:
        """Match until cancelled. Failures are logged and retried."""
        while True:
            try:
                delay = 0 if await self.step() else POLL_SECONDS
            except ClientError as error:
                logging.getLogger(__name__).warning("cannot settle a match: %s", error)
                delay = RETRY_SECONDS
            await anyio.sleep(delay)

    async def _settle(self, match: Match) -> None:
        ask, bid, lots = match
        remaining = ask.lots - lots, bid.lots - lots
        try:
            await self._evm.transact(self._exchange.make_match(ask.make_fill(lots), bid.make_fill(lots), key=self._key))
        except RevertedError as error:
            if (fault := decode_unfillable(error.revert_data)) is None:
                raise
            # A maker could withdraw funds just for the match and restore them, so a sound order is removed too.
            if not await self._reduce(entry := ask if fault[0] == ask.id else bid):
                self.book.resize(entry, 0)
        else:
            self.book.resize(ask, remaining[0])
            self.book.resize(bid, remaining[1])

    async def _reduce(self, entry: Entry) -> bool:
        """Limit an order to what it can sell now, and return whether that is less than before."""
        lots = await self._fetch_lots(entry)
        if lots >= entry.lots:
            return False
        self.book.resize(entry, lots)
        return True

    async def _fetch_lots(self, entry: Entry) -> int:
        return await self._exchange.fetch_available(self._evm, entry.signed.order) // entry.amount_per_lot
