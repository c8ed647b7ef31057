"""Collect a quorum's signatures on the checkpoint that ends an epoch on the L1 (B1).

A validator signs only after a quorum has certified the same commitment that it computed. Its signature is therefore a
function of certified data, and it needs no record in the vote log.
"""

from sequencer.protocol.chain.epoch_change import L1Certificate
from sequencer.protocol.chain.l1 import BridgeState, L1Vote
from sequencer.protocol.committee import Committee
from sequencer.protocol.ethereum.signatures import recover_address, sign_digest
from sequencer.protocol.host.effects import BanPeer, Broadcast, Effect, OutputQueue, Send
from sequencer.protocol.primitives import Digest, ValidatorIndex
from sequencer.protocol.signing import encode_signers


class L1Certifier:
    """Collects the validators' signatures on one epoch's L1 checkpoint, at most one from each."""

    def __init__(self, committee: Committee, own_index: ValidatorIndex | None) -> None:
        self._committee = committee
        self._own_index = own_index
        self._checkpoint: tuple[Digest, BridgeState] | None = None
        self._unverified: dict[ValidatorIndex, bytes] = {}
        self._verified: dict[ValidatorIndex, bytes] = {}
        self.effects: OutputQueue[Effect] = OutputQueue()

    @property
    def has_started(self) -> bool:
        return self._checkpoint is not None

    def start(self, digest: Digest, bridge: BridgeState, private_key: bytes | None) -> None:
        """Begin to count votes for the checkpoint with this digest, and cast one if the key is the registered one."""
        self._checkpoint = digest, bridge
        if private_key is None or self._own_index is None:
            return
        signature = sign_digest(private_key, digest)
        if recover_address(digest, signature) == self._committee.validators[self._own_index].l1_address:
            self._verified[self._own_index] = signature
            self.effects.append(Broadcast(L1Vote(self._committee.epoch, signature)))

    def on_vote(self, peer: ValidatorIndex, vote: L1Vote) -> None:
        """Store the first vote of the authenticated `peer`."""
        if peer not in self._verified:
            self._unverified.setdefault(peer, vote.signature)

    def send_recent(self, peer: ValidatorIndex) -> None:
        """Send this validator's vote to a newly connected peer (F5)."""
        if self._own_index in self._verified:
            self.effects.append(Send(peer, L1Vote(self._committee.epoch, self._verified[self._own_index])))

    def assemble(self) -> L1Certificate | None:
        """Verify the new votes, and return the certificate if a quorum has signed."""
        if self._checkpoint is None:
            return None
        digest, bridge = self._checkpoint
        while self._unverified:
            peer, signature = self._unverified.popitem()
            if recover_address(digest, signature) == self._committee.validators[peer].l1_address:
                self._verified[peer] = signature
            else:
                self.effects.append(BanPeer(peer, f"invalid L1 signature for epoch {self._committee.epoch}"))
        signers = sorted(self._verified)
        if not self._committee.is_quorum(signers):
            return None
        return L1Certificate(bridge, encode_signers(signers), tuple(self._verified[signer] for signer in signers))
