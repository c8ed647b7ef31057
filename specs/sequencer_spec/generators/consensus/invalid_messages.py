"""Cases in which a message, or an object inside it, fails a check (messages.md, "Checks on received messages").

The same kind of object can arrive in several messages, and a node has to check it in each of them.
"""

from dataclasses import replace

from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.encoding import encode
from sequencer_spec.evidence import SignedDigest
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.consensus.scenario import DEFAULTS, FORGED_SIGNATURE, Suite
from sequencer_spec.generators.consensus.steps import name_batch
from sequencer_spec.generators.obligations import GRACE_MS, containing, with_message
from sequencer_spec.generators.samples import forge_certificate


def add_invalid_certificates(suite: Suite) -> None:
    """Add cases for the certificates that votes, proposals and HELLOs carry."""
    rules_by_carrier = {"a vote": "F3", "a proposal": "F2.1", "a HELLO": "F5.2", "a vote of a HELLO": "F5.2"}
    for carrier, rule in rules_by_carrier.items():
        for fault in ("a forged signature", "too few signers"):
            scenario = suite.negative(f"A certificate with {fault} in {carrier} bans its sender", f"C2.1 C2.2 {rule}")
            if fault == "a forged signature":
                certificate = forge_certificate(scenario.make_certificate(NULLIFY, 1))
            else:
                certificate = scenario.make_certificate(NULLIFY, 1, signers=scenario.others[:2])
            sender = scenario.leader(2)
            vote = scenario.make_vote(sender, NULLIFY, 2, entry_certificate=certificate)
            if carrier == "a vote":
                scenario.receive(sender, vote)
            elif carrier == "a proposal":
                scenario.propose(scenario.make_block(view=2), certificate)
            elif carrier == "a HELLO":
                scenario.connect_with_hello(sender, certificates=(certificate,))
            else:
                scenario.connect_with_hello(sender, votes=(vote,))
            scenario.expect(banned=[sender], view=1)

    scenario = suite.negative("A certificate of another epoch in a HELLO ends no view", "F5.2")
    scenario.connect_with_hello(scenario.peer1, certificates=(scenario.make_certificate(NULLIFY, 1, epoch=1),))
    scenario.expect(banned=[scenario.peer1], view=1)


def add_invalid_votes(suite: Suite) -> None:
    """Add cases in which an invalid vote would complete a quorum."""
    for kind in (NOTARIZE, NULLIFY, FINALIZE):
        for carrier in ("its own message", "a HELLO"):
            name = f"A forged {kind.name.lower()} vote in {carrier} completes no quorum"
            scenario = suite.negative(name, "C1.1 C1.2")
            # The validator is in view 1, so it does not follow the nullify vote of the leader of view 2 (V11).
            subject = 2 if kind == NULLIFY else scenario.make_block(view=2)
            scenario.vote([scenario.peer1, scenario.peer2], kind, subject)
            forged = scenario.make_vote(scenario.peer3, kind, subject, signature=FORGED_SIGNATURE)
            if carrier == "a HELLO":
                scenario.connect_with_hello(scenario.peer3, votes=(forged,))
            else:
                scenario.receive(scenario.peer3, forged)
            scenario.expect(banned=[scenario.peer3], view=1)

    scenario = suite.negative("A vote in a HELLO that names another epoch completes no quorum", "F5.2")
    block = scenario.make_block(view=1)
    scenario.vote([scenario.peer1, scenario.peer2], NOTARIZE, block)
    mislabelled = replace(scenario.make_vote(scenario.peer3, NOTARIZE, block), epoch=1)
    scenario.connect_with_hello(scenario.peer3, votes=(mislabelled,))
    scenario.expect(banned=[scenario.peer3], view=1)


def add_invalid_headers(suite: Suite) -> None:
    """Add cases in which a response has another header than the one that is final."""
    scenario = suite.negative("A fetched header with another digest than the finalized one is not delivered", "C4.4")
    scenario.certify(FINALIZE, scenario.make_block(view=1))
    scenario.respond_with_headers(scenario.make_rival_block())
    scenario.expect(delivered=None)

    scenario = suite.negative("A fetched header that its child does not name is not delivered", "C4.4")
    child = scenario.make_block(view=2, parent=scenario.make_block(view=1))
    scenario.certify(FINALIZE, child)
    scenario.respond_with_headers(child, scenario.make_rival_block())
    scenario.expect(delivered=None)


def add_invalid_haves(suite: Suite) -> None:
    """Add cases in which a malformed HAVE would make a proposed batch available (V6)."""
    for fault in ("an unknown lane", "too few positions"):
        scenario = suite.negative(f"A HAVE with {fault} allows no vote", "messages#have.1", observe="consensus")
        batch = scenario.make_batch(scenario.peer2)
        valid = scenario.make_have(batch)
        if fault == "an unknown lane":
            malformed = replace(valid, entries=(*valid.entries, (4, 1, batch.digest)))
        else:
            malformed = replace(valid, delivered=valid.delivered[:-1])
        scenario.propose_block(view=1, tips=[batch])
        scenario.receive(scenario.peer2, valid)
        scenario.receive(scenario.peer3, malformed)
        scenario.expect(banned=[scenario.peer3])
        scenario.receive(scenario.peer1, valid)
        scenario.expect("notarize")


def add_invalid_batches(suite: Suite) -> None:
    """Add cases in which a response has the requested tip, followed by a batch that is not its valid parent."""
    rules_by_fault = {
        "another digest": "L6c.1",
        "another position": "L6c.1",
        "a forged signature": "L6c.2",
        "another lane": "L6c.4",
        "another epoch": "L6c.4",
        "an altered payload": "L6c.4",
        "an oversized payload": "L6c.4",
    }
    for fault, rule in rules_by_fault.items():
        scenario = suite.negative(f"A fetched parent with {fault} is not stored", rule)
        scenario.rely_on(Choice.REQUESTS)
        owner = scenario.peer2
        valid = scenario.make_batch(owner)
        parents_by_fault = {
            "another digest": scenario.make_fork(owner),
            "another position": scenario.make_batch(owner, position=9),
            "a forged signature": replace(valid, signature=FORGED_SIGNATURE),
            "another lane": scenario.make_batch(scenario.peer3),
            "another epoch": scenario.make_batch(owner, epoch=1),
            "an altered payload": replace(valid, payload=encode(0)),
            "an oversized payload": scenario.make_batch(owner, payload=bytes(DEFAULTS.max_batch_bytes + 1)),
        }
        parent = parents_by_fault[fault]
        tip = scenario.make_batch(owner, parent=valid if fault == "another digest" else parent, position=2)
        scenario.boot(offline=[owner])
        scenario.commit(tip)
        scenario.wait(GRACE_MS)
        scenario.respond(tip, parent)
        scenario.expect(banned=[scenario.peer1], stored=None)
        scenario.forbid(rule, stored=containing(name_batch(parent)))


def add_forged_offences(suite: Suite) -> None:
    """Add cases in which a validator would be banned if it passed a signature on without verifying it."""
    scenario = suite.negative("A forged vote for another block than the proposed one is not shared", "X10.1")
    scenario.rely_on(Choice.EVIDENCE)
    scenario.propose_block(view=1)
    scenario.vote([scenario.peer2], NOTARIZE, scenario.make_rival_block(), signature=FORGED_SIGNATURE)
    scenario.forbid("X10.1", sent=with_message("signed_digest", kind=f"NOTARIZE {scenario.peer2}"))

    scenario = suite.negative("A forged report does not count against the validator that it names", "X10.2")
    scenario.rely_on(Choice.EVIDENCE)
    scenario.vote([scenario.peer2], NOTARIZE, scenario.make_block(view=1))
    forged = SignedDigest(
        kind=NOTARIZE,
        epoch=0,
        signer=scenario.peer2,
        number=1,
        digest=scenario.make_rival_block().digest,
        signature=FORGED_SIGNATURE,
    )
    scenario.receive(scenario.peer3, forged)
    scenario.expect(banned=[scenario.peer3])
    scenario.forbid("X10.2", banned=containing(scenario.peer2))
    scenario.forbid("X10.2", sent=with_message("evidence"))
