"""Cases for the leader (P1-P6), including the rules that limit its cut (L8, L9, O1, E2)."""

from sequencer_spec.consensus.host import Record
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import Case, Json
from sequencer_spec.generators.consensus.scenario import Suite
from sequencer_spec.generators.obligations import containing, other_than
from sequencer_spec.hashing import ZERO_DIGEST

PROPOSES = "proposal notarize"


def list_cases() -> list[Case]:
    """Return the cases of `proposal_steps`."""
    suite = Suite()
    for add_cases in (_add_parents, _add_cuts, _add_times, _add_support):
        add_cases(suite)
    return suite.list_cases()


def _add_parents(suite: Suite) -> None:
    s = suite.case("The leader extends the notarized block of the previous view", "P1.2 P3.1 P5.1", leads=2)
    s.propose(block := s.block(1)).certify(NOTARIZE, block).expect_after(500, PROPOSES).expect_block(1)

    s = suite.case("The leader extends the finalized block across nullified views", "P1.2 P3.1 P5.1")
    s.commit().certify(NULLIFY, 2, 3).wait(500).expect_block(1)

    s = suite.case("A view that is both notarized and nullified supplies the parent", "P1.2", leads=3)
    s.propose(block := s.block(1)).certify(NULLIFY, 1, 2).certify(NOTARIZE, block).wait(500).expect_block(1)

    s = suite.case("A long justification loses its oldest nullifications", "P3.1", max_justification_certificates=2)
    s.commit().certify(NULLIFY, 2, 3).wait(500).expect_block(1)

    s = suite.case("A leader that lacks a certificate requests it and then proposes", "P1.2", leads=3)
    s.certify(NULLIFY, 2).expect("get_certificates").wait(100).certify(NULLIFY, 1).expect_after(400, PROPOSES)

    s = suite.negative("A leader that cannot justify a parent nullifies and never proposes", "P6.1 P1.1", leads=3)
    s.certify(NULLIFY, 2).expect_after(300, "nullify").certify(NULLIFY, 1).wait(500).expect()

    s = suite.negative("A leader without the parent's header nullifies after one view timeout", "P6.1 V11.1", leads=2)
    s.certify(NOTARIZE, s.block(1)).expect_after(300, "nullify")

    s = suite.negative("A leader does not propose again after a restart", "P1.1 P5.2 X4.1", leads=1)
    s.wait(500).restart().push(s.batch(s.a)).expect().wait(1000).expect()

    s = suite.negative("A leader does not propose again when more batches arrive", "P5.2 X4.1", leads=1)
    s.push(s.batch(s.a)).expect(PROPOSES).push(s.batch(s.b)).expect().wait(1000).expect()

    s = suite.negative("A leader with a logged nullify vote does not propose", "P1.1", leads=1)
    s.boot([Record(NULLIFY, 0, 1, ZERO_DIGEST)]).wait(1000).expect()

    s = suite.negative("A validator does not propose in another leader's view", "E7.1")
    s.push(s.batch(s.a)).wait(1000).expect()

    for view in (2, 3):
        s = suite.case(
            f"The weighted schedule decides who proposes in view {view}", "E7.1", leads=view, powers=(3, 1, 2, 2, 1)
        )
        s.certify(NULLIFY, *range(1, view)).expect_after(500, PROPOSES)


def _add_cuts(suite: Suite) -> None:
    s = suite.case("The cut has the highest held tip of each lane, up to max_lane_advance", "P2 X7.1", leads=2)
    s.push(*(long := s.chain(s.a, 5)), other := s.batch(s.c)).certify(NULLIFY, 1).expect_block(0, long[3], other)
    s.forbid("X7.1", sent=_proposal_with(containing(len(long))))

    s = suite.negative("A batch behind a gap is not proposed", "P2", leads=2)
    s.push((lane := s.chain(s.a, 3))[0], lane[2]).announce(s.others, lane[2]).certify(NULLIFY, 1).expect_block(
        0, lane[0]
    )

    s = suite.case("An optimistic tip is proposed three views above the finalized one", "P2", leads=3)
    s.push(batch := s.batch(s.a)).certify(NULLIFY, 1, 2).expect_block(0, batch)

    s = suite.negative(
        "Four views above the finalized one, only one supported batch per lane is proposed", "P2 L9.3 L5.1"
    )
    s.push(*(lane := s.chain(s.a, 2)), s.batch(s.b)).announce([s.a, s.b], lane[1])
    s.certify(NULLIFY, 1, 2, 3).expect_block(0, lane[0])

    s = suite.case("The leader's own batch needs no HAVEs", "P2")
    s.submit(0).certify(NULLIFY, 1, 2, 3).expect_block(0, *s.own_batches)

    s = suite.negative("A forked lane is not advanced", "L8.1", leads=2)
    owner = s.boot_without_lane().a
    peers = [peer for peer in s.others if peer != owner]
    s.push(batch := s.batch(owner), s.batch(owner, item_count=1), other := s.batch(peers[0])).announce(peers, batch)
    s.certify(NULLIFY, 1).expect_block(0, other)

    s = suite.negative("A lane that a weak quorum reports as late gets no optimistic tip", "L8 P2", leads=2)
    s.announce([s.b], late=sorted([s.a, s.c])).announce([s.c], late=[s.a]).push(s.batch(s.a), other := s.batch(s.c))
    s.certify(NULLIFY, 1).expect_block(0, other)

    s = suite.negative("A throttled lane is advanced by one batch", "L9.1", leads=3, max_delivery_lag=1)
    s.push(*(spam := s.chain(s.a, 3, payload=encode([b""]))), *(clean := s.chain(s.b, 2)))
    s.commit(spam[0]).commit().expect_block(2, spam[1], clean[1])

    s = suite.negative("A leader whose delivery lags proposes its parent's cut", "O1.1", leads=3, max_delivery_lag=1)
    s.commit(s.batch(s.a)).commit().push(s.batch(s.b)).expect_after(500, PROPOSES).expect_block(2)
    s.forbid("O1.1", sent=_proposal_with(other_than([tip.position for tip in s.head.cut])))

    s = suite.case(
        "A leader whose delivery lags by exactly the limit proposes batches", "O1.1", leads=2, max_delivery_lag=1
    )
    s.commit(s.batch(s.a)).push(s.batch(s.b)).step({"time": 499}).expect(PROPOSES)

    name = "A leader with too many uncertified signed heights proposes its parent's cut"
    s = suite.negative(name, "E2.5", leads=2, max_uncertified_commitments=1)
    s.commit(time_ms=s.root.time_ms + 200).push(s.batch(s.b)).expect_after(500, PROPOSES).expect_block(1)


def _add_times(suite: Suite) -> None:
    s = suite.case("An idle leader proposes an empty block with the wall clock's time", "P4 P5.1 P5.3", leads=1)
    s.step({"wall_offset": 7_000}).expect_after(500, PROPOSES)

    s = suite.case("A leader whose clock is behind adds 1 ms to the parent's time", "P5.3 G5.4", leads=1)
    s.step({"wall_offset": -7_000}).expect_after(500, PROPOSES)

    s = suite.case("A batch is proposed at once after an empty parent", "P4", leads=2)
    s.commit().push(s.batch(s.a)).expect(PROPOSES)

    for count, pace_ms in ((1, 50), (2, 100), (4, 150)):
        s = suite.case(f"The pace is {pace_ms} ms after a parent that advanced a lane by {count}", "P4", leads=2)
        s.push(*(lane := s.chain(s.a, count + 1))).wait(20).propose(block := s.block(1, None, lane[-2]))
        s.wait(10).certify(NOTARIZE, block).expect_after(pace_ms - 10, PROPOSES).expect_block(1, lane[-1])

    s = suite.case("An interactive network proposes its first block at once", "P4", leads=2, is_development=True)
    s.certify(NULLIFY, 1).expect(PROPOSES).expect_block(0)

    s = suite.case(
        "An interactive network ends the pace when a lone batch is final", "P4", leads=2, is_development=True
    )
    s.push(*(lane := s.chain(s.a, 2))).propose(block := s.block(1, None, lane[0])).certify(NOTARIZE, block)
    s.wait(10).certify(FINALIZE, block).expect(PROPOSES).expect_block(1, lane[1])

    for name, count, is_development in (
        ("An interactive network keeps the pace after two final batches", 2, True),
        ("A public network keeps the pace after a lone final batch", 1, False),
    ):
        s = suite.negative(name, "P4", leads=2, is_development=is_development)
        s.push(*(lane := s.chain(s.a, count + 1))).commit(lane[-2]).expect_after(50 * count, PROPOSES)

    s = suite.case("A leader that lacks a weakly held batch proposes after one view timeout", "P4", leads=1)
    s.announce([s.a, s.b], s.batch(s.a)).expect_after(300, PROPOSES).expect_block(0)

    s = suite.negative("One HAVE does not shorten the idle wait", "P4", leads=1)
    s.announce([s.a], s.batch(s.a)).propose(s.block(2)).expect_after(500, PROPOSES)

    s = suite.case("A weakly held batch does not delay the proposal beyond idle_ms", "P4", leads=1, idle_ms=100)
    s.announce([s.a, s.b], s.batch(s.a)).expect_after(100, PROPOSES)

    s = suite.negative("A short idle_ms does not shorten the pace", "P4", leads=2, idle_ms=20)
    s.push(*(lane := s.chain(s.a, 2))).commit(lane[0]).expect_after(50, PROPOSES)

    name = "A weakly held batch does not shorten the idle wait while commitments are uncertified"
    s = suite.negative(name, "P4", leads=2, max_uncertified_commitments=1)
    s.commit(time_ms=s.root.time_ms + 200).announce([s.a, s.b], s.batch(s.a)).expect_after(500, PROPOSES)

    s = suite.case("An interactive leader proposes a batch at once after a restart", "P4", leads=2, is_development=True)
    s.commit(time_ms=s.root.time_ms + 200).restart().push(s.batch(s.a)).expect(PROPOSES)


def _add_support(suite: Suite) -> None:
    s = suite.case("HAVEs for different positions support the lower one", "L5.1 P2")
    s.push(*(lane := s.chain(s.a, 3))).announce([s.a], lane[1]).announce([s.b], lane[0]).certify(
        NULLIFY, 1, 2, 3
    ).expect_block(0, lane[0])

    s = suite.negative("Two HAVEs of one peer and a HAVE for a fork do not support a tip", "L5.1 P2")
    lane = s.chain(s.a, 2)
    s.announce([s.a], lane[0]).announce([s.a], lane[1]).announce([s.b], s.batch(s.a, item_count=1)).push(*lane)
    s.certify(NULLIFY, 1, 2, 3).wait(300).expect_block(0)

    s = suite.case("HAVEs that arrive before their batch support it", "L5 P2")
    s.certify(NULLIFY, 1, 2, 3).announce([s.a, s.b], batch := s.batch(s.a)).push(batch).expect_block(0, batch)

    s = suite.negative("A lane whose supported tip is below the parent's does not move back", "P2 X7.1")
    s.push(*(lane := s.chain(s.a, 3))).announce(s.others, lane[0]).propose(parent := s.block(1, None, lane[1]))
    s.certify(NOTARIZE, parent).certify(NULLIFY, 2, 3).wait(500).expect_block(1)
    s.forbid("X7.1", sent=_proposal_with(containing(1)))

    s = suite.negative("A lane that delayed the validator's own vote gets no optimistic tip", "L8 P2", leads=2)
    s.propose(s.block(1, None, batch := s.batch(s.b))).wait(150).push(batch).certify(NULLIFY, 1).expect_after(
        500, PROPOSES
    ).expect_block(0)

    s = suite.case("A late lane gets optimistic tips again after 64 finalized blocks", "L8 P2")
    s.announce([s.b, s.c], late=[s.a]).commit_many(64).certify(NULLIFY, 86, 87).push(
        batch := s.batch(s.a)
    ).expect_block(85, batch)


def _proposal_with(positions: Json) -> Json:
    """Return the pattern of messages that include a proposal whose cut matches `positions`."""
    return containing({"type": "proposal", "header": {"positions": positions}})
