"""One budget in bytes for everything that a server has produced for its clients and has yet to send.

A response stays in memory until its client has read it, and a client may read slowly. A deadline for the whole response
would cut off honest users on slow links. The server therefore lets every reader take its time, and bounds their total
instead. When the budget is full, the address that holds the most gives way.

For example, one address holds the whole budget of 128 MiB in responses that it does not read. A further response for
that address does not fit. A response of 10 MiB for another address closes the newest connections of the first one,
until it fits.
"""

from typing import Self

import trio

from sequencer.node.http.limits import FairPool, Holder


class UnsentData:
    """The part of the budget that one response, message or list of notifications takes.

    It is a context manager, which frees that part on exit.
    """

    def __init__(self, budget: FairPool, connection: Holder) -> None:
        self._budget = budget
        self._connection = connection
        self._size = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self._budget.release(self)

    @property
    def client(self) -> str:
        return self._connection.client

    def abort(self) -> None:
        self._connection.abort()

    def try_add(self, size: int) -> bool:
        """Count `size` more bytes if they fit, and return whether they did."""
        if self._budget.try_hold(self, self._size + size):
            self._size += size
            return True
        self._budget.try_hold(self, self._size)  # The failure has also freed the earlier bytes, which still exist.
        return False

    def add(self, size: int) -> None:
        """Count `size` more bytes. If they do not fit, close the connection and raise `BrokenResourceError`."""
        if not self.try_add(size):
            self.abort()
            raise trio.BrokenResourceError("the client has left too much unread")
