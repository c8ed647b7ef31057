"""Cases that fill a validator's tables to their bounds ("Bounds", L3, I11)."""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.types.batch import Batch

MIB = 1 << 20


def list_cases() -> list[Case]:
    """Return the cases of `bound_steps`."""
    suite = Suite("bounds")
    for add_cases in (_add_tables, _add_buffers, _add_shares, _add_haves):
        add_cases(suite)
    return suite.list_cases()


def _add_tables(suite: Suite) -> None:
    s = suite.negative(
        "Notarizations of 66 unknown blocks stay within the bounds, also once a later one is final", "I11.1"
    )
    s.certify(NULLIFY, 66).certify(NOTARIZE, *map(s.block, range(1, 67)))
    s.certify(FINALIZE, s.block(67)).expect(finalized_view=67)

    s = suite.negative("The spam window stays within its bound over 66 blocks", "I11.1", max_delivery_lag=1)
    s.commit_many(64).commit_many(2)

    name = "Stored batches behind a gap stay within the bounds, and neither displace a complete one nor hide its fork"
    s = suite.negative(name, "I11.1 L4 L8.1", leads=2, observe="bounds consensus")
    first = s.batch(owner := s.a)
    s.boot_without_lane(batches=[first, *(s.batch(owner, position=position) for position in range(3, 260))])
    s.push(s.batch(owner, item_count=1)).certify(NULLIFY, 1).wait(500).expect_block(0)
    s.commit_many(1, first).expect_count("delivered", 1)

    s = suite.negative("Late votes for 128 views stay within the bounds", "I11.1")
    s.certify(NULLIFY, 200)
    for low in (1, 65):
        s.hello(s.a, votes=tuple(s.make_vote(s.a, NULLIFY, view) for view in range(low, low + 64)))

    s = suite.negative("A proposal with 65 invented tips stays within the bounds", "I11.1", powers=(1,) * 66)
    s.propose(s.block(1, None, *(s.batch(lane) for lane in range(66) if lane != s.me)))

    def invent_tips(s: Scenario, view: int) -> None:
        lanes = s.others[5:]
        s.propose(s.block(view, None, *(s.batch(lane, item_count=view) for lane in lanes))).wait(150)
        s.expect_count("sent", len(lanes)).certify(NULLIFY, view)

    name = "Fetches for 65 invented tips give way to those of later views and of delivery"
    s = suite.negative(name, "I11.1 L6", powers=(1,) * 19, leads=19, observe="bounds lanes")
    for view in range(1, 6):
        invent_tips(s, view)
    s.announce(s.others[-2:], batch := s.batch(s.a)).commit_many(1, batch).wait(300).expect("get_batches")


def _add_buffers(suite: Suite) -> None:
    s = suite.negative(
        "The reorder buffer takes 32 batches, and is free again once they are stored",
        "L3.1 I11.1",
        observe="bounds lanes",
    )
    lane = s.chain(s.a, 35)
    s.push(*lane[1:34], lane[0]).expect_count("stored", 33).push(lane[34], lane[33]).expect_count("stored", 2)

    s = suite.case(
        "A finalized position frees its place in the reorder buffer and completes its successors",
        "L3.1",
        observe="lanes",
    )
    lane = s.chain(s.a, 36)
    s.push(lane[1], *lane[4:35]).commit_many(1, lane[1]).push(lane[35]).respond(lane[1], lane[0])
    s.commit_many(1, lane[3]).expect_count("stored", 32)


def _make_lane(s: Scenario, *sizes: int) -> list[Batch]:
    """Return batches that count as these sizes towards their lane's share. Their payloads hold no items."""
    batches: list[Batch] = []
    for size in sizes:
        batches.append(s.batch(s.a, batches[-1] if batches else None, bytes(size - 1_024)))
    return batches


def _add_shares(suite: Suite) -> None:
    def start(name: str) -> Scenario:
        """Start a case in which each lane's share is 2 MiB."""
        return suite.negative(name, "L3.1 I11.1", powers=(1,) * 32, max_batch_bytes=MIB, observe="bounds lanes")

    s = start("A lane fills its share exactly, and only a delivered batch makes room again")
    lane = _make_lane(s, MIB, MIB, MIB, 1_025)
    s.push(lane[0], lane[0], lane[1]).expect_count("stored", 1).push(lane[2]).expect(stored=None)
    s.commit(lane[0]).push(lane[2]).expect_count("stored", 1).push(lane[3]).expect(stored=None)

    s = start("A buffered batch counts towards the share once, and a repeated or conflicting one does not")
    lane = _make_lane(s, 2_000, 2_000, MIB - 4_000, MIB, 1_025)
    s.push(lane[1], lane[1], lane[0], lane[0], s.batch(s.a), *lane[2:4]).expect_count("stored", 1).push(lane[4]).expect(
        stored=None
    )

    s = suite.negative(
        "A batch of max_batch_bytes is stored, and a larger one bans its sender", "L3.1", observe="lanes"
    )
    s.push(s.batch(s.a, None, bytes(500_000))).expect_count("stored", 1)
    s.push(s.batch(s.b, None, bytes(500_001))).expect(banned=[s.b], stored=None)

    s = suite.negative(
        "A response ends before the batch that would make it too large",
        "messages#batches",
        max_batch_bytes=MIB,
        observe="lanes",
    )
    s.push(*(lane := _make_lane(s, *[MIB + 1_024] * 4))).receive(s.b, messages.GetBatches(s.a, lane[3].digest, 1, 4))
    assert len(s.result["sent"][0]["batches"]) == 3


def _add_haves(suite: Suite) -> None:
    for count, outcome, vote in ((3, "still counts", "notarize"), (4, "is forgotten", "")):
        s = suite.case(
            f"A HAVE {outcome} after {count} later ones of its sender",
            "I11.1 V6.1",
            not vote,
            observe="bounds consensus",
        )
        s.announce([s.c], s.batch(s.b, position=9)).announce([s.a, s.b], batch := s.batch(s.b, position=2))
        for number in range(count):
            s.announce([s.b], s.batch(s.b, item_count=number))
        s.propose(s.block(1, None, batch)).expect(vote)

    s = suite.case(
        "A lane is no longer overdue once a HAVE that supported its next batch is forgotten",
        "V8.1",
        inclusion_views=1,
        observe="consensus",
    )
    lane = s.chain(s.a, 5)
    s.push(*lane[:2]).announce([s.b, s.c], lane[1]).commit().propose(parent := s.block(2, None, lane[0]))
    s.certify(NOTARIZE, parent).propose(s.block(3, parent)).expect()
    s.announce([s.b], lane[0]).announce([s.b], lane[2]).announce([s.b], lane[3]).expect().announce(
        [s.b], lane[4]
    ).expect("notarize")
