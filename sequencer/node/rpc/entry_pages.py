"""Divide the listing of a state into pages, and scan that state only for the first."""

from bisect import bisect_right
from collections.abc import Awaitable, Callable
from operator import itemgetter

from sequencer.execution.engine.history import StateListing
from sequencer.protocol.primitives import Height, RollupId


class EntryPages:
    """Keeps the latest listing until its last page has been read."""

    def __init__(self, list_entries: Callable[[Height, RollupId, str], Awaitable[StateListing]]) -> None:
        self._list_entries = list_entries
        self._open: tuple[tuple[Height, RollupId, str], StateListing] | None = None

    async def read(
        self, height: Height, rollup: RollupId, prefix: str, *, after: str, count: int
    ) -> tuple[StateListing, bool]:
        """Return up to `count` entries with a key prefix that follow the key `after`, and whether there are more."""
        query = (height, rollup, prefix)
        if after and self._open is not None and self._open[0] == query:
            listing = self._open[1]
        else:
            listing = await self._list_entries(*query)
        start = bisect_right(listing.entries, after, key=itemgetter(0))
        has_more = start + count < len(listing.entries)
        self._open = (query, listing) if has_more else None
        return listing._replace(entries=listing.entries[start : start + count]), has_more
