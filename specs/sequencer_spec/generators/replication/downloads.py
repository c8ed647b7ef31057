"""Cases for the rounds of state sync: when they start, whom they ask, and when they give up (R2)."""

from __future__ import annotations

from dataclasses import replace
from functools import cache

from sequencer_spec.generators.consensus.steps import make_first_hello
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.scenario import ALL, NO_OFFER, Rows, Scenario, start_follower, start_member
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.peer_messages import SnapshotChunk, SnapshotOffer

OBSERVED = "get_snapshot get_snapshot_chunk"
ROUND = "get_snapshot to 0 1 2"


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_start_rounds, _download, _limit_rounds, _time_providers, _request_in_parallel, _announce):
        yield from group()


@cache
def _make_chain() -> tuple[Network, list[tuple[SnapshotOffer, SnapshotChunk]]]:
    """Return a network that retains 2 heights, and the snapshots of heights 1 to 3."""
    n = Network(retain_heights=2)
    return n, [n.take_snapshot() for _ in range(3) if n.extend()]


def _fall_behind() -> Scenario:
    """Return a validator that has requested offers."""
    return start_member(_make_chain()[0], OBSERVED).hello(PEERS, finalized_height=3)


def _start_rounds() -> Rows:
    n, ((near, _), (offer, chunk), (newer, _)) = _make_chain()
    s = start_member(n, OBSERVED).hello(0, finalized_height=2).hello(1, finalized_height=1).expect()
    s.hello(1, finalized_height=2).expect(ROUND)
    for pause_ms in (1_000, 2_000, 4_000, 4_000):
        s.receive(PEERS, near).expect_after(pause_ms, ROUND)
    yield "While a weak quorum is retain_heights ahead, rounds repeat with growing pauses", "R2", s

    s = (
        Scenario(n, f"{OBSERVED} sync_request", offline=[1, 2, 3])
        .expect_after(1_000, "get_snapshot to 0")
        .receive(0, NO_OFFER)
    )
    s.respond(0, oldest=2).wait(1_000).expect("get_snapshot to 0", "sync_request 1 to 0").receive(0, near)
    yield (
        "If its only peer has pruned the next block, a node takes any newer snapshot",
        "R2",
        s.expect("get_snapshot_chunk 1 0 to 0"),
    )
    s = start_member(Network(), OBSERVED).hello(0, finalized_height=8).respond(0, oldest=2)
    yield (
        "A validator turns to state sync if the only peer that is ahead has pruned the next block",
        "R2",
        s.expect(ROUND),
    )
    s = (
        start_follower(n, OBSERVED)
        .wait(1_000)
        .respond(0, oldest=1)
        .wait(10)
        .respond(1, oldest=2)
        .step(connect=1)
        .wait(10)
        .respond(2, oldest=2)
    )
    yield "Neither a peer that has the next block nor an old connection counts as having pruned it", "R2", s.expect()

    s = _fall_behind()
    for timeout_ms, pause_ms in ((2_000, 1_000), (4_000, 2_000), (8_000, 4_000), (16_000, 4_000), (16_000, 4_000)):
        s.receive(0, NO_OFFER).expect_after(timeout_ms + pause_ms, ROUND)
    yield "The wait for offers doubles up to 16 s while no weak quorum responds", "R2", s
    s = (
        _fall_behind()
        .receive((0, 1), NO_OFFER)
        .wait(3_000)
        .receive(0, offer)
        .receive(0, newer)
        .step(connect=1)
        .receive(1, newer)
    )
    yield (
        "The first requested offer of a peer is taken when the wait ends",
        "R2",
        s.expect_after(2_000, "get_snapshot_chunk 2 0 to 0"),
    )
    s = _fall_behind().receive(0, offer).step(connect=2).step(disconnect=1)
    yield "No offer is awaited from a connection that has ended", "R2", s.expect("get_snapshot_chunk 2 0 to 0")
    s = start_member(n, OBSERVED).finalize(n.blocks[0]).receive(0, n.certify_height(1, exec_root=fill(9)))
    yield "A node whose alarm is raised requests no snapshot", "E2.4", s.hello(PEERS, finalized_height=3).expect()
    s = _fall_behind().receive(PEERS, offer).finalize(n.blocks[0]).receive(0, n.certify_height(1, exec_root=fill(9)))
    yield "A node whose alarm is raised installs no snapshot", "E2.4", s.receive(0, chunk).expect(alarm=True, height=1)


def _download() -> Rows:
    n, (_, (offer, chunk), (newer, newer_chunk)) = _make_chain()
    asked = [f"get_snapshot_chunk 2 0 to {peer}" for peer in PEERS]
    s = _fall_behind().receive(PEERS, offer).expect(asked[0]).expect_after(2_000, asked[1]).receive(0, chunk)
    s.receive(1, replace(chunk, index=1, data=b"x")).step(disconnect=2).receive(1, replace(chunk, data=b"")).expect(
        asked[0]
    )
    yield (
        "A chunk goes to the next provider after a timeout or an empty response",
        "R2",
        s.receive(0, chunk).expect(height=2),
    )
    s = _fall_behind().receive(PEERS, offer).receive(0, replace(chunk, data=b"x")).expect(asked[1], banned=[0])
    yield (
        "A chunk goes to the next provider after a ban or a disconnection",
        "R2",
        s.step(disconnect=1).expect(asked[2]),
    )

    s = (
        _fall_behind()
        .receive((1, 2), NO_OFFER)
        .receive(0, offer)
        .wait(2_000)
        .wait(2_000)
        .expect(asked[0])
        .expect_after(3_000, ROUND)
    )
    s.receive(0, offer).receive(1, NO_OFFER).receive(2, newer).expect_after(4_000, "get_snapshot_chunk 3 0 to 2")
    s.receive(2, newer_chunk).hello(PEERS, finalized_height=5).expect(ROUND).expect_after(3_000, ROUND)
    yield "Three timeouts end a download and double the times until one succeeds", "R2", s
    for name in ("miss the deadline", "stop serving it"):
        s = _fall_behind().receive(2, newer).receive((0, 1), offer).expect(asked[0])
        if "deadline" in name:
            s.wait(500).receive(0, replace(chunk, index=1, data=b"x")).wait(9_500)
        else:
            s.receive((0, 1), replace(chunk, data=b""))
        s.expect_after(1_000, ROUND).receive(2, newer).receive((0, 1), offer).expect("get_snapshot_chunk 3 0 to 2")
        yield (
            f"The manifest with the most power wins until its providers {name}",
            "R2",
            s.expect_after(4_000, "get_snapshot_chunk 3 0 to 2"),
        )

    false = replace(offer, manifest=n.make_manifest(b"x", 2))
    s = _fall_behind().receive(2, false).receive((0, 1), offer).receive(0, chunk)
    yield "A peer that has offered other bytes for the installed block is banned", "R2", s.expect(height=2, banned=[2])
    for name, offered in (
        ("manifest", replace(offer, manifest=n.make_manifest(b"x", 2, (0, 1)))),
        ("chunk", offer),
        ("snapshot", false),
    ):
        s = _fall_behind().receive((1, 2), NO_OFFER).receive(0, offered)
        if name != "manifest":
            s.receive(0, replace(chunk, data=b"x"))
        s.expect(banned=[0]).step(connect=0).expect_after(1_000, "get_snapshot to 1 2").wait(58_999).expect(
            "get_snapshot to 1 2"
        )
        yield f"The sender of an invalid {name} is not asked for 60 s", "R2", s.wait(21_000).expect(ROUND)

    for providers, name in (((0,), "resumes after 2 s unless"), ((0, 1), "stays paused if")):
        s = Scenario(n, "sync_request").receive(providers, offer).receive(ALL[len(providers) :], NO_OFFER)
        s.expect_after(2_000, *["sync_request 1 to 0"] * (len(providers) == 1))
        yield f"Block sync {name} a weak quorum offers the snapshot", "R2", s
    s = _fall_behind().receive(PEERS, offer).finalize(*n.blocks).receive(0, chunk).expect(height=3)
    yield (
        "A snapshot that the node has overtaken is not installed",
        "R2.10",
        s.hello(PEERS, finalized_height=5).expect_after(1_000, ROUND),
    )

    s = _fall_behind().reveal_history().receive(PEERS, offer).receive(0, chunk, merge=True).step(connect=2, merge=True)
    s.receive(2, replace(make_first_hello(n.genesis), finalized_height=9), merge=True).step(wait=3_000, merge=True)
    s.step(finalize=[to_wire(n.blocks[2])], observe=["commitment_vote"]).expect(
        "commitment_vote 3 * to 0 1 2", height=3
    )
    yield (
        "What arrives during the installation of a snapshot takes effect after it",
        "R2.9",
        s.step(restart=True).expect(height=3),
    )

    chunks = bytes(262_144), b"x"
    manifest = replace(
        n.make_manifest(b"".join(chunks), 2), chunks=tuple(hash_tagged(Tag.SNAPSHOT_CHUNK, chunk) for chunk in chunks)
    )
    s = Scenario(n, OBSERVED, offline=[1, 2, 3]).wait(1_000).receive(0, replace(offer, manifest=manifest))
    s.receive(0, SnapshotChunk(2, 0, chunks[0])).expect("get_snapshot_chunk 2 1 to 0").receive(
        0, SnapshotChunk(2, 1, chunks[1])
    )
    s.expect(banned=[0]).step(connect=0).respond(0, oldest=2).expect_after(60_000, "get_snapshot to 0")
    yield "An invalid snapshot of two chunks excludes the only peer for 60 s", "R2.7 R2.8", s

    s = (
        _fall_behind()
        .hello(1, epoch=1)
        .receive(PEERS, offer)
        .receive(0, chunk, merge=True)
        .step(disconnect=2)
        .step(connect=2)
    )
    n = Network(retain_heights=2)
    n.grow(4)
    offer, chunk = n.take_snapshot()
    s.hello((0, 2), finalized_height=9).receive(PEERS, offer).receive(0, chunk).receive((0, 1), NO_OFFER)
    yield "A second snapshot keeps the connections that were made after the first", "R2", s.expect_after(3_000, ROUND)


def _limit_rounds() -> Rows:
    n, (_, (offer, _), _) = _make_chain()
    s = Scenario(n, OBSERVED, offline=[1, 2, 3]).wait(1_000)
    for minutes in (1, 2, 4, 8, 16, 32, 60):
        s.receive(0, replace(offer, manifest=n.make_manifest(b"x", 2, (0, 1)))).wait(60_000 * minutes - 100)
        s.step(connect=0).respond(0, oldest=2).expect_after(100, "get_snapshot to 0")
    yield "The exclusion of a peer doubles up to an hour", "R2", s

    first = bytes(262_144)
    chunks = tuple(hash_tagged(Tag.SNAPSHOT_CHUNK, chunk) for chunk in (first, b"x"))
    s = _fall_behind().receive((1, 2), NO_OFFER)
    s.receive(0, replace(offer, manifest=replace(n.make_manifest(first + b"x", 2), chunks=chunks)))
    s.wait(5_000).receive(0, SnapshotChunk(2, 0, first)).wait(4_000).expect("get_snapshot_chunk 2 1 to 0")
    yield "A chunk resets its provider's timeouts and extends the deadline", "R2", s.expect_after(2_500, ROUND)


def _time_providers() -> Rows:
    n, (_, (offer, chunk), (newer, _)) = _make_chain()
    s = Scenario(n, "sync_request", offline=[1, 2, 3]).wait(1_000).receive(0, NO_OFFER).respond(0, oldest=2)
    s.wait(1_000).receive(0, offer).wait(5_000).expect()
    yield "Block sync stays paused during a download if the next block is pruned", "R2", s

    s = _fall_behind().receive(2, replace(offer, manifest=n.make_manifest(b"x", 2))).receive((0, 1), offer)
    s.receive(0, chunk).step(connect=2).hello(PEERS, finalized_height=9).expect("get_snapshot to 0 1")
    yield "A peer that has offered other bytes for the installed block is left out of the next round", "R2", s

    for elapsed_ms, asked in ((59_999, "3 0 to 2"), (60_000, "2 0 to 0")):
        s = _fall_behind().receive(2, newer).receive((0, 1), offer).receive((0, 1), replace(chunk, data=b""))
        for peer in PEERS:
            s.step(connect=peer)
        s.wait(elapsed_ms).hello(PEERS, finalized_height=3).receive(2, newer).receive((0, 1), offer)
        name = f"Providers count {'again' if elapsed_ms == 60_000 else 'for nothing'} {elapsed_ms} ms after failing"
        yield name, "R2", s.expect(f"get_snapshot_chunk {asked}")


def _request_in_parallel() -> Rows:
    n = Network(size=9, retain_heights=2)
    n.grow(2)
    manifest = replace(n.make_manifest(bytes(9 * 262_144), 2, range(9)), chunks=tuple(map(fill, range(9))))
    s = Scenario(n, "").receive(range(9), SnapshotOffer(2, 2, manifest), observe=["chunks"]).expect(chunks=8)
    yield "Only 8 of 9 providers are asked for chunks at a time", "R2", s


def _announce() -> Rows:
    n = Network(retain_heights=2, lane_window=4)
    offer, chunk = [n.take_snapshot() for _ in range(2) if n.extend(b"item")][-1]
    s = start_member(n).reveal_history().hello(PEERS, finalized_height=2).receive(PEERS, offer)
    s.receive(0, chunk, wait=200, observe=["announced"]).expect(announced=[2, 0, 0, 0])
    yield "A validator announces the positions to which a snapshot has advanced the lanes", "L4.7", s
