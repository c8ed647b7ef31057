"""Stop serving clients once the node has raised the alarm (C2, E2).

The alarm means that the node's results contradict a quorum's, or that the chain has forked. The node cannot tell at
which height its data became wrong, so the gate closes every method of the RPC backend that is not listed here.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, TypeVar, cast

from sequencer.node.rpc.backend import UnavailableError

OPEN_DURING_ALARM = frozenset(
    {"get_status", "get_evidence", "get_committee", "list_votes", "get_dev_accounts", "list_claim_epochs", "get_claims"}
)
"""Operators need these methods to diagnose the alarm, and users to exit. The L1 contract checks every claim."""
_Backend = TypeVar("_Backend")


def gate_on_alarm(backend: _Backend, get_alarm: Callable[[], str | None]) -> _Backend:
    """Return a view of the backend whose methods raise `UnavailableError` while there is an alarm."""
    return cast(_Backend, _AlarmGate(backend, get_alarm))


class _AlarmGate:
    def __init__(self, backend: object, get_alarm: Callable[[], str | None]) -> None:
        self._backend = backend
        self._get_alarm = get_alarm

    def __getattr__(self, name: str) -> object:
        member = getattr(self._backend, name)
        if name in OPEN_DURING_ALARM or not callable(member):
            return member
        self._check()
        return partial(self._call, member) if iscoroutinefunction(member) else member

    async def _call(self, method: Callable[..., Any], *arguments: object, **keywords: object) -> object:
        result = await method(*arguments, **keywords)
        self._check()  # The alarm may have been raised while the call waited.
        return result

    def _check(self) -> None:
        if (alarm := self._get_alarm()) is not None:
            raise UnavailableError(f"this node has raised an alarm and serves no data; use another node: {alarm}")
