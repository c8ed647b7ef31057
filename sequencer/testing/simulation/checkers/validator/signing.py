"""Verify the signatures that validators send, using an independent copy of the signing layout (G1, G2, G4, C2)."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.primitives import Digest
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.runtime.node import Observer

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

_LAYOUT = struct.Struct(">4s32sQBQ32s")
"""The signed bytes: magic, genesis hash, epoch, signature kind, view or height or position, and digest."""
PROPOSAL = 1
BATCH_HEADER = 5
COMMITMENT = 6


class SignatureValidityChecker(Observer):
    """Checks that signatures cover the specified bytes and that certificates hold a quorum of valid signatures (I7)."""

    sent_types = (Vote, Batch, CommitmentVote, Proposal, Certificate, Hello)

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        self._checked: set[bytes] = set()
        self._certificates: set[tuple[object, ...]] = set()

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, Vote):
            self._check_vote(node.index, message)
        elif isinstance(message, Batch):
            batch = message.header
            self._check(batch.lane, batch.epoch, BATCH_HEADER, batch.position, message.digest, message.signature)
        elif isinstance(message, CommitmentVote):
            self._check(node.index, message.epoch, COMMITMENT, message.height, message.digest, message.signature)
        elif isinstance(message, Proposal):
            header = message.header
            self._check(node.index, header.epoch, PROPOSAL, header.view, header.digest, message.signature)
            self._check_certificates(node.index, message.justification)
        elif isinstance(message, Certificate):
            self._check_certificates(node.index, (message,))
        elif isinstance(message, Hello):
            for vote in message.votes:
                self._check_vote(node.index, vote)
            self._check_certificates(node.index, message.certificates)

    def _check_vote(self, node: int, vote: Vote) -> None:
        self._check(node, vote.epoch, vote.kind, vote.view, vote.digest, vote.signature)
        if vote.entry_certificate is not None:
            self._check_certificates(node, (vote.entry_certificate,))

    def _check(self, signer: int, epoch: int, kind: int, number: int, digest: Digest, signature: bytes) -> None:
        if signature in self._checked:
            return
        self._checked.add(signature)
        if not self._is_signature(signer, epoch, kind, number, digest, signature):
            self._history.report("G2", number, signer, "signature does not cover the specified bytes", "number")

    def _is_signature(self, signer: int, epoch: int, kind: int, number: int, digest: Digest, signature: bytes) -> bool:
        message = _LAYOUT.pack(b"SSQ1", self._history.genesis.hash, epoch, kind, number, digest)
        return self._history.verify(signer, message, signature)

    def _check_certificates(self, node: int, certificates: tuple[Certificate, ...]) -> None:
        for certificate in certificates:
            key = (certificate.kind, certificate.view, certificate.digest, certificate.signers)
            if node not in self._history.faulty and key not in self._certificates:
                self._certificates.add(key)
                self._check_certificate(node, certificate)

    def _check_certificate(self, node: int, certificate: Certificate) -> None:
        report = self._history.report
        view = certificate.view
        for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
            fields = (certificate.epoch, certificate.kind, view, certificate.digest, signature)
            if self._is_signature(signer, *fields):
                continue
            others = [other for other in range(len(self._history.nodes)) if self._is_signature(other, *fields)]
            if others:
                report("G4", view, node, f"attributed the vote of validator {others[0]} to validator {signer}")
            else:
                report("C2", view, node, f"sent a certificate with an invalid signature for validator {signer}")
            return
        if not self._history.is_quorum(set(certificate.signers)):
            report("G1", view, node, f"sent a certificate with only {len(certificate.signers)} signers")
