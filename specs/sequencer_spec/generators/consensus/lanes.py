"""Cases for lanes (L1-L8), delivery (O1-O3) and the signing of commitments (E2)."""

from dataclasses import replace
from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.host import HAVE_RECORD, Record
from sequencer_spec.consensus.voting import NULLIFY
from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.outcomes import add_outcomes
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.generators.obligations import containing
from sequencer_spec.generators.samples import fill
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.batch import Batch


def list_cases() -> list[Case]:
    """Return the cases of `lane_steps`."""
    suite = Suite("lanes")
    for add_cases in (
        _add_own_lane,
        _add_pushes,
        _add_haves,
        _add_fetches,
        _add_delivery,
        _add_connections,
        _add_deferral,
        add_outcomes,
    ):
        add_cases(suite)
    return suite.list_cases()


def _add_own_lane(suite: Suite) -> None:
    s = suite.case(
        "The first items form a batch at once, which is durable before it is pushed", "L1.2 L1.3 L1.4 L2.1 X7.2"
    )
    s.submit(*range(12)).expect("batch")

    s = suite.case("The next batch waits for batch_interval_ms and names its parent", "L1.2 L1.3")
    s.submit(0).wait(30).submit(1).submit(2).expect_after(70, "batch")

    s = suite.case(
        "The interval doubles when two blocks are needed for the lane", "L1", max_lane_advance=1, have_interval_ms=9_600
    )
    s.submit(0).submit(1).wait(100).submit(2).expect_after(200, "batch")

    s = suite.negative("A resent item gets no second copy", "O5.2")
    s.submit(0).wait(100).submit(0).expect().wait(300).expect()

    s = suite.negative("No batch is created beyond the lane window", "L1.1", lane_window=2)
    s.submit(0).wait(100).submit(1).wait(200).submit(2).wait(300).expect(stored=None)

    s = suite.negative("No batch is created until a quorum has sent HELLOs", "D3.3")
    s.boot(offline=[s.b, s.c]).submit(0).wait(500).expect(stored=None)

    s = suite.negative("A HELLO that reports a forgotten batch does not count towards that quorum", "D3.3")
    s.boot(offline=[s.b, s.c]).connect(s.b).hello(s.b, have=s.make_have(s.batch(s.me))).submit(0).wait(500).expect(
        stored=None
    )

    s = suite.case("After a restart the lane continues after its logged position", "R1.3 L1.5 X5.1 L2b.1")
    s.submit(0).wait(100).restart().expect("batch").wait(200).submit(1).expect("batch")

    def boot_with_batches(s: Scenario, count: int) -> list[Batch]:
        lane = s.chain(s.me, count)
        s.boot(
            [Record(SignatureKind.BATCH_HEADER, 0, batch.header.position, batch.digest) for batch in lane],
            lane,
            s.others,
        )
        return lane

    s = suite.case("A peer that connects gets the batches that it lacks, in order", "L2b.1 L2.1")
    lane = boot_with_batches(s, 3)
    s.connect(s.a).hello(s.a, have=s.make_have(lane[0])).expect("batch").announce([s.a], lane[0]).expect()

    s = suite.negative("Pushes stop at the receiver's window until it reports progress", "L2.2", lane_window=2)
    lane = boot_with_batches(s, 2)
    s.connect(s.b).hello(s.b).connect(s.c).hello(s.c).commit(lane[1]).wait(300).submit(0).expect()
    s.announce([s.b], finalized={s.me: 1}).expect("batch")

    s = suite.case("The batches after a lost one are pushed once it is finalized", "L2b.1")
    lane = s.chain(s.me, 2)
    s.boot(batches=lane[1:]).commit(lane[0]).expect("batch")

    s = suite.case("The batches after a lost one are pushed to a peer that has it", "L2b.1")
    lane = s.chain(s.me, 2)
    s.boot(batches=lane[1:], offline=[s.c]).connect(s.c).hello(s.c, have=s.make_have(lane[0])).expect("batch")


def _add_pushes(suite: Suite) -> None:
    s = suite.negative("A batch that another peer pushes bans that peer", "L3.1 G5.3")
    s.receive(s.b, s.batch(s.a)).expect(banned=[s.b], stored=None)

    s = suite.negative("A batch with a forged signature bans its sender", "L3.1 G5.3")
    s.push(replace(s.batch(s.a), signature=bytes(64))).expect(banned=[s.a], stored=None)

    for subject, changes in (
        ("payload hash", {"payload_hash": fill(1)}),
        ("size", {"payload_bytes": 2}),
    ):
        s = suite.negative(f"A batch with the wrong {subject} bans its sender", "L3.1")
        s.push(s.batch(s.a, **changes)).expect(banned=[s.a], stored=None)

    s = suite.negative("A batch beyond the window and its slack is dropped", "L3.1", lane_window=1, lane_window_slack=1)
    s.push(*s.chain(s.a, 3)).expect(stored=None).wait(12).expect("have")

    s = suite.negative("A second batch at one position is neither stored nor announced", "L3.1 L4.3")
    s.push(s.batch(s.a)).wait(12).push(s.batch(s.a, item_count=1)).expect(stored=None).wait(400).expect()

    s = suite.negative("A batch behind a gap is stored and announced only after its parent", "L3.1 L4.2")
    s.push((lane := s.chain(s.a, 2))[1]).wait(300).expect(stored=None).push(lane[0]).expect_after(12, "have")

    name = "A batch is not buffered if that leaves no room for a parent of maximum size"
    limit = (1 << 20) - 1_024
    s = suite.negative(name, "L3.2", powers=(1,) * 64, max_batch_bytes=limit)
    parent = s.batch(s.a)
    s.push(s.batch(s.a, parent, encode([bytes(2_000)])), parent)
    assert len(s.result["stored"]) == 1

    s = suite.negative("A batch that names another parent than the held one is not stored", "L3.1 L4.2")
    s.push(s.batch(s.a), s.chain(s.a, 2, item_count=1)[1]).expect(stored=None).wait(12)

    s = suite.negative("A batch at a finalized position is dropped", "L3.1")
    s.push(batch := s.batch(s.a)).commit(batch).push(s.batch(s.a, item_count=1)).expect(stored=None)


def _add_haves(suite: Suite) -> None:
    s = suite.case("A HAVE waits a sixteenth of have_interval_ms, and the next one the whole interval", "L4.1 L4.6")
    s.push(*(lane := s.chain(s.a, 3))[:2], s.batch(s.b)).expect_after(12, "have").push(lane[2]).expect_after(
        200, "have"
    )

    s = suite.case("A pending HAVE is sent with a notarize vote", "L4.1", observe="consensus lanes")
    s.push(batch := s.batch(s.b)).propose(s.block(1, None, batch)).expect("notarize have")

    s = suite.case("Finalizing a quarter of the lane window causes a HAVE", "L4.6 L4.7", lane_window=8)
    s.push(*(lane := s.chain(s.a, 2))).commit(lane[0]).wait(300).expect().commit(lane[1]).expect_after(12, "have")

    s = suite.negative("A HAVE with the wrong number of lanes bans its sender", "L4")
    s.receive(s.a, messages.Have((), (0, 0, 0), ())).expect(banned=[s.a])

    for is_logged, choice in ((True, "the logged one"), (False, "the first one written")):
        name = f"Of two stored batches at one position, only {choice} is announced"
        s = suite.negative(name, "L4.3 L4.4" if is_logged else "L4.3 L4.5", observe="consensus")
        forks = [s.batch(s.a), s.batch(s.a, item_count=1)]
        s.boot([Record(HAVE_RECORD, 0, s.a << 48 | 1, forks[1].digest)] * is_logged, forks).connect(s.b).expect("hello")

    name = "A batch written second is not announced even if only it links to the chain"
    s = suite.negative(name, "L4.2 L4.5", observe="consensus")
    lane = s.chain(s.a, 2)
    fork = s.chain(s.a, 2, item_count=1)
    s.boot(batches=[lane[0], fork[1], lane[1]]).connect(s.b).expect("hello")
    s.forbid("L4.2 L4.5", sent=containing({"type": "hello", "have": containing([s.a, 2, "*"])}))


def _add_fetches(suite: Suite) -> None:
    s = suite.case("A missing batch is fetched after half a view timeout", "L6.1 L8", observe="consensus lanes")
    s.propose(s.block(1, None, (lane := s.chain(s.b, 2))[1])).expect_after(150, "get_batches")
    s.receive(s.a, messages.Batches(s.b, (lane[1], lane[0]))).expect("notarize have")

    def request(s: Scenario) -> list[Batch]:
        lane = s.chain(s.b, 2)
        s.boot(offline=[s.b]).propose(s.block(1, None, lane[1])).expect("get_batches")
        return lane

    s = suite.case("A fetch starts at once if the owner is offline, and follows parent links", "L6.1")
    lane = request(s)
    s.receive(s.a, messages.Batches(s.b, (lane[1],))).expect("get_batches").receive(
        s.a, messages.Batches(s.b, (lane[0],))
    )

    # An implementation may keep the valid first batch (G5), so this case does not observe the lanes.
    s = suite.negative("A response that is not a chain bans its sender", "L6.3", observe="consensus")
    s.boot(offline=[s.b]).propose(s.block(1, None, tip := s.chain(s.b, 2)[1]))
    s.receive(s.a, messages.Batches(s.b, (tip, s.batch(s.b, item_count=1)))).expect(banned=[s.a])

    s = suite.negative("A fetched batch with a forged signature bans its sender", "L6.4")
    lane = request(s)
    s.receive(s.a, messages.Batches(s.b, (replace(lane[1], signature=bytes(64)),))).expect(banned=[s.a], stored=None)

    s = suite.negative("Batches that were not requested are discarded", "L6.5")
    s.receive(s.a, messages.Batches(s.b, (s.batch(s.b),))).expect(stored=None)

    s = suite.negative("HAVEs alone cause no fetch", "L6.1 L6.2")
    s.announce(s.others, s.batch(s.b)).wait(1000).expect()

    s = suite.negative("A lane that has forked is not fetched for a vote", "L6.6")
    fork = s.chain(owner := s.b, 2, item_count=1)
    s.push(s.batch(owner), fork[0]).wait(12).propose(s.block(1, None, fork[1])).wait(1000).expect()

    s = suite.case("A request is served from the tip down to its lowest position", "I14.1")
    s.push(*(lane := s.chain(s.a, 4))).receive(s.b, messages.GetBatches(s.a, lane[2].digest, 2, 3)).expect("batches")


def _add_delivery(suite: Suite) -> None:
    s = suite.case("Blocks deliver their new batches in rounds", "O2.1 O3.1 I5.2", observe="consensus")
    first = s.chain(s.a, 4)
    second = s.chain(s.b, 2)
    third = s.chain(s.c, 3)
    s.push(*first, *second, *third).commit(first[2], second[0], third[1]).commit(first[3], second[1], third[2])

    s = suite.negative("A block that lacks a batch holds up its successors", "O1 O2.1", observe="consensus")
    first = s.chain(s.a, 2)
    second = s.chain(s.b, 3)
    s.push(*second).commit(first[0], second[1]).expect(delivered=None).commit(second[2]).expect(delivered=None)
    s.wait(150).receive(s.b, messages.Batches(s.a, (first[0],)))
    assert len(s.result["delivered"]) == 2

    s = suite.case("A finalized fork is fetched and delivered instead of the held batch", "O2.1 L6.1 L4.3")
    s.push(s.batch(s.a)).wait(12).commit(fork := s.batch(s.a, item_count=1)).expect(delivered=None)
    s.receive(s.b, messages.Batches(s.a, (fork,)))

    s = suite.case("The lowest new batch need not link to the parent block's tip", "O2.1 L3.1", observe="consensus")
    s.push(batch := s.batch(s.a)).commit(batch).push(fork := s.chain(s.a, 2, item_count=1)[1]).commit(fork)

    s = suite.case(
        "Blocks with a batch or the first of an interval get a commitment vote", "E2.1 E2.3", observe="commitments"
    )
    s.push(batch := s.batch(s.a)).commit(batch).expect("commitment_vote")
    s.commit(time_ms=s.root.time_ms + 199).expect().commit().expect("commitment_vote")


def _add_connections(suite: Suite) -> None:
    s = suite.case("A batch is pushed again on a new connection, but not for a repeated HELLO", "L2b.1")
    s.submit(0).hello(s.a).expect().connect(s.a).hello(s.a).expect_sent("to", s.a)

    s = suite.negative("A HAVE before the HELLO causes no push", "L2b")
    s.boot(offline=[s.c]).submit(0).connect(s.c).announce([s.c]).expect()

    s = suite.case("Tips of other lanes in a HELLO neither delay the lane nor replace its batches", "D3.3 L2b.1")
    have = s.make_have(s.batch(s.a))
    s.boot(offline=[s.b, s.c]).connect(s.b).hello(s.b, have=have).submit(0).expect_sent("to", s.a, s.b)
    s.connect(s.c).hello(s.c, have=have).expect_sent("to", s.c)

    s = suite.case("A peer that announces a batch before it exists still gets it", "L2.1")
    s.connect(s.c).hello(s.c, have=s.make_have(s.batch(s.me))).submit(0).expect_sent("to", *s.others)

    s = suite.case("An own batch whose record was lost is logged before it is pushed", "L1.4")
    s.boot(batches=[s.batch(s.me)]).expect_sent("durable", *[["record", "batch"]] * 3)

    s = suite.negative("A HAVE or HELLO with a lane that does not exist bans its sender", "L6 F5.2")
    s.announce([s.a], s.batch(4)).expect(banned=[s.a]).announce([s.b], late=[4]).expect(banned=[s.b])
    s.hello(s.c, have=messages.Have((), (), ())).expect(banned=[s.c])

    s = suite.negative("A forged batch at a finalized position is not verified", "L3.1")
    s.push(batch := s.batch(s.a)).commit(batch).push(replace(s.batch(s.a, item_count=1), signature=bytes(64))).expect()

    s = suite.case("After a restart, votes in the log do not keep any lane from being announced", "L4.1 R1")
    s.propose(s.block(1)).restart().push(*(s.batch(lane) for lane in s.others)).submit(0).expect_after(12, "have")

    s = suite.case("A late lane is reported even if nothing else is announced", "L8")
    s.propose(s.block(1, None, batch := s.batch(s.b))).wait(150).announce([s.a, s.b], batch).expect_sent("late", [s.b])

    s = suite.negative("The wait for a certificate does not make a lane late", "L8")
    s.certify(NULLIFY, 2).propose(s.block(3, None, batch := s.batch(s.b))).wait(200).certify(NULLIFY, 1).push(
        batch
    ).expect_sent("late", [])


def _add_deferral(suite: Suite) -> None:
    def start(name: str, blocks: int = 4, **parameters: Any) -> Scenario:
        """Start a case after blocks with batches, each of which is announced before it is final."""
        s = suite.case(name, "L4.1", powers=(1,) * 7, leads=7, **parameters)
        for batch in s.chain(s.a, blocks):
            s.push(batch).commit(batch)
        return s.wait(s.genesis.parameters.have_interval_ms)

    s = start("No lane is deferred after three blocks with batches and an empty one", 3)
    s.commit().push(s.batch(s.b)).expect_after(12, "have")

    s = start("No lane is deferred four views above the finalized one")
    s.certify(NULLIFY, 7).push(s.batch(s.b)).expect_after(12, "have")

    s = start("A penalized lane is not deferred")
    s.announce(s.others[:3], late=[s.b]).push(s.batch(s.b)).expect_after(12, "have")

    s = start("A penalty ends the deferral of a lane")
    s.push(s.batch(s.b)).announce(s.others[:3], late=[s.b]).expect_after(12, "have")

    s = start("A lane is deferred for at most two base timeouts", have_interval_ms=1_600, idle_ms=9_000)
    s.push(s.batch(s.b)).wait(700).expect("have")
