"""Sign commitments, and collect and check their certificates (E2)."""

from sequencer_spec.consensus.signed_heights import is_catching_up
from sequencer_spec.evidence import SignedDigest
from sequencer_spec.replication import evidence
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, encode_signers, sign
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, CommitmentVote


def sign_commitment(node: Node, commitment: Commitment) -> None:
    """Sign, broadcast and count a vote on the commitment of a signed height, unless the node is catching up (E2)."""
    if node.index is None or not node.may_sign:
        return
    if is_catching_up(commitment.height, node.certified_height, node.genesis.parameters.max_delivery_lag):
        return

    digest = commitment.digest
    message = compute_signing_bytes(
        genesis_hash=node.genesis.hash,
        epoch=commitment.epoch,
        kind=SignatureKind.COMMITMENT,
        number=commitment.height,
        digest=digest,
    )
    vote = CommitmentVote(commitment.epoch, commitment.height, digest, sign(node.settings.secret_key, message))

    node.epoch.commitment_votes.append(vote)
    node.broadcast(vote)
    on_vote(node, node.index, vote)


def on_vote(node: Node, signer: int, vote: CommitmentVote) -> None:
    """Count a signer's first commitment vote for a height (E2), and look for a double commitment (X6)."""
    if vote.height < node.certified_height:
        return

    signed = SignedDigest(
        kind=SignatureKind.COMMITMENT,
        epoch=vote.epoch,
        signer=signer,
        number=vote.height,
        digest=vote.digest,
        signature=vote.signature,
    )
    is_first = evidence.observe(node, signed)
    if not is_first:
        return

    own_digest = node.get_digest(vote.height)
    if own_digest is not None and own_digest != vote.digest:
        evidence.share(node, signed)
    assemble_certificate(node, vote)


def on_vote_as_follower(node: Node, peer: int, vote: CommitmentVote) -> None:
    """Count a commitment vote that a member has sent to a follower (p2p.md, "Requesting blocks")."""
    ids = [validator.id for validator in node.committee.validators]
    if peer in ids:
        on_vote(node, ids.index(peer), vote)


def assemble_certificate(node: Node, vote: CommitmentVote) -> None:
    """Verify a quorum's votes on this commitment, ban the forgers, and certify it if a quorum is left (E2)."""
    commitment_votes = [signed for signed in node.epoch.signed.values() if signed.kind == SignatureKind.COMMITMENT]
    matching = [signed for signed in commitment_votes if signed.digest == vote.digest]
    if not node.committee.is_quorum([signed.signer for signed in matching]):
        return

    signatures = {}
    for signed in matching:
        if evidence.is_authentic(node, signed):
            signatures[signed.signer] = signed.signature
        else:
            del node.epoch.signed[signed.kind, signed.signer, signed.number]
            node.ban(node.committee.validators[signed.signer].id)

    signers = sorted(signatures)
    if node.committee.is_quorum(signers):
        certificate = CommitmentCertificate(
            epoch=vote.epoch,
            height=vote.height,
            digest=vote.digest,
            signer_bitmap=encode_signers(signers),
            signatures=tuple(signatures[signer] for signer in signers),
        )
        on_certificate(node, certificate)


def on_certificate(node: Node, certificate: CommitmentCertificate) -> None:
    """Verify and keep a newer commitment certificate (E2), which also shows how far its signers are (R2)."""
    if certificate.height <= node.certified_height:
        return

    certificate.verify(node.genesis.hash, node.committee)
    node.certificate = certificate
    node.record_heights(certificate.signers, certificate.height)

    for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
        signed = SignedDigest(
            kind=SignatureKind.COMMITMENT,
            epoch=certificate.epoch,
            signer=signer,
            number=certificate.height,
            digest=certificate.digest,
            signature=signature,
        )
        evidence.observe(node, signed)


def compare_results(node: Node) -> None:
    """Raise the alarm if a quorum has certified a commitment other than the node's (E2c, E5b, R2b)."""
    certificates = [change.certificate for change in node.changes]
    if node.certificate is not None:
        certificates.append(node.certificate)

    for certificate in certificates:
        own_digest = node.get_digest(certificate.height)
        if own_digest is not None and own_digest != certificate.digest:
            node.has_alarm = True
