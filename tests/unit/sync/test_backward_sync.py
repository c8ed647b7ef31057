"""A finalization far above proves a run of blocks that no answer holds, from the top down. # R2"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.errors import PeerError
from sequencer.store import interface
from sequencer.sync import backward_sync
from sequencer.sync.block_sync import BlockSync
from sequencer.sync.peer_rotation import PeerRotation
from sequencer.sync.servers import make_blocks_response
from sequencer.types.block import FinalizedBlock
from sequencer.types.events import BlocksLoaded
from sequencer.types.peer_messages import MAX_SYNC_BLOCKS, SyncRequest, SyncResponse
from sequencer.types.signing import encode_signers
from sequencer.types.vote import Certificate, VoteKind
from tests.support.committee import INVALID_SIGNATURE, VERIFY, SigningCommittee, at
from tests.support.replicas import FakeDisk

GROUP = SigningCommittee()
RUN_BLOCKS = 5 * MAX_SYNC_BLOCKS


def make_run() -> list[FinalizedBlock]:
    """Return blocks of which only the last one carries a finalization."""
    headers = [GROUP.root]
    for _ in range(RUN_BLOCKS):
        headers.append(GROUP.child(headers[-1]))
    last = headers.pop()
    proof = GROUP.certify(VoteKind.FINALIZE, last.view, last.digest)
    return [*(FinalizedBlock(header, None, ()) for header in headers[1:]), FinalizedBlock(last, proof, ())]


RUN = make_run()
DISK = FakeDisk(blocks=RUN)


@pytest.fixture(autouse=True)
def short_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """As if an answer held no more blocks without batches than with them."""
    for module in (backward_sync, interface):
        monkeypatch.setattr(module, "MAX_SYNC_HEADERS", MAX_SYNC_BLOCKS)


def serve(request: SyncRequest) -> SyncResponse:
    return make_blocks_response(
        BlocksLoaded(1, DISK.load_blocks(request.from_height, request.count), None, 1, RUN_BLOCKS)
    )


def play(
    catch_up: BlockSync, rounds: int, spoil: Callable[[SyncResponse], SyncResponse] = lambda answer: answer
) -> list[FinalizedBlock]:
    """Return what so many requests bring, each answered by the peer that is asked."""
    delivered: list[FinalizedBlock] = []
    for number in range(1, rounds + 1):
        head = delivered[-1].header if delivered else GROUP.root
        send = catch_up.poll(head.height, 0, at(number * 2_000))
        assert send is not None
        assert isinstance(send.message, SyncRequest)
        delivered.extend(catch_up.verify_response(send.peer, spoil(serve(send.message)), head))
    return delivered


def make_catch_up(following: PeerRotation | None = None) -> BlockSync:
    """Return a node that can ask validators 1 and 2."""
    catch_up = BlockSync(GROUP.chain_id, GROUP.committee, VERIFY, following)
    for peer in (1, 2):
        catch_up.on_connected(peer)
        catch_up.on_peer_height(peer, RUN_BLOCKS)
    return catch_up


@pytest.mark.parametrize("following", [None, PeerRotation()])
def test_R2_run_longer_than_an_answer_is_proven_down_and_taken_up(following: PeerRotation | None) -> None:
    """By validators and full nodes, with about two requests for what an answer holds."""
    assert play(make_catch_up(following), 2 * RUN_BLOCKS // MAX_SYNC_BLOCKS + 3) == RUN


def test_R2_forged_finalization_of_a_block_that_its_digest_proves_bans_its_sender() -> None:
    """Stored with it the block would mislead others, and they would ban this node."""
    catch_up = make_catch_up()
    play(catch_up, 1)
    head = RUN[RUN_BLOCKS - 11].header
    last = RUN[RUN_BLOCKS - 2]
    forged = Certificate(
        VoteKind.FINALIZE, 0, last.header.view, last.header.digest, encode_signers((0, 1, 2)), (INVALID_SIGNATURE,) * 3
    )
    answer = SyncResponse((*RUN[RUN_BLOCKS - 10 : RUN_BLOCKS - 2], replace(last, finalization=forged)), None)
    assert catch_up.poll(head.height, 0, at(10_000)) is not None
    with pytest.raises(PeerError, match="wrong signature"):
        catch_up.verify_response(2, answer, head)


def test_R2_answer_that_proves_itself_is_taken_whole_whatever_else_is_proven() -> None:
    """A liar could plant a digest right above the head, so that every answer is worth one block."""
    catch_up = make_catch_up()
    play(catch_up, 1)
    head = RUN[RUN_BLOCKS - 11].header
    assert catch_up.poll(head.height, 0, at(10_000)) is not None
    assert catch_up.verify_response(2, SyncResponse(tuple(RUN[RUN_BLOCKS - 10 :]), None), head) == tuple(RUN[-10:])


def replace_last(answer: SyncResponse, **changes: object) -> SyncResponse:
    last = replace(answer.blocks[-1], **changes)  # type: ignore[arg-type] # any field
    return replace(answer, blocks=(*answer.blocks[:-1], last))


def test_R2_far_block_without_a_finalization_proves_nothing() -> None:
    """Whoever answers with it lies."""
    with pytest.raises(PeerError, match=f"synced block {RUN_BLOCKS} carries no finalization"):
        play(make_catch_up(), 1, lambda answer: replace_last(answer, finalization=None))


def forge_run(answer: SyncResponse) -> SyncResponse:
    """Return the answer with other blocks below the finalized one, each linked to the next."""
    blocks = [answer.blocks[0]]
    for block in answer.blocks[1:-1]:
        header = replace(block.header, time_ms=block.header.time_ms + 1, parent_digest=blocks[-1].header.digest)
        blocks.append(replace(block, header=header))
    return replace(answer, blocks=(*blocks, answer.blocks[-1]))


def test_R2_run_that_contradicts_what_is_proven_bans_its_sender() -> None:
    """The first answer proves the block below the finalized one, the second says that it is another."""
    with pytest.raises(PeerError, match=f"synced block {RUN_BLOCKS - 1} is not the one that is final"):
        play(make_catch_up(), 2, forge_run)


def test_R2_follower_leaves_a_validator_whose_answers_lead_no_further_down() -> None:
    """It says the same over and over."""
    first = serve(SyncRequest(1, MAX_SYNC_BLOCKS))
    peers = []
    for rounds in (1, 2):
        following = PeerRotation()
        play(make_catch_up(following), rounds, lambda answer: first)
        peers.append(following.peer)
    assert peers == [1, None]


def test_R2_jump_forgets_what_was_proven() -> None:
    """The node stands elsewhere."""
    catch_up = make_catch_up()
    play(catch_up, 2)
    catch_up.on_snapshot_installed()
    send = catch_up.poll(MAX_SYNC_BLOCKS, 0, at(10_000))
    assert send is not None
    assert send.message == SyncRequest(MAX_SYNC_BLOCKS + 1, MAX_SYNC_BLOCKS)


def test_I11_digests_of_a_run_are_bounded_and_the_lowest_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    """They lead to the newest delivered block; the others are found again from there."""
    monkeypatch.setattr(backward_sync, "MAX_PROVEN_DIGESTS", 2)
    catch_up, sizes = make_catch_up(), []

    def measure(answer: SyncResponse) -> SyncResponse:
        sizes.append(catch_up.backward_sync.size)
        return answer

    assert play(catch_up, 30, measure) == RUN
    assert max(sizes) == 2
