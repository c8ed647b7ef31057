"""A validator whose missing blocks are pruned catches up from a snapshot and identifies faulty servers (R2, R3, L7)."""

from collections.abc import Callable, Iterable
from dataclasses import replace

import pytest

from sequencer.protocol.chain.snapshot import compute_chunk_digests
from sequencer.protocol.host.peer_messages import (
    GetSnapshotChunk,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Digest
from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.runtime.network import SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation

RETAIN = 4
PARAMETERS = replace(
    SIMULATION_PARAMETERS, retain_heights=RETAIN, snapshot_interval_heights=RETAIN, commitment_interval_ms=1_000
)
LAGGING = 3
"""The index of the validator that falls behind."""
Alter = Callable[[int, PeerMessage], PeerMessage | None]
"""Maps (sender, message) to the message that the lagging validator receives, or None to drop it."""


class StateSyncScenario:
    """Four validators with clients. The lagging validator's traffic is recorded, and its input can be altered."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.simulation = Simulation(1, SimulationOptions(faults=(), parameters=PARAMETERS))
        self.simulation.start()
        self.simulation.users.start(self.simulation.client)
        self.alter: Alter = lambda source, message: message
        self.received: list[tuple[int, PeerMessage]] = []
        self.sent: list[PeerMessage] = []
        send = SimulatedNetwork.send

        def send_altered(network: SimulatedNetwork, source: int, target: int, message: PeerMessage) -> None:
            if source == LAGGING:
                self.sent.append(message)
            altered = self.alter(source, message) if target == LAGGING else message
            if altered is not None:
                if target == LAGGING:
                    self.received.append((source, altered))
                send(network, source, target, altered)

        monkeypatch.setattr(SimulatedNetwork, "send", send_altered)

    @property
    def node(self) -> SimulatedNode:
        return self.simulation.nodes[LAGGING]

    @property
    def heights(self) -> list[int]:
        return [max(node.store.durable.blocks, default=0) for node in self.simulation.nodes]

    @property
    def violations(self) -> list[str]:
        return [f"{violation.rule}: {violation.detail}" for violation in self.simulation.history.violations]

    def advance(self, seconds: float) -> None:
        self.simulation.advance(int(seconds * SECOND))

    def crash(self) -> None:
        self.node.crash()
        self.simulation.network.drop_node(LAGGING)

    def restart(self) -> None:
        self.node.boot()
        self.simulation.network.reconnect_node(LAGGING)

    def fall_behind(self, alter: Alter | None = None, faulty_peers: tuple[int, ...] = ()) -> None:
        """Stop the validator until its peers have pruned its next block, and then restart it."""
        self.simulation.history.faulty.update(faulty_peers)
        self.advance(3)
        self.crash()
        self.advance(25)
        self.alter = alter or self.alter
        self.restart()

    def get_faulty_peers(self) -> dict[int, str]:
        assert self.node.replica is not None
        return dict(self.node.replica.get_statistics().faulty_snapshot_peers)


@pytest.fixture
def harness(monkeypatch: pytest.MonkeyPatch) -> StateSyncScenario:
    return StateSyncScenario(monkeypatch)


def alter_chunk(message: PeerMessage) -> PeerMessage:
    if isinstance(message, SnapshotChunk) and message.data:
        return replace(message, data=message.data[:-1] + bytes([message.data[-1] ^ 1]))
    return message


def test_R2_lagging_validator_installs_a_snapshot_and_resumes_voting(harness: StateSyncScenario) -> None:
    harness.fall_behind()
    harness.advance(10)
    votes = len(harness.node.store.durable.votes)
    harness.advance(5)
    assert harness.node.snapshots_installed in (1, 2)  # Its peers keep so few blocks that one can become too old.
    assert harness.heights[LAGGING] >= harness.heights[0] - 1
    assert len(harness.node.store.durable.votes) > votes
    assert (harness.get_faulty_peers(), harness.violations) == ({}, [])


def test_L7_store_prunes_only_old_blocks_that_a_certified_snapshot_covers(harness: StateSyncScenario) -> None:
    for _ in range(12):
        harness.advance(3)
        for node in harness.simulation.nodes:
            store = node.store.opened
            oldest, newest = store.reader.get_block_heights()
            if oldest > 1:
                certificate = store.reader.get_newest_certificate(newest)
                assert certificate is not None
                assert oldest <= newest - RETAIN + 1
                assert oldest - 1 <= min(store.snapshot_heights[-2], certificate.height)
    assert harness.simulation.nodes[0].blocks_pruned
    assert harness.violations == []


def test_R2f_peer_with_a_corrupt_chunk_is_reported_and_sync_completes(harness: StateSyncScenario) -> None:
    harness.fall_behind(lambda source, message: alter_chunk(message) if source == 1 else message, (1,))
    harness.advance(15)
    assert harness.heights[LAGGING] >= harness.heights[0] - 1
    served = {source for source, message in harness.received if isinstance(message, SnapshotChunk)}
    assert set(harness.get_faulty_peers()) == served & {1}
    assert harness.violations == []


@pytest.mark.parametrize("faulty", [0, 1, 2])
def test_R2f_peer_with_a_forged_manifest_is_reported_and_sync_completes(
    harness: StateSyncScenario, faulty: int
) -> None:

    def alter(source: int, message: PeerMessage) -> PeerMessage:
        if source == faulty and isinstance(message, SnapshotOffer) and message.manifest is not None:
            return replace(
                message, manifest=replace(message.manifest, chunks=compute_chunk_digests(bytes(message.manifest.size)))
            )
        return message

    harness.fall_behind(alter, (faulty,))
    harness.advance(15)
    assert harness.heights[LAGGING] >= harness.heights[0] - 1
    offered = {
        source for source, message in harness.received if isinstance(message, SnapshotOffer) and message.manifest
    }
    assert set(harness.get_faulty_peers()) == offered & {faulty}
    assert harness.violations == []


def test_R2f_no_snapshot_is_installed_while_all_peers_serve_corrupt_chunks(
    harness: StateSyncScenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Declaring three of four validators faulty would break the premise of I8, so only their bans are excused.
    report = harness.simulation.history.report

    def report_unless_ban(rule: str, number: int, node: int, detail: str) -> None:
        if not (node == LAGGING and detail.startswith("banned honest validator")):
            report(rule, number, node, detail)

    monkeypatch.setattr(harness.simulation.history, "report", report_unless_ban)
    harness.fall_behind(lambda source, message: alter_chunk(message))
    before = harness.heights[LAGGING]
    harness.advance(25)
    assert harness.heights[LAGGING] == before
    assert harness.node.snapshots_installed == 0
    assert set(harness.get_faulty_peers()) == {0, 1, 2}
    assert harness.violations == []
    harness.alter = lambda source, message: message
    harness.advance(150)
    assert harness.heights[LAGGING] >= harness.heights[0] - 1


def test_R2g_crash_during_a_download_preserves_the_old_state_and_restarts_the_sync(harness: StateSyncScenario) -> None:
    harness.fall_behind(lambda source, message: None if isinstance(message, SnapshotChunk) else message)
    before = harness.heights[LAGGING]
    harness.advance(3)
    assert any(isinstance(message, GetSnapshotChunk) for message in harness.sent)
    harness.crash()
    assert harness.heights[LAGGING] == before
    harness.alter = lambda source, message: message
    harness.restart()
    harness.advance(10)
    assert harness.node.snapshots_installed == 1
    assert (harness.heights[LAGGING] >= harness.heights[0] - 1, harness.violations) == (True, [])


def test_R2g_restart_after_installing_a_snapshot_resumes_from_it(harness: StateSyncScenario) -> None:
    harness.fall_behind()
    for _ in range(2_000):
        if harness.node.snapshots_installed:
            break
        harness.advance(0.005)
    harness.crash()
    snapshot = harness.node.store.durable.snapshot
    assert snapshot is not None
    harness.restart()
    assert harness.node.replica is not None
    assert harness.node.replica.engine.state.height >= snapshot.header.height
    harness.advance(10)
    assert (harness.heights[LAGGING] >= harness.heights[0] - 1, harness.violations) == (True, [])


def test_D1_R2_validator_with_only_a_vote_log_recovers_by_snapshot_without_equivocating(
    harness: StateSyncScenario,
) -> None:
    harness.advance(20)
    harness.crash()
    log = harness.node.store.durable.votes
    signed = {record.number for record in log if record.kind is RecordKind.OWN_BATCH}
    assert signed
    harness.node.store.lose_chain()
    harness.advance(15)
    harness.restart()
    assert harness.node.replica is not None
    assert harness.node.replica.lost_batches
    harness.advance(15)
    assert harness.violations == []
    assert harness.node.snapshots_installed >= 1
    assert harness.node.replica.observer_reason is None
    assert (harness.heights[LAGGING] >= harness.heights[0] - 1, harness.violations) == (True, [])
    own = find_digests(harness.node, RecordKind.OWN_BATCH)
    assert all(len(digests) == 1 for digests in own.values())


def find_digests(node: SimulatedNode, kind: RecordKind) -> dict[int, set[Digest]]:
    """Return the digests that the node signed for each view or position."""
    found: dict[int, set[Digest]] = {}
    for record in node.store.durable.votes:
        if record.kind is kind:
            found.setdefault(record.number, set()).add(record.digest)
    return found


def test_R2_pruned_blocks_are_not_requested_repeatedly_during_state_sync(harness: StateSyncScenario) -> None:
    harness.fall_behind()
    harness.advance(10)
    installed = max(find_offered_heights(harness.received))
    requested = [message.from_height for message in harness.sent if isinstance(message, SyncRequest)]
    assert len([height for height in requested if height <= installed]) <= 4
    pruned = [m for _, m in harness.received if isinstance(m, SyncResponse) and not m.blocks and m.oldest]
    assert pruned


def find_offered_heights(received: Iterable[tuple[int, PeerMessage]]) -> list[int]:
    """Return the heights of the snapshots that were offered."""
    return [m.manifest.height for _, m in received if isinstance(m, SnapshotOffer) and m.manifest is not None]
