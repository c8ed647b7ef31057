"""Cases for the commitment votes that a validator receives, and for its evidence (E2, X1-X6)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.generators.replication.network import Network
from sequencer_spec.generators.replication.scenario import Rows, start_member
from sequencer_spec.generators.samples import fill
from sequencer_spec.peer_messages import EpochChanges, EvidenceMessage
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.commitment import CommitmentVote

COMMITMENT = SignatureKind.COMMITMENT
RULES = "messages#evidencemessage.1"


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_certify, _detect, _spread):
        yield from group()


def _certify() -> Rows:
    n = Network(commitment_interval_ms=2_000)
    observe = "commitment_vote commitment_certificate"
    blocks = n.grow(4)
    s = (
        start_member(n, observe)
        .finalize(*blocks)
        .step(connect=2)
        .expect("commitment_vote 2 * to 2", "commitment_vote 4 * to 2")
    )
    s.receive(0, n.vote(0, 4)).receive((0, 0), n.vote(0, 2)).receive(1, n.vote(1, 2))
    s.step(connect=2).expect("commitment_certificate 2 to 2", "commitment_vote 4 * to 2")
    s.receive(1, n.vote(1, 4)).receive(0, n.certify_height(2)).step(restart=True).expect(
        "commitment_certificate 4 to 0 1 2"
    )
    yield "A new peer gets the newest certificate and the votes above it", "E2.1 F5", s

    s = start_member(n, observe).finalize(*blocks).receive(0, n.certify_height(2)).step(restart=True)
    s.expect("commitment_certificate 2 *", "commitment_vote 4 *").receive(0, n.vote(0, 4)).receive(1, n.vote(1, 4))
    yield (
        "After a restart, a validator repeats and counts its uncertified vote",
        "E2.1 R1",
        s.step(connect=2).expect("commitment_certificate 4 to 2"),
    )

    n = Network(epoch_ms=2_000)
    blocks = n.grow(2)
    s = start_member(n).finalize(*blocks).receive(0, n.vote(0, 2)).receive(1, n.vote(1, 2))
    yield "Votes on the closing commitment end the epoch", "E5.10", s.expect(epoch=1)
    for source in ("before", "after"):
        s = start_member(n, last_epoch=0)
        if source == "before":
            s.receive(0, EpochChanges((n.end_epoch(0, exec_root=fill(9)),))).receive(0, n.certify_height(2)).finalize(
                *blocks
            )
        else:
            s.finalize(blocks[0]).receive(0, n.certify_height(2, exec_root=fill(9))).step(restart=True).finalize(
                blocks[1]
            )
        name = (
            "An epoch change beside a matching certificate"
            if source == "before"
            else "A certificate from before a restart"
        )
        yield f"{name} raises the alarm if it has another commitment", "E2.4 E5.10", s.expect(alarm=True)

    s = start_member(n).finalize(*blocks).receive(2, n.vote(2, 1)).receive(2, n.vote(2, 1, exec_root=fill(9)))
    s.receive(0, n.certify_height(1))
    for height in range(3, 72):
        s.receive(
            2,
            CommitmentVote(0, height, fill(height), n.sign_digest(2, COMMITMENT, height, fill(height)).signature),
            merge=True,
        )
    yield (
        "One validator's many votes displace no other's",
        "E2",
        s.receive(0, n.vote(0, 2)).receive(1, n.vote(1, 2)).expect(epoch=1),
    )

    s = start_member(n, observe).finalize(*blocks).receive(0, EpochChanges((n.end_epoch(0),)))
    yield (
        "The certificate of an epoch change becomes the newest one",
        "E2 E5",
        s.expect("commitment_certificate 2 to 0 1 2"),
    )
    s = start_member(n).finalize(*blocks).receive(0, n.certify_height(1, exec_root=fill(9)))
    yield (
        "A node whose alarm is raised enters no epoch",
        "E2.4",
        s.receive(0, EpochChanges((n.end_epoch(0),))).expect(epoch=0, alarm=True),
    )
    n = Network()
    blocks = n.grow(3)
    s = start_member(n).finalize(*blocks)
    for height in range(1, 67):
        signature = n.sign_digest(2, COMMITMENT, height, fill(9)).signature
        s.receive(2, n.vote(2, height) if height <= 3 else CommitmentVote(0, height, fill(9), signature), merge=True)
        if height == 2:
            s.receive(0, n.certify_height(2))
    s.receive(0, n.vote(0, 3)).step(connect=1, observe=["commitment_certificate"]).expect(
        "commitment_certificate 3 to 1"
    )
    yield "Votes on certified heights leave room for later ones", "E2", s
    n = Network(commitment_interval_ms=2_000, snapshot_interval_heights=1)
    s = start_member(n, observe).finalize(n.extend()).step(restart=True)
    yield "A restart from a snapshot does not make its height a signed one", "E2.1", s.expect()


def _detect() -> Rows:
    n = Network()
    found = "evidence * to 0 1 2"
    blocks = n.grow(6)
    true = n.vote(1, 1)
    false = n.vote(1, 1, exec_root=fill(9))
    certificate = n.certify_height(1)
    reported = n.sign_digest(1, COMMITMENT, 1, false.digest)
    forged = replace(false, signature=true.signature)
    batch = n.make_batch(n.genesis.header, [b"item"], lane=1)
    for name, rule, first, second in (
        ("Two commitment votes", "X6", true, false),
        ("A certificate and a later vote", "X6", certificate, false),
        ("A vote and a later certificate", "X6", false, certificate),
        ("A vote and a reported signature", "X6", true, reported),
        ("A certificate and a reported signature", "X6", certificate, reported),
        ("A batch and a reported signature", "X5", batch, n.sign_digest(1, SignatureKind.BATCH_HEADER, 1, fill(9))),
    ):
        s = (
            start_member(n, "evidence signed_digest")
            .receive(1, first)
            .receive(1, second)
            .expect(found)
            .receive(1, second)
            .expect()
        )
        yield f"{name} that conflict give evidence once", rule, s

    s = start_member(n, "evidence signed_digest").finalize(blocks[0]).receive(1, certificate).receive(1, true)
    for other in (
        n.sign_digest(1, COMMITMENT, 2, fill(9)),
        n.sign_digest(1, COMMITMENT, 1, true.digest),
        replace(reported, signer=4),
    ):
        s.receive(0, other).expect()
    yield "Signatures that do not conflict give no evidence", "X6", s.receive(1, false).expect(found)
    s = start_member(n).receive(1, true).receive(2, replace(reported, signature=true.signature)).expect(banned=[2])
    yield (
        "A forged half of an equivocation bans its sender",
        RULES,
        s.receive(1, forged).expect(banned=[1], evidence=None),
    )

    s = start_member(n, "signed_digest").finalize(*blocks).receive(2, forged).expect(banned=[2])
    for height in range(1, 5):
        vote = n.vote(1, height, exec_root=fill(9))
        s.receive(1, vote).expect(f"signed_digest 1 {height} to 0 1").receive(1, vote).expect()
    s.wait(9_999).receive(1, n.vote(1, 5, exec_root=fill(9))).expect()
    s.wait(1).receive(1, n.vote(1, 6, exec_root=fill(9))).expect("signed_digest 1 6 to 0 1")
    yield "A vote on another commitment is reported once, and at most 4 of a signer in 10 s", RULES, s


def _spread() -> Rows:
    n = Network(epoch_ms=1_000)
    blocks = n.grow(2)
    s = start_member(n, "evidence")
    for number, is_stored in ((1, True), (1, False), (2, True), (3, True), (4, True), (5, False)):
        s.receive(0, EvidenceMessage(n.equivocate(2, number, 5))).expect(*["evidence * to 0 1 2"] * is_stored)
    s.finalize(blocks[0]).step(restart=True).expect(*["evidence * to 0 1 2"] * 4).receive(0, n.certify_height(1))
    for number, epoch, is_stored in ((5, 0, False), (1, 1, True), (2, 1, False)):
        s.receive(0, EvidenceMessage(n.equivocate(2, number, 5, epoch))).expect(*["evidence *"] * is_stored)
    yield (
        "A node keeps and relays 4 pieces per signer and kind, and the first fork of each epoch",
        RULES,
        s.step(connect=1).expect(*["evidence * to 1"] * 5),
    )

    s = start_member(n, "evidence").receive(0, EvidenceMessage(n.equivocate(2, epoch=2))).expect()
    s.receive(0, EpochChanges((n.end_epoch(0), n.end_epoch(1)))).receive(0, EvidenceMessage(n.equivocate(2, epoch=2)))
    yield "Evidence of a later epoch counts once its committee is known", RULES, s.expect("evidence *")
    s = start_member(n).receive(0, EvidenceMessage(replace(n.equivocate(2), signer=4)))
    yield (
        "Evidence against an index outside the committee bans its sender",
        "messages#evidencemessage.2",
        s.expect(banned=[0]),
    )
