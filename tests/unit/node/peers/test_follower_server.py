"""Long polling, limits and fair scheduling of responses to followers."""

from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from p2p.libp2p_network import Libp2pNetwork
from sequencer.node.peers.follower_server import (
    ALLOWED_PEER_WEIGHT,
    MAX_REQUESTS,
    MAX_REQUESTS_PER_FOLLOWER,
    MAX_WAITING_FOLLOWERS,
    MIN_RESPONSE_COST_BYTES,
    RESPONSE_BYTES_PER_SECOND,
    WAITING_SECONDS,
    FollowerServer,
)
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.evidence import Evidence, InvalidBatch, SignedDigest, find_equivocation
from sequencer.protocol.host.peer_messages import (
    MAX_MESSAGE_BYTES,
    Batches,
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
    decode_open_message,
    encode_message,
)
from sequencer.protocol.parameters import MAX_BATCH_PAYLOAD_BYTES
from sequencer.protocol.results.executed import NamespaceList
from sequencer.protocol.signing import SignatureKind
from sequencer.replica.sync.recent_chain import MAX_DEFERRAL_MS, MAX_DEFERRED_BLOCKS
from tests.support.node_fakes import FakeProgress, GatedStore
from tests.support.p2p_cluster import make_config
from tests.support.store import (
    ChainBuilder,
    make_batch,
    make_commitment_certificate,
    make_digest,
    make_executed,
    make_home,
    open_store,
)
from tests.support.waiting import wait_until


class RecordingNetwork(Libp2pNetwork):
    """Records the messages that are sent to followers."""

    def __init__(self) -> None:
        super().__init__(make_config(0, 1, {}))
        self.strikes: Counter[str] = Counter()
        self.sent: list[tuple[str, PeerMessage]] = []
        self.rejected = 0
        self.is_up = True
        self.stalled = ""
        """The name of a follower whose send queue is always full."""

    def report_misbehaviour(self, name: str, reason: str) -> None:
        self.strikes[name] += 1

    def send(self, name: str, stream: str, payload: bytes) -> bool:
        assert stream == "open"
        if not self.is_up or name == self.stalled:
            self.rejected += 1
            return False
        self.sent.append((name, decode_open_message(payload)))
        return True


class ServerHarness:
    """A running follower server with a fake store and chain height."""

    def __init__(self, nursery: trio.Nursery, height: int, allowed: frozenset[str] = frozenset()) -> None:
        self.network = RecordingNetwork()
        self.store = GatedStore()
        self.progress = FakeProgress(height)
        self.followers = FollowerServer(self.network, self.store, allowed=allowed)
        self.chain = ChainBuilder()
        nursery.start_soon(self.followers.run, self.progress)

    async def add_block(self, rollup: int) -> None:
        """Publish a block with an item on a rollup, which only the server's memory has."""
        self.chain.grow(1)
        block = self.chain.blocks[-1]
        self.progress.recent_chain.on_persisted(block)
        self.progress.recent_chain.on_executed(replace(make_executed(block), namespaces=(NamespaceList(rollup, ()),)))
        self.progress.advance_to(block.header.height)
        await wait_all_tasks_blocked()

    async def certify(self, height: int) -> None:
        self.progress.recent_chain.certificate = make_commitment_certificate(height)
        self.progress.advance_to(self.progress.height)
        await wait_all_tasks_blocked()

    def list_served_heights(self) -> list[list[int]]:
        responses = [message for _, message in self.network.sent if isinstance(message, SyncResponse)]
        return [[block.header.height for block in response.blocks] for response in responses]


async def test_stored_block_is_served(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 3)
    chain = ChainBuilder()
    chain.grow(3)
    harness.store.blocks = tuple(chain.blocks)
    harness.followers.receive("untrusted", SyncRequest(1, 5))
    await wait_until(lambda: harness.network.sent)
    assert harness.network.sent == [("untrusted", SyncResponse(tuple(chain.blocks), None))]
    nursery.cancel_scope.cancel()


async def test_request_for_a_future_block_is_served_when_the_block_arrives(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 0)
    chain = ChainBuilder()
    chain.grow(1)
    harness.followers.receive("untrusted", SyncRequest(1, 5))
    await wait_all_tasks_blocked()
    assert harness.network.sent == []
    harness.store.blocks = tuple(chain.blocks)

    harness.progress.advance_to(1)

    await wait_until(lambda: harness.network.sent)
    assert harness.network.sent == [("untrusted", SyncResponse(tuple(chain.blocks), None))]
    nursery.cancel_scope.cancel()


async def test_identical_block_requests_share_one_store_read(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 3)
    chain = ChainBuilder()
    chain.grow(1)
    harness.store.blocks = tuple(chain.blocks)
    for name in ("one", "two", "three"):
        harness.followers.receive(name, SyncRequest(3, 5))
    await wait_until(lambda: len(harness.network.sent) == 3)
    assert {name for name, _ in harness.network.sent} == {"one", "two", "three"}
    assert harness.store.loads == 1
    nursery.cancel_scope.cancel()


async def test_expired_long_poll_returns_an_empty_response(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 7)
    harness.followers.receive("untrusted", SyncRequest(1, 5))
    await wait_until(lambda: harness.network.sent)
    assert harness.network.sent == [("untrusted", SyncResponse((), None))]
    nursery.cancel_scope.cancel()


async def test_height_beyond_the_sqlite_integer_range_returns_an_empty_response(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    network = RecordingNetwork()
    followers = FollowerServer(network, open_store(make_home(tmp_path)))
    nursery.start_soon(followers.run, FakeProgress(7))
    followers.receive("untrusted", SyncRequest(2**63, 1))
    await wait_until(lambda: network.sent)
    assert network.sent == [("untrusted", SyncResponse((), None))]
    nursery.cancel_scope.cancel()


async def test_R2_request_for_a_pruned_block_is_not_long_polled(nursery: trio.Nursery, mock_clock: MockClock) -> None:
    """The mock clock does not advance, so a long poll would never expire."""
    harness = ServerHarness(nursery, 900)
    harness.store.oldest = 700
    harness.followers.receive("untrusted", SyncRequest(1, 5))
    await wait_until(lambda: harness.network.sent or (harness.store.loads and harness.followers._queue))
    assert harness.network.sent == [("untrusted", SyncResponse((), None, 700, 700))]
    assert harness.followers.lowest_requested == {"untrusted": 1}
    nursery.cancel_scope.cancel()


async def test_R2_snapshot_offers_and_chunks_are_served(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 900)
    harness.store.snapshot = b"chunk 3"
    harness.followers.receive("untrusted", GetSnapshot(5))
    harness.followers.receive("untrusted", GetSnapshotChunk(800, 3))
    await wait_until(lambda: len(harness.network.sent) == 2)
    assert harness.network.sent == [
        ("untrusted", SnapshotOffer(1, 0, None)),
        ("untrusted", SnapshotChunk(800, 3, b"chunk 3")),
    ]
    assert harness.followers.counters == {"follower_offers_served": 1, "follower_chunks_served": 1}
    nursery.cancel_scope.cancel()


async def test_L6_concurrent_requests_for_batches_of_one_lane_are_all_answered(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 7)
    chain = ChainBuilder()
    batches = tuple(block.batches[0] for block in chain.grow(3))
    harness.store.batches = batches[:1]
    for position, batch in enumerate(batches, 1):
        harness.followers.receive("untrusted", GetBatches(0, batch.digest, position, position))
    await wait_until(lambda: len(harness.network.sent) == 3)
    assert harness.followers.counters["follower_batches_served"] == 3
    nursery.cancel_scope.cancel()


async def test_L6_batch_responses_are_truncated_to_fit_one_message(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 7)
    chain = ChainBuilder()
    chain.grow(4, payload=bytes(MAX_BATCH_PAYLOAD_BYTES - 64))
    batches = tuple(block.batches[0] for block in reversed(chain.blocks))
    harness.store.batches = batches
    harness.followers.receive("untrusted", GetBatches(0, batches[0].digest, 1, 4))
    harness.followers.receive("untrusted", GetBatches(1, batches[0].digest, 1, 4))
    await wait_until(lambda: len(harness.network.sent) == 2)
    assert harness.network.sent == [("untrusted", Batches(lane, batches[:3])) for lane in (0, 1)]
    nursery.cancel_scope.cancel()


async def test_block_response_ends_at_the_last_finalized_block_that_fits(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 3)
    chain = ChainBuilder()
    chain.grow(1)
    chain.grow(1, is_finalized=False)
    chain.grow(1, payload=bytes(MAX_MESSAGE_BYTES))
    harness.store.blocks = tuple(chain.blocks)
    harness.followers.receive("untrusted", SyncRequest(1, 5))
    await wait_until(lambda: harness.network.sent)
    assert harness.network.sent == [("untrusted", SyncResponse(harness.store.blocks[:1], None))]
    nursery.cancel_scope.cancel()


async def test_non_request_earns_a_strike() -> None:
    network = RecordingNetwork()
    FollowerServer(network, GatedStore()).receive("hostile", GetBlockHeaders(bytes(32), 3))
    assert network.strikes == {"hostile": 1}


async def test_total_queue_is_bounded_and_newer_requests_replace_older_ones() -> None:
    followers = FollowerServer(RecordingNetwork(), GatedStore())
    for number in range(MAX_REQUESTS + 10):
        followers.receive(f"follower{number}", SyncRequest(1, 5))
        followers.receive(f"follower{number}", SyncRequest(2, 5))
    assert len(followers._queue) == MAX_REQUESTS
    assert followers.counters["follower_requests_dropped"] == 20


async def test_queue_per_follower_is_bounded_and_cleared_on_disconnect() -> None:
    followers = FollowerServer(RecordingNetwork(), GatedStore())
    for lane in range(MAX_REQUESTS_PER_FOLLOWER + 5):
        followers.receive("greedy", GetBatches(lane, bytes(32), 1, 1))
    assert len(followers._queue) == MAX_REQUESTS_PER_FOLLOWER
    assert followers.counters["follower_requests_dropped"] == 5
    followers.on_disconnected("greedy")
    assert len(followers._queue) == 0


async def test_follower_with_a_full_queue_does_not_starve_others(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 0)
    for lane in range(MAX_REQUESTS_PER_FOLLOWER):
        harness.followers.receive("greedy", GetBatches(lane, bytes(32), 1, 1))
    harness.followers.receive("modest", GetSnapshot(0))
    await wait_until(lambda: len(harness.network.sent) == MAX_REQUESTS_PER_FOLLOWER + 1)
    assert [name for name, _ in harness.network.sent][:3] == ["greedy", "modest", "greedy"]
    nursery.cancel_scope.cancel()


async def test_responses_to_all_followers_share_one_rate(nursery: trio.Nursery, mock_clock: MockClock) -> None:
    harness = ServerHarness(nursery, 0)
    harness.store.snapshot = bytes(1 << 18)
    harness.followers.receive("uses up the burst", GetSnapshotChunk(800, 3))
    await wait_until(lambda: harness.network.sent)
    harness.network.sent.clear()
    mock_clock.jump(0.000_1)
    for name in ("first", "second"):
        harness.followers.receive(name, GetSnapshotChunk(800, 3))
    await wait_until(lambda: harness.network.sent)
    seconds_per_response = len(harness.store.snapshot) / RESPONSE_BYTES_PER_SECOND
    mock_clock.jump(0.9 * seconds_per_response)
    await wait_all_tasks_blocked(0.05)
    assert len(harness.network.sent) == 1
    mock_clock.jump(0.2 * seconds_per_response)
    await wait_until(lambda: len(harness.network.sent) == 2)
    nursery.cancel_scope.cancel()


async def test_small_responses_are_charged_the_minimum_cost(nursery: trio.Nursery) -> None:
    """Otherwise a follower would wait behind thousands of empty responses after one large one."""
    harness = ServerHarness(nursery, 0)
    harness.store.snapshot = bytes(MIN_RESPONSE_COST_BYTES * 5 // 2)
    harness.followers.receive("modest", GetSnapshotChunk(800, 3))
    harness.followers.receive("modest", GetSnapshot(0))
    for lane in range(MAX_REQUESTS_PER_FOLLOWER):
        harness.followers.receive("greedy", GetBatches(lane, bytes(32), 1, 1))
    await wait_until(lambda: len(harness.network.sent) == MAX_REQUESTS_PER_FOLLOWER + 2)
    assert [name for name, _ in harness.network.sent][:5] == ["modest", "greedy", "greedy", "greedy", "modest"]
    nursery.cancel_scope.cancel()


async def test_allowed_peer_is_served_ahead_of_untrusted_peers(nursery: trio.Nursery) -> None:
    """A starved executor would vote late, and its rollup would be suspended."""
    harness = ServerHarness(nursery, 0, frozenset({"executor"}))
    for number in range(ALLOWED_PEER_WEIGHT):
        for lane in range(4):
            harness.followers.receive(f"untrusted {number}", GetBatches(lane, bytes(32), 1, 1))
    for lane in range(4):
        before = len(harness.network.sent)
        harness.followers.receive("executor", GetBatches(lane, bytes(32), 1, 1))
        await wait_until(lambda: [name for name, _ in harness.network.sent].count("executor") > lane)  # noqa: B023  # awaited here
        assert len(harness.network.sent) <= before + 3
    nursery.cancel_scope.cancel()


async def test_follower_that_does_not_read_is_still_charged(nursery: trio.Nursery) -> None:
    harness = ServerHarness(nursery, 0)
    harness.network.stalled = "stalled"
    for lane in range(MAX_REQUESTS_PER_FOLLOWER):
        harness.followers.receive("stalled", GetBatches(lane, bytes(32), 1, 1))
    harness.followers.receive("modest", GetSnapshot(0))
    await wait_until(lambda: harness.network.sent)
    assert harness.network.rejected == 1
    nursery.cancel_scope.cancel()


async def test_disconnect_during_a_response_leaves_no_state(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An attacker can connect under any number of peer ids."""
    harness = ServerHarness(nursery, 0)
    left: list[str] = []

    def leave(name: str, stream: str, payload: bytes) -> bool:
        harness.followers.on_disconnected(name)
        left.append(name)
        return False

    monkeypatch.setattr(harness.network, "send", leave)
    harness.followers.receive("untrusted", GetSnapshot(0))
    await wait_until(lambda: left)
    await wait_all_tasks_blocked()
    assert harness.followers._finish_tags == {}
    nursery.cancel_scope.cancel()


async def test_evidence_is_sent_once_per_connection_and_oversized_evidence_is_skipped(nursery: trio.Nursery) -> None:
    network = RecordingNetwork()
    store = GatedStore()
    evidence = [*(make_equivocation(view) for view in range(5)), make_large_evidence()]
    followers = FollowerServer(network, store, lambda: evidence)
    nursery.start_soon(followers.run, FakeProgress(7))
    received: list[list[int]] = []
    for step in range(4):
        if step == 3:
            followers.on_disconnected("untrusted")
        network.sent.clear()
        followers.receive("untrusted", GetSnapshot(0))
        await wait_until(lambda: network.sent)
        await wait_all_tasks_blocked()
        received.append(
            [message.evidence.number for _, message in network.sent if isinstance(message, EvidenceMessage)]
        )
    assert received == [[0, 1, 2, 3], [4], [], [0, 1, 2, 3]]
    nursery.cancel_scope.cancel()


async def test_evidence_is_not_marked_as_sent_when_the_response_fails(nursery: trio.Nursery) -> None:
    network = RecordingNetwork()
    store = GatedStore()
    followers = FollowerServer(network, store, lambda: (make_equivocation(1),))
    nursery.start_soon(followers.run, FakeProgress(1))
    network.is_up = False
    followers.receive("untrusted", GetBatches(1, make_digest(1), 1, 1))
    await wait_until(lambda: network.rejected)
    network.is_up = True
    followers.receive("untrusted", GetBatches(1, make_digest(1), 1, 1))
    await wait_until(lambda: network.sent)
    assert [type(message) for _, message in network.sent] == [Batches, EvidenceMessage]
    nursery.cancel_scope.cancel()


def make_large_evidence() -> InvalidBatch:
    batch = make_batch(1, 1, text=bytes(20_000))
    return InvalidBatch(batch.header, batch.signature, batch.payload)


def make_equivocation(view: int) -> Evidence:
    digests = (make_digest(1), make_digest(2))
    one, other = (SignedDigest(SignatureKind.NOTARIZE, 0, 1, view, digest, bytes(64)) for digest in digests)
    found = find_equivocation(one, other)
    assert found is not None
    return found


@pytest.fixture
async def at_head(nursery: trio.Nursery, mock_clock: MockClock) -> ServerHarness:
    """A server with one certified block, whose clock stands still."""
    harness = ServerHarness(nursery, 0)
    await harness.add_block(rollup=1)
    await harness.certify(1)
    return harness


async def test_new_block_reaches_sixty_followers_from_memory_without_a_pause(at_head: ServerHarness) -> None:
    for number in range(60):
        at_head.followers.receive(f"executor{number}", SyncRequest(2, 32))
    await at_head.add_block(rollup=1)
    assert at_head.list_served_heights() == [[2]] * 60


async def test_certificate_follows_its_block_once_without_another_request(at_head: ServerHarness) -> None:
    at_head.followers.receive("full", SyncRequest(2, 32))
    await at_head.add_block(rollup=1)
    await at_head.certify(2)
    await at_head.add_block(rollup=1)
    await at_head.certify(3)
    assert at_head.network.sent[1:] == [("full", make_commitment_certificate(2))]


async def test_idle_executor_is_served_as_soon_as_a_block_concerns_its_rollup(at_head: ServerHarness) -> None:
    at_head.followers.receive("executor", SyncRequest(2, 32, idle_rollup=7))
    await at_head.add_block(rollup=1)
    assert at_head.network.sent == []
    await at_head.add_block(rollup=7)
    assert at_head.list_served_heights() == [[2, 3]]


@pytest.mark.parametrize("cause", ["time", "blocks", "request"])
async def test_deferral_of_an_idle_executor_ends(at_head: ServerHarness, mock_clock: MockClock, cause: str) -> None:
    at_head.followers.receive("executor", SyncRequest(2, 32, idle_rollup=7))
    for _ in range(MAX_DEFERRED_BLOCKS):
        await at_head.add_block(rollup=1)
    assert at_head.network.sent == []
    if cause == "time":
        mock_clock.jump(MAX_DEFERRAL_MS / 1_000)
    elif cause == "blocks":
        await at_head.add_block(rollup=1)
    else:
        at_head.followers.receive("executor", SyncRequest(2, 32))
    await wait_all_tasks_blocked()
    assert at_head.list_served_heights() == [list(range(2, at_head.progress.height + 1))]


async def test_E2_commitment_votes_go_to_the_latest_paying_followers_for_a_while(
    nursery: trio.Nursery, mock_clock: MockClock
) -> None:
    harness = ServerHarness(nursery, height=0)
    vote = CommitmentVote(0, 1, bytes(32), bytes(64))

    def list_recipients() -> set[str]:
        harness.network.sent.clear()
        harness.followers.send_vote(encode_message(vote))
        assert all(message == vote for _, message in harness.network.sent)
        return {name for name, _ in harness.network.sent}

    assert list_recipients() == set()
    names = [f"follower{number}" for number in range(MAX_WAITING_FOLLOWERS + 1)]
    for name in names:
        harness.followers.on_paying_gossip(name)
    assert list_recipients() == set(names[1:])
    mock_clock.jump(WAITING_SECONDS - 1)
    harness.followers.on_paying_gossip(names[1])
    mock_clock.jump(2)
    assert list_recipients() == {names[1]}
    nursery.cancel_scope.cancel()
