"""Run gossipsub 1.1 on the node's public host, for `Libp2pNetwork`.

A message's origin is the peer that signed it, and its forwarder is the peer that delivered it. An incoming message
passes the forwarder's rate limit, the signature check, the origin's rate limit and the topic's content check, in that
order. It is delivered from the topic validator, because libp2p's subscription queue drops bursts above 32 messages.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from p2p.gossip_topic import GossipLimiter, Topic
from p2p.host import Host
from p2p.libp2p_adapter import Gossipsub, SignedMessage
from p2p.network import EventHandler
from p2p.protocols import (
    GOSSIP_FORWARDER_BURST_BYTES,
    GOSSIP_FORWARDER_BYTES_PER_SECOND,
    MAX_GOSSIP_BYTES,
)

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

REPLAY_WINDOW_SIZE: Final = 1_024
"""The reordering that is tolerated, in sequence numbers below an origin's highest."""


class ReplayWindow:
    """Detects replayed messages of a fixed set of origins, with a sliding window over their sequence numbers."""

    def __init__(self, origins: frozenset[str]) -> None:
        self._highest = dict.fromkeys(origins, 0)
        self._accepted: dict[str, set[int]] = {origin: set() for origin in origins}

    def observe(self, origin: str, seqno: int) -> bool:
        """Advance the window and return whether the message is new. Messages of untracked origins are always new.

        The window advances even if the message is dropped later, so a flood of replays cannot hold it back.
        """
        if origin not in self._highest:
            return True
        self._highest[origin] = highest = max(self._highest[origin], seqno)
        return seqno > highest - REPLAY_WINDOW_SIZE and seqno not in self._accepted[origin]

    def accept(self, origin: str, seqno: int) -> None:
        """Mark a sequence number as used."""
        accepted = self._accepted.get(origin)
        if accepted is None:
            return
        accepted.add(seqno)
        if len(accepted) > 2 * REPLAY_WINDOW_SIZE:
            lowest = self._highest[origin] - REPLAY_WINDOW_SIZE
            accepted.difference_update([old for old in accepted if old <= lowest])


class GossipService:
    """Connects the node's `Topic` queues to gossipsub."""

    def __init__(
        self,
        host: Host,
        topics: Sequence[Topic],
        is_banned: Callable[[str], bool],
        report_misbehaviour: Callable[[str], None],
        counters: Counter[str],
        known: frozenset[str],
    ) -> None:
        """Set up gossipsub on `host`.

        Args:
            report_misbehaviour: Called with the origin of each message that fails its topic's content check.
            known: Peer ids of validators and allowed peers. They get replay protection, and receive this node's
                messages directly.
        """
        self._own_peer_id = host.peer_id
        self._topics = topics
        self._is_banned = is_banned
        self._report_misbehaviour = report_misbehaviour
        self._replay_window = ReplayWindow(known)
        validators = {topic.id: partial(self._on_message, topic) for topic in topics}
        forwarders = {
            topic.id: GossipLimiter(GOSSIP_FORWARDER_BYTES_PER_SECOND, GOSSIP_FORWARDER_BURST_BYTES) for topic in topics
        }
        self._gossipsub = Gossipsub(host.libp2p, validators, forwarders, known, host.close_peer, counters)

    @property
    def peer_count(self) -> int:
        """The number of peers that subscribe to the first topic."""
        return self._gossipsub.count_subscribers(self._topics[0].id)

    async def run(self, handler: EventHandler, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Subscribe to the topics and run until cancelled. The host must already be running."""
        async with self._gossipsub.run(), trio.open_nursery() as nursery:
            task_status.started()
            for topic in self._topics:
                nursery.start_soon(self._publish_loop, topic)
                nursery.start_soon(_deliver, topic, handler)

    async def _publish_loop(self, topic: Topic) -> None:
        while True:
            await self._gossipsub.publish(topic.id, await topic.next_outgoing())
            topic.count("published")
            await trio.sleep(topic.publish_seconds)

    def _on_message(self, topic: Topic, message: SignedMessage) -> bool:
        """Validate and deliver a correctly signed message. Return whether gossipsub should forward it."""
        origin, forwarder, seqno = message.origin, message.forwarder, message.seqno
        if origin == self._own_peer_id:
            return forwarder == self._own_peer_id
        if len(message.data) > MAX_GOSSIP_BYTES or self._is_banned(origin):
            topic.count("rejected")
            return False
        # Replays are charged to a separate budget of the forwarder, so they cannot exhaust the origin's budget.
        payer = origin if self._replay_window.observe(origin, seqno) else f"replay {forwarder}"
        if not topic.is_within_budget(payer, message.data):
            return False
        self._replay_window.accept(origin, seqno)
        if not topic.is_valid(message.data):
            self._report_misbehaviour(origin)
            return False
        topic.deliver(origin, message.data)
        return True


async def _deliver(topic: Topic, handler: EventHandler) -> None:
    while True:
        event = await topic.next_incoming()
        await handler.wait_for_capacity(event.topic)
        handler.on_event(event)
        await trio.lowlevel.checkpoint()  # The handler checks a signature, so a backlog must not run in one step.
