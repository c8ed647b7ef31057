"""Cases for the detection of offences (X1-X5, X7)."""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY, PROPOSAL
from sequencer_spec.evidence import Equivocation, SignedDigest
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.generators.samples import fill
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.block import BlockHeader

RULES = "ordering#handling-evidence"
BATCH = SignatureKind.BATCH_HEADER


def list_cases() -> list[Case]:
    """Return the cases of `detection_steps`."""
    suite = Suite("evidence")
    for add_cases in (_add_votes, _add_proposals, _add_batches):
        add_cases(suite)
    return suite.list_cases()


def _make_rival(s: Scenario) -> BlockHeader:
    return s.block(1, time_ms=s.root.time_ms + 2)


def _report(s: Scenario, kind: int, signer: int, number: int, digest: bytes) -> Scenario:
    return s.receive(s.c, SignedDigest(kind, 0, signer, number, digest, s.sign(signer, kind, number, digest)))


def _add_votes(suite: Suite) -> None:
    for subject, rule, first, second in (
        ("Notarize votes for two blocks", "X1", NOTARIZE, NOTARIZE),
        ("Finalize votes for two blocks", "X2", FINALIZE, FINALIZE),
        ("A nullify and then a finalize vote", "X3", NULLIFY, FINALIZE),
        ("A finalize and then a nullify vote", "X3", FINALIZE, NULLIFY),
    ):
        for source in (
            "both come from their signer",
            "the first is in a certificate",
            "the second is in a certificate",
            "the second is reported by a peer",
        ):
            s = suite.case(f"{subject} are evidence if {source}", f"{rule} {RULES}")
            one: BlockHeader | int = 1 if first == NULLIFY else s.block(1)
            other: BlockHeader | int = 1 if second == NULLIFY else _make_rival(s)
            if "first" in source:
                s.certify(first, one)
            else:
                s.vote([s.b], first, one)
            if "reported" in source:
                _report(s, second, s.b, 1, s.make_vote(s.b, second, other).digest)
            elif "second" in source:
                s.certify(second, other)
            else:
                s.vote([s.b], second, other)
            s.expect("evidence").expect_sent("kind", f"{rule} {s.b}")

    s = suite.negative("Notarize and nullify votes in one view are neither evidence nor shared", f"I9.4 {RULES}")
    s.propose(block := s.block(1)).vote([s.b], NOTARIZE, block).vote([s.b], NULLIFY, 1).expect()
    s.certify(NULLIFY, 1).expect().certify(NOTARIZE, block).expect()

    s = suite.negative(
        "A vote against a certificate without its signer is no evidence", f"I9.4 {RULES}", powers=(1,) * 7
    )
    s.receive(s.a, s.certificate(NOTARIZE, s.block(1), s.others[1:])).vote([s.a], NOTARIZE, _make_rival(s)).expect()

    s = suite.negative("A conflicting vote with a forged signature bans its sender", f"C1.2 {RULES}")
    s.vote([s.b], NOTARIZE, s.block(1)).vote([s.b], NOTARIZE, _make_rival(s), signature=bytes(64)).expect(banned=[s.b])

    s = suite.negative("A certificate that conflicts with a forged vote bans only the vote's sender", f"C1.2 {RULES}")
    s.vote([s.b], NOTARIZE, _make_rival(s), signature=bytes(64))
    s.receive(s.c, s.certificate(NOTARIZE, s.block(1), s.others)).expect(banned=[s.b])

    s = suite.negative("A report that conflicts with a forged vote bans only the vote's sender", f"C1.2 {RULES}")
    s.vote([s.b], NOTARIZE, _make_rival(s), signature=bytes(64))
    _report(s, NOTARIZE, s.b, 1, s.block(1).digest).expect(banned=[s.b])

    s = suite.case("A vote that completes evidence is not also shared", f"X1 {RULES}")
    s.propose(block := s.block(1)).vote([s.b], NOTARIZE, block).vote([s.b], NOTARIZE, _make_rival(s)).expect("evidence")


def _add_proposals(suite: Suite) -> None:
    s = suite.case("Two proposals for one view are evidence, and a repeated one is not", f"X4 {RULES}")
    s.propose(s.block(1)).propose(s.block(1)).expect().propose(_make_rival(s)).expect("evidence")

    s = suite.case("A vote for another block is shared with the proposal, whatever else its signer voted", RULES)
    s.propose(s.block(1)).vote([s.b], NULLIFY, 1).certify(NULLIFY, 1).vote([s.b], NOTARIZE, _make_rival(s))
    s.expect_sent("kind", f"NOTARIZE {s.b}", f"PROPOSAL {s.a}")

    s = suite.case("A proposal is shared if an earlier vote names another block", RULES)
    s.vote([s.b], NOTARIZE, _make_rival(s)).propose(s.block(1)).expect("signed_digest")

    s = suite.case("A proposal is shared if a certificate names another block", RULES)
    s.propose(s.block(1)).certify(NOTARIZE, _make_rival(s)).expect("signed_digest")

    s = suite.case("A reported proposal is evidence only against a held one of its signer", f"X4 I9.4 {RULES}")
    _report(s, PROPOSAL, s.a, 1, fill(1)).expect()
    _report(s, PROPOSAL, s.a, 5, fill(1)).expect().propose(s.block(1))
    _report(s, PROPOSAL, s.b, 1, fill(1)).expect()
    _report(s, PROPOSAL, s.a, 1, fill(1)).expect("evidence")

    s = suite.case("A proposal with an invalid cut is evidence", f"X7 {RULES}")
    s.propose(s.block(1, None, s.batch(s.b, position=5))).expect("evidence")

    s = suite.negative("A proposal with an invalid timestamp is no evidence", f"X7 {RULES}")
    s.propose(s.block(1, time_ms=s.root.time_ms)).expect()


def _add_batches(suite: Suite) -> None:
    s = suite.case("Two batches at one position are evidence, and a repeated one is not", f"X5 {RULES}")
    s.push(s.batch(s.a), s.batch(s.a)).expect().push(s.batch(s.a, item_count=1)).expect("evidence")

    s = suite.case("A batch from before a restart is compared with later ones", f"X5 {RULES}")
    s.push(s.batch(s.a)).wait(12).restart().push(s.batch(s.a, item_count=1)).expect("evidence")

    s = suite.case("A batch is shared if a HAVE names another digest", RULES)
    s.push(batch := s.batch(s.a)).announce([s.b], batch).expect()
    s.announce([s.b], s.batch(s.a, item_count=1)).expect("signed_digest")

    s = suite.case("A reported batch is evidence only against a held one of its lane and position", f"X5 {RULES}")
    s.push(s.batch(s.a))
    _report(s, BATCH, s.a, 2, fill(1)).expect()
    _report(s, BATCH, 4, 1, fill(1)).expect()
    _report(s, BATCH, s.a, 1, fill(1)).expect("evidence")

    for subject, size in (("too large a size", 500_001), ("a false size equal to the limit", 500_000)):
        s = suite.negative(f"A batch header with {subject} is evidence", f"X7 L3.1 {RULES}")
        s.push(s.batch(s.a, payload_bytes=size)).expect("evidence", banned=[s.a])

    s = suite.negative("A payload that does not match its hash is no evidence", f"X7 {RULES}")
    s.push(s.batch(s.a, payload_hash=fill(1), payload_bytes=2)).expect(banned=[s.a])

    def prove_fork(s: Scenario, owner: int) -> Scenario:
        first, second = ((fill(byte), s.sign(owner, BATCH, 9, fill(byte))) for byte in (1, 2))
        return s.receive(s.c, messages.EvidenceMessage(Equivocation(5, 0, owner, 9, first, second)))

    s = suite.negative(
        "A lane whose fork a peer proves neither advances nor ends the idle wait",
        "L8.1 P4",
        leads=1,
        observe="consensus",
    )
    prove_fork(s.boot_without_lane(), s.a).push(batch := s.batch(s.a)).announce(s.others, batch)
    s.expect_after(500, "proposal notarize").expect_block(0)

    s = suite.case(
        "A withheld vote is cast once the overdue lane is proven to have forked",
        "V8.1 ordering#votes.1",
        inclusion_views=1,
        observe="consensus",
    )
    s.push(batch := s.batch(s.a)).announce(s.others, batch).commit().commit().propose(s.block(3)).expect()
    prove_fork(s, s.a).expect("notarize")
