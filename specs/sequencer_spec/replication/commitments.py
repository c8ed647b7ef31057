"""Sign commitments, and collect and check their certificates (E2)."""

from __future__ import annotations

from sequencer_spec.consensus.signed_heights import is_catching_up
from sequencer_spec.evidence import SignedDigest
from sequencer_spec.replication import evidence
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, decode_signers, encode_signers, sign
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, CommitmentVote


def sign_commitment(node: Node, commitment: Commitment) -> None:
    """Broadcast and count a vote on the commitment of a signed height."""
    subject, max_lag = (commitment.height, commitment.digest), node.genesis.parameters.max_delivery_lag
    if (
        node.may_sign
        and node.index is not None
        and not is_catching_up(commitment.height, node.certified_height, max_lag)
    ):
        message = compute_signing_bytes(node.genesis.hash, commitment.epoch, SignatureKind.COMMITMENT, *subject)
        vote = CommitmentVote(commitment.epoch, *subject, sign(node.settings.secret_key, message))
        node.epoch.commitment_votes.append(vote)
        node.broadcast(vote)
        on_vote(node, node.index, vote)


def on_vote(node: Node, signer: int, vote: CommitmentVote) -> None:
    """Compare a vote with its signer's others and with the node's result, and count it if it is the signer's first."""
    signed = SignedDigest(SignatureKind.COMMITMENT, vote.epoch, signer, vote.height, vote.digest, vote.signature)
    if vote.height < node.certified_height or not evidence.observe(node, signed):
        return
    if (own := node.get_digest(vote.height)) is not None and own != vote.digest:
        evidence.report(node, signed)
    votes = {
        each.signer: each.signature
        for each in sorted(node.epoch.signed.values(), key=lambda each: each.signer)
        if (each.kind, each.digest) == (signed.kind, vote.digest) and evidence.is_authentic(node, each)
    }
    if node.committee.is_quorum(votes):
        on_certificate(
            node, CommitmentCertificate(vote.epoch, vote.height, vote.digest, encode_signers(votes), (*votes.values(),))
        )


def on_certificate(node: Node, certificate: CommitmentCertificate) -> None:
    """Keep a newer certificate, which also shows how far its signers are (R2)."""
    if certificate.height <= node.certified_height:
        return
    certificate.verify(node.genesis.hash, node.committee)
    node.certificate, signers = certificate, decode_signers(certificate.signer_bitmap)
    node.record_heights(signers, certificate.height)
    for signer, signature in zip(signers, certificate.signatures, strict=True):
        fields = certificate.epoch, signer, certificate.height, certificate.digest, signature
        evidence.observe(node, SignedDigest(SignatureKind.COMMITMENT, *fields))


def compare_results(node: Node) -> None:
    """Raise the alarm if a quorum has certified a result other than the node's (E2, E5, R2)."""
    for certificate in filter(None, (node.certificate, *(change.certificate for change in node.changes))):
        node.has_alarm |= node.get_digest(certificate.height) not in (None, certificate.digest)
