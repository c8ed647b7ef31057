"""Learn from sync responses how far the chain has come, so that an executor knows when it lags (A13e)."""

from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.host.peer_messages import HeadProof
from sequencer.protocol.light.follower import CommitteeFollower
from sequencer.protocol.primitives import Digest, Height


class ChainHead:
    """Tracks the highest block that peers have proven to be final.

    It believes only what a quorum has signed, because otherwise one peer could silence an executor.
    """

    def __init__(self, genesis_hash: Digest, follower: CommitteeFollower, verifier: Verifier) -> None:
        self.is_known = False
        """Whether a peer has reported on the chain since the node started or installed a snapshot."""
        self._finalized_height: Height = 0
        self._genesis_hash = genesis_hash
        self._follower = follower
        self._verifier = verifier

    @property
    def height(self) -> Height:
        """The highest height that a head proof or an epoch change has shown to be final."""
        change = self._follower.get_change(self._follower.epoch - 1)
        return max(self._finalized_height, 0 if change is None else change.commitment.height)

    def on_proof(self, proof: HeadProof) -> None:
        """Adopt a higher block of the newest known epoch, or raise `PeerError` if its finalization is invalid.

        The follower must have received the proof's epoch changes.
        """
        if proof.header.is_suffix:
            return  # A suffix block is discarded when its epoch ends, so the chain may not have reached its height.
        if proof.header.epoch == self._follower.epoch and proof.header.height > self._finalized_height:
            proof.finalization.verify(self._genesis_hash, self._follower.committee, self._verifier)
            self._finalized_height = proof.header.height
