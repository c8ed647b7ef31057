"""Cases for block sync with late, partial and long responses, and for serving blocks (R2, H10)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.generators.consensus.steps import make_first_hello
from sequencer_spec.generators.replication.followers import FOLLOW
from sequencer_spec.generators.replication.members import send_shares
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.scenario import (
    ALL,
    NO_OFFER,
    Rows,
    prove_by_last,
    start_follower,
    start_member,
    strip_batches,
)
from sequencer_spec.peer_messages import (
    Batches,
    BlockShares,
    DecryptionShares,
    EpochChanges,
    GetBatches,
    SyncRequest,
    SyncResponse,
)
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.encryption import ValidatorShares


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_catch_up, _walk_backwards, _collect_shares, _serve):
        yield from group()


def _catch_up() -> Rows:
    n = Network()
    blocks = n.grow(10)
    s = (
        start_member(n, "sync_request")
        .hello(1, finalized_height=7)
        .expect()
        .hello(2, finalized_height=8)
        .expect("sync_request 1 to 1")
    )
    s.hello(0).hello(2).step(disconnect=0).expect_after(1_000, "sync_request 1 to 2").respond(2, *prove_by_last(blocks))
    yield (
        "Once a peer is 8 blocks ahead, a validator asks one that is ahead, and a second one after 1 s",
        "R2",
        s.expect(height=10).step(connect=0).hello(0).wait(3_000).expect(),
    )
    s = start_member(n, "sync_request").receive(1, n.certify_height(8)).expect("sync_request 1 to 0")
    s.respond(0).expect("sync_request 1 to 1").step(disconnect=1).expect("sync_request 1 to 2").respond(
        2, blocks[1]
    ).expect()
    yield "A certificate shows how far its signers are, until they fail to serve the next block", "R2", s
    s = start_member(n, "sync_request").step(disconnect=0).receive(1, n.certify_height(8)).expect("sync_request 1 to 1")
    s.respond(1, oldest=2).expect("sync_request 1 to 2").hello(1, finalized_height=8).wait(2_000).expect(
        "sync_request 1 to 2"
    )
    yield "A validator skips the peers that are not connected or have pruned the next block", "R2", s

    n = Network()
    blocks = [n.extend(b"item"), *n.grow(7)]
    s = start_member(n, "sync_request").finalize(*strip_batches(blocks[:7])).expect_after(1_000, "sync_request 1 to 0")
    s.respond(0).expect_after(250, "sync_request 1 to 1").respond(1, blocks[0]).expect(height=7)
    yield "A validator requests a block that has lacked a batch for 1 s", "R2", s.wait(3_000).expect()
    s = start_member(n, "sync_request").finalize(*strip_batches(blocks)).expect("sync_request 1 to 0").respond(0)
    yield (
        "A validator requests a block at once if 8 wait for its batch",
        "R2",
        s.expect_after(1_000, "sync_request 1 to 1"),
    )
    s = start_follower(n).respond(0, *strip_batches(blocks[:2])).expect_after(1_000, "sync_request 1 to 0 1")
    s.respond(0).expect_after(250, "sync_request 1 to 1").receive(0, Batches(0, blocks[0].batches))
    yield "Headers without batches are final, and are requested again after 1 s", "R2.3", s.expect(height=2)

    s = start_follower(n).respond(2, blocks[0]).expect(height=0).wait(2_000).respond(0, blocks[0]).expect(height=1)
    s.respond(0, blocks[1]).expect(height=1).respond(1, *blocks[:2]).expect(height=2).respond(1, blocks[2]).expect(
        height=2
    )
    yield "One late response is accepted, and none that was not requested", "R2", s
    s = start_follower(n).wait(10).step(disconnect=1).respond(0, oldest=2).expect("sync_request 1 to 2")
    s.wait(2_000).wait(2_000).expect("sync_request 1 to 2")
    yield "A full node skips the peers that have left or have pruned the next block", f"{FOLLOW}.2", s
    s = start_follower(n)
    for peer in ALL:
        s.step(disconnect=peer)
    yield (
        "A full node without peers waits for one",
        f"{FOLLOW}.2",
        s.wait(100).step(connect=2).expect("sync_request 1 to 2"),
    )

    foreign = replace(blocks[0], finalization=n.finalize(blocks[0].header, (0, 1)))
    yield (
        "An invalid finalization before the last block bans its sender",
        "R2.5",
        start_follower(n).respond(0, foreign, blocks[1]).expect(banned=[0]),
    )
    long = [*blocks, *n.grow(25)]
    s = (
        start_follower(n, "")
        .respond(0, *prove_by_last(long))
        .expect(banned=[0])
        .wait(10)
        .respond(1, *prove_by_last(long[:32]))
    )
    yield "A response with batches has at most 32 blocks", "R2.5", s.expect(height=32)

    n = Network(epoch_ms=2_000)
    blocks = n.grow(3)
    s = start_member(n, "sync_request").receive(0, EpochChanges((n.end_epoch(0),))).expect("sync_request 1 to 0")
    s.respond(0, *blocks[:2]).wait(3_000).expect(epoch=1)
    yield "A validator follows its peers only while its epoch has ended", "E6", s
    s = start_follower(n).respond(0, blocks[0], commitment=n.certify_height(3)).wait(2_050).respond(1, blocks[1])
    yield (
        "A certificate or a late block of the next epoch bans nobody",
        "E6.1",
        s.respond(0, blocks[2]).expect(height=2).wait(100).expect(),
    )
    s = start_follower(n).receive(1, EpochChanges((n.end_epoch(0),)))
    s.respond(0, *prove_by_last(blocks)[:2], epoch_change=n.end_epoch(0, (0, 1))).expect(banned=[0], height=0).wait(10)
    s.respond(1, blocks[0], replace(blocks[1], finalization=blocks[0].finalization), epoch_change=n.end_epoch(0))
    yield (
        "An invalid proof of the closing block bans its sender although the epoch's end is known",
        "E6.10 R2.5",
        s.expect(banned=[1]),
    )
    s = (
        start_member(n, "get_epoch_changes")
        .hello(1, newest_epoch=1)
        .hello(0)
        .wait(500)
        .expect("get_epoch_changes 0 to 1")
    )
    yield (
        "Epoch changes are requested until the peer that names them leaves",
        "E6.4",
        s.step(disconnect=1).wait(1_000).expect(),
    )
    n = Network(epoch_ms=2_000, unbonding_ms=3_000, has_open_staking=True)
    n.grow(2)
    s = start_member(n, "sync_request", start_ms=4_000).hello(0, finalized_height=8).expect("sync_request 1 to 0")
    yield (
        "After the trusting period, a new validator syncs only until it knows of a later epoch",
        "E13.4",
        s.receive(0, EpochChanges((n.end_epoch(0),))).wait(3_000).expect(),
    )

    n = Network()
    first = n.make_block(n.genesis.header, epoch=1)
    s = start_follower(n).respond(0, *prove_by_last([first, n.make_block(first.header, epoch=0)]))
    yield "A header of another epoch before the last one bans its sender", "R2.5", s.expect(banned=[0], height=0)
    s = start_member(n, "sync_request", offline=[1, 2]).finalize(n.extend_encrypted()).step(disconnect=0).wait(1_000)
    s.step(connect=1).receive(1, make_first_hello(n.genesis), wait=250).expect("sync_request 1 to 1")
    s.step(connect=0).step(connect=2).respond(1, oldest=2).receive(PEERS, NO_OFFER, wait=250).expect(
        "sync_request 1 to 1"
    )
    yield "Shares are requested from a peer that is behind, or has pruned the block, if no other is left", "H10.2", s

    n = Network(epoch_ms=1_000)
    block = n.extend()
    s = start_member(n, "sync_request").receive(1, block.finalization).expect_after(1_000, "sync_request 1 to 0")
    yield (
        "A validator requests a final block whose header it has lacked for 1 s",
        "R2",
        s.respond(0, block).expect(height=1),
    )
    s = start_member(n, "get_epoch_changes").step(disconnect=0).finalize(block)
    yield "The end of an epoch is requested only from connected peers", "E6.5", s.expect("get_epoch_changes 0 to 1")


def _walk_backwards() -> Rows:
    n = Network()
    run = [FinalizedBlock(n.genesis.header, None, ())]
    for _ in range(520):
        parent = run[-1].header
        header = replace(
            parent,
            view=parent.view + 1,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + 1,
        )
        run.append(FinalizedBlock(header, None, ()))

    def finalize(height: int, *signers: int) -> FinalizedBlock:
        return replace(run[height], finalization=n.finalize(run[height].header, signers or PEERS))

    def alter(height: int) -> FinalizedBlock:
        return replace(run[height], header=replace(run[height].header, time_ms=1))

    s = start_follower(n)
    last = finalize(520)
    for blocks, start, is_valid in (
        ([*run[1:513], last], 8, True),
        ([run[518], alter(519)], 8, False),
        ([run[519], last], 7, True),
        ([alter(517), run[518]], 7, False),
        ([run[517], finalize(518, 0, 1)], 7, False),
        ([run[518], last], 6, True),
        ([run[515], run[516]], 6, False),
        ([run[516], run[517]], 4, True),
        ([run[516], finalize(517)], 4, True),
        ([last], 4, True),
        ([n.make_block(last.header, epoch=1)], 4, True),
        ([*run[4:516], last], 1, True),
        ([*run[1:5], last], 4, True),
        ([run[4], finalize(5)], 6, True),
    ):
        peer = s.node.block_sync.last
        s.receive(peer, SyncResponse(tuple(blocks), None, 1, 520), wait=200).expect(
            f"sync_request {start} *", banned=None if is_valid else [peer]
        )
        if not is_valid:
            s.step(connect=peer)
    yield "A long run is verified backwards from its finalization, and then executed forwards", "R2.1 R2.2 R2.5", s


def _collect_shares() -> Rows:
    n = Network(epoch_ms=2_000)
    bare = [n.extend_encrypted(), n.extend_encrypted()]
    blocks = [replace(block, shares=tuple(n.shares[block.header.height])) for block in bare]
    yield (
        "A full node executes blocks with the shares that they carry",
        "H10",
        start_follower(n).respond(0, *blocks).expect(height=2),
    )
    s = (
        start_follower(n, "")
        .respond(0, blocks[0], bare[1])
        .step(wait=1_000, observe=["sync_request"])
        .expect("sync_request 2 to 0 1")
    )
    yield (
        "A full node asks the next peer for the shares of a closing block",
        "H10.2",
        s.respond(1, blocks[1]).expect(height=2),
    )
    s = (
        start_follower(n, "get_snapshot")
        .respond(0, blocks[0], bare[1])
        .wait(1_000)
        .respond(1, oldest=3)
        .wait(250)
        .respond(2, oldest=3)
    )
    yield (
        "A full node turns to state sync if a closing block that lacks shares is pruned",
        "H10.6",
        s.expect("get_snapshot *"),
    )
    for size in (28_906, 28_907):
        s = start_follower(n).respond(
            0, first_shares=BlockShares(9, (ValidatorShares(0, bytes(size - 1)), ValidatorShares(1, b"x")))
        )
        yield (
            f"A response with {size} bytes of shares for a block is {'invalid' if size % 2 else 'valid'}",
            "H10.5",
            s.expect(banned=[0] * (size % 2) or None),
        )
    s = start_member(n).finalize(*bare).receive(1, DecryptionShares(0, 1, b"x")).expect(banned=[1]).step(connect=1)
    send_shares(send_shares(s, n, 1, 0, 1), n, 2, 0, 1).expect(height=0)
    yield (
        "After invalid shares, a peer's others count only for later blocks",
        "H7.9",
        send_shares(s, n, 1, 2).expect(height=2),
    )

    s = (
        send_shares(start_member(n), n, 1, 0, 1)
        .finalize(*strip_batches(bare[:1]))
        .receive(0, Batches(0, bare[0].batches))
    )
    yield "A block whose shares have arrived is executed as soon as its batch does", "H7.3", s.expect(height=1)


def _serve() -> Rows:
    n = Network(epoch_ms=4_000)
    blocks = [n.extend(b"item") for _ in range(5)]
    s = start_follower(n, "sync_response batches details").respond(
        0, *prove_by_last(blocks[:2]), *prove_by_last(blocks[2:])[:2], epoch_change=n.end_epoch(0)
    )
    s.wait(10).respond(0, blocks[4])
    for first, count, expected in (
        (1, 32, "1 2 3 4 shares 4 1 5"),
        (1, 3, "1 2 shares 2 0 5"),
        (3, 2, "3 4 shares 2 1 5"),
        (5, 1, "5 shares 1 0"),
        (1, 0, "shares 0 0"),
        (0, 1, "shares 0 0"),
        (6, 1, "shares 0 0"),
    ):
        s.receive(1, SyncRequest(first, count)).expect(f"sync_response {expected} to 1")
    s.receive(1, GetBatches(0, blocks[2].batches[0].digest, 2, 3)).expect("batches 3 2 to 1")
    yield "A node serves blocks up to the last proof, and the batches of an earlier epoch", "E6.9 L6", s

    n = Network()
    blocks = [n.extend_encrypted() for _ in range(2)]
    s = send_shares(start_member(n, "sync_response details").finalize(blocks[0]), n, 1, 0, 1).finalize(blocks[1])
    for first, count, expected in (
        (1, 32, "1 shares 1 1 0"),
        (2, 1, "2 shares 0 0"),
        (2, 0, "shares 0 0"),
        (3, 1, "shares 0 0"),
        (0, 1, "shares 0 0"),
    ):
        s.receive(1, SyncRequest(first, count)).expect(f"sync_response {expected} to 1")
    yield "A block that lacks shares is served only to a peer that requests it", "H10.4", s
    n = Network()
    blocks = [n.extend_encrypted(), *n.grow(32)]
    s = send_shares(start_member(n, "sync_response details").finalize(*blocks), n, 1, 0, 1)
    s.receive(1, SyncRequest(1, 32)).expect("sync_response 1 2 * 33 shares 1 0 0 to 1")
    yield "A run of 33 blocks is served as headers, with the shares of the first", "H10.3", s
    n = Network(epoch_ms=33_000)
    s = start_follower(n, "sync_response details").respond(
        0, *prove_by_last(n.grow(34))[:33], epoch_change=n.end_epoch(0)
    )
    s.receive(1, SyncRequest(1, 32)).expect("sync_response 1 2 * 33 shares 0 1 to 1")
    yield "A run of 33 blocks is served up to the epoch change that proves it", "E6.9 E6.10", s
    n = Network(epoch_ms=1_000)
    s = start_member(n, "sync_response").finalize(closing := n.extend(), n.make_block(closing.header))
    s.receive(1, SyncRequest(1, 32)).expect("sync_response shares to 1", height=1)
    yield "A closing block with neither a finalization nor an epoch change is not served", "E6.9", s

    n = Network(max_lane_advance=9)
    batches = list[Batch]()
    s = start_member(n, "sync_response batches details")
    for _ in range(9):
        batches.append(n.make_batch(n.make_block(n.genesis.header, *batches).header, [bytes(60_000)] * 8))
        s.receive(0, batches[-1], merge=True)
    s.finalize(*strip_batches([n.make_block(n.genesis.header, *batches)])).step(restart=True)
    s.receive(1, SyncRequest(1, 32)).expect("sync_response 1 shares 0 0 to 1")
    s.receive(1, GetBatches(0, batches[-1].digest, 1, 9)).expect("batches 9 8 7 6 5 4 3 2 to 1")
    yield "A block above 4 MiB is served as a header, and its batches as far as they fit", "R2 L6", s
