"""Floods of batches, batch announcements and sync requests that try to exhaust a validator's memory (I11).

Each validator pushes its own chain of batches, called a lane, to its peers. A proposal names the last batch, or tip, of
every lane, and a voter fetches the batches that it lacks.
"""

from dataclasses import replace

from sequencer.protocol.chain.batch import Batch, encode_payload
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import (
    Batches,
    GetBatches,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    Have,
    HaveEntry,
    SyncRequest,
)
from sequencer.protocol.primitives import Digest, Tip
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal
from sequencer.testing.byzantine.host import Effect, Event
from tests.support.floods.harness import FloodHarness

EMPTY_PAYLOAD = encode_payload(())
LARGE_PAYLOAD = encode_payload(tuple(bytes(60_000) for _ in range(4)))
"""A payload close to the batch size limit."""


def push_long_lane(harness: FloodHarness) -> None:
    """Push a chain of 300 batches at once."""
    parent = ZERO_DIGEST
    for position in range(1, 301):
        batch = harness.attacker.make_batch(position, parent, EMPTY_PAYLOAD, 0)
        harness.receive(batch)
        parent = batch.digest


def push_with_gaps(harness: FloodHarness) -> None:
    """Push batches with unknown parents."""
    for position in range(2, 60):
        harness.receive(harness.attacker.make_batch(position, harness.attacker.draw_digest(), EMPTY_PAYLOAD, 0))


def push_large_batches(harness: FloodHarness) -> None:
    """Push large batches to all validators, so that they are finalized and retained."""
    _push_steadily(harness, LARGE_PAYLOAD, 4)


def push_empty_batches(harness: FloodHarness) -> None:
    """Push empty batches to all validators, which advances the lane at almost no cost in bytes."""
    _push_steadily(harness, EMPTY_PAYLOAD, 0)


def _push_steadily(harness: FloodHarness, payload: bytes, item_count: int) -> None:
    parent = ZERO_DIGEST
    position = 0
    for _ in range(80):
        for _ in range(4):
            position += 1
            batch = harness.attacker.make_batch(position, parent, payload, item_count)
            harness.receive(batch)
            for node in harness.simulation.correct[1:]:
                harness.deliver(node, batch)
            parent = batch.digest
        harness.advance(200)


def push_large_batches_to_victim(harness: FloodHarness) -> None:
    """Push large batches only to the victim, so that none is finalized."""
    parent = ZERO_DIGEST
    for position in range(1, 81):
        batch = harness.attacker.make_batch(position, parent, LARGE_PAYLOAD, 4)
        harness.receive(batch)
        parent = batch.digest


def announce_unknown_batches(harness: FloodHarness) -> None:
    """Send HAVE messages that each announce a new nonexistent batch in every lane."""
    for position in range(20, 220):
        entries = tuple(HaveEntry(lane, position, harness.attacker.draw_digest()) for lane in harness.lanes)
        harness.receive(Have(entries, (0,) * len(harness.lanes)))


def send_sync_requests(harness: FloodHarness) -> None:
    """Request every kind of stored data on behalf of every peer without waiting for the responses."""
    for _ in range(20):
        for peer in (index for index in harness.lanes if index != harness.victim.index):
            harness.receive(SyncRequest(1, 32), peer)
            harness.receive(GetBatches(peer, harness.attacker.draw_digest(), 1, 16), peer)
            harness.receive(GetEpochChanges(0), peer)
            harness.receive(GetSnapshot(0), peer)
            harness.receive(GetSnapshotChunk(16, 0), peer)
            harness.receive(GetStateNodes(16, 0, ((b"", harness.attacker.draw_digest()),)), peer)


class UnknownTipsLeader(Behaviour):
    """Sends the victim proposals with nonexistent tips, which the victim then tries to fetch."""

    name = "unknown_tips_leader"
    serves_forks = False
    """Whether to propose and serve a new fork of this validator's lane in each view instead."""

    def start(self) -> None:
        self.victim: int | None = None
        self._forked_batches: dict[Digest, Batch] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        proposal = get_own_proposal(effect)
        if proposal is None or self.victim is None:
            return (effect,)
        tips = tuple(Tip(tip.position + 1, self.draw_digest()) for tip in proposal.header.cut)
        if self.serves_forks:
            own = self.index
            tips = (
                *proposal.header.cut[:own],
                self._make_fork(proposal.header.cut[own]),
                *proposal.header.cut[own + 1 :],
            )
        return (Send(self.victim, self.make_proposal(replace(proposal.header, cut=tips), proposal.justification)),)

    def on_event(self, event: Event) -> bool:
        """Respond to requests for the forked batches, and let the replica receive the event."""
        if isinstance(event, MessageReceived) and isinstance(event.message, GetBatches):
            found = []
            digest = event.message.tip_digest
            while digest in self._forked_batches:
                found.append(self._forked_batches[digest])
                digest = found[-1].header.parent
            if found:
                self.send(event.peer, Batches(self.index, tuple(found)))
        return True

    def _make_fork(self, floor: Tip) -> Tip:
        """Create four new batches that extend `floor`, and return their tip."""
        parent = floor.digest
        for step in range(1, 5):
            batch = self.make_batch(floor.position + step, parent, encode_payload((self.rng.randbytes(8),)), 1)
            self._forked_batches[batch.digest] = batch
            parent = batch.digest
        return Tip(floor.position + 4, parent)


class ForkingLeader(UnknownTipsLeader):
    """Proposes forks of its own lane to the victim and serves their batches."""

    name = "forking_leader"
    serves_forks = True


def propose_unknown_tips(harness: FloodHarness) -> None:
    """Run for half a minute while the attacker sends its altered proposals only to the victim."""
    assert isinstance(harness.attacker, UnknownTipsLeader)
    harness.attacker.victim = harness.victim.index
    harness.advance(30_000)
