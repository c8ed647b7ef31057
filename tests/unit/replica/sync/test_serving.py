"""Sync requests and item checks are served within their size and concurrency limits."""

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.effects import LoadForPeer, Send
from sequencer.protocol.host.events import LoadedForPeer
from sequencer.protocol.host.peer_messages import (
    MAX_MESSAGE_BYTES,
    Batches,
    GetBatches,
    SyncRequest,
    SyncResponse,
    encode_message,
)
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.replica.sync.servers import MAX_RESPONSE_BYTES, StoreServer
from tests.support.core.committee import SigningCommittee, name_digest

GROUP = SigningCommittee()
MALFORMED = Rejection(Reason.MALFORMED, "item")


def make_blocks(*finalized: bool, batches: tuple[Batch, ...] = ()) -> tuple[FinalizedBlock, ...]:
    """Return one consecutive block per flag. A true flag attaches the block's finalization."""
    blocks = []
    header = GROUP.root
    for is_finalized in finalized:
        header = GROUP.child(header)
        certificate = GROUP.certify(VoteKind.FINALIZE, header.view, header.digest) if is_finalized else None
        blocks.append(FinalizedBlock(header, certificate, batches))
    return tuple(blocks)


def serve(blocks: tuple[FinalizedBlock, ...]) -> SyncResponse:
    """Return the response to a sync request for which the store loads `blocks`."""
    server = StoreServer()
    load = server.on_request(2, SyncRequest(1, 32), 100)
    assert isinstance(load, LoadForPeer)
    send = server.on_loaded(
        LoadedForPeer(2, SyncRequest(1, 32), StoredBlocks(blocks, GROUP.commitment_certificate(1, name_digest("c"))))
    )
    assert isinstance(send, Send)
    assert isinstance(send.message, SyncResponse)
    assert send.peer == 2
    return send.message


def test_R2_sync_request_loads_the_requested_range() -> None:
    assert StoreServer().on_request(2, SyncRequest(5, 9), 100) == LoadForPeer(2, SyncRequest(5, 9))


def test_R2_request_above_the_executed_height_gets_an_empty_response() -> None:
    assert StoreServer().on_request(2, SyncRequest(101, 32), 100) == Send(2, SyncResponse((), None))


def test_R2_request_for_zero_blocks_gets_an_empty_response() -> None:
    assert StoreServer().on_request(2, SyncRequest(1, 0), 100) == Send(2, SyncResponse((), None))


def test_I14_concurrent_request_from_one_peer_is_dropped_while_others_are_served() -> None:
    server = StoreServer()
    server.on_request(2, SyncRequest(1, 32), 100)
    second = server.on_request(2, SyncRequest(1, 32), 100)
    other = server.on_request(3, SyncRequest(1, 32), 100)
    assert (second, isinstance(other, LoadForPeer), server.requests_rejected) == (None, True, 1)


def test_R2_peer_may_request_again_after_a_response() -> None:
    server = StoreServer()
    server.on_request(2, SyncRequest(1, 32), 100)
    server.on_loaded(LoadedForPeer(2, SyncRequest(1, 32), StoredBlocks((), None)))
    assert server.on_request(2, SyncRequest(33, 32), 100) == LoadForPeer(2, SyncRequest(33, 32))


def test_R2_response_ends_at_the_last_finalization() -> None:
    blocks = make_blocks(False, True, False, False)
    assert serve(blocks).blocks == blocks[:2]


def test_R2_response_is_empty_if_no_block_has_a_finalization() -> None:
    assert serve(make_blocks(False, False)) == SyncResponse((), None)


def test_I14_response_is_truncated_to_the_message_limit() -> None:
    batch = GROUP.batch(1, 1, items=[bytes(65_000)] * 4)
    message = serve(make_blocks(*(True,) * 32, batches=(batch,) * 4))
    assert 0 < len(message.blocks) < 32
    assert len(encode_message(message)) <= MAX_MESSAGE_BYTES


def test_R2_oversized_block_is_sent_without_batches() -> None:
    batch = GROUP.batch(1, 1, items=[bytes(65_000)] * 4)
    count = MAX_RESPONSE_BYTES // len(batch.payload) + 1
    (block,) = serve(make_blocks(True, True, batches=(batch,) * count)).blocks
    assert (block.header.height, block.finalization is None, block.batches) == (1, False, ())


def test_R2d_oversized_range_is_sent_as_headers_up_to_the_first_finalization() -> None:
    batch = GROUP.batch(1, 1, items=[bytes(65_000)] * 4)
    blocks = serve(
        make_blocks(False, False, True, True, batches=(batch,) * (MAX_RESPONSE_BYTES // 2 // 260_000))
    ).blocks
    assert [(block.header.height, block.batches) for block in blocks] == [(1, ()), (2, ()), (3, ())]
    assert blocks[-1].finalization is not None


def test_R2_response_is_empty_if_even_the_headers_do_not_fit() -> None:
    assert serve(make_blocks(*(False,) * 13_000, True)) == SyncResponse((), None)


def test_loaded_blocks_without_a_request_are_dropped() -> None:
    assert StoreServer().on_loaded(LoadedForPeer(2, SyncRequest(1, 32), StoredBlocks((), None))) is None


# Batches that are no longer in memory


def test_L6_batch_request_is_loaded_from_the_store() -> None:
    server = StoreServer()
    assert server.on_request(2, GetBatches(1, GROUP.batch(1, 1).digest, 1, 1), 100) == LoadForPeer(
        2, GetBatches(1, GROUP.batch(1, 1).digest, 1, 1)
    )


def test_L6_loaded_batches_are_sent_to_the_requester() -> None:
    server = StoreServer()
    batch = GROUP.batch(1, 1)
    server.on_request(2, GetBatches(1, batch.digest, 1, 1), 100)
    assert server.on_loaded(LoadedForPeer(2, GetBatches(1, batch.digest, 1, 1), Batches(1, (batch,)))) == Send(
        2, Batches(1, (batch,))
    )


def test_L6_concurrent_batch_request_from_one_peer_is_dropped() -> None:
    server = StoreServer()
    request = GetBatches(1, GROUP.batch(1, 1).digest, 1, 1)
    server.on_request(2, request, 100)
    assert (server.on_request(2, request, 100), server.requests_rejected) == (None, 1)
