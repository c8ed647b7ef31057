"""Followers are strangers: they are told what is final when it is, at most so much, and nothing else."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from p2p.memory import MemoryHub, MemoryNetwork
from p2p.network import LocalHost, NetworkConfig
from sequencer.node import follower_server as serving
from sequencer.node.follower_server import ALLOWED_PEER_WEIGHT, MAX_REQUESTS, MAX_REQUESTS_PER_FOLLOWER, FollowerServer
from sequencer.types.evidence import Evidence, InvalidBatch, SignedDigest, find_equivocation
from sequencer.types.parameters import MAX_BATCH_PAYLOAD_BYTES
from sequencer.types.peer_messages import (
    MAX_MESSAGE_BYTES,
    Batches,
    Channel,
    EvidenceMessage,
    GetBatches,
    GetBlockHeaders,
    GetSnapshot,
    GetSnapshotChunk,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
    decode_message,
)
from sequencer.types.signing import SignatureKind
from tests.support.node_fakes import FakeProgress, GatedStore
from tests.support.store import ChainBuilder, make_batch, make_digest, make_home, open_store
from tests.support.waiting import wait_until

HOST = LocalHost(bytes(32), "/memory")


class Line(MemoryNetwork):
    """Remembers what is sent to followers."""

    def __init__(self) -> None:
        super().__init__(MemoryHub(), NetworkConfig("val0", bytes(8), HOST, HOST, HOST, ()))
        self.sent: list[tuple[str, PeerMessage]] = []
        self.refused = 0
        self.is_up = True
        self.deaf = ""
        """Name of a follower that does not read."""

    def send(self, name: str, channel: str, payload: bytes) -> bool:
        assert channel == "open"
        if not self.is_up or name == self.deaf:
            self.refused += 1
            return False
        self.sent.append((name, decode_message(payload, Channel.DATA)))
        return True


class Served:
    """Followers of a node whose store and progress are scripted."""

    def __init__(self, nursery: trio.Nursery, height: int, known: frozenset[str] = frozenset()) -> None:
        self.line, self.store, self.progress = Line(), GatedStore(), FakeProgress(height)
        self.followers = FollowerServer(self.line, self.store, known=known)
        nursery.start_soon(self.followers.run, self.progress)


async def test_block_that_is_there_is_sent_at_once(nursery: trio.Nursery) -> None:
    """Nobody waits for what exists."""
    served = Served(nursery, 3)
    chain = ChainBuilder()
    chain.grow(3)
    served.store.blocks = tuple(chain.blocks)
    served.followers.receive("stranger", SyncRequest(1, 5))
    await wait_until(lambda: served.line.sent)
    assert served.line.sent == [("stranger", SyncResponse(tuple(chain.blocks), None))]
    nursery.cancel_scope.cancel()


async def test_request_for_the_next_block_waits_for_it(nursery: trio.Nursery) -> None:
    """A follower at the head asks once and hears when there is news."""
    served = Served(nursery, 0)
    chain = ChainBuilder()
    chain.grow(1)
    served.followers.receive("stranger", SyncRequest(1, 5))
    await wait_all_tasks_blocked()
    assert served.line.sent == []
    served.store.blocks = tuple(chain.blocks)

    served.progress.advance_to(1)

    await wait_until(lambda: served.line.sent)
    assert served.line.sent == [("stranger", SyncResponse(tuple(chain.blocks), None))]
    nursery.cancel_scope.cancel()


async def test_followers_at_the_head_cost_one_reading(nursery: trio.Nursery) -> None:
    """All of them ask for the same block."""
    served = Served(nursery, 3)
    chain = ChainBuilder()
    chain.grow(1)
    served.store.blocks = tuple(chain.blocks)
    for name in ("one", "two", "three"):
        served.followers.receive(name, SyncRequest(3, 5))
    await wait_until(lambda: len(served.line.sent) == 3)
    assert {name for name, _ in served.line.sent} == {"one", "two", "three"}
    assert served.store.loads == 1
    nursery.cancel_scope.cancel()


async def test_request_without_an_answer_ends_empty(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    """So that the follower asks somebody else: before that it is looked at once per new height."""
    monkeypatch.setattr(serving, "LONG_POLL_SECONDS", 0.05)
    served = Served(nursery, 7)
    served.followers.receive("stranger", SyncRequest(1, 5))
    await wait_until(lambda: served.line.sent)
    assert served.line.sent == [("stranger", SyncResponse((), None))]
    nursery.cancel_scope.cancel()


async def test_request_for_a_height_beyond_the_store_ends_empty(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Any stranger may ask for any height: no number that a message can carry stops the node."""
    monkeypatch.setattr(serving, "LONG_POLL_SECONDS", 0.05)
    line = Line()
    followers = FollowerServer(line, open_store(make_home(tmp_path)))
    nursery.start_soon(followers.run, FakeProgress(7))
    followers.receive("stranger", SyncRequest(2**63, 1))
    await wait_until(lambda: line.sent)
    assert line.sent == [("stranger", SyncResponse((), None))]
    nursery.cancel_scope.cancel()


async def test_request_for_a_block_that_is_pruned_is_answered_at_once(nursery: trio.Nursery) -> None:
    """The follower hears from where on there are blocks, and looks for a snapshot. # R2"""
    served = Served(nursery, 900)
    served.store.oldest = 700
    served.followers.receive("stranger", SyncRequest(1, 5))
    with trio.fail_after(serving.LONG_POLL_SECONDS / 2):
        await wait_until(lambda: served.line.sent)
    assert served.line.sent == [("stranger", SyncResponse((), None, 700, 700))]
    assert served.followers.lowest_requested == {"stranger": 1}
    nursery.cancel_scope.cancel()


async def test_snapshots_are_offered_and_served_in_chunks(nursery: trio.Nursery) -> None:
    """As they stand on the disk: who fetches them checks them. # R2"""
    served = Served(nursery, 900)
    served.store.snapshot = b"chunk 3"
    served.followers.receive("stranger", GetSnapshot(5))
    served.followers.receive("stranger", GetSnapshotChunk(800, 3))
    await wait_until(lambda: len(served.line.sent) == 2)
    assert served.line.sent == [
        ("stranger", SnapshotOffer(1, 0, None)),
        ("stranger", SnapshotChunk(800, 3, b"chunk 3")),
    ]
    assert served.followers.counters == {"follower_offers_answered": 1, "follower_chunks_answered": 1}
    nursery.cancel_scope.cancel()


async def test_batches_of_a_block_that_travelled_without_them_are_served(nursery: trio.Nursery) -> None:
    """As many as fit a message, from the tip downwards; several lanes may be asked for at a time. # L6"""
    served = Served(nursery, 7)
    chain = ChainBuilder()
    chain.grow(4, payload=bytes(MAX_BATCH_PAYLOAD_BYTES - 64))
    batches = tuple(block.batches[0] for block in reversed(chain.blocks))
    served.store.batches = batches
    served.followers.receive("stranger", GetBatches(0, batches[0].digest, 1, 4))
    served.followers.receive("stranger", GetBatches(1, batches[0].digest, 1, 4))
    await wait_until(lambda: len(served.line.sent) == 2)
    assert served.line.sent == [("stranger", Batches(lane, batches[:3])) for lane in (0, 1)]
    nursery.cancel_scope.cancel()


async def test_follower_gets_only_what_fits_and_is_finalized(nursery: trio.Nursery) -> None:
    """A block above the limit of a message, or one that proves nothing, must not stop the node or be sent."""
    served = Served(nursery, 3)
    chain = ChainBuilder()
    chain.grow(1)
    chain.grow(1, is_finalized=False)
    chain.grow(1, payload=bytes(MAX_MESSAGE_BYTES))
    served.store.blocks = tuple(chain.blocks)
    served.followers.receive("stranger", SyncRequest(1, 5))
    await wait_until(lambda: served.line.sent)
    assert served.line.sent == [("stranger", SyncResponse(served.store.blocks[:1], None))]
    nursery.cancel_scope.cancel()


async def test_anything_but_a_request_is_a_bad_mark() -> None:
    """A follower has nothing to say in agreement."""
    line = Line()
    FollowerServer(line, GatedStore()).receive("hostile", GetBlockHeaders(bytes(32), 3))
    assert line.strikes == {"hostile": 1}


async def test_requests_of_followers_are_bounded() -> None:
    """What is above is dropped and counted; a newer request for blocks replaces the older."""
    followers = FollowerServer(Line(), GatedStore())
    for number in range(MAX_REQUESTS + 10):
        followers.receive(f"follower{number}", SyncRequest(1, 5))
        followers.receive(f"follower{number}", SyncRequest(2, 5))
    assert len(followers._waiting) == MAX_REQUESTS
    assert followers.counters["follower_requests_dropped"] == 20


async def test_requests_of_one_follower_are_bounded() -> None:
    """It cannot fill the table alone; when it goes its requests go too."""
    followers = FollowerServer(Line(), GatedStore())
    for lane in range(MAX_REQUESTS_PER_FOLLOWER + 5):
        followers.receive("greedy", GetBatches(lane, bytes(32), 1, 1))
    assert len(followers._waiting) == MAX_REQUESTS_PER_FOLLOWER
    assert followers.counters["follower_requests_dropped"] == 5
    followers.on_disconnected("greedy")
    assert len(followers._waiting) == 0


async def test_follower_that_draws_much_lets_the_others_go_first(nursery: trio.Nursery) -> None:
    """Whoever fills its room with requests waits for itself, not the others for it."""
    served = Served(nursery, 0)
    for lane in range(MAX_REQUESTS_PER_FOLLOWER):
        served.followers.receive("greedy", GetBatches(lane, bytes(32), 1, 1))
    served.followers.receive("modest", GetSnapshot(0))
    await wait_until(lambda: len(served.line.sent) == MAX_REQUESTS_PER_FOLLOWER + 1)
    assert [name for name, _ in served.line.sent][:3] == ["greedy", "modest", "greedy"]
    nursery.cancel_scope.cancel()


async def test_follower_with_many_small_requests_lets_the_others_go_first(nursery: trio.Nursery) -> None:
    """The pause after an answer counts, too, or who drew a large one would wait for thousands of small ones."""
    served = Served(nursery, 0)
    served.store.snapshot = bytes(50_000)
    served.followers.receive("modest", GetSnapshotChunk(800, 3))
    served.followers.receive("modest", GetSnapshot(0))
    for lane in range(MAX_REQUESTS_PER_FOLLOWER):
        served.followers.receive("greedy", GetBatches(lane, bytes(32), 1, 1))
    await wait_until(lambda: len(served.line.sent) == MAX_REQUESTS_PER_FOLLOWER + 2)
    assert [name for name, _ in served.line.sent][:5] == ["modest", "greedy", "greedy", "greedy", "modest"]
    nursery.cancel_scope.cancel()


async def test_strangers_together_do_not_hold_up_a_follower_that_the_operator_named(nursery: trio.Nursery) -> None:
    """An executor asks for one thing at a time; starved it votes too late, and its rollup is suspended."""
    served = Served(nursery, 0, frozenset({"executor"}))
    for number in range(ALLOWED_PEER_WEIGHT):
        for lane in range(4):
            served.followers.receive(f"stranger {number}", GetBatches(lane, bytes(32), 1, 1))
    for lane in range(4):
        before = len(served.line.sent)
        served.followers.receive("executor", GetBatches(lane, bytes(32), 1, 1))
        await wait_until(lambda: [name for name, _ in served.line.sent].count("executor") > lane)  # noqa: B023  # awaited here
        assert len(served.line.sent) <= before + 3
    nursery.cancel_scope.cancel()


async def test_follower_that_does_not_read_lets_the_others_go_first(nursery: trio.Nursery) -> None:
    """What was read from the store for it counts as drawn, or it would be next for ever."""
    served = Served(nursery, 0)
    served.line.deaf = "deaf"
    for lane in range(MAX_REQUESTS_PER_FOLLOWER):
        served.followers.receive("deaf", GetBatches(lane, bytes(32), 1, 1))
    served.followers.receive("modest", GetSnapshot(0))
    await wait_until(lambda: served.line.sent)
    assert served.line.refused == 1
    nursery.cancel_scope.cancel()


async def test_follower_that_leaves_before_its_answer_is_forgotten(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A stranger may come under any number of names."""
    served = Served(nursery, 0)
    left: list[str] = []

    def leave(name: str, channel: str, payload: bytes) -> bool:
        served.followers.on_disconnected(name)
        left.append(name)
        return False

    monkeypatch.setattr(served.line, "send", leave)
    served.followers.receive("stranger", GetSnapshot(0))
    await wait_until(lambda: left)
    await wait_all_tasks_blocked()
    assert served.followers._finish_tags == {}
    nursery.cancel_scope.cancel()


async def test_follower_is_told_evidence_once_with_its_answers(nursery: trio.Nursery) -> None:
    """A few pieces at a time, the large one never; after a new connection all again. # X1-X7"""
    line, store = Line(), GatedStore()
    held = [*(make_pair(view) for view in range(5)), make_large_evidence()]
    followers = FollowerServer(line, store, lambda: held)
    nursery.start_soon(followers.run, FakeProgress(7))
    told: list[list[int]] = []
    for step in range(4):
        if step == 3:
            followers.on_disconnected("stranger")
        line.sent.clear()
        followers.receive("stranger", GetSnapshot(0))
        await wait_until(lambda: line.sent)
        await wait_all_tasks_blocked()
        told.append([message.evidence.number for _, message in line.sent if isinstance(message, EvidenceMessage)])
    assert told == [[0, 1, 2, 3], [4], [], [0, 1, 2, 3]]
    nursery.cancel_scope.cancel()


async def test_follower_that_left_before_its_answer_is_told_evidence_when_it_is_back(nursery: trio.Nursery) -> None:
    """Nothing is remembered of who is gone, however many identities a stranger has."""
    line, store = Line(), GatedStore()
    followers = FollowerServer(line, store, lambda: (make_pair(1),))
    nursery.start_soon(followers.run, FakeProgress(1))
    line.is_up = False
    followers.receive("stranger", GetBatches(1, make_digest(1), 1, 1))
    await wait_until(lambda: line.refused)
    line.is_up = True
    followers.receive("stranger", GetBatches(1, make_digest(1), 1, 1))
    await wait_until(lambda: line.sent)
    assert [type(message) for _, message in line.sent] == [Batches, EvidenceMessage]
    nursery.cancel_scope.cancel()


def make_large_evidence() -> InvalidBatch:
    batch = make_batch(1, 1, text=bytes(20_000))
    return InvalidBatch(batch.header, batch.signature, batch.payload)


def make_pair(view: int) -> Evidence:
    digests = (make_digest(1), make_digest(2))
    one, other = (SignedDigest(SignatureKind.NOTARIZE, 0, 1, view, digest, bytes(64)) for digest in digests)
    found = find_equivocation(one, other)
    assert found is not None
    return found
