"""Cases for closing blocks, suffix blocks and messages of other epochs (E3, E4, E6)."""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.types.block import FLAG_CLOSING, FLAG_SUFFIX, BlockHeader

EPOCH_MS = 500
"""Equal to the default clock drift, so that a block at the closing time can get a vote at time 0 (V7)."""


def list_cases() -> list[Case]:
    """Return the cases of `epoch_steps`."""
    suite = Suite()
    for add_cases in (_add_closing_blocks, _add_suffix_blocks, _add_endings, _add_other_epochs):
        add_cases(suite)
    return suite.list_cases()


def _make_closing(s: Scenario, view: int = 1) -> BlockHeader:
    return s.block(view, time_ms=s.root.time_ms + EPOCH_MS, flags=FLAG_CLOSING)


def _notarize_closing(s: Scenario) -> BlockHeader:
    s.propose(closing := _make_closing(s)).certify(NOTARIZE, closing)
    return closing


def _add_closing_blocks(suite: Suite) -> None:
    s = suite.case("A validator that cannot reach its L1 votes and proposes", "B7.1", leads=2, has_l1=True)
    s.propose(block := s.block(1)).expect("notarize").certify(NOTARIZE, block).expect("finalize").wait(500)
    assert s.own_block.parent_view == 1

    for subject, offset_ms, flags, vote in (
        ("A block at the closing time with the closing flag", 0, FLAG_CLOSING, "notarize"),
        ("A block at the closing time without the closing flag", 0, 0, "nullify"),
        ("A block 1 ms before the closing time without the closing flag", -1, 0, "notarize"),
        ("A block 1 ms before the closing time with the closing flag", -1, FLAG_CLOSING, "nullify"),
    ):
        s = suite.case(f"{subject} gets a {vote} vote", "E3.2", vote == "nullify", epoch_ms=EPOCH_MS)
        s.propose(s.block(1, time_ms=s.root.time_ms + EPOCH_MS + offset_ms, flags=flags)).expect(vote)

    for name, idle_ms, flags in (("at", EPOCH_MS, FLAG_CLOSING), ("1 ms before", EPOCH_MS - 1, 0)):
        outcome = "a closing block" if flags else "an ordinary block"
        options = {"leads": 1, "epoch_ms": EPOCH_MS, "idle_ms": idle_ms}
        s = suite.case(f"A leader proposes {outcome} {name} the closing time", "E3.1", False, **options)
        s.expect_after(idle_ms, "proposal notarize")
        assert s.own_block.flags == flags

    s = suite.case("A closing block in a nullified view is replaced by another", "E3.2", epoch_ms=EPOCH_MS)
    s.propose(_make_closing(s)).certify(NULLIFY, 1).propose(_make_closing(s, 2)).expect("notarize")

    s = suite.case(
        "An empty closing block is at a signed height",
        "E2.1",
        observe="commitments",
        epoch_ms=EPOCH_MS,
        commitment_interval_ms=3_600_000,
    )
    s.commit().expect().commit(time_ms=s.root.time_ms + EPOCH_MS, flags=FLAG_CLOSING).expect("commitment_vote")


def _add_suffix_blocks(suite: Suite) -> None:
    for subject, flags, vote in (
        ("the suffix flag", FLAG_SUFFIX, "notarize"),
        ("no flag", 0, "nullify"),
        ("the closing flag", FLAG_CLOSING, "nullify"),
        ("both flags", FLAG_CLOSING | FLAG_SUFFIX, "nullify"),
    ):
        name = f"A child of the closing block with {subject} gets a {vote} vote"
        s = suite.case(name, "E4.2 E4.4", vote == "nullify", epoch_ms=EPOCH_MS)
        s.propose(s.block(2, _notarize_closing(s), flags=flags)).expect(vote)

    s = suite.negative("A suffix flag before the closing block is nullified", "E4.2", epoch_ms=EPOCH_MS)
    s.propose(s.block(1, flags=FLAG_SUFFIX)).expect("nullify")

    s = suite.negative("A suffix block that adds a batch is nullified", "E4.2", epoch_ms=EPOCH_MS)
    s.push(batch := s.batch(s.a)).propose(s.block(2, _notarize_closing(s), batch, flags=FLAG_SUFFIX)).expect("nullify")

    s = suite.case("A suffix block may omit an overdue lane", "V8.2 E4.4", epoch_ms=EPOCH_MS, inclusion_views=1)
    s.push(batch := s.batch(s.a)).announce(s.others, batch).commit()
    s.propose(closing := _make_closing(s, 2)).certify(NOTARIZE, closing)
    s.propose(s.block(3, closing, flags=FLAG_SUFFIX)).expect("notarize")

    s = suite.case("A leader proposes a suffix block at once and without batches", "E4.1", leads=2, epoch_ms=EPOCH_MS)
    s.push(batch := s.batch(s.a)).announce(s.others, batch)
    _notarize_closing(s)
    s.expect("finalize proposal notarize").expect_block(1)
    assert s.own_block.flags == FLAG_SUFFIX

    s = suite.case("A leader extends a suffix block at once and without batches", "E4.1", leads=3, epoch_ms=EPOCH_MS)
    s.push(s.batch(s.a)).propose(suffix := s.block(2, _notarize_closing(s), flags=FLAG_SUFFIX))
    s.certify(NOTARIZE, suffix).expect_block(2)


def _add_endings(suite: Suite) -> None:
    s = suite.case("Voted headers are served after a restart and the end of the epoch", "E4.6", epoch_ms=EPOCH_MS)
    s.propose(first := s.block(1)).certify(NOTARIZE, first)
    closing = s.block(2, first, time_ms=s.root.time_ms + EPOCH_MS, flags=FLAG_CLOSING)
    suffix = s.block(3, closing, flags=FLAG_SUFFIX)
    s.propose(closing).expect("notarize").restart().receive(s.a, messages.GetBlockHeaders(closing.digest, 2))
    s.expect("block_headers").certify(FINALIZE, suffix).receive(s.a, messages.BlockHeaders((suffix,)))
    s.receive(s.b, messages.GetBlockHeaders(closing.digest, 2)).expect("block_headers")

    s = suite.case("The closing block's finalization is broadcast and ends voting", "E4.5", epoch_ms=EPOCH_MS)
    s.certify(FINALIZE, closing := _notarize_closing(s)).expect("certificate")
    s.propose(s.block(2, closing, flags=FLAG_SUFFIX)).expect().wait(5_000).expect().connect(s.a).expect("hello")

    s = suite.negative("A finalized suffix block delivers only the closing block", "E4.3 E4.5", epoch_ms=EPOCH_MS)
    s.propose(suffix := s.block(2, _notarize_closing(s), flags=FLAG_SUFFIX))
    s.certify(FINALIZE, suffix).expect("certificate")
    assert [block["height"] for block in s.result["delivered"]] == [1]
    s.connect(s.a).expect_sent("finalized_height", 1)

    s = suite.case("A notarized closing block does not end voting", "E4.4", epoch_ms=EPOCH_MS)
    _notarize_closing(s)
    s.fail_view().expect("certificate", view=3)

    s = suite.case("A finalization ends voting only once its header is known", "E4.4 E4.5", epoch_ms=EPOCH_MS)
    s.certify(FINALIZE, closing := _make_closing(s)).expect()
    s.receive(s.a, messages.BlockHeaders((closing,))).expect("certificate")


def _add_other_epochs(suite: Suite) -> None:
    s = suite.negative("A batch of another epoch is dropped without a ban", "E6.1 L3.1", observe="lanes")
    s.push(s.batch(s.a, epoch=1)).expect(stored=None)

    s = suite.negative("A request for the certificates of another epoch gets no response", "E6.1")
    s.certify(NULLIFY, 1).receive(s.b, messages.GetCertificates(1, 1, epoch=1)).expect()
    s.receive(s.b, messages.GetCertificates(1, 1)).expect("certificate")

    s = suite.negative("The certificates in a HELLO of another epoch are dropped without a ban", "E6.1")
    s.hello(s.a, epoch=1, certificates=(s.certificate(NULLIFY, 1, epoch=1),)).expect(view=1)
