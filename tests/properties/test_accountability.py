"""A Byzantine validator cannot make an honest replica emit undecodable evidence (X1-X7).

Peers would ban the honest replica for such a message.
"""

from dataclasses import replace
from random import Random

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.evidence import EvidenceKind, SignedDigest, decode_evidence, encode_evidence
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import Broadcast, Send, StoreEvidence
from sequencer.protocol.host.events import MessageReceived, PeerConnected
from sequencer.protocol.host.peer_messages import (
    EvidenceMessage,
    PeerMessage,
    decode_message,
    encode_message,
    get_stream,
)
from sequencer.protocol.primitives import Digest, Tip
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.signing import SignatureKind
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from tests.support.core.committee import VERIFY, SigningCommittee, at, make_signer, name_digest, set_tip

SIGNERS = SigningCommittee()
BYZANTINE = 3
VIEW = SIGNERS.find_view(BYZANTINE)
NULLIFIED = [SIGNERS.certify(VoteKind.NULLIFY, view) for view in range(1, VIEW)]
DIGESTS = (ZERO_DIGEST, name_digest("a"), name_digest("b"))
TRIALS = 1_500


def sign(kind: SignatureKind, digest: Digest) -> bytes:
    """Sign as the Byzantine validator, always for the same view or position so that signatures often conflict."""
    return SIGNERS.sign(BYZANTINE, kind, VIEW, digest)


def draw_vote(random: Random) -> PeerMessage:
    kind = random.choice(list(VoteKind))
    digest = random.choice(DIGESTS)
    return Vote(kind, 0, VIEW, digest, sign(SignatureKind(kind), digest))


def draw_signed_digest(random: Random) -> PeerMessage:
    kind = SignatureKind(random.randint(1, 6))
    digest = random.choice(DIGESTS)
    return SignedDigest(kind, 0, BYZANTINE, VIEW, digest, sign(kind, digest))


def draw_commitment_vote(random: Random) -> PeerMessage:
    digest = random.choice(DIGESTS)
    return CommitmentVote(0, VIEW, digest, sign(SignatureKind.COMMITMENT, digest))


def draw_proposal(random: Random) -> PeerMessage:
    cut = set_tip(SIGNERS.root.cut, 0, Tip(random.choice((0, 9, 2**64 - 1)), random.choice(DIGESTS)))
    return SIGNERS.propose(SIGNERS.child(SIGNERS.root, VIEW, cut, step_ms=random.randint(40, 41)), *NULLIFIED)


def draw_batch(random: Random) -> PeerMessage:
    batch = SIGNERS.batch(BYZANTINE, VIEW)
    stated = random.choice((len(batch.payload), 0, 2**32 - 1))
    header = replace(batch.header, payload_bytes=stated, parent=random.choice(DIGESTS))
    return Batch(header, sign(SignatureKind.BATCH_HEADER, header.digest), batch.payload)


DRAWS = (draw_vote, draw_vote, draw_signed_digest, draw_signed_digest, draw_commitment_vote, draw_proposal, draw_batch)


def deliver(replica: Replica, message: PeerMessage) -> set[EvidenceKind]:
    """Deliver a message, check that all output round-trips, and return the kinds of evidence stored."""
    try:
        message = decode_message(encode_message(message), get_stream(message))
    except DecodeError:
        return set()
    proven = set()
    for effect in replica.handle(MessageReceived(BYZANTINE, message), at(10)):
        if isinstance(effect, Send | Broadcast):
            assert decode_message(encode_message(effect.message), get_stream(effect.message)) == effect.message
        if isinstance(effect, StoreEvidence):
            assert decode_evidence(encode_evidence(effect.evidence)) == effect.evidence
            proven.add(effect.evidence.kind)
    return proven


def test_X1_X2_X3_X4_X5_X6_X7_evidence_from_random_byzantine_messages_round_trips() -> None:
    random = Random(1)
    proven = set[EvidenceKind]()
    for _ in range(TRIALS):
        replica = Replica(ReplicaConfig(SIGNERS.genesis, (PrivateKeys(make_signer(0)),), VERIFY))
        replica.start(at(0))
        for peer in (1, 2, BYZANTINE):
            replica.handle(PeerConnected(peer), at(0))
        for _ in range(4):
            proven |= deliver(replica, random.choice(DRAWS)(random))
        sent = [e.message for e in replica.handle(PeerConnected(1), at(20)) if isinstance(e, Send)]
        assert all(decode_message(encode_message(m), get_stream(m)) == m for m in sent)
        assert sum(isinstance(m, EvidenceMessage) for m in sent) == len(replica.get_evidence())
    assert proven == set(EvidenceKind)
