"""Cases for fetching batches and headers (L6, C2, C4, R2, I14).

L6 does not order the peers of one rank, so each rank has two peers wherever a case observes the receivers.
"""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.generators.samples import fill
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import Tip


def list_cases() -> list[Case]:
    """Return the cases of `fetch_steps`."""
    suite = Suite("fetches")
    for add_cases in (_add_votes, _add_delivery, _add_responses, _add_headers):
        add_cases(suite)
    return suite.list_cases()


def _add_votes(suite: Suite) -> None:
    s = suite.case("A fetch for a vote asks the owner and the leader for the batches above the parent", "L6.1 I14.4")
    s.push((lane := s.chain(s.c, 3))[0]).commit(lane[0]).propose(s.block(2, None, lane[2]))
    s.expect_after(150, "fetch").expect_sent("to", s.b, s.c).expect_sent("low", 2, 2).expect_after(500, "fetch")

    s = suite.negative("A fetch for a vote in a view that has ended stops after 8 attempts", "L6")
    s.propose(s.block(1, None, s.batch(s.a))).certify(NULLIFY, 1).wait(6_000).expect_count("sent", 8)

    s = suite.case("A fetch starts at once after the owner has disconnected", "L6")
    s.step({"disconnect": s.b}).propose(s.block(1, None, s.batch(s.b))).expect("fetch")

    s = suite.negative("A fetch ends when the push arrives", "L6")
    s.propose(s.block(1, None, batch := s.batch(s.b))).wait(150).push(batch).wait(1_000).expect()

    s = suite.negative("A response for one fetch does not repeat another of the same lane", "I14.4")
    lane = s.boot(offline=[s.c]).chain(s.c, 3)
    s.propose(s.block(1, None, lane[0])).certify(NULLIFY, 1).propose(s.block(2, None, lane[2])).expect("fetch")
    s.respond(lane[0]).expect()

    s = suite.negative("Two fetches that reach the same batch request it once, and share their peers", "I14.4 L6")
    lane = s.boot(offline=[s.c]).chain(s.c, 2)
    s.propose(s.block(1, None, lane[0])).certify(NULLIFY, 1).propose(s.block(2, None, lane[1])).wait(100)
    s.respond(lane[1]).expect().expect_after(400, "fetch").expect_sent("to", s.b, s.c)
    s.expect_after(500, "fetch").expect_sent("to", s.a, s.b)

    s = suite.case(
        "A digest that a leader names in two lanes is fetched in each, and is valid in one",
        "L6.3 V6.1",
        observe="consensus fetches",
    )
    batch = s.boot(offline=[s.b]).batch(s.b)
    cut = tuple(Tip(1, batch.digest) if lane in (s.b, s.c) else tip for lane, tip in enumerate(s.root.cut))
    s.propose(s.block(1, cut=cut)).expect_after(150, "fetch").respond(batch).expect()

    s = suite.negative("A ninth request to one peer waits until a fetch ends", "L6 I11.1", powers=(1,) * 10)
    batches = [s.batch(lane) for lane in s.boot(offline=s.others[1:]).others]
    s.propose(s.block(1, None, *batches)).expect_count("sent", 16).wait(200).expect()
    s.respond(batches[1]).expect_sent("lane", s.a).expect_after(300, "fetch").expect_count("sent", 14)


def _add_delivery(suite: Suite) -> None:
    def lack_first(s: Scenario) -> tuple[list[Batch], list[int], list[int]]:
        """Finalize a missing batch that the two peers with the highest indices have announced."""
        lane = s.chain(s.a, 3)
        peers = sorted(s.others)
        s.step({"disconnect": s.a}).announce(peers[2:], lane[0]).commit_many(1, lane[0]).expect_sent("to", *peers[2:])
        return lane, peers[2:], peers[:2]

    s = suite.case(
        "A fetch for delivery asks the announcers first, then the others, and never ends", "L6 O1", powers=(1,) * 5
    )
    _, _, others = lack_first(s)
    s.expect_after(500, "fetch").expect_sent("to", *others).wait(5_000).expect_count("sent", 20)

    s = suite.case(
        "A fetch for delivery asks the peers that last served the lane before the announcers", "L6", powers=(1,) * 5
    )
    lane, servers, others = lack_first(s)
    s.receive(servers[0], messages.Batches(s.a, (lane[0],))).announce(others, lane[1])
    s.commit_many(1, lane[1]).expect_sent("to", *servers)

    s = suite.negative("A peer that has announced only a lower batch is not asked first", "L6", powers=(1,) * 5)
    lane = s.chain(s.a, 2)
    peers = sorted(s.others)
    s.announce(peers[:2], lane[0]).announce(peers[2:], lane[1]).commit_many(1, lane[1]).expect_after(
        150, "fetch"
    ).expect_sent("to", *peers[2:])

    s = suite.case("A fetch for a vote goes on to the other peers once its block is final", "L6 O1", powers=(1,) * 5)
    s.commit(s.batch(s.b)).wait(150).expect_sent("to", s.a, s.b).wait(500).expect_sent("to", *s.others[2:])

    s = suite.case(
        "A fetch for delivery reaches the last of 18 peers, although it began for a vote", "L6 I12.1", powers=(1,) * 19
    )
    s.commit(s.batch(s.b)).wait(150 + 8 * 500).expect_sent("to", *s.others)

    for count, delay_ms in ((8, 150), (9, 400)):
        s = suite.case(f"With {count} waiting blocks, a fetch starts after {delay_ms} ms", "R2 L6", observe="lanes")
        s.commit_many(count, s.batch(s.a)).expect_after(delay_ms, "get_batches")

    s = suite.case("Each block that has lacked a batch for a second is requested by height", "R2", observe="sync")
    s.commit(batch := s.batch(s.a)).wait(400).commit(s.batch(s.b)).respond(batch)
    s.expect_after(1_000, "sync_request").expect_sent("height", 2)


def _add_responses(suite: Suite) -> None:
    s = suite.case(
        "A fetched batch allows the vote without the batches of the parent block", "V6.1", observe="consensus"
    )
    lane = s.boot(offline=[s.c]).chain(s.c, 2)
    s.propose(parent := s.block(1, None, lane[0])).certify(NOTARIZE, parent).propose(s.block(2, parent, lane[1]))
    s.wait(150).respond(lane[1]).expect("notarize")

    s = suite.negative(
        "During a fetch, an empty response and batches that it does not name are discarded", "L6.5", observe="lanes"
    )
    s.boot(offline=[s.b]).propose(s.block(1, None, batch := s.batch(s.b))).receive(
        s.a, messages.Batches(s.b, ())
    ).expect()
    s.respond(s.batch(s.b, item_count=1)).expect(stored=None).receive(s.a, messages.Batches(s.c, (batch,))).expect(
        stored=None
    )

    s = suite.negative("A fetched parent from another epoch bans its sender", "L6.4", observe="consensus")
    lane = s.boot(offline=[s.b]).chain(s.b, 2, epoch=1)
    s.propose(s.block(1, None, lane[1])).respond(lane[1], lane[0]).expect(banned=[s.a])

    s = suite.case("A fetched fork allows the vote", "V6.1 ordering#votes.1", observe="consensus")
    s.push(s.batch(s.b)).propose(s.block(1, None, fork := s.batch(s.b, item_count=1))).respond(fork).expect("notarize")

    s = suite.negative(
        "A held batch that a cut names at another position does not allow the vote", "V6.1", observe="consensus"
    )
    s.push(*(lane := s.chain(s.b, 2)))
    cut = tuple(Tip(1, lane[1].digest) if index == s.b else tip for index, tip in enumerate(s.root.cut))
    s.propose(s.block(1, cut=cut)).expect()

    s = suite.negative(
        "A pushed batch is not stored while its fetched parent is incomplete", "L3.1 L4.2", observe="lanes"
    )
    lane = s.chain(s.b, 3)
    s.push(lane[2]).propose(s.block(1, None, lane[1])).respond(lane[1]).expect_count("stored", 1)
    s.respond(lane[0]).expect_count("stored", 2)

    s = suite.case(
        "A batch behind a gap is announced once the gap closes, after other blocks were delivered",
        "L4.1",
        observe="lanes",
    )
    lane = s.chain(s.b, 2)
    s.boot(batches=lane[1:]).commit().push(lane[0]).expect_after(12, "have")

    s = suite.negative(
        "The announced one of two batches is logged if the other was written first", "L4.3 L4.4", observe="consensus"
    )
    owner = s.a
    lane = s.chain(owner, 2)
    rival = s.chain(owner, 2, item_count=1)
    s.propose(s.block(1, None, rival[1])).wait(150).respond(rival[1]).push(*lane).wait(200).restart().connect(s.b)
    assert s.run.validator.lanes.lanes[owner].top.digest == lane[1].digest

    s = suite.negative(
        "A request for an unknown batch gets no batches, and one for an unknown lane a ban",
        "L6 I14.1",
        observe="consensus",
    )
    s.receive(s.b, messages.GetBatches(s.a, fill(1), 1, 1)).expect()
    s.receive(s.b, messages.GetBatches(4, fill(1), 1, 1)).expect(banned=[s.b])


def _add_headers(suite: Suite) -> None:
    s = suite.negative("Other messages do not cause further requests for a header", "I14.4", observe="bounds")
    s.certify(NOTARIZE, parent := s.block(1)).propose(s.block(2, parent)).wait(1).push(*s.chain(s.a, 3))

    name = "Certificates that only the validator's key has signed name no peer to fetch from"
    s = suite.negative(name, "C2 D3.1", powers=(9, 1, 1, 1), observe="consensus")
    s.receive(s.a, s.certificate(NOTARIZE, s.block(1), [s.me])).expect(observer=True)
    s.receive(s.a, s.certificate(NOTARIZE, block := s.block(2), [s.me, s.a]))
    s.receive(s.a, s.certificate(FINALIZE, block, [s.me])).expect(finalized_view=2, observer=True)

    for index in range(3):
        s = suite.case(
            f"A final block's header is obtained if only signer {index + 1} of 3 answers",
            "C4.3 I14.4",
            idle_ms=60_000,
            observe="bounds",
        )
        s.certify(FINALIZE, block := s.block(1)).serve([s.others[index]], block).wait(12_000).expect_count(
            "delivered", 1
        )

    s = suite.case("A header is still requested after a minute without an answer", "C4.3 I14.4", observe="bounds")
    s.certify(FINALIZE, block := s.block(1)).wait(70_000).serve(s.others, block).wait(4_000).expect_count(
        "delivered", 1
    )

    s = suite.negative(
        "A header that a certificate and a proposal need is requested at the rate for one",
        "I14.4",
        observe="bounds",
        powers=(1,) * 7,
    )
    s.certify(NOTARIZE, parent := s.block(1)).propose(s.block(2, parent)).certify(NULLIFY, 2).propose(
        s.block(3, parent)
    ).wait(3_000)

    s = suite.case(
        "The header of a notarized block is fetched, so that its finalization delivers it", "C2", observe="consensus"
    )
    s.serve(s.others, block := s.block(1)).certify(NOTARIZE, block).certify(FINALIZE, block).expect_count(
        "delivered", 1
    )

    s = suite.case(
        "A leader fetches its parent's header although an older block has become final", "P1.2", observe="consensus"
    )
    s.propose(first := s.block(1)).certify(NOTARIZE, second := s.block(2, first)).certify(FINALIZE, first)
    s.serve(s.others, second).certify(NULLIFY, 3).wait(500).expect_block(2)

    s = suite.negative(
        "An empty list of headers and a request for an unknown header have no effect", "C4", observe="consensus"
    )
    s.receive(s.a, messages.BlockHeaders(())).expect().receive(s.a, messages.GetBlockHeaders(fill(1), 2)).expect()
