"""A validator that continually sends useless messages to consume its peers' memory and CPU time (I11, I14)."""

from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.peer_messages import GetBatches, GetBlockHeaders, Have, HaveEntry, PeerMessage, SyncRequest
from sequencer.protocol.signing import SignatureKind
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import MILLISECOND

INTERVAL_US = 200 * MILLISECOND
MAX_BURST = 4
"""The maximum number of messages sent to one peer at once."""


class FloodingPeer(Behaviour):
    """Votes in future views, requests nonexistent blocks and batches, and announces batches that it does not have."""

    name = "flooding_peer"

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._flood)

    def _flood(self) -> None:
        peer = self.rng.choice(self.peers)
        for _ in range(self.rng.randint(1, MAX_BURST)):
            self.send(peer, self._make_message())

    def _make_message(self) -> PeerMessage:
        choice = self.rng.randrange(6)
        if choice == 0:
            return self._make_future_vote()
        if choice == 1:
            return GetBlockHeaders(self.draw_digest(), 64)
        if choice == 2:
            low = self.rng.randint(1, 1_000)
            return GetBatches(
                self.rng.randrange(self.committee.size), self.draw_digest(), low, low + 15, self.committee.epoch
            )
        if choice == 3:
            return SyncRequest(self.rng.choice((1, 10, 2**40)), 32)
        if choice == 4:
            entries = tuple(
                HaveEntry(lane, self.rng.randint(1, 200), self.draw_digest()) for lane in range(self.committee.size)
            )
            return Have(entries, (0,) * self.committee.size, epoch=self.committee.epoch)
        return self._make_commitment_vote()

    def _make_future_vote(self) -> PeerMessage:
        replica = self.node.replica
        view = 1 if replica is None else replica.get_statistics().view
        distance = self.rng.choice((self.rng.randint(1, 16), self.rng.randint(17, 1_000), 2**60))
        kind = self.rng.choice((VoteKind.NOTARIZE, VoteKind.FINALIZE))
        return self.make_vote(kind, view + distance, self.draw_digest())

    def _make_commitment_vote(self) -> PeerMessage:
        height = self.rng.choice((1, 100, 500, 2**40))
        digest = self.draw_digest()
        signature = self.sign(SignatureKind.COMMITMENT, height, digest)
        return CommitmentVote(self.committee.epoch, height, digest, signature)
