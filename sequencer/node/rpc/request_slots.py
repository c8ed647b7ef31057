"""Share the server's capacity for requests, so that a silent rollup cannot take it from the users of other rollups.

A request that waits for an executor or an execution client keeps its slot and its body. Requests are therefore grouped
by the external rollups that they need, and each group has slots of its own. This works without detecting the silence.
A bundle for two rollups is in neither rollup's own group, because it waits if either of them is silent.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from sequencer.node.http.guard import HttpError
from sequencer.node.http.limits import FairPool, Holder, RpcLimits

MAX_FULL_GROUPS = 4
"""All groups together have this many times `RpcLimits.max_requests` slots."""


class RequestSlots:
    """The limits on concurrent JSON-RPC requests and on the memory of their bodies."""

    def __init__(self, limits: RpcLimits) -> None:
        self.requests = FairPool(MAX_FULL_GROUPS * limits.max_requests, group_limit=limits.max_requests)
        self.bodies = FairPool(limits.body_budget_bytes)

    @contextmanager
    def open(self, connection: Holder, rollups: frozenset[str]) -> Iterator[Reservation]:
        """Start a request that needs these external rollups, and release what it holds when it ends."""
        reservation = Reservation(self, connection, rollups)
        token = _current.set(reservation)
        try:
            yield reservation
        finally:
            _current.reset(token)
            self.bodies.release(connection)
            self.requests.release(connection)


@dataclass(slots=True)
class Reservation:
    """One request's part of the `RequestSlots`."""

    slots: RequestSlots
    connection: Holder
    rollups: frozenset[str]

    def hold_body(self, size: int) -> None:
        """Reserve memory for a body of `size` bytes, or raise `HttpError`."""
        if not self.slots.bodies.try_hold(self.connection, size, group=self.rollups):
            raise HttpError.for_limit(503, "too many large bodies at once", "body_budget_bytes")

    def hold_slot(self) -> None:
        """Take a slot, or raise `HttpError`."""
        if not self.slots.requests.try_hold(self.connection, group=self.rollups):
            suffix = f" for {', '.join(sorted(self.rollups))}" if self.rollups else ""
            raise HttpError.for_limit(503, f"too many concurrent requests{suffix}", "max_requests")


_current: ContextVar[Reservation | None] = ContextVar("reservation", default=None)


def add_needed_rollups(rollups: Iterable[str]) -> None:
    """Move the current request, if there is one, to the group that also needs these external rollups."""
    if (reservation := _current.get()) is not None:
        reservation.rollups = reservation.rollups.union(rollups)
        reservation.slots.requests.move(reservation.connection, reservation.rollups)
        reservation.slots.bodies.move(reservation.connection, reservation.rollups)
