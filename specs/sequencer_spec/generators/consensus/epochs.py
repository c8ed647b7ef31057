"""Cases for closing blocks, suffix blocks and messages of other epochs (E3, E4, E6)."""

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import IDLE_MS, Scenario, Suite
from sequencer_spec.types.block import FLAG_CLOSING, FLAG_SUFFIX, BlockHeader

EPOCH_MS = 500
"""Equal to the default clock drift, so that a block at the closing time can get a vote at time 0 (V7)."""


def list_cases() -> list[Case]:
    """Return the cases of `epoch_steps`."""
    suite = Suite()
    for add_cases in (_add_closing_blocks, _add_suffix_blocks, _add_endings, _add_other_epochs):
        add_cases(suite)
    return suite.list_cases()


def _make_closing(scenario: Scenario, *, view: int = 1, parent: BlockHeader | None = None) -> BlockHeader:
    """Return a valid closing block."""
    return scenario.make_block(view=view, parent=parent, time_ms=scenario.root.time_ms + EPOCH_MS, flags=FLAG_CLOSING)


def _notarize_closing(scenario: Scenario, *, view: int = 1) -> BlockHeader:
    """Deliver the proposal and the notarization of a closing block, and return the block."""
    closing = _make_closing(scenario, view=view)
    scenario.propose(closing)
    scenario.certify(NOTARIZE, closing)
    return closing


def _add_closing_blocks(suite: Suite) -> None:
    """Add cases for which block closes the epoch."""

    def add_vote(subject: str, *, offset_ms: int, flags: int, vote: str) -> None:
        name = f"A block {subject} gets a {vote} vote"
        scenario = suite.case(name, "E3.2", is_negative=vote == "nullify", epoch_ms=EPOCH_MS)
        scenario.propose_block(view=1, time_ms=scenario.root.time_ms + EPOCH_MS + offset_ms, flags=flags)
        scenario.expect(vote)

    add_vote("at the closing time with the closing flag", offset_ms=0, flags=FLAG_CLOSING, vote="notarize")
    add_vote("at the closing time without the closing flag", offset_ms=0, flags=0, vote="nullify")
    add_vote("1 ms before the closing time without the closing flag", offset_ms=-1, flags=0, vote="notarize")
    add_vote("1 ms before the closing time with the closing flag", offset_ms=-1, flags=FLAG_CLOSING, vote="nullify")

    def add_proposal(name: str, *, idle_ms: int, flags: int) -> None:
        scenario = suite.case(name, "E3.1", leads=1, epoch_ms=EPOCH_MS, idle_ms=idle_ms)
        scenario.expect_after(idle_ms, "proposal notarize")
        assert scenario.own_block.flags == flags

    add_proposal("A leader proposes a closing block at the closing time", idle_ms=EPOCH_MS, flags=FLAG_CLOSING)
    add_proposal("A leader proposes an ordinary block 1 ms before the closing time", idle_ms=EPOCH_MS - 1, flags=0)

    scenario = suite.case("A closing block in a nullified view is replaced by another", "E3.2", epoch_ms=EPOCH_MS)
    scenario.propose(_make_closing(scenario))
    scenario.nullify_views(1)
    scenario.propose(_make_closing(scenario, view=2))
    scenario.expect("notarize")

    name = "An empty closing block is at a signed height"
    scenario = suite.case(name, "E2.1", observe="commitments", epoch_ms=EPOCH_MS, commitment_interval_ms=3_600_000)
    scenario.commit()
    scenario.expect_silence()
    scenario.commit(time_ms=scenario.root.time_ms + EPOCH_MS, flags=FLAG_CLOSING)
    scenario.expect("commitment_vote")

    scenario = suite.case("A validator that cannot reach its L1 votes and proposes", "B7.1", leads=2, has_l1=True)
    block = scenario.propose_block(view=1)
    scenario.expect("notarize")
    scenario.certify(NOTARIZE, block)
    scenario.expect("finalize")
    scenario.wait(IDLE_MS)
    scenario.expect_block(parent_view=1)


def _add_suffix_blocks(suite: Suite) -> None:
    """Add cases for the descendants of the closing block, which serve only to finalize it."""

    def add_vote(subject: str, *, flags: int, vote: str) -> None:
        name = f"A child of the closing block with {subject} gets a {vote} vote"
        scenario = suite.case(name, "E4.2 E4b.1", is_negative=vote == "nullify", epoch_ms=EPOCH_MS)
        closing = _notarize_closing(scenario)
        scenario.propose_block(view=2, parent=closing, flags=flags)
        scenario.expect(vote)

    add_vote("the suffix flag", flags=FLAG_SUFFIX, vote="notarize")
    add_vote("no flag", flags=0, vote="nullify")
    add_vote("the closing flag", flags=FLAG_CLOSING, vote="nullify")
    add_vote("both flags", flags=FLAG_CLOSING | FLAG_SUFFIX, vote="nullify")

    scenario = suite.negative("A suffix flag before the closing block is nullified", "E4.2", epoch_ms=EPOCH_MS)
    scenario.propose_block(view=1, flags=FLAG_SUFFIX)
    scenario.expect("nullify")

    scenario = suite.negative("A suffix block that adds a batch is nullified", "E4.2", epoch_ms=EPOCH_MS)
    batch = scenario.push_batch(scenario.peer1)
    closing = _notarize_closing(scenario)
    scenario.propose_block(view=2, parent=closing, tips=[batch], flags=FLAG_SUFFIX)
    scenario.expect("nullify")

    scenario = suite.case("A suffix block may omit an overdue lane", "V8.2 E4b.1", epoch_ms=EPOCH_MS, inclusion_views=1)
    batch = scenario.push_batch(scenario.peer1)
    scenario.announce(scenario.others, batch)
    scenario.commit()
    closing = _notarize_closing(scenario, view=2)
    scenario.propose_block(view=3, parent=closing, flags=FLAG_SUFFIX)
    scenario.expect("notarize")

    scenario = suite.case(
        "A leader proposes a suffix block at once and without batches", "E4.1", leads=2, epoch_ms=EPOCH_MS
    )
    batch = scenario.push_batch(scenario.peer1)
    scenario.announce(scenario.others, batch)
    _notarize_closing(scenario)
    scenario.expect("finalize proposal notarize")
    scenario.expect_block(parent_view=1, tips=[])
    assert scenario.own_block.flags == FLAG_SUFFIX

    scenario = suite.case(
        "A leader extends a suffix block at once and without batches", "E4.1", leads=3, epoch_ms=EPOCH_MS
    )
    scenario.push_batch(scenario.peer1)
    closing = _notarize_closing(scenario)
    scenario.notarize_block(view=2, parent=closing, flags=FLAG_SUFFIX)
    scenario.expect_block(parent_view=2, tips=[])


def _add_endings(suite: Suite) -> None:
    """Add cases for when voting ends, and for what a validator still does afterwards."""
    scenario = suite.case(
        "Voted headers are served after a restart and the end of the epoch", "E4b.3", epoch_ms=EPOCH_MS
    )
    first = scenario.notarize_block(view=1)
    closing = _make_closing(scenario, view=2, parent=first)
    suffix = scenario.make_block(view=3, parent=closing, flags=FLAG_SUFFIX)
    scenario.propose(closing)
    scenario.expect("notarize")
    scenario.restart()
    scenario.receive(scenario.peer1, messages.GetBlockHeaders(closing.digest, count=2))
    scenario.expect("block_headers")
    scenario.certify(FINALIZE, suffix)
    scenario.respond_with_headers(suffix)
    scenario.receive(scenario.peer2, messages.GetBlockHeaders(closing.digest, count=2))
    scenario.expect("block_headers")

    scenario = suite.case("The closing block's finalization is broadcast and ends voting", "E4b.2", epoch_ms=EPOCH_MS)
    closing = _notarize_closing(scenario)
    scenario.certify(FINALIZE, closing)
    scenario.expect("certificate")
    scenario.propose_block(view=2, parent=closing, flags=FLAG_SUFFIX)
    scenario.expect_silence()
    scenario.expect_silence_for(5_000)
    scenario.connect(scenario.peer1)
    scenario.expect("hello")

    scenario = suite.negative(
        "A finalized suffix block delivers only the closing block", "E4.3 E4b.2", epoch_ms=EPOCH_MS
    )
    closing = _notarize_closing(scenario)
    suffix = scenario.propose_block(view=2, parent=closing, flags=FLAG_SUFFIX)
    scenario.certify(FINALIZE, suffix)
    scenario.expect("certificate")
    assert [block["height"] for block in scenario.result["delivered"]] == [1]
    scenario.connect(scenario.peer1)
    scenario.expect_sent("finalized_height", 1)

    scenario = suite.case("A notarized closing block does not end voting", "E4b.1", epoch_ms=EPOCH_MS)
    _notarize_closing(scenario)
    scenario.fail_views(count=1)
    scenario.expect("certificate", view=3)

    scenario = suite.case("A finalization ends voting only once its header is known", "E4b.1 E4b.2", epoch_ms=EPOCH_MS)
    closing = _make_closing(scenario)
    scenario.certify(FINALIZE, closing)
    scenario.expect_silence()
    scenario.respond_with_headers(closing)
    scenario.expect("certificate")


def _add_other_epochs(suite: Suite) -> None:
    """Add cases in which a validator in epoch 0 receives a message of epoch 1."""
    scenario = suite.negative("A batch of another epoch is dropped without a ban", "E6.1 L3.1", observe="lanes")
    scenario.push_batch(scenario.peer1, epoch=1)
    scenario.expect(stored=None)

    scenario = suite.negative("A request for the certificates of another epoch gets no response", "E6.1")
    scenario.nullify_views(1)
    scenario.receive(scenario.peer2, messages.GetCertificates(low=1, high=1, epoch=1))
    scenario.expect_silence()
    scenario.receive(scenario.peer2, messages.GetCertificates(low=1, high=1, epoch=0))
    scenario.expect("certificate")

    scenario = suite.negative("The certificates in a HELLO of another epoch are dropped without a ban", "E6.1")
    scenario.hello(scenario.peer1, epoch=1, certificates=(scenario.make_certificate(NULLIFY, 1, epoch=1),))
    scenario.expect(view=1)
