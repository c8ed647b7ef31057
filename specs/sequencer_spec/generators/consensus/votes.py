"""Cases for notarize, nullify and finalize votes (V1-V12), and for the vote log (R1, D3)."""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.host import Record
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.generators.samples import fill
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import FinalizedBlock


def list_cases() -> list[Case]:
    """Return the cases of `vote_steps`."""
    suite = Suite()
    for add_cases in (
        _add_first_votes,
        _add_parents,
        _add_contents,
        _add_inclusion,
        _add_second_votes,
        _add_restarts,
        _add_boundaries,
        _add_overdue_boundaries,
    ):
        add_cases(suite)
    return suite.list_cases()


def _add_first_votes(suite: Suite) -> None:
    rules = "ordering#votes.1 V10.1 V10.2 V12.1 V12.2 C3.1 G2.1 G5.1 G5.2 I9.2 ordering#durability-and-restart.1"
    s = suite.case("A valid proposal is notarized, finalized and delivered", rules)
    s.propose(block := s.block(1)).expect("notarize")
    s.vote([s.a], NOTARIZE, block).expect(view=1).vote([s.b], NOTARIZE, block).expect("finalize", view=2)
    s.vote([s.a], FINALIZE, block).expect(finalized_view=0).vote([s.b], FINALIZE, block).expect(finalized_view=1)

    s = suite.case("A proposal for a later view gets its vote on entry into that view", "V1.1")
    s.propose(s.block(2)).expect().certify(NULLIFY, 1).expect("notarize")

    s = suite.negative("A proposal for an earlier view gets no vote", "V1.1 I10.1")
    s.certify(NULLIFY, 1).propose(s.block(1)).expect()

    s = suite.negative("A proposal for the finalized view gets no vote", "V1.2 C4.2")
    s.certify(FINALIZE, block := s.block(1)).propose(block).expect()

    s = suite.negative("A proposal of another epoch is ignored", "V1.1 E6.1")
    s.propose(s.block(1, epoch=1)).expect()

    s = suite.negative("A second proposal in a view gets no vote", "V1.3 V2.4 X1.1")
    s.propose(s.block(1)).expect("notarize").propose(s.block(1, time_ms=s.root.time_ms + 2)).expect()

    s = suite.negative("A second proposal does not replace a pending first one", "V2.4")
    s.propose(s.block(1, None, batch := s.batch(s.b))).expect().propose(s.block(1)).expect()
    s.push(batch).expect("notarize")

    s = suite.negative("A proposal from a validator that does not lead the view bans it", "V2.1 E7.1")
    s.propose(s.block(1), sender=s.b).expect(banned=[s.b]).propose(s.block(1)).expect("notarize")

    s = suite.negative("A proposal that another validator signed bans the leader that sent it", "V2.1")
    s.propose(s.block(1), signer=s.b).expect(banned=[s.a])

    s = suite.negative("A cut with too few tips bans the leader", "V2.3")
    s.propose(s.block(1, cut=s.root.cut[:3])).expect(banned=[s.a])

    s = suite.negative("A block with the reserved flag is nullified", "V9.1 V10.3 V11.1 V11.2")
    s.propose(s.block(1, flags=1)).expect("nullify")

    s = suite.case("A block with the lagging flag is valid", "V9")
    s.propose(s.block(1, flags=8)).expect("notarize")


def _add_parents(suite: Suite) -> None:
    s = suite.negative("The vote waits for the parent's notarization", "V3.1")
    s.propose(parent := s.block(1)).certify(NULLIFY, 1).propose(s.block(2, parent)).expect()
    s.certify(NOTARIZE, parent).expect("notarize")

    s = suite.negative("The vote waits for the nullification of every skipped view", "V3.1 I6.1")
    s.certify(NULLIFY, 2).propose(s.block(3)).expect().certify(NULLIFY, 1).expect("notarize")

    s = suite.negative("A notarization does not allow a block to skip its view", "V3.1 I6.1")
    s.certify(NOTARIZE, s.block(1)).propose(s.block(2)).expect().certify(NULLIFY, 1).expect("notarize")

    s = suite.negative("A block that skips the finalized view is nullified", "V3.1 V10.3")
    s.commit().propose(s.block(2, s.root)).expect("nullify")

    s = suite.negative("A block on another block of the finalized view is nullified", "V3.1")
    s.commit().propose(s.block(2, parent_digest=fill(1))).expect("nullify")

    s = suite.negative("A block whose parent is not from an earlier view is nullified", "V3.1")
    s.propose(s.block(1, parent_view=1)).expect("nullify")

    s = suite.negative("The vote waits for the parent's header", "V4.1")
    s.certify(NOTARIZE, parent := s.block(1)).propose(s.block(2, parent)).expect()
    s.propose(parent).expect("notarize")

    for height in (0, 2):
        s = suite.negative(f"A child of the genesis with height {height} is nullified", "V4.2")
        s.propose(s.block(1, height=height)).expect("nullify")


def _add_contents(suite: Suite) -> None:
    s = suite.case("A block may advance a lane by max_lane_advance", "V5.3 V6.1", max_lane_advance=2)
    s.push(*(lane := s.chain(s.b, 2))).propose(s.block(1, None, lane[1])).expect("notarize")

    s = suite.negative("A block that advances a lane too far is nullified", "V5.3 V10.3", max_lane_advance=2)
    s.push(*(lane := s.chain(s.b, 3))).propose(s.block(1, None, lane[2])).expect("nullify")

    s = suite.negative("A block that moves a lane back is nullified", "V5.1 I10.2")
    s.push(*(lane := s.chain(s.b, 2))).commit(lane[1]).propose(s.block(2, None, lane[0])).expect("nullify")

    s = suite.negative("A block that replaces a tip at the same position is nullified", "V5.2")
    s.push(batch := s.batch(s.b)).commit(batch).propose(s.block(2, None, s.batch(s.b, item_count=1))).expect("nullify")

    s = suite.negative("The vote waits for every new batch of every lane", "V6.1 I8.1")
    lane = s.chain(s.b, 2)
    other = s.batch(s.c)
    s.propose(s.block(1, None, lane[1], other)).expect().push(other, lane[1]).expect().push(lane[0]).expect("notarize")

    s = suite.case("HAVEs of a weak quorum replace the batches, and one HAVE does not", "V6.1 G1.1")
    s.propose(s.block(1, None, batch := s.batch(s.b)))
    s.announce([s.a], batch).expect().announce([s.b], batch).expect("notarize")

    s = suite.negative("HAVEs for a descendant that cannot be linked to the tip do not count", "L5.1 V6.1")
    s.announce(s.others, (lane := s.chain(s.b, 2))[1]).propose(s.block(1, None, lane[0])).expect()

    s = suite.negative("A block with its parent's timestamp is nullified", "V7.1")
    s.propose(s.block(1, time_ms=s.root.time_ms)).expect("nullify")

    s = suite.case("A timestamp exactly max_clock_drift_ms ahead gets its vote at once", "V7.2")
    s.propose(s.block(1, time_ms=s.root.time_ms + 500)).expect("notarize")

    s = suite.negative("A timestamp further ahead delays the vote", "V7.2 I10.3")
    s.propose(s.block(1, time_ms=s.root.time_ms + 700)).expect().expect_after(200, "notarize")

    s = suite.case("The parent's timestamp plus 1 ms is accepted when the clock is set back", "V7.2")
    s.step({"wall_offset": -60_000}).propose(s.block(1)).expect("notarize")

    def order_spam(s: Scenario) -> list[Batch]:
        lane = s.chain(s.a, 3, payload=encode([b""]))
        s.push(*lane).commit(lane[0]).commit()
        return lane

    s = suite.negative("A block that advances a throttled lane by two is nullified", "L9.1 V10.3", max_delivery_lag=1)
    tip = order_spam(s)[2]
    s.propose(s.block(3, None, tip)).expect("nullify")

    s = suite.negative("A lane stays throttled after a restart", "L9.1 R1", max_delivery_lag=1)
    s.push(*(lane := s.chain(s.a, 3, payload=encode([b""])))).commit(lane[0]).commit(time_ms=s.root.time_ms + 200)
    s.restart().propose(s.block(3, None, lane[2])).expect("nullify")

    s = suite.case("A block may advance a throttled lane by one", "L9.1", max_delivery_lag=1)
    tip = order_spam(s)[1]
    s.propose(s.block(3, None, tip)).expect("notarize")

    s = suite.negative("A vote for two batches of a lane waits for the spam window", "L9.2", max_delivery_lag=1)
    s.commit(missing := s.batch(s.a)).commit().push(*(lane := s.chain(s.b, 2)))
    s.propose(s.block(3, None, lane[1])).wait(150).expect()
    s.receive(s.b, messages.Batches(s.a, (missing,))).expect("notarize")


def _add_inclusion(suite: Suite) -> None:
    def omit_twice(s: Scenario, holders: list[int]) -> Batch:
        s.push(batch := s.batch(s.a)).announce(holders, batch).commit().commit()
        return batch

    s = suite.negative("A block that omits an overdue lane gets no vote", "V8.1", inclusion_views=1)
    omit_twice(s, s.others)
    s.propose(s.block(3)).expect()

    s = suite.case("A block that advances the overdue lane gets the vote", "V8.1", inclusion_views=1)
    batch = omit_twice(s, s.others)
    s.propose(s.block(3, None, batch)).expect("notarize")

    s = suite.case("A lane is not overdue if the leader has not announced it", "V8.1", inclusion_views=1)
    omit_twice(s, [s.a, s.b])
    s.propose(s.block(3)).expect("notarize")

    s = suite.case("A lane is not overdue before inclusion_views have passed", "V8.1", inclusion_views=2)
    omit_twice(s, s.others)
    s.propose(s.block(3)).expect("notarize")

    s = suite.case("A lane is never overdue if inclusion_views is 0", "V8.2", inclusion_views=0)
    omit_twice(s, s.others)
    s.propose(s.block(3)).expect("notarize")

    s = suite.case("An overdue lane may be omitted four views above the finalized one", "V8.2", inclusion_views=1)
    omit_twice(s, s.others)
    s.certify(NULLIFY, 3, 4, 5).propose(s.block(6)).expect("notarize")

    s = suite.case("A withheld vote in a view that fails suspends the rule", "V8.3 V8.2", inclusion_views=1)
    omit_twice(s, s.others)
    s.propose(s.block(3)).expect().certify(NULLIFY, 3, 4).propose(s.block(5)).expect("notarize")

    for delay_ms, outcome, vote in ((300, "does not suspend", ""), (301, "suspends", "notarize")):
        name = f"A withheld vote in a view that ends {delay_ms} ms after the proposal {outcome} the rule"
        s = suite.case(name, "V8.3", not vote, inclusion_views=1)
        omit_twice(s, s.others)
        s.propose(block := s.block(3)).wait(delay_ms).certify(FINALIZE, block).certify(NULLIFY, 4)
        s.propose(s.block(5, block)).expect(vote)


def _add_second_votes(suite: Suite) -> None:
    s = suite.case("The validator follows the leader's nullify vote", "V11.1 V11.2")
    s.vote([s.a], NULLIFY, 1).expect("nullify")

    s = suite.negative("The validator does not follow the nullify votes of others", "V11.1")
    s.vote([s.b, s.c], NULLIFY, 1).expect()

    s = suite.negative("A forged nullify vote bans the leader and is not followed", "V11.1 C1.2")
    s.vote([s.a], NULLIFY, 1, signature=bytes(64)).expect(banned=[s.a])

    s = suite.negative("A proposal after the nullify vote gets no vote", "V11.4 V1.3")
    s.wait(1400).expect("nullify").propose(s.block(1)).expect()

    s = suite.negative("A notarization after the nullify vote gets no finalize vote", "V11.4 V12.1 X3.1 I4.1 I9.1")
    s.propose(block := s.block(1)).wait(1500).expect("nullify").certify(NOTARIZE, block).expect(view=2)

    s = suite.case("The finalize vote needs neither a notarize vote nor the header", "V12.1 V12.2")
    s.certify(NOTARIZE, s.block(1)).expect("finalize")

    s = suite.case("The finalize vote is for the notarized block, not for the one voted for", "V12.1")
    s.propose(s.block(1)).certify(NOTARIZE, s.block(1, time_ms=s.root.time_ms + 2)).expect("finalize")

    s = suite.case("A notarization of a later view gets a finalize vote", "V12.1 C3.1 R3.1")
    s.certify(NOTARIZE, s.block(6)).expect("finalize", view=7)

    s = suite.negative("A notarization of a view that the validator has left gets no finalize vote", "V12.1 V12.3")
    s.certify(NULLIFY, 2).certify(NOTARIZE, s.block(1)).expect(view=3)

    s = suite.negative("A notarization of a nullified view gets no finalize vote", "V12.1")
    s.certify(NULLIFY, 1).certify(NOTARIZE, s.block(1)).expect(view=2)

    s = suite.negative("A notarization of the finalized view gets no finalize vote", "V12.1 C4.2")
    s.commit().certify(NOTARIZE, s.head).expect()


def _add_restarts(suite: Suite) -> None:
    s = suite.negative("After a restart, another proposal for the view gets no vote", "V1.3 X1.1 I9.1")
    s.propose(s.block(1)).restart().propose(s.block(1, time_ms=s.root.time_ms + 2)).expect()

    s = suite.negative("After a restart, a logged nullify vote still forbids both other votes", "V11.4 X3.1")
    s.wait(1400).restart().propose(block := s.block(1)).expect().certify(NOTARIZE, block).expect(view=2)

    s = suite.case("A logged notarize vote counts towards the quorum after a restart", "R1")
    s.propose(block := s.block(1)).restart().vote([s.a, s.b], NOTARIZE, block).expect("finalize", view=2)

    s = suite.case("A logged notarization and header let the validator vote after a restart", "R1 V12.3")
    s.propose(parent := s.block(1)).certify(NOTARIZE, parent).restart().expect(view=2)
    s.propose(s.block(2, parent)).expect("notarize")

    s = suite.negative("Nothing is signed below the highest logged view", "R1.1 C3.2")
    s.boot([Record(NULLIFY, 0, 3, ZERO_DIGEST)]).expect(view=3)
    s.propose(block := s.block(1)).expect().certify(NOTARIZE, block).expect(view=3)

    for order, views in (("first", (5, 2, 3)), ("middle", (2, 5, 3)), ("last", (2, 3, 5))):
        s = suite.negative(
            f"The highest of several logged views is the floor, if it is logged {order}", "R1.1", leads=8
        )
        s.boot([Record(NULLIFY, 0, view, ZERO_DIGEST) for view in views]).expect(view=5)
        s.certify(NOTARIZE, s.block(3)).expect(view=5)

    s = suite.negative("A logged finalize vote is resent instead of a nullify vote", "R1.2 V11.5 X3.1")
    s.boot([Record(FINALIZE, 0, 1, s.block(1).digest)]).expect_after(1400, "finalize").expect_after(1500, "finalize")

    s = suite.negative("A logged finalize vote forbids one for another block", "X2.1 V12.1")
    s.boot([Record(FINALIZE, 0, 1, fill(1))]).certify(NOTARIZE, s.block(1)).expect(view=2)

    s = suite.negative("Records of another epoch are ignored", "R1")
    s.boot([Record(NULLIFY, 1, 1, ZERO_DIGEST), Record(NOTARIZE, 1, 9, fill(1))]).expect(view=1)
    s.propose(s.block(1)).expect("notarize")

    s = suite.case("The validator resumes after its newest stored finalization", "R1 C4.2")
    s.commit(time_ms=s.root.time_ms + 200).restart().expect(view=2, finalized_view=1)
    s.propose(s.block(2)).expect("notarize")

    s = suite.negative("A certificate with an own vote that is not logged ends signing", "D3.1")
    s.receive(s.a, s.certificate(NULLIFY, 1, [s.a, s.b, s.me])).expect(observer=True).propose(s.block(2)).expect()

    s = suite.negative("A certificate with an own vote for another digest than the logged one ends signing", "D3.1")
    other = s.certificate(NOTARIZE, s.block(1, time_ms=s.root.time_ms + 2), [s.a, s.b, s.me])
    s.propose(s.block(1)).expect("notarize").receive(s.a, other).expect(observer=True)

    def restart_after(s: Scenario, age_ms: int) -> Scenario:
        return s.boot(offline=[s.b, s.c]).step({"wall_offset": age_ms}).restart()

    s = suite.case("A validator whose newest block is 10 s old votes at once after a restart", "D3.4")
    restart_after(s, 10_000).propose(s.block(1)).expect("notarize")

    s = suite.negative("A validator that restarts with an old block votes only after a quorum of HELLOs", "D3.4")
    restart_after(s, 10_001).propose(s.block(1)).expect().connect(s.b).hello(s.b).expect("notarize")

    s = suite.negative("A leader that restarts with an old block neither proposes nor nullifies", "D3.4", leads=1)
    restart_after(s, 10_001).wait(3_000).expect()

    s = suite.negative("A finalized batch of the own lane that is not logged ends signing", "D3.1")
    s.commit(s.batch(s.me)).expect(observer=True).propose(s.block(2)).expect()

    s = suite.negative("A finalized block of an own view that is not logged ends signing", "D3.1", leads=1)
    s.certify(FINALIZE, block := s.block(1)).receive(s.a, messages.BlockHeaders((block,))).expect(observer=True)
    s.propose(s.block(2, block)).expect()


def _add_boundaries(suite: Suite) -> None:
    s = suite.negative("A proposal that another validator relays bans it", "V2")
    s.propose(s.block(1), sender=s.b, signer=s.a).expect(banned=[s.b])

    s = suite.negative("A notarization of another block of the parent's view does not justify it", "V3.1")
    s.propose(parent := s.block(1)).certify(NOTARIZE, s.block(1, flags=8)).propose(s.block(2, parent)).expect()

    s = suite.negative("The vote waits for a skipped view that the validator never entered", "V3.1")
    s.certify(NULLIFY, 1, 4, 2).propose(s.block(5)).expect().certify(NULLIFY, 3).expect("notarize")

    for count, vote in ((1, "notarize"), (5, "nullify")):
        name = f"An advance by {count} gets a {vote} vote without waiting for the spam window"
        s = suite.case(name, "L9.2 V5.3", count > 1, max_delivery_lag=1)
        s.commit(s.batch(s.a)).commit().push(*(lane := s.chain(s.b, count))).propose(s.block(3, None, lane[-1])).expect(
            vote
        )

    s = suite.negative(
        "A lane is throttled as soon as its spam enters the window",
        "L9.1",
        max_delivery_lag=1,
        leads=5,
        powers=(1,) * 5,
    )
    s.push(*(lane := s.chain(s.a, 3, payload=encode([b""])))).commit().commit(lane[0]).commit()
    s.propose(s.block(4, None, lane[2])).expect("nullify")

    s = suite.case("A weak quorum for the proposed tip allows the vote after one for a higher tip", "V6.1")
    s.announce([s.a, s.b], (lane := s.chain(s.b, 2))[1]).propose(s.block(1, None, lane[0])).announce([s.a], lane[0])
    s.push(s.batch(s.c)).expect().announce([s.b], lane[0]).expect("notarize")

    s = suite.negative(
        "A forged nullify vote of the leader is discarded, so that a valid one is followed", "C1.2 V11.1"
    )
    s.vote([s.a], NULLIFY, 1, signature=bytes(64)).connect(s.a).hello(s.a).vote([s.a], NULLIFY, 1).expect("nullify")

    s = suite.negative(
        "An observer follows no nullify vote and creates no batch, also after a restart",
        "D3.1 D3.2",
        observe="consensus lanes",
    )
    s.commit(time_ms=s.root.time_ms + 200).receive(s.a, s.certificate(NULLIFY, 2, [s.a, s.b, s.me]))
    s.vote([s.c], NULLIFY, 3).expect().submit(0).expect(stored=None)
    s.commit(time_ms=s.root.time_ms + 400).restart().submit(1).expect(observer=True, stored=None)
    s.push(batch := s.batch(s.a)).commit_many(1, batch).expect_count("delivered", 1)
    s.commit_many(1, s.batch(s.me)).expect("get_batches", observer=True)

    s = suite.case("A delivered batch whose finalization was lost is still available for a vote", "V6.1 R1")
    lane = s.chain(s.b, 2)
    s.boot(batches=lane, blocks=[FinalizedBlock(s.block(2, None, lane[0]), None, (lane[0],))])
    s.propose(s.block(1, None, lane[1])).expect("notarize")

    s = suite.negative("A notarization with an own vote that is not logged gets no finalize vote", "D3.1 V12.1")
    s.vote([s.a, s.b], FINALIZE, block := s.block(1)).receive(s.a, s.certificate(NOTARIZE, block, [s.a, s.b, s.me]))
    s.expect(observer=True, finalized_view=0)

    s = suite.case("An own vote in a certificate of the finalized view does not end signing", "D3.1")
    s.commit(time_ms=s.root.time_ms + 200).restart().receive(
        s.a, s.certificate(NOTARIZE, s.head, [s.a, s.b, s.me])
    ).expect(observer=None)

    s = suite.case("The finalization of two own proposals does not end signing", "D3.1", leads=1)
    s.wait(500).certify(NOTARIZE, s.own_block).certify(NULLIFY, 2, 3, 4).wait(500).certify(FINALIZE, s.own_block)
    s.expect(observer=None).expect_count("delivered", 2)


def _add_overdue_boundaries(suite: Suite) -> None:
    s = suite.case("Advancing an overdue lane by one of its two batches gets the vote", "V8.1", inclusion_views=1)
    s.push(*(lane := s.chain(s.a, 2))).announce(s.others, lane[1]).commit().commit().propose(
        s.block(3, None, lane[0])
    ).expect("notarize")

    s = suite.case("A lane whose old tip the parent includes is not overdue for a new one", "V8.1", inclusion_views=1)
    s.push(*(lane := s.chain(s.a, 2))).announce(s.others, lane[0]).commit().commit(lane[0]).announce(s.others, lane[1])
    s.propose(s.block(3)).expect("notarize")

    s = suite.case("A lane is not overdue if the leader has announced only a lower tip", "V8.1", inclusion_views=1)
    s.push(*(lane := s.chain(s.a, 2))).announce([s.a, s.b], lane[1]).announce([s.c], lane[0]).commit().commit()
    s.propose(s.block(3)).expect("notarize")

    s = suite.case(
        "An overdue lane may be omitted while commitments are uncertified",
        "V8.2",
        inclusion_views=1,
        max_uncertified_commitments=1,
    )
    s.push(batch := s.batch(s.a)).announce(s.others, batch).commit().commit(time_ms=s.root.time_ms + 200)
    s.propose(s.block(3)).expect("notarize")

    s = suite.case("The suspension of the rule ends after 64 views per validator", "V8.3", inclusion_views=1)
    s.push(batch := s.batch(s.a)).announce(s.others, batch).commit().commit().propose(s.block(3)).certify(
        NULLIFY, 256
    ).commit()
    s.propose(block := s.block(258)).expect("notarize").certify(FINALIZE, block).propose(s.block(259, block)).expect()
