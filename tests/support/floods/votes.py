"""Floods of votes, proposals, evidence and executor attestations that try to exhaust a validator's memory (I11)."""

from dataclasses import replace

from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.evidence import SignedDigest, find_equivocation
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer.protocol.host.peer_messages import EvidenceMessage
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, VerdictList
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.signing import SignatureKind
from sequencer.replica.certification import certifier
from sequencer.replica.executors.early_pool import MAX_HELD_VERDICTS
from sequencer.replica.executors.early_signer import MAX_EARLY_VERDICTS
from sequencer.replica.executors.future_lists import FUTURE_HEIGHTS, MAX_FUTURE_WEIGHT
from sequencer.testing.simulation.allocation import EXTERNAL_ROLLUP
from tests.support.floods.harness import FloodHarness

FUTURE_VIEWS = 40
"""The number of future views to flood. Most lie beyond the window for which a validator buffers messages."""
VERDICTS_PER_LIST = 16
EQUIVOCATIONS = (
    (SignatureKind.NOTARIZE, SignatureKind.NOTARIZE),
    (SignatureKind.FINALIZE, SignatureKind.FINALIZE),
    (SignatureKind.NULLIFY, SignatureKind.FINALIZE),
    (SignatureKind.PROPOSAL, SignatureKind.PROPOSAL),
    (SignatureKind.BATCH_HEADER, SignatureKind.BATCH_HEADER),
    (SignatureKind.COMMITMENT, SignatureKind.COMMITMENT),
)
"""The kinds of the two conflicting signatures in each type of equivocation (X1-X6)."""


def vote_in_future_views(harness: FloodHarness) -> None:
    """In each future view, send a nullify vote, and notarize and finalize votes for five different blocks."""
    for view in range(harness.view + 1, harness.view + 1 + FUTURE_VIEWS):
        harness.receive(harness.attacker.make_vote(VoteKind.NULLIFY, view, ZERO_DIGEST))
        for _ in range(5):
            digest = harness.attacker.draw_digest()
            for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE):
                harness.receive(harness.attacker.make_vote(kind, view, digest))


def propose_in_future_views(harness: FloodHarness) -> None:
    """Propose two blocks in each future view that the attacker leads."""
    for view in filter(harness.attacker_leads, range(harness.view + 1, harness.view + 1 + FUTURE_VIEWS)):
        for step in (1, 2):
            digest = harness.attacker.draw_digest()
            time_ms = harness.head.time_ms + step
            header = replace(harness.head, view=view, parent_view=view - 1, parent_digest=digest, time_ms=time_ms)
            harness.receive(harness.attacker.make_proposal(header, ()))


def sign_future_commitments(harness: FloodHarness) -> None:
    """Send commitment votes for heights that have not been reached."""
    for ahead in range(1, 700):
        height = harness.head.height + ahead
        digest = harness.attacker.draw_digest()
        signature = harness.attacker.sign(SignatureKind.COMMITMENT, height, digest)
        harness.receive(CommitmentVote(harness.attacker.committee.epoch, height, digest, signature))


def send_evidence(harness: FloodHarness) -> None:
    """Send 30 pieces of valid evidence against the attacker for each type of equivocation."""
    for one, other in EQUIVOCATIONS:
        for number in range(1, 31):
            evidence = find_equivocation(
                _sign_random_digest(harness, one, number), _sign_random_digest(harness, other, number)
            )
            assert evidence is not None
            harness.receive(EvidenceMessage(evidence))


def _sign_random_digest(harness: FloodHarness, kind: SignatureKind, number: int) -> SignedDigest:
    digest: Digest = ZERO_DIGEST if kind is SignatureKind.NULLIFY else harness.attacker.draw_digest()
    index = harness.attacker.index
    epoch = harness.attacker.committee.epoch
    return SignedDigest(kind, epoch, index, number, digest, harness.attacker.sign(kind, number, digest))


def build_long_chain(harness: FloodHarness) -> None:
    """Run until the tables with one entry per height have to evict their oldest entries."""
    while harness.head.height < 1.1 * certifier.MAX_OWN_DIGESTS:
        harness.advance(1_000)


def attest_unknown_bundles(harness: FloodHarness) -> None:
    """Send many revisions of a list on the last block, and then every seat's lists on a future block."""
    height = harness.head.height
    for revision in range(20):
        harness.receive_attestation(_make_list(EXTERNAL_ROLLUP, height, revision), 0)
    seats = [
        (rollup.id, seat) for rollup in harness.simulation.genesis.rollups for seat in range(len(rollup.executors))
    ]
    for index, (rollup, seat) in enumerate(seats):
        weight = MAX_FUTURE_WEIGHT // (2 * len(seats) if index else 1)
        for revision in range(10 + weight // VERDICTS_PER_LIST):
            harness.receive_attestation(_make_list(rollup, height + FUTURE_HEIGHTS // 2, revision), seat)
        harness.check_bounds()


def attest_early(harness: FloodHarness) -> None:
    """Send early lists on twice as many unknown bundles as a validator holds."""
    for _ in range(2 * MAX_HELD_VERDICTS // MAX_EARLY_VERDICTS):
        bundle_ids = [harness.attacker.draw_digest() for _ in range(MAX_EARLY_VERDICTS)]
        verdicts = tuple(BundleVerdict(EXTERNAL_ROLLUP, each, Verdict.YES, "", (), ZERO_DIGEST) for each in bundle_ids)
        harness.receive_attestation(VerdictList(EXTERNAL_ROLLUP, 0, 0, 0, verdicts), 0)
    harness.check_bounds()


def _make_list(rollup: RollupId, height: Height, revision: int) -> VerdictList:
    bundle_ids = (hash_tagged(Tag.ITEM, number.to_bytes(4, "big")) for number in range(VERDICTS_PER_LIST))
    verdicts = tuple(BundleVerdict(rollup, bundle_id, Verdict.YES, "", (), ZERO_DIGEST) for bundle_id in bundle_ids)
    return VerdictList(rollup, height, group=0, revision=revision, verdicts=verdicts)
