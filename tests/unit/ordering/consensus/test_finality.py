"""Finalizations that are behind the executed head or ahead of the known headers (C4, R1, R2).

The first case follows a restart, because a block finalized through a descendant is stored without a certificate. The
second arises during catch-up.
"""

from dataclasses import replace

import pytest

from sequencer.ordering.consensus.block_tree import MAX_UNFINALIZED_HEADERS, BlockTree
from sequencer.ordering.consensus.finality import Anchor, FinalityTracker, FinalizedHeader
from sequencer.protocol.chain.block import FLAG_CLOSING, FLAG_SUFFIX, BlockHeader
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS
from sequencer.protocol.primitives import Digest
from sequencer.protocol.signing import encode_signers
from tests.support.core.committee import SigningCommittee, name_digest
from tests.support.core.consensus import FINALIZE, ROOT, at, certify, make_header, make_non_leader
from tests.support.core.replicas import ReplicaCluster

SIGNERS = SigningCommittee()
KNOWN = SIGNERS.child(SIGNERS.root, 1)
MIDDLE = SIGNERS.child(KNOWN, 3)
HEAD = SIGNERS.child(MIDDLE, 5)
CHILD = SIGNERS.child(HEAD, 6)
CONFLICTING = SIGNERS.child(MIDDLE, 5, step_ms=41)


def start() -> FinalityTracker:
    """Return the tracker of a node that executed HEAD but stored a finalization only for KNOWN."""
    return FinalityTracker(Anchor(HEAD, KNOWN, SIGNERS.certify(VoteKind.FINALIZE, KNOWN.view, KNOWN.digest)))


def advance(finality: FinalityTracker, header: BlockHeader, *, is_held: bool = True) -> list[int]:
    """Apply the block's finalization and return the heights that are output."""
    if is_held:
        finality.tree.add(header)
    finality.advance(SIGNERS.certify(VoteKind.FINALIZE, header.view, header.digest))
    if not finality.is_chain_complete:
        assert finality.extend_chain() is None
    return [entry.header.height for entry in finality.output.drain()]


def test_R1_chain_is_complete_when_the_head_is_above_the_known_finalization() -> None:
    finality = start()
    assert (finality.is_chain_complete, finality.view, finality.tree.head) == (True, KNOWN.view, HEAD)


@pytest.mark.parametrize("is_held", [True, False])
@pytest.mark.parametrize("header", [MIDDLE, HEAD], ids=["below the head", "of the head"])
def test_R1_finalization_at_or_below_the_head_advances_the_view_without_output(
    header: BlockHeader, is_held: bool
) -> None:
    finality = start()
    assert advance(finality, header, is_held=is_held) == []
    assert (finality.view, finality.is_chain_complete, finality.tree.head) == (header.view, True, HEAD)


def test_R1_finalization_above_the_head_outputs_only_new_blocks() -> None:
    finality = start()
    assert advance(finality, CHILD) == [CHILD.height]
    assert (finality.view, finality.tree.head) == (CHILD.view, CHILD)


@pytest.mark.parametrize("header", [CONFLICTING, SIGNERS.child(MIDDLE, 7), SIGNERS.child(CONFLICTING, 7)])
def test_I1_finalization_that_conflicts_with_the_head_raises_invariant_violation(header: BlockHeader) -> None:
    finality = start()
    finality.tree.add(CONFLICTING)
    with pytest.raises(InvariantViolation):
        advance(finality, header)


def test_R1_network_resumes_after_all_validators_lose_their_newest_finalizations() -> None:
    cluster = ReplicaCluster()
    cluster.run(20_000, lambda: min(replica.engine.state.height for replica in cluster.replicas.values()) >= 6)
    heads = {index: replica.engine.state.height for index, replica in cluster.replicas.items()}
    for index in sorted(cluster.replicas):
        cluster.stop(index)
    for index in (0, 1, 2):
        disk = cluster.disks[index]
        early = disk.blocks[2]
        assert early.finalization is not None
        votes = tuple(record for record in disk.votes if record.kind >= 5 or record.number > early.header.view)
        cluster.start(
            index,
            disk.recover(
                finalization=early.finalization,
                finalized_header=early.header,
                votes=votes,
                headers=tuple(header for header in disk.headers if header.view > early.header.view),
                certificates=tuple(c for c in disk.certificates if c.view > early.header.view),
            ),
        )
    assert [replica.get_statistics().finalized_view for replica in cluster.replicas.values()] != [0, 0, 0]
    cluster.run(cluster.now_ms + 20_000)
    grown = [replica.engine.state.height - heads[index] for index, replica in sorted(cluster.replicas.items())]
    assert min(grown) >= 3
    for index in (0, 1, 2):
        heights = [block.header.height for block in cluster.disks[index].blocks]
        assert heights == list(range(1, len(heights) + 1))


def make_chain(length: int) -> list[BlockHeader]:
    """Return `length` linked headers above genesis, one per view."""
    chain = [ROOT]
    for view in range(1, length + 1):
        chain.append(make_header(view, chain[-1]))
    return chain[1:]


def prove(header: BlockHeader) -> FinalizedHeader:
    return FinalizedHeader(header, certify(FINALIZE, header.view, header.digest))


def test_R2_sync_response_does_not_evict_its_own_headers_from_a_full_tree() -> None:
    """The first half of the response is already in the tree, as its oldest entries."""
    finality = FinalityTracker(Anchor(ROOT, ROOT, None))
    chain = make_chain(MAX_UNFINALIZED_HEADERS + MAX_SYNC_BLOCKS // 2)
    response = chain[:MAX_SYNC_BLOCKS]
    later = chain[MAX_SYNC_BLOCKS:]
    for header in (*response[: MAX_SYNC_BLOCKS // 2], *later, *response):
        finality.tree.add(header)
    finality.extend_chain_to(prove(response[-1]))
    assert [entry.header for entry in finality.output.drain()] == response


def test_R2_proven_block_waits_for_an_evicted_ancestor() -> None:
    finality = FinalityTracker(Anchor(ROOT, ROOT, None))
    chain = make_chain(3)
    proof = prove(chain[2])
    finality.tree.add(chain[0])
    finality.tree.add(chain[2])
    finality.extend_chain_to(proof)
    assert finality.output.drain() == []
    finality.tree.add(chain[1])
    finality.extend_chain_to(proof)
    assert [entry.header for entry in finality.output.drain()] == chain


def test_C4_header_lookups_per_event_do_not_grow_while_an_ancestor_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    looked_up: list[Digest] = []
    get = BlockTree.get

    def count(tree: BlockTree, digest: Digest) -> BlockHeader | None:
        looked_up.append(digest)
        return get(tree, digest)

    monkeypatch.setattr(BlockTree, "get", count)
    costs = []
    for length in (10, 1_000):
        node = make_non_leader()
        chain = make_chain(length)
        node.core.on_certificate(certify(FINALIZE, length, chain[-1].digest), at(1))
        node.core.add_headers(tuple(chain[1:]), at(1))
        looked_up.clear()
        node.core.recheck(at(2))
        costs.append(len(looked_up))
    assert costs[1] <= costs[0] + 1  # The node looks up one more header if it leads the next view.
    assert not node.core.is_finalized_chain_complete
    node.core.add_headers((chain[0],), at(3))
    assert node.core.head == chain[-1]


def test_C4_ancestor_from_block_sync_closes_the_gap_even_if_pruned_immediately() -> None:
    finality = FinalityTracker(Anchor(ROOT, ROOT, None), retain_heights=1)
    chain = make_chain(6)
    finality.advance(certify(FINALIZE, 6, chain[5].digest))
    finality.tree.add(chain[5])
    finality.tree.add(chain[4])
    assert finality.extend_chain() == chain[3].digest
    for header in chain[:4]:
        finality.tree.add(header)
    finality.extend_chain_to(prove(chain[4]))
    assert finality.extend_chain() is None
    assert [entry.header for entry in finality.output.drain()] == chain


def test_I11_pending_finalizations_are_bounded_and_the_newest_is_retained() -> None:
    finality = FinalityTracker(Anchor(ROOT, ROOT, None))
    chain = make_chain(5)
    for view in range(1, MAX_UNFINALIZED_HEADERS + 3):
        digest = chain[4].digest if view == MAX_UNFINALIZED_HEADERS + 2 else name_digest(str(view))
        finality.advance(Certificate(FINALIZE, 0, view, digest, encode_signers(()), ()))
    assert finality.certificates_waiting == MAX_UNFINALIZED_HEADERS
    for header in chain:
        finality.tree.add(header)
    assert finality.extend_chain() is None
    assert [entry.finalization is not None for entry in finality.output.drain()] == [False] * 4 + [True]


def test_E4b_headers_below_the_closing_block_stay_available_after_a_restart_and_a_new_finalization() -> None:
    """Neither block has a stored proof, so a lagging validator whose commitment vote is needed can only fetch them."""
    closing = replace(HEAD, flags=FLAG_CLOSING)
    finalization = SIGNERS.certify(VoteKind.FINALIZE, KNOWN.view, KNOWN.digest)
    finality = FinalityTracker(Anchor(closing, KNOWN, finalization, (MIDDLE, closing)))
    suffix = replace(SIGNERS.child(closing), flags=FLAG_SUFFIX)
    assert advance(finality, suffix) == []
    assert finality.tree.get_ancestors(suffix.digest, 3) == (suffix, closing, MIDDLE)


@pytest.mark.parametrize("suffix_length", [10, MAX_UNFINALIZED_HEADERS + 100])
def test_E4b_lagging_validator_fetches_a_suffix_that_is_longer_than_the_retention(suffix_length: int) -> None:
    closing = replace(CHILD, flags=FLAG_CLOSING)
    chain = [closing]
    for _ in range(suffix_length):
        child = SIGNERS.child(chain[-1], chain[-1].view + 1)
        chain.append(replace(child, flags=FLAG_SUFFIX))
    peer = FinalityTracker(Anchor(HEAD, HEAD, None, tuple(chain)), retain_heights=6)
    assert advance(peer, chain[-1]) == [closing.height]
    assert peer.closing_proof is not None

    lagging = FinalityTracker(Anchor(HEAD, HEAD, None), retain_heights=6)
    lagging.advance(peer.closing_proof)
    for _ in range(suffix_length // MAX_SYNC_BLOCKS + 2):
        missing = lagging.extend_chain()
        if missing is None:
            break
        for header in peer.tree.get_ancestors(missing, MAX_SYNC_BLOCKS):
            lagging.tree.add(header)
    assert lagging.closing == closing
