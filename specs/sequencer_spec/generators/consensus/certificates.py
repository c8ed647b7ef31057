"""Cases for certificates (C1-C4) and their forwarding (F1-F6)."""

from dataclasses import replace

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Suite
from sequencer_spec.generators.samples import fill


def list_cases() -> list[Case]:
    """Return the cases of `certificate_steps`."""
    suite = Suite()
    for add_cases in (_add_assembly, _add_received, _add_forwarding, _add_counting, _add_requests):
        add_cases(suite)
    return suite.list_cases()


def _add_assembly(suite: Suite) -> None:
    for size, quorum in ((5, 4), (6, 5), (7, 5)):
        s = suite.case(f"A notarization needs {quorum} of {size} equal votes", "G1.1 I7.1", powers=(1,) * size)
        s.vote(s.others[: quorum - 1], NOTARIZE, block := s.block(1)).expect(view=1)
        s.vote([s.others[quorum - 1]], NOTARIZE, block).expect("finalize", view=2)

    s = suite.negative(
        "Most validators are no quorum without the power of a large one", "G1.1", powers=(4, 1, 1, 1, 1, 1)
    )
    s.vote([peer for peer in s.others if peer], NOTARIZE, block := s.block(1)).expect(view=1)
    s.vote([0], NOTARIZE, block).expect("finalize", view=2)

    s = suite.negative("A repeated vote counts once", "I7.1")
    s.vote([s.a, s.b, s.b], NOTARIZE, s.block(1)).expect(view=1)

    s = suite.negative("Votes for different blocks do not add up", "C1")
    s.vote([s.a, s.b], NOTARIZE, s.block(1)).vote([s.c], NOTARIZE, s.block(1, flags=1)).expect(view=1)

    s = suite.negative("A forged vote is discarded and bans its sender", "C1.1 C1.2 I7.2")
    s.propose(block := s.block(1)).vote([s.a], NOTARIZE, block)
    s.vote([s.b], NOTARIZE, block, signature=bytes(64)).expect(banned=[s.b], view=1)
    s.vote([s.c], NOTARIZE, block).expect("finalize", view=2)

    s = suite.negative("A vote that another validator signed bans the peer that relays it", "G4.1 C1.2")
    s.vote([s.a, s.b], NOTARIZE, block := s.block(1))
    s.receive(s.c, s.make_vote(s.a, NOTARIZE, block), "relayed vote").expect(banned=[s.c], view=1)

    s = suite.negative("A notarize signature does not count as a finalize vote", "G2.1 C1.1")
    s.vote([s.a, s.b], FINALIZE, block := s.block(1))
    s.vote([s.c], FINALIZE, block, signature=s.sign(s.c, NOTARIZE, 1, block.digest)).expect(banned=[s.c], view=1)

    s = suite.negative("A vote of another epoch is ignored", "E6.1")
    s.vote(s.others, NULLIFY, 1, epoch=1).expect(view=1)

    s = suite.case("Votes 16 views ahead are counted", "C1 C3.1")
    s.vote(s.others, NOTARIZE, s.block(17)).expect("finalize", view=18)

    s = suite.negative("Votes 17 views ahead only cause a request for certificates", "C1")
    s.vote(s.others, NOTARIZE, s.block(18)).expect("get_certificates", view=1)

    s = suite.case("An assembled nullification is broadcast, and its votes are not", "F6.1 G4.2")
    s.wait(1400).vote([s.b, s.c], NULLIFY, 1).expect("certificate", view=2)

    s = suite.negative("An assembled finalization is not broadcast", "F6 G4.2")
    s.vote(s.others, FINALIZE, s.block(1)).expect(view=2, finalized_view=1)


def _add_received(suite: Suite) -> None:
    s = suite.case("A certificate skips views, and an older one does not lead back", "C3.1 C3.2 R3.1")
    s.certify(NULLIFY, 40).expect(view=41).certify(NULLIFY, 7).expect(view=41)

    s = suite.negative("A certificate without a quorum bans its sender", "C2.1 C2.2 I7.1")
    s.receive(s.a, s.certificate(NULLIFY, 1, [s.a, s.b])).expect(banned=[s.a], view=1)

    s = suite.negative("A certificate with a signer outside the committee bans its sender", "C2.1 C2.2 I7.1")
    s.receive(s.a, s.certificate(NULLIFY, 1, [*s.others, 4])).expect(banned=[s.a], view=1)

    s = suite.negative("A certificate whose last signature is forged bans its sender", "C2.1 C2.2 I7.2 G5.3")
    valid = s.certificate(FINALIZE, s.block(1))
    s.receive(s.a, replace(valid, signatures=(*valid.signatures[:2], bytes(64)))).expect(banned=[s.a], view=1)

    s = suite.negative("Two forged signatures that cancel out in a sum ban their sender", "G3.2 C2.1")
    valid = s.certificate(NULLIFY, 1)
    shifted = [
        signature[:32] + (int.from_bytes(signature[32:], "little") + shift).to_bytes(32, "little")
        for signature, shift in zip(valid.signatures, (1, -1, 0), strict=True)
    ]
    s.receive(s.a, replace(valid, signatures=tuple(shifted))).expect(banned=[s.a], view=1)

    s = suite.negative("A certificate of another epoch is ignored", "E6.1 I7.1")
    s.receive(s.a, s.certificate(NULLIFY, 1, epoch=1)).expect(view=1)

    s = suite.negative("A certificate that is already held is not verified", "C2")
    s.certify(NULLIFY, 1).receive(s.b, s.certificate(NULLIFY, 1, [s.b])).expect()

    s = suite.negative("A certificate below the finalized view is ignored", "C2")
    s.commit().commit().certify(NULLIFY, 1).expect(alarm=None)

    for subject, earlier, later in (
        ("Notarizations of two blocks", NOTARIZE, NOTARIZE),
        ("A notarization and a finalization of different blocks", NOTARIZE, FINALIZE),
        ("Finalizations of two blocks", FINALIZE, FINALIZE),
        ("A finalization and then a nullification", FINALIZE, NULLIFY),
        ("A nullification and then a finalization", NULLIFY, FINALIZE),
    ):
        s = suite.negative(f"{subject} raise the alarm and end signing", "C2.3 C2.4")
        s.propose(block := s.block(1)).certify(earlier, 1 if earlier == NULLIFY else block)
        s.certify(later, 1 if later == NULLIFY else s.block(1, flags=1)).expect(alarm=True)
        s.propose(s.block(2, s.root if earlier == NULLIFY else block)).expect(finalized_view=int(earlier == FINALIZE))

    s = suite.negative("The alarm survives a restart", "C2.5")
    s.propose(block := s.block(1)).certify(NOTARIZE, block, s.block(1, flags=1)).restart()
    s.propose(s.block(2, block)).expect(alarm=True)

    s = suite.case("A finalization delivers the block's ancestors first", "C4 I7.4 O1")
    s.propose(first := s.block(1)).certify(NOTARIZE, first).expect("finalize", delivered=None).certify(NULLIFY, 2)
    s.propose(third := s.block(3, first)).certify(FINALIZE, third).expect(finalized_view=3)

    s = suite.negative("A finalized block is not delivered until the headers of its ancestors arrive", "C4 O1")
    second = s.block(2, first := s.block(1))
    s.propose(second).certify(FINALIZE, second).expect(delivered=None).receive(s.a, messages.BlockHeaders((first,)))


def _add_forwarding(suite: Suite) -> None:
    s = suite.case("The entry certificate goes to a silent leader after half a view timeout", "F1.1")
    s.certify(NULLIFY, 1).expect_after(150, "certificate")

    s = suite.negative("The entry certificate is not sent to a leader that has proposed", "F1.1")
    s.certify(NULLIFY, 1).propose(s.block(2)).wait(150).expect()

    s = suite.negative("The entry certificate is not sent to a leader that has voted to finalize", "F1.1")
    s.certify(NOTARIZE, block := s.block(1)).vote([s.b], FINALIZE, block).wait(150).expect()

    s = suite.case("The certificates in a proposal move the validator into its view", "F2.1")
    s.propose(parent := s.block(1))
    s.propose(s.block(3, parent), s.certificate(NOTARIZE, parent), s.certificate(NULLIFY, 2)).expect(
        "finalize notarize"
    )

    s = suite.negative("An invalid certificate rejects a proposal but not its earlier certificates", "F2.1 G5.3 C2.2")
    s.propose(parent := s.block(1))
    s.propose(s.block(3, parent), s.certificate(NOTARIZE, parent), s.certificate(NULLIFY, 2, [s.c]))
    s.expect("finalize", banned=[s.c], view=2).certify(NULLIFY, 2).expect(view=3)

    s = suite.case("A full justification that is incomplete causes a request", "P3", max_justification_certificates=1)
    s.propose(s.block(3), s.certificate(NULLIFY, 2)).expect("get_certificates")
    s.receive(s.c, s.certificate(NULLIFY, 1)).expect("notarize")

    s = suite.case("A nullify vote carries the entry certificate", "F3.1 ordering#durability-and-restart.1")
    s.certify(NOTARIZE, s.block(1)).certify(NULLIFY, 2).vote([s.c], NULLIFY, 3).expect("nullify")

    s = suite.case("The certificate in a nullify vote moves the validator into the vote's view", "F3 C3.1")
    s.vote([s.c], NULLIFY, 2, entry_certificate=s.certificate(NULLIFY, 1)).expect(view=2)

    s = suite.case("A stale nullify vote gets the view's notarization once per retry interval", "F4.1 I14.3")
    s.propose(block := s.block(1)).certify(NOTARIZE, block).vote([s.c], NULLIFY, 1).expect("certificate")
    s.wait(1499).vote([s.c], NULLIFY, 1, is_resend=True).expect()
    s.wait(1).vote([s.c], NULLIFY, 1, is_resend=True).expect("certificate")

    s = suite.case("A resent vote for a finalized view gets the newest finalization", "F4.1")
    first = s.commit().head
    s.commit().vote([s.c], FINALIZE, first, is_resend=True).expect("certificate")

    s = suite.negative("A late notarize vote gets no response", "F4.1")
    s.certify(NULLIFY, 1).vote([s.c], NOTARIZE, s.block(1)).expect()

    s = suite.case("A HELLO has the finalization, later certificates, own votes and tips", "F5.1")
    s.commit().push(s.batch(s.c)).propose(block := s.block(2)).certify(NOTARIZE, block).vote([s.c], NULLIFY, 3)
    s.certify(NULLIFY, 3).connect(s.b).expect("hello proposal")

    s = suite.case("A HELLO after a restart repeats the logged votes and certificates", "F5.1 R1")
    s.propose(block := s.block(1)).certify(NOTARIZE, block).restart().connect(s.b).expect("hello")

    s = suite.case("The certificates, votes and HAVE of a HELLO take effect", "F5.2")
    block = s.block(2, None, batch := s.batch(s.b))
    s.propose(block).announce([s.b], batch).vote([s.b], NOTARIZE, block).connect(s.c)
    votes = (s.make_vote(s.c, NOTARIZE, block),)
    s.hello(s.c, view=2, certificates=(s.certificate(NULLIFY, 1),), votes=votes, have=s.make_have(batch))
    s.expect("notarize finalize", view=3)

    s = suite.negative("A HELLO from another chain bans its sender", "F5")
    s.connect(s.c).hello(s.c, genesis_hash=fill(1), certificates=(s.certificate(NULLIFY, 1),)).expect(
        banned=[s.c], view=1
    )

    s = suite.case("A leader sends its proposal to a peer that connects", "F5.3", leads=1)
    s.wait(500).connect(s.a).expect("hello proposal")

    s = suite.case("GetCertificates returns the finalization and only the requested views", "I14.1 P3")
    s.commit().certify(NULLIFY, 2, 3, 4).receive(s.c, messages.GetCertificates(1, 3)).expect("certificate")


def _add_counting(suite: Suite) -> None:
    s = suite.negative("A certificate below the finalized view is not verified", "C2")
    s.commit().commit().receive(s.b, s.certificate(NULLIFY, 1, [s.b])).expect()

    s = suite.negative("A forged vote is not verified before its digest has a quorum", "C1")
    s.vote([s.b], NOTARIZE, s.block(1), signature=bytes(64)).expect()

    s = suite.negative("A forged repetition does not replace a stored vote", "C1")
    s.vote([s.a], NOTARIZE, block := s.block(1)).vote([s.a], NOTARIZE, block, signature=bytes(64))
    s.vote([s.b, s.c], NOTARIZE, block).expect("finalize")

    s = suite.negative("A vote after the certificate is neither verified nor counted", "C1 F6")
    s.propose(block := s.block(1)).vote([s.a, s.b], NOTARIZE, block).vote(
        [s.c], NOTARIZE, block, signature=bytes(64)
    ).expect()

    s = suite.negative("A signer's vote for a third block is not counted, but that for a second one is", "C1 I11.1")
    blocks = [s.block(1, time_ms=s.root.time_ms + offset_ms) for offset_ms in (1, 2, 3)]
    for block in blocks:
        s.vote([s.a], NOTARIZE, block)
    s.vote([s.b, s.c], NOTARIZE, blocks[2]).expect(view=1).vote([s.b, s.c], NOTARIZE, blocks[1]).expect("finalize")

    s = suite.negative("Votes below the finalized view form no certificate", "C2 I11.1")
    s.commit().commit().vote(s.others, NULLIFY, 1).expect_sent("kind", "finalization")

    s = suite.negative("A vote for view 0 has no effect", "C1")
    s.vote([s.a], NOTARIZE, s.root).expect()

    s = suite.case("A timeout that completes a nullification leads straight to the next proposal", "C3.1 V1.1")
    s.propose(s.block(2)).vote([s.b, s.c], NULLIFY, 1).expect_after(1400, "nullify certificate notarize")

    s = suite.case("A proposal 16 views ahead is stored", "C1")
    s.propose(parent := s.block(15)).propose(s.block(17, parent)).expect().certify(FINALIZE, parent).certify(
        NULLIFY, 16
    ).expect("notarize")

    s = suite.negative("A proposal 17 views ahead only causes a request for certificates", "C1 I11.1")
    s.propose(parent := s.block(17)).propose(s.block(18, parent)).expect("get_certificates").certify(
        FINALIZE, parent
    ).expect()

    s = suite.negative("A conflict among a proposal's certificates prevents the vote for it", "C2.3")
    s.propose(parent := s.block(1)).certify(NOTARIZE, parent)
    s.propose(s.block(2, parent), s.certificate(NOTARIZE, s.block(1, flags=1))).expect(alarm=True)

    for subject, kind in (("A nullification", NULLIFY), ("Another finalization", FINALIZE)):
        s = suite.negative(f"{subject} of the finalized view raises the alarm after a restart too", "C2.3 R1")
        s.commit(time_ms=s.root.time_ms + 200).restart().certify(
            kind, 1 if kind == NULLIFY else s.block(1, s.root)
        ).expect(alarm=True)

    s = suite.case("The valid certificates of a rejected proposal lead to a vote for a stored one", "F2.1")
    s.propose(s.block(2)).propose(s.block(3), s.certificate(NULLIFY, 1), s.certificate(NULLIFY, 2, [s.c])).expect(
        "notarize", banned=[s.c]
    )

    s = suite.case(
        "A certificate above a newly finalized view is still persisted with the next vote",
        "ordering#durability-and-restart.1",
    )
    s.propose(parent := s.block(1)).certify(NULLIFY, 2).certify(FINALIZE, parent).propose(s.block(3, parent))
    s.expect_sent("durable", ["record", "header", "nullification 2"])

    s = suite.negative("A HELLO with a vote or certificate of another epoch bans its sender", "F5")
    s.hello(s.a, votes=(s.make_vote(s.a, NOTARIZE, s.block(1), epoch=1),)).expect(banned=[s.a])
    s.certify(NULLIFY, 1).hello(s.b, certificates=(s.certificate(NULLIFY, 1, epoch=1),)).expect(banned=[s.b])


def _add_requests(suite: Suite) -> None:
    s = suite.case("Certificates are requested from the lowest gap, once per retry interval and connection", "C1 T4 F5")
    s.commit().certify(NULLIFY, 2, 4).vote([s.b], NULLIFY, 30).expect_sent("low", 3)
    s.wait(1499).vote([s.b], NULLIFY, 30).expect().wait(1).vote([s.b], NULLIFY, 30).expect("get_certificates")
    s.connect(s.b).hello(s.b).vote([s.b], NULLIFY, 30).expect("get_certificates")

    s = suite.case("A leader's request omits the certified views at both ends", "P1", leads=8)
    s.commit().certify(NULLIFY, 2, 4, 6, 7).expect_sent("low", 3, 3, 3).expect_sent("high", 5, 5, 5)

    s = suite.case("A leader requests at most 32 views", "P1")
    s.certify(NULLIFY, 39).expect_sent("low", 7, 7, 7)

    s = suite.case(
        "A voter's request starts at a parent that is nullified but not notarized",
        "P3",
        max_justification_certificates=1,
    )
    s.propose(s.block(3, s.block(2)), s.certificate(NULLIFY, 2)).expect_sent("low", 2)

    s = suite.case(
        "A voter's request starts at the lowest skipped view that it knows nothing of",
        "P3",
        max_justification_certificates=1,
    )
    s.commit().certify(NULLIFY, 2, 3).propose(s.block(7), s.certificate(NULLIFY, 6)).expect_sent("low", 4)
    s.certify(NULLIFY, 4).propose(s.block(9), s.certificate(NULLIFY, 8)).expect_sent("low", 5)

    s = suite.negative(
        "A full justification that is complete causes no request", "P3", max_justification_certificates=1
    )
    s.propose(s.block(2), s.certificate(NULLIFY, 1)).expect("notarize")

    s = suite.negative("GetCertificates is answered from its lowest view, once per retry interval", "I14.1 T4")
    s.commit().certify(NULLIFY, 2, 5).receive(s.c, request := messages.GetCertificates(3, 2**64 - 1)).expect_sent(
        "view", 5
    )
    s.receive(s.c, request).expect()

    s = suite.case("For the finalized view, the finalization is sent instead of the notarization", "F4.1 P3")
    s.propose(block := s.block(1)).certify(NOTARIZE, block).certify(FINALIZE, block)
    s.receive(s.c, messages.GetCertificates(1, 1)).expect_sent("kind", "finalization")
    s.vote([s.b], FINALIZE, block, is_resend=True).expect_sent("kind", "finalization")

    s = suite.negative("A stale vote for a view without a certificate gets no response", "F4.1")
    s.certify(NULLIFY, 4).vote([s.b], NULLIFY, 3).expect()

    s = suite.case("A new connection resets the limit on responses for its peer only", "F4.1 F5 I14.3")
    s.certify(NULLIFY, 1).vote([s.a, s.c], NULLIFY, 1).expect("certificate").connect(s.c).hello(s.c)
    s.vote([s.a], NULLIFY, 1).expect().vote([s.c], NULLIFY, 1).expect("certificate")

    s = suite.negative("The entry certificate is not sent to a leader that has proposed in a later view", "F1.1")
    s.certify(NULLIFY, 1).propose(s.block(6)).wait(150).expect()

    s = suite.case("The entry certificate is sent to a leader that has reconnected since its vote", "F1.1 F5")
    s.certify(NOTARIZE, block := s.block(1)).vote([s.b], FINALIZE, block).connect(s.b).hello(s.b).expect_after(
        150, "certificate"
    )

    s = suite.negative("The entry certificate is not sent to a leader that has reconnected since its proposal", "F1.1")
    s.certify(NULLIFY, 1).propose(s.block(2)).connect(s.b).hello(s.b).wait(150).expect()
