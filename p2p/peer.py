"""Combine the sessions with one remote node into an ordered sequence of up, message and down events.

A session is one channel over one connection, and `Libp2pNetwork` attaches sessions as they connect. The peer is up
while all its channels are usable. When one session fails, the others are closed as well, so that both nodes observe
the disconnect and reset their per-connection state together.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

import trio

from p2p.network import FollowerDown, FollowerUp, MessageArrived, NetworkEvent, PeerDown, PeerUp
from p2p.protocols import ChannelName
from p2p.session import Session

_MakeEvent: TypeAlias = Callable[[str], NetworkEvent]


class Peer:
    """One peer and its current session per channel."""

    def __init__(
        self,
        name: str,
        channels: tuple[ChannelName, ...],
        events: trio.MemorySendChannel[NetworkEvent],
        *,
        is_follower: bool = False,
    ) -> None:
        self.name = name
        self.channels = channels
        self.is_up = False
        self._events = events
        self._up: _MakeEvent = FollowerUp if is_follower else PeerUp
        self._down: _MakeEvent = FollowerDown if is_follower else PeerDown
        self._sessions: dict[ChannelName, Session] = {}
        self._changed = trio.Event()

    def attach(self, session: Session) -> bool:
        """Register a session. If its channel already has one, abort that one and return False.

        It is impossible to know which of two duplicate connections is alive. The caller therefore closes the new one
        too, and the dialer starts again.
        """
        existing = self._sessions.get(session.channel)
        if existing is not None:
            existing.abort()
            return False
        self._sessions[session.channel] = session
        return True

    def detach(self, session: Session) -> None:
        """Remove a session that has ended."""
        if self._sessions.get(session.channel) is session:
            del self._sessions[session.channel]
        self.notify()

    def notify(self) -> None:
        """Signal that a session has changed state."""
        self._changed.set()

    def send(self, channel: ChannelName, payload: bytes) -> bool:
        """Queue a message, or return False if the peer is down or the queue is full."""
        if not self.is_up or channel not in self.channels:
            return False
        return self._sessions[channel].send(payload) if channel in self._sessions else False

    async def run(self) -> None:
        """Report successive connections until cancelled."""
        while True:
            await self.run_once()

    async def run_once(self) -> None:
        """Wait until the peer is up, deliver its messages until a session ends, and report it as down."""
        sessions = await self._wait_until_usable()
        self.is_up = True
        await self._events.send(self._up(self.name))
        async with trio.open_nursery() as nursery:
            for session in sessions:
                nursery.start_soon(self._deliver, session)
            while not any(session.ended.is_set() for session in sessions):
                await self._wait_for_change()
            nursery.cancel_scope.cancel()
        self.is_up = False
        for session in sessions:
            session.abort()
        await self._events.send(self._down(self.name))

    async def _wait_until_usable(self) -> tuple[Session, ...]:
        while True:
            sessions = tuple(self._sessions[channel] for channel in self.channels if channel in self._sessions)
            if len(sessions) == len(self.channels) and all(session.is_usable for session in sessions):
                return sessions
            await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        self._changed = trio.Event()
        await self._changed.wait()

    async def _deliver(self, session: Session) -> None:
        while True:
            payload, credit = await session.receive()
            await self._events.send(MessageArrived(self.name, session.channel, payload))
            session.release(credit)
