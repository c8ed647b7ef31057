"""A validator that was away hears what is final before it holds the chain that leads there. # C4 R2 I11"""

from __future__ import annotations

import pytest

from sequencer.consensus.block_tree import MAX_UNFINALIZED_HEADERS, BlockTree
from sequencer.consensus.finality import Anchor, FinalityTracker, FinalizedHeader
from sequencer.types.block import BlockHeader
from sequencer.types.peer_messages import MAX_SYNC_BLOCKS
from sequencer.types.primitives import Digest
from sequencer.types.signing import encode_signers
from sequencer.types.vote import Certificate
from tests.support.committee import name_digest
from tests.support.consensus import FINALIZE, ROOT, at, certify, make_header, make_non_leader


def make_chain(length: int) -> list[BlockHeader]:
    """Return that many headers above genesis, one per view."""
    chain = [ROOT]
    for view in range(1, length + 1):
        chain.append(make_header(view, chain[-1]))
    return chain[1:]


def prove(header: BlockHeader) -> FinalizedHeader:
    return FinalizedHeader(header, certify(FINALIZE, header.view, header.digest))


def test_R2_caught_up_blocks_stay_until_they_are_final_though_some_were_held_already() -> None:
    """The table is full and the first half of the answer is the oldest in it: the second half pushes out others."""
    finality, chain = (
        FinalityTracker(Anchor(ROOT, ROOT, None)),
        make_chain(MAX_UNFINALIZED_HEADERS + MAX_SYNC_BLOCKS // 2),
    )
    answer, later = chain[:MAX_SYNC_BLOCKS], chain[MAX_SYNC_BLOCKS:]
    for header in (*answer[: MAX_SYNC_BLOCKS // 2], *later, *answer):
        finality.tree.add(header)
    finality.extend_chain_to(prove(answer[-1]))
    assert [entry.header for entry in finality.output.drain()] == answer


def test_R2_proven_block_whose_ancestors_were_pushed_out_waits_until_they_come_again() -> None:
    """What peers send fills the table, so a gap in it is nobody's broken invariant."""
    finality, chain = FinalityTracker(Anchor(ROOT, ROOT, None)), make_chain(3)
    proof = prove(chain[2])
    finality.tree.add(chain[0])
    finality.tree.add(chain[2])
    finality.extend_chain_to(proof)
    assert finality.output.drain() == []
    finality.tree.add(chain[1])
    finality.extend_chain_to(proof)
    assert [entry.header for entry in finality.output.drain()] == chain


def test_C4_event_costs_an_unconnected_node_no_more_the_more_headers_it_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Counted in headers looked up, while the lowest one's parent is missing."""
    looked_up: list[Digest] = []
    get = BlockTree.get

    def count(tree: BlockTree, digest: Digest) -> BlockHeader | None:
        looked_up.append(digest)
        return get(tree, digest)

    monkeypatch.setattr(BlockTree, "get", count)
    costs = []
    for length in (10, 1_000):
        node, chain = make_non_leader(), make_chain(length)
        node.core.on_certificate(certify(FINALIZE, length, chain[-1].digest), at(1))
        node.core.add_headers(tuple(chain[1:]), at(1))
        looked_up.clear()
        node.core.recheck(at(2))
        costs.append(len(looked_up))
    assert (costs[1], node.core.is_finalized_chain_complete) == (costs[0], False)
    node.core.add_headers((chain[0],), at(3))
    assert node.core.head == chain[-1]


def test_C4_header_that_comes_by_catch_up_is_not_missed_any_more() -> None:
    """Also if so few finalized headers are kept that it is forgotten at once."""
    finality, chain = FinalityTracker(Anchor(ROOT, ROOT, None), retain_heights=1), make_chain(6)
    finality.advance(certify(FINALIZE, 6, chain[5].digest))
    finality.tree.add(chain[5])
    finality.tree.add(chain[4])
    assert finality.extend_chain() == chain[3].digest
    for header in chain[:4]:
        finality.tree.add(header)
    finality.extend_chain_to(prove(chain[4]))
    assert finality.extend_chain() is None
    assert [entry.header for entry in finality.output.drain()] == chain


def test_I11_finalizations_of_an_unconnected_node_are_bounded_and_the_newest_stay() -> None:
    """However long it hears of finality only; blocks that it then hands out carry theirs."""
    finality, chain = FinalityTracker(Anchor(ROOT, ROOT, None)), make_chain(5)
    for view in range(1, MAX_UNFINALIZED_HEADERS + 3):
        digest = chain[4].digest if view == MAX_UNFINALIZED_HEADERS + 2 else name_digest(str(view))
        finality.advance(Certificate(FINALIZE, 0, view, digest, encode_signers(()), ()))
    assert finality.certificates_waiting == MAX_UNFINALIZED_HEADERS
    for header in chain:
        finality.tree.add(header)
    assert finality.extend_chain() is None
    assert [entry.finalization is not None for entry in finality.output.drain()] == [False] * 4 + [True]
