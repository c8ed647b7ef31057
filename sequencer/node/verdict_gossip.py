"""The gossip topic that carries executor votes between nodes (A14).

An executor vote is one executor's signature on an attestation about its external rollup: a verdict on a bundle, the
rollup's roots, or a heartbeat. Votes are batched into envelopes. Gossip drops repeated messages, so each envelope has a
timestamp that makes a retransmission distinct, even after a restart. The network layer rate-limits each origin.

Executors are dedicated nodes that run an external rollup in place of the validators. A verdict is one rollup's YES or
NO on a bundle. A heartbeat shows that executors are running again after a missed deadline.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from secrets import choice
from typing import TypeAlias

from p2p.network import Network
from sequencer.codec import convert, decode, decode_untyped, encode
from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import DecodeError, PeerError
from sequencer.node.gossip import VERDICT_LINGER_SECONDS, GossipBatcher, decode_envelope
from sequencer.types.attestation import ExecutorVote
from sequencer.types.genesis import Genesis

Votes: TypeAlias = tuple[ExecutorVote, ...]
VoteTransform: TypeAlias = Callable[[Votes], Votes]


def decode_votes(data: bytes) -> Votes:
    """Decode the votes in an envelope, or raise `DecodeError`."""
    return tuple(decode(entry, ExecutorVote, "vote") for entry in decode_envelope(data))


def is_verdict_message(data: bytes) -> bool:
    """Return whether the data is a canonical envelope of votes. Signatures are not verified."""
    try:
        decode_votes(data)
    except DecodeError:
        return False
    return True


def make_verdict_validator(genesis: Genesis) -> Callable[[bytes], bool]:
    """Return the gossip validator, which decides whether an envelope is delivered and forwarded.

    It verifies one randomly chosen vote before decoding the rest, so a forged envelope costs about one signature check.
    An honest node publishes only its own votes, so one bad signature shows that the origin is faulty. The replica
    verifies the other votes after discarding duplicates.
    """

    def validate(data: bytes) -> bool:
        try:
            sample = decode_untyped(choice(decode_envelope(data)), "vote")
            convert(sample, ExecutorVote, "vote").verify(genesis, verify_ed25519)
        except PeerError:
            return False
        return is_verdict_message(data)

    return validate


class VerdictGossip:
    """Publishes this node's executor votes and decodes those of other nodes."""

    def __init__(self, network: Network, transform: VoteTransform | None = None) -> None:
        """`transform` rewrites outgoing votes for fault injection."""
        self._gossip = GossipBatcher(network, "verdicts", VERDICT_LINGER_SECONDS, time.time_ns)
        self._network = network
        self._transform = transform

    @property
    def counters(self) -> Counter[str]:
        """Counts of published, received, dropped and rejected votes."""
        return self._gossip.counters

    async def run(self) -> None:
        """Send envelopes until cancelled."""
        await self._gossip.run()

    def publish(self, votes: Sequence[ExecutorVote]) -> None:
        """Queue votes for the next envelopes without blocking."""
        outgoing = tuple(votes) if self._transform is None else self._transform(tuple(votes))
        self._gossip.publish([encode(vote) for vote in outgoing])

    def unpack(self, peer_id: str, data: bytes) -> Votes:
        """Return the votes in an envelope. If it is malformed, report its origin and return no votes."""
        try:
            votes = decode_votes(data)
        except DecodeError:
            self.counters["verdict_envelopes_invalid"] += 1
            self._network.report_misbehaviour(peer_id)
            return ()
        self.counters["gossip_verdicts_received"] += len(votes)
        return votes
