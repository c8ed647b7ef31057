"""State sync selects and downloads a certified snapshot and attributes invalid data to its providers."""

import itertools
from collections import deque
from collections.abc import Mapping
from dataclasses import replace

import pytest

from sequencer.node.store.states import StateStore
from sequencer.protocol.chain.snapshot import (
    MAX_SNAPSHOT_CHUNKS,
    SNAPSHOT_CHUNK_BYTES,
    SnapshotManifest,
    compute_chunk_digest,
    compute_chunk_digests,
    split_snapshot,
)
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import (
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
)
from sequencer.protocol.state.state_tree import build_tree, encode_node
from sequencer.replica.sync.snapshot_download import (
    CHUNK_TIMEOUT_MS,
    DOWNLOAD_BASE_MS,
    MAX_CHUNK_TIMEOUTS,
    MAX_OPEN_REQUESTS,
    SnapshotDownload,
)
from sequencer.replica.sync.state_sync import (
    CONNECT_WAIT_MS,
    MAX_BLOCK_SYNC_PAUSE_MS,
    MAX_ROUND_PAUSE_MS,
    MIN_FAULTY_BACKOFF_MS,
    MIN_ROUND_PAUSE_MS,
    OFFER_TIMEOUT_MS,
    FetchedSnapshot,
    SnapshotNeed,
    StateSync,
)
from sequencer.replica.sync.tree_download import MissingNodes
from sequencer.testing.simulation.runtime.database import SimulatedDatabase
from tests.support.core.committee import VERIFY, SigningCommittee, at, make_genesis, name_digest
from tests.support.core.snapshots import make_chain, make_header, make_manifest

GROUP = SigningCommittee()
DATA = bytes(range(256)) * 4_096
"""A snapshot of four chunks."""
MANIFEST = make_manifest(GROUP, DATA)
ALTERED = DATA[:-1] + b"?"
CHUNK = bytes(SNAPSHOT_CHUNK_BYTES)
RETAIN = 100
FRAME_BYTES = 64 << 10
"""A node sees the bytes of a response in steps of this size."""


class SyncHarness:
    """Validator 0's state sync, with peers that immediately serve the given (manifest, bytes) pairs."""

    def __init__(
        self,
        snapshots: Mapping[int, tuple[SnapshotManifest | None, bytes]],
        need: SnapshotNeed = SnapshotNeed.BLOCKS_PRUNED,
    ) -> None:
        self.snapshots = dict(snapshots)
        self.need = need
        self.sync = StateSync(GROUP.network_id, GROUP.committee, VERIFY, RETAIN, 0)
        self.now_ms = 0
        self.requested: list[Send] = []
        self.errors: dict[int, str] = {}
        for peer in sorted(snapshots):
            self.sync.on_connected(peer)

    def run(self, until_ms: int = CONNECT_WAIT_MS) -> FetchedSnapshot | None:
        """Run until a snapshot is complete or nothing is due by `until_ms`."""
        while True:
            sends = self.sync.poll(0, self.need, at(self.now_ms))
            self.requested.extend(sends)
            for send in sends:
                self.respond(send)
            fetched = next(iter(self.sync.output.fetched.drain()), None)
            if fetched is not None:
                return fetched
            if not sends:
                due = self.sync.get_timer(self.need)
                if due is None or due > until_ms:
                    return None
                self.now_ms = max(self.now_ms, due)

    def respond(self, send: Send) -> None:
        manifest, data = self.snapshots[send.peer]
        try:
            match send.message:
                case GetSnapshot():
                    self.sync.on_offer(send.peer, SnapshotOffer(5, 9, manifest), at(self.now_ms))
                case GetSnapshotChunk(height, index):
                    chunks = split_snapshot(data) if data else []
                    chunk = chunks[index] if index < len(chunks) else b""
                    self.sync.on_chunk(send.peer, SnapshotChunk(height, index, chunk), at(self.now_ms))
                case _:
                    pass
        except PeerError as error:
            self.errors[send.peer] = str(error)
            self.sync.on_disconnected(send.peer)


def serve(*peers: bytes, need: SnapshotNeed = SnapshotNeed.BLOCKS_PRUNED) -> SyncHarness:
    """Return a harness in which peers 1, 2, ... all offer `MANIFEST` and each serves the given bytes."""
    return SyncHarness({peer: (MANIFEST, data) for peer, data in enumerate(peers, 1)}, need)


# Selecting an offer


def test_R2f_chunks_are_spread_over_all_providers() -> None:
    harness = serve(DATA, DATA, DATA)
    fetched = harness.run()
    assert fetched == FetchedSnapshot(MANIFEST, DATA, (1, 2, 3))
    chunks = [send.peer for send in harness.requested if isinstance(send.message, GetSnapshotChunk)]
    assert (len(chunks), set(chunks)) == (4, {1, 2, 3})


def test_R2f_progress_message_counts_the_chunks_that_have_arrived() -> None:
    harness = serve(DATA, DATA, DATA)
    for request_for_offer in harness.sync.poll(0, harness.need, at(0)):
        harness.respond(request_for_offer)
    first_request, *_ = harness.sync.poll(0, harness.need, at(0))
    harness.respond(first_request)
    assert harness.sync.describe() == f"fetching the snapshot of height {MANIFEST.height}: 1 of 4 chunks"


def test_R2f_open_requests_are_limited_per_peer_and_in_total() -> None:
    group = SigningCommittee(make_genesis(powers=(1,) * 16))
    data = bytes(SNAPSHOT_CHUNK_BYTES * 20)
    manifest = make_manifest(group, data, signers=range(16))
    sync = StateSync(group.network_id, group.committee, VERIFY, RETAIN, 0)
    for peer in range(1, 16):
        sync.on_connected(peer)
    sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(0))
    for peer in range(1, 16):
        sync.on_offer(peer, SnapshotOffer(5, 9, manifest), at(0))
    sends = sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(0))
    assert len({send.peer for send in sends}) == len(sends) == MAX_OPEN_REQUESTS


@pytest.mark.parametrize(
    ("need", "is_fetched"),
    [(SnapshotNeed.BLOCKS_PRUNED, True), (SnapshotNeed.FAR_BEHIND, False), (SnapshotNeed.NONE, False)],
)
def test_R2f_nearby_snapshot_is_used_only_if_blocks_are_pruned(need: SnapshotNeed, is_fetched: bool) -> None:
    assert (serve(DATA, need=need).run() is not None) is is_fetched


def test_R2f_snapshot_a_full_retention_window_ahead_is_used_when_far_behind() -> None:
    manifest = make_manifest(GROUP, DATA, height=RETAIN)
    assert SyncHarness({1: (manifest, DATA)}, SnapshotNeed.FAR_BEHIND).run() is not None


def test_R2f_highest_offer_wins_among_equal_power() -> None:
    newer = make_manifest(GROUP, DATA, height=9)
    fetched = SyncHarness({1: (MANIFEST, DATA), 2: (newer, DATA)}).run()
    assert fetched is not None
    assert fetched.manifest == newer


def test_R2f_silent_peer_delays_selection_only_until_the_offer_timeout() -> None:
    harness = serve(DATA, DATA, DATA)
    respond = harness.respond

    def respond_unless_silent(send: Send) -> None:
        if send.peer != 3:
            respond(send)

    harness.respond = respond_unless_silent  # type: ignore[method-assign] # silence
    assert harness.run(OFFER_TIMEOUT_MS) is not None
    assert harness.now_ms == OFFER_TIMEOUT_MS


# Invalid manifests


def change_chain(**changes: object) -> SnapshotManifest:
    return replace(MANIFEST, chain=replace(MANIFEST.chain, **changes))  # type: ignore[arg-type] # any field


FOREIGN = SigningCommittee(make_genesis(powers=(1, 1, 1, 2)))
INVALID_MANIFESTS = {
    "weak_certificate": replace(MANIFEST, chain=make_chain(GROUP, MANIFEST.header, 3, signers=(0, 1))),
    "wrong_signature": change_chain(
        certificate=replace(
            MANIFEST.chain.certificate, signatures=(bytes(64), *MANIFEST.chain.certificate.signatures[1:])
        )
    ),
    "another_network": make_manifest(FOREIGN, DATA),
    "gap_in_the_chain": change_chain(commitments=MANIFEST.chain.commitments[::2]),
    "chain_of_another_block": replace(MANIFEST, header=make_header(GROUP, 9)),
    "certificate_of_another_height": change_chain(commitments=MANIFEST.chain.commitments[:2]),
    "broken_parent_link": change_chain(
        commitments=(replace(MANIFEST.commitment, exec_root=name_digest("x")), *MANIFEST.chain.commitments[1:])
    ),
    "too_few_chunks": replace(MANIFEST, chunks=MANIFEST.chunks[:-1]),
    "wrong_size": replace(MANIFEST, size=MANIFEST.size + 1),
}


@pytest.mark.parametrize("manifest", INVALID_MANIFESTS.values(), ids=list(INVALID_MANIFESTS))
def test_R2f_invalid_manifest_marks_its_sender_faulty(manifest: SnapshotManifest) -> None:
    harness = SyncHarness({1: (manifest, DATA), 2: (MANIFEST, DATA)})
    fetched = harness.run()
    assert fetched is not None
    assert fetched.providers == (2,)
    assert set(harness.errors) == set(harness.sync.get_faulty_peers()) == {1}


def test_R2f_unsolicited_offer_is_not_verified() -> None:
    sync = StateSync(GROUP.network_id, GROUP.committee, VERIFY, RETAIN, 0)
    sync.on_connected(1)
    sync.on_offer(1, SnapshotOffer(5, 9, INVALID_MANIFESTS["weak_certificate"]), at(0))
    assert sync.get_faulty_peers() == {}


# Invalid chunks and snapshots


def test_R2f_invalid_chunk_marks_its_sender_faulty_and_is_fetched_elsewhere() -> None:
    harness = serve(bytes(len(DATA)), bytes(len(DATA)), DATA)
    fetched = harness.run()
    assert fetched is not None
    assert fetched.data == DATA
    assert set(harness.errors) <= {1, 2}
    assert harness.errors == harness.sync.get_faulty_peers()
    assert harness.sync.counters.chunks_invalid == len(harness.errors) >= 1


def test_R2f_peers_that_served_invalid_chunks_are_excluded_even_after_reconnecting() -> None:
    harness = serve(*[bytes(len(DATA))] * 3)
    assert harness.run(MIN_FAULTY_BACKOFF_MS - 1) is None
    assert set(harness.sync.get_faulty_peers()) == {1, 2, 3}
    for peer in (1, 2, 3):
        harness.sync.on_connected(peer)
    before = len(harness.requested)
    assert harness.run(MIN_FAULTY_BACKOFF_MS - 1) is None
    assert len(harness.requested) == before
    assert harness.sync.describe() is not None
    assert not harness.sync.is_busy(harness.need)


def test_R2g_invalid_snapshot_bans_exactly_its_providers() -> None:
    forged = replace(MANIFEST, chunks=compute_chunk_digests(ALTERED))
    harness = SyncHarness({1: (forged, ALTERED), 2: (forged, ALTERED), 3: (MANIFEST, DATA)})
    first = harness.run()
    assert first is not None
    assert first.providers == (1, 2)
    harness.sync.on_invalid(first, "root mismatch", at(harness.now_ms))
    assert [ban.peer for ban in harness.sync.output.bans.drain()] == [1, 2]
    for peer in (1, 2):
        harness.sync.on_connected(peer)

    second = harness.run(MIN_ROUND_PAUSE_MS)

    assert second is not None
    assert (second.providers, second.data) == ((3,), DATA)
    assert set(harness.sync.get_faulty_peers()) == {1, 2}


def test_R2f_offer_with_the_most_power_wins() -> None:
    forged = replace(MANIFEST, chunks=compute_chunk_digests(ALTERED))
    fetched = SyncHarness({1: (forged, ALTERED), 2: (MANIFEST, DATA), 3: (MANIFEST, DATA)}).run()
    assert fetched is not None
    assert fetched.providers == (2, 3)


def test_R2f_exclusion_doubles_with_each_invalid_snapshot() -> None:
    forged = replace(MANIFEST, chunks=compute_chunk_digests(ALTERED))
    harness = SyncHarness({1: (forged, ALTERED)})
    times = []
    for _ in range(3):
        fetched = harness.run(10**9)
        assert fetched is not None
        times.append(harness.now_ms)
        harness.sync.on_invalid(fetched, "wrong", at(harness.now_ms))
        harness.sync.on_connected(1)
        harness.now_ms += MIN_FAULTY_BACKOFF_MS << len(times) - 1
    assert [later - sooner >= MIN_FAULTY_BACKOFF_MS for sooner, later in itertools.pairwise(times)] == [True, True]
    assert times[2] - times[1] >= 2 * MIN_FAULTY_BACKOFF_MS


# Slow and disconnected peers


def test_R2f_snapshot_pruned_during_the_download_is_replaced_without_blame() -> None:
    harness = serve(b"", b"")
    assert harness.run(0) is None
    newer = make_manifest(GROUP, DATA, height=16)
    harness.snapshots = {1: (newer, DATA), 2: (newer, DATA)}

    fetched = harness.run(MIN_ROUND_PAUSE_MS)

    assert fetched is not None
    assert fetched.manifest.height == 16
    assert harness.sync.get_faulty_peers() == {}


def test_R2f_unresponsive_provider_gets_a_limited_number_of_requests() -> None:
    harness = serve(DATA, DATA)
    respond = harness.respond
    harness.respond = lambda send: (  # type: ignore[method-assign] # silence
        None if send.peer == 1 and isinstance(send.message, GetSnapshotChunk) else respond(send)
    )
    assert harness.run(CHUNK_TIMEOUT_MS * (MAX_CHUNK_TIMEOUTS + 1)) is not None
    late = [send for send in harness.requested if send.peer == 1 and isinstance(send.message, GetSnapshotChunk)]
    assert 1 <= len(late) <= MAX_CHUNK_TIMEOUTS


@pytest.mark.parametrize("latency_ms", [CHUNK_TIMEOUT_MS - 1, CHUNK_TIMEOUT_MS + 1, 2 * CHUNK_TIMEOUT_MS + 1])
def test_R2f_timeouts_grow_until_a_slow_network_completes_the_download(latency_ms: int) -> None:
    harness = serve(DATA, DATA, DATA)
    in_flight = deque[tuple[int, Send]]()
    while not harness.sync.output.fetched.drain():
        assert harness.now_ms < 60_000
        while in_flight and in_flight[0][0] <= harness.now_ms:
            harness.respond(in_flight.popleft()[1])
        sends = harness.sync.poll(0, harness.need, at(harness.now_ms))
        in_flight.extend((harness.now_ms + latency_ms, send) for send in sends)
        harness.now_ms += 1


def count_requests_on_slow_link(chunks: int, bytes_per_second: int) -> int:
    """Download a snapshot from three providers that share the node's link, and count the requests for chunks."""
    data = CHUNK * chunks
    harness = SyncHarness(dict.fromkeys((1, 2, 3), (make_manifest(GROUP, data), data)))
    queues = {peer: deque[Send]() for peer in harness.snapshots}
    received = dict.fromkeys(queues, 0)
    requests = 0
    while not harness.sync.output.fetched.drain():
        assert harness.now_ms < 600_000
        senders = [peer for peer, queue in queues.items() if queue]
        for peer in senders:
            size = bytes_per_second // 10 // len(senders)
            received[peer] += size
            if received[peer] % FRAME_BYTES < size:
                harness.sync.on_bytes(peer, FRAME_BYTES, at(harness.now_ms))
            if received[peer] >= SNAPSHOT_CHUNK_BYTES:
                received[peer] = 0
                harness.respond(queues[peer].popleft())
        for send in harness.sync.poll(0, harness.need, at(harness.now_ms)):
            if isinstance(send.message, GetSnapshotChunk):
                queues[send.peer].append(send)
                requests += 1
            else:
                harness.respond(send)
        harness.now_ms += 100
    return requests


@pytest.mark.parametrize("rate", [70_000, 100_000, 250_000])
def test_R2f_snapshot_that_arrives_more_slowly_than_its_timeouts_and_deadline_is_downloaded_once(rate: int) -> None:
    assert count_requests_on_slow_link(chunks=40, bytes_per_second=rate) == 40


def test_R2f_silent_providers_cost_one_timeout_together_while_another_is_fast() -> None:
    download = SnapshotDownload(make_manifest(GROUP, CHUNK * 40), providers=range(16), now_ms=0)
    sends = download.poll(0)
    while sends and sends[0].peer == 0:
        request = sends[0].message
        assert isinstance(request, GetSnapshotChunk)
        download.on_chunk(0, SnapshotChunk(request.height, request.index, CHUNK))
        sends = download.poll(0)
    assert download.describe().endswith("33 of 40 chunks")  # Seven silent providers have a request each.
    assert download.get_timer() == CHUNK_TIMEOUT_MS


def test_R2f_large_state_that_a_weak_quorum_serves_slowly_is_not_abandoned() -> None:
    harness = serve(DATA, DATA)
    fetched = harness.run()
    assert fetched is not None
    tree = build_tree([(f"key{number}", bytes(100)) for number in range(200)])
    missing = MissingNodes(StateStore(SimulatedDatabase()), (1, tree.root))
    now_ms = harness.now_ms
    sends = harness.sync.fetch_tree(fetched, missing, at(now_ms))
    while sends:
        now_ms += CHUNK_TIMEOUT_MS - 1
        for send in sends:
            assert isinstance(send.message, GetStateNodes)
            path, _ = send.message.nodes[0]
            response = StateNodes(send.message.digest, (encode_node(tree.get_node(path)),))
            harness.sync.on_chunk(send.peer, response, at(now_ms))
            harness.sync.on_nodes_stored()
        sends = harness.sync.poll(0, harness.need, at(now_ms))
    assert now_ms > 2 * DOWNLOAD_BASE_MS
    assert harness.sync.output.fetched == [fetched]


def begin_largest(need: SnapshotNeed, *providers: int) -> StateSync:
    """Return a state sync to which only `providers` have just offered a snapshot, of the maximum size."""
    count = MAX_SNAPSHOT_CHUNKS
    chunks = (compute_chunk_digest(CHUNK),) * count
    manifest = replace(make_manifest(GROUP, CHUNK, height=RETAIN), size=count * SNAPSHOT_CHUNK_BYTES, chunks=chunks)
    sync = StateSync(GROUP.network_id, GROUP.committee, VERIFY, RETAIN, 0)
    for peer in (1, 2, 3):
        sync.on_connected(peer)
    sync.poll(0, need, at(CONNECT_WAIT_MS))
    for peer in (1, 2, 3):
        sync.on_offer(peer, SnapshotOffer(5, 9, manifest if peer in providers else None), at(CONNECT_WAIT_MS))
    return sync


def test_R2f_trickled_chunks_cannot_prolong_a_download_for_long() -> None:
    sync = begin_largest(SnapshotNeed.BLOCKS_PRUNED, 1)
    now_ms = CONNECT_WAIT_MS
    while sync.is_busy(SnapshotNeed.BLOCKS_PRUNED):
        for send in sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(now_ms)):
            assert isinstance(send.message, GetSnapshotChunk)
            now_ms += CHUNK_TIMEOUT_MS - 1
            sync.on_chunk(1, SnapshotChunk(RETAIN, send.message.index, CHUNK), at(now_ms))
    assert now_ms - CONNECT_WAIT_MS <= 2 * DOWNLOAD_BASE_MS
    assert sync.counters.chunks_received > 0
    assert (sync.output.fetched, sync.get_faulty_peers()) == ([], {})
    assert sync.describe() is not None


@pytest.mark.parametrize(
    ("need", "providers", "is_busy"),
    [
        (SnapshotNeed.FAR_BEHIND, (1,), False),
        (SnapshotNeed.FAR_BEHIND, (1, 2), True),
        (SnapshotNeed.BLOCKS_PRUNED, (1,), True),
    ],
)
def test_R2f_block_sync_resumes_if_blocks_exist_and_the_providers_are_not_a_weak_quorum(
    need: SnapshotNeed, providers: tuple[int, ...], is_busy: bool
) -> None:
    sync = begin_largest(need, *providers)
    assert sync.poll(0, need, at(CONNECT_WAIT_MS))
    assert sync.is_busy(need)  # Every download pauses block sync at first.
    sync.poll(0, need, at(CONNECT_WAIT_MS + MAX_BLOCK_SYNC_PAUSE_MS))
    assert sync.is_busy(need) is is_busy


def test_R2f_offer_that_is_never_served_loses_the_next_round() -> None:
    newer = make_manifest(GROUP, DATA, height=9)
    fetched = SyncHarness({1: (newer, b""), 2: (MANIFEST, DATA)}).run(10 * MAX_ROUND_PAUSE_MS)
    assert fetched is not None
    assert fetched.manifest == MANIFEST


def test_R2f_failed_rounds_back_off() -> None:
    harness = SyncHarness({1: (None, b"")})
    harness.run(10 * MAX_ROUND_PAUSE_MS)
    # The first round starts after the 1 s connection wait. The pauses are then 1, 2, 4, 4, ... seconds.
    assert len(harness.requested) == 3 + 9


def test_R2f_chunk_of_a_disconnected_peer_is_fetched_elsewhere() -> None:
    harness = serve(DATA, DATA)
    respond = harness.respond

    def break_first(send: Send) -> None:
        if send.peer == 1 and isinstance(send.message, GetSnapshotChunk):
            harness.sync.on_disconnected(1)
        else:
            respond(send)

    harness.respond = break_first  # type: ignore[method-assign] # a break
    fetched = harness.run()
    assert fetched is not None
    assert fetched.data == DATA


def test_R2f_unrequested_chunks_are_ignored() -> None:
    harness = serve(DATA)
    harness.sync.on_chunk(1, SnapshotChunk(8, 0, DATA[:10]), at(0))
    harness.sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(0))
    for send in harness.sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(CONNECT_WAIT_MS)):
        harness.respond(send)
    (requested,) = harness.sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(CONNECT_WAIT_MS))
    assert isinstance(requested.message, GetSnapshotChunk)
    harness.sync.on_chunk(1, SnapshotChunk(9, requested.message.index, b"x"), at(0))
    harness.sync.on_chunk(1, SnapshotChunk(8, requested.message.index + 1, b"x"), at(0))
    harness.sync.on_chunk(2, SnapshotChunk(8, requested.message.index, b"x"), at(0))
    assert harness.sync.counters.chunks_received == 0
