"""The gossip topic that carries executor votes between nodes (A14).

An executor vote is one executor's signature on an attestation about its external rollup: a verdict on a bundle, the
rollup's roots, or a heartbeat. Votes are batched into messages. Gossip drops repeated messages, so each message has a
timestamp that makes a retransmission distinct, even after a restart. The network layer rate-limits each origin.
"""

from __future__ import annotations

import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from secrets import choice
from typing import TypeAlias

from p2p.network import Network
from sequencer.node.peers.gossip import GossipBatcher, decode_gossip_message
from sequencer.protocol.chain.genesis import Genesis, ItemRules
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.attestation import ExecutorVote

Votes: TypeAlias = tuple[ExecutorVote, ...]
VoteTransform: TypeAlias = Callable[[Votes], Votes]

MAX_SEEN_VOTES = 16_384


class VerdictValidator:
    """Decodes the votes of other nodes, and recognizes messages that only repeat recent votes."""

    def __init__(self, get_genesis: Callable[[], Genesis]) -> None:
        self._get_genesis = get_genesis
        self._seen: OrderedDict[int, None] = OrderedDict()
        """The hashes of recent votes. Python's hash of bytes is keyed, so a peer cannot construct collisions."""

    def unpack(self, data: bytes) -> tuple[Votes, bool]:
        """Return the votes in a message and whether any is new. Raises `PeerError` if the message is invalid.

        One random new vote is verified before the rest is decoded, so a forged message costs about one signature
        check. The replica verifies the other votes after discarding duplicates.
        """
        genesis = self._get_genesis()
        entries = dict.fromkeys(decode_gossip_message(data, genesis.directory_digest))
        new = [entry for entry in entries if hash(entry) not in self._seen]
        if new:
            decode(choice(new), ExecutorVote, "vote").verify(genesis, verify_ed25519)
        votes = tuple(decode(entry, ExecutorVote, "vote") for entry in entries)
        self._seen.update(dict.fromkeys(map(hash, new)))
        while len(self._seen) > MAX_SEEN_VOTES:
            self._seen.popitem(last=False)
        return votes, bool(new)


class VerdictGossip:
    """Publishes this node's executor votes."""

    def __init__(
        self, network: Network, transform: VoteTransform | None = None, get_rules: Callable[[], ItemRules] | None = None
    ) -> None:
        """`transform` rewrites outgoing votes for fault injection."""
        self._gossip = GossipBatcher(network, "verdicts", time.time_ns, get_rules)
        self._transform = transform

    @property
    def counters(self) -> Counter[str]:
        """Counts of published, dropped and rejected votes."""
        return self._gossip.counters

    async def run(self) -> None:
        """Send messages until cancelled."""
        await self._gossip.run()

    def publish(self, votes: Sequence[ExecutorVote]) -> None:
        """Queue votes for the next messages without blocking."""
        outgoing = tuple(votes) if self._transform is None else self._transform(tuple(votes))
        self._gossip.publish([encode(vote) for vote in outgoing])
