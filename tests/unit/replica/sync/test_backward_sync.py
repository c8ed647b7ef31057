"""One distant finalization proves a range of blocks that is longer than a sync response."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.node.store import interface
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, SyncRequest, SyncResponse
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.signing import encode_signers
from sequencer.replica.sync import backward_sync
from sequencer.replica.sync.block_sync import BlockSync
from sequencer.replica.sync.servers import make_blocks_response
from tests.support.core.committee import INVALID_SIGNATURE, VERIFY, SigningCommittee, at
from tests.support.core.replicas import FakeDisk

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
def short_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the header limit so that a short range needs several responses."""
    for module in (backward_sync, interface):
        monkeypatch.setattr(module, "MAX_SYNC_HEADERS", MAX_SYNC_BLOCKS)


def serve(request: SyncRequest) -> SyncResponse:
    return make_blocks_response(StoredBlocks(DISK.load_blocks(request.from_height, request.count), None, 1, RUN_BLOCKS))


def run_sync(
    sync: BlockSync, rounds: int, tamper: Callable[[SyncResponse], SyncResponse] = lambda response: response
) -> list[FinalizedBlock]:
    """Perform `rounds` requests, passing each response through `tamper`, and return the verified blocks."""
    delivered: list[FinalizedBlock] = []
    for number in range(1, rounds + 1):
        head = delivered[-1].header if delivered else GROUP.root
        send = sync.poll(head.height, 0, at(number * 2_000))
        assert send is not None
        assert isinstance(send.message, SyncRequest)
        delivered.extend(sync.verify_response(send.peer, tamper(serve(send.message)), head))
    return delivered


def make_sync(is_continuous: bool = False) -> BlockSync:
    """Return a block sync with validators 1 and 2 as peers."""
    sync = BlockSync(GROUP.network_id, GROUP.committee, VERIFY, is_continuous=is_continuous)
    for peer in (1, 2):
        sync.on_connected(peer)
        sync.on_peer_height(peer, RUN_BLOCKS)
    return sync


@pytest.mark.parametrize("is_continuous", [False, True])
def test_R2d_long_range_is_synced_in_about_two_requests_per_range(is_continuous: bool) -> None:
    assert run_sync(make_sync(is_continuous), 2 * RUN_BLOCKS // MAX_SYNC_BLOCKS + 3) == RUN


def test_A13e_end_of_a_long_range_is_known_before_its_first_block() -> None:
    sync = make_sync()
    assert run_sync(sync, 1) == []
    assert sync.block_verifier.proven_height == RUN_BLOCKS


def test_R2d_forged_finalization_on_an_already_proven_block_is_rejected() -> None:
    """The node would otherwise store the certificate, serve it and be banned for it."""
    sync = make_sync()
    run_sync(sync, 1)
    head = RUN[RUN_BLOCKS - 11].header
    last = RUN[RUN_BLOCKS - 2]
    forged = Certificate(
        VoteKind.FINALIZE, 0, last.header.view, last.header.digest, encode_signers((0, 1, 2)), (INVALID_SIGNATURE,) * 3
    )
    response = SyncResponse((*RUN[RUN_BLOCKS - 10 : RUN_BLOCKS - 2], replace(last, finalization=forged)), None)
    assert sync.poll(head.height, 0, at(10_000)) is not None
    with pytest.raises(PeerError) as raised:
        sync.verify_response(2, response, head)
    assert raised.value.check == "certificate.signature"


def test_R2d_response_with_its_own_finalization_is_accepted_beyond_the_proven_digest() -> None:
    """Otherwise a faulty peer could plant a digest just above the head and limit each response to one block."""
    sync = make_sync()
    run_sync(sync, 1)
    head = RUN[RUN_BLOCKS - 11].header
    assert sync.poll(head.height, 0, at(10_000)) is not None
    assert sync.verify_response(2, SyncResponse(tuple(RUN[RUN_BLOCKS - 10 :]), None), head) == tuple(RUN[-10:])


def replace_last(response: SyncResponse, **changes: object) -> SyncResponse:
    last = replace(response.blocks[-1], **changes)  # type: ignore[arg-type] # any field
    return replace(response, blocks=(*response.blocks[:-1], last))


def test_R2d_distant_block_without_a_finalization_is_rejected() -> None:
    with pytest.raises(PeerError) as raised:
        run_sync(make_sync(), 1, lambda response: replace_last(response, finalization=None))
    assert raised.value.check == "sync.no_finalization"


def forge_run(response: SyncResponse) -> SyncResponse:
    """Replace the blocks below the finalized one with a different, correctly linked chain."""
    blocks = [response.blocks[0]]
    for block in response.blocks[1:-1]:
        header = replace(block.header, time_ms=block.header.time_ms + 1, parent_digest=blocks[-1].header.digest)
        blocks.append(replace(block, header=header))
    return replace(response, blocks=(*blocks, response.blocks[-1]))


def test_R2d_range_that_conflicts_with_a_proven_digest_is_rejected() -> None:
    with pytest.raises(PeerError) as raised:
        run_sync(make_sync(), 2, forge_run)
    assert raised.value.check == "sync.proven_digest"


def test_R2d_full_node_switches_peers_when_a_response_makes_no_progress() -> None:
    first = serve(SyncRequest(1, MAX_SYNC_BLOCKS))
    peers = []
    for rounds in (1, 2):
        sync = make_sync(is_continuous=True)
        run_sync(sync, rounds, lambda response: first)
        peers.append(sync.followed_peer)
    assert peers == [1, None]


def test_R2d_snapshot_installation_discards_the_proven_digests() -> None:
    sync = make_sync()
    run_sync(sync, 2)
    sync.rebind(GROUP.committee)
    send = sync.poll(MAX_SYNC_BLOCKS, 0, at(10_000))
    assert send is not None
    assert send.message == SyncRequest(MAX_SYNC_BLOCKS + 1, MAX_SYNC_BLOCKS)


def test_I11_sync_completes_within_the_limit_on_proven_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backward_sync, "MAX_PROVEN_DIGESTS", 2)
    sync = make_sync()
    sizes = []

    def measure(response: SyncResponse) -> SyncResponse:
        sizes.append(sync.block_verifier.backward_sync.size)
        return response

    assert run_sync(sync, 30, measure) == RUN
    assert max(sizes) == 2
