"""A harness for one node's `Lanes`, with a manual clock. Tests act as its peers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from sequencer.ordering.lanes.batch_fetcher import MAX_DELIVERY_ATTEMPTS
from sequencer.ordering.lanes.lanes import Lanes
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.host.effects import Broadcast, Effect, PersistBatch, PersistVote, Send
from sequencer.protocol.host.peer_messages import Batches, GetBatches, Have, HaveEntry, PeerMessage
from sequencer.protocol.host.recovery import VoteRecord
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Cut, Digest, Position, Tip
from tests.support.core.committee import PARAMETERS, VERIFY, SigningCommittee, at, make_signer, name_digest

SIGNERS = SigningCommittee()
ROOT_CUT: Cut = SIGNERS.root.cut
HAVE_MS = PARAMETERS.have_interval_ms
BATCH_MS = PARAMETERS.batch_interval_ms
FETCH_MS = PARAMETERS.fetch_retry_ms
NO_FLOORS: tuple[Position, ...] = (0, 0, 0, 0)
_M = TypeVar("_M", bound=PeerMessage)


class LanesHarness:
    """Drives `Lanes` through chainable actions. `effects` holds the effects of the last action only."""

    def __init__(
        self,
        index: int | None = 0,
        is_owner: bool = True,
        cut: Cut = ROOT_CUT,
        own_top: Tip | None = None,
        parameters: Parameters = PARAMETERS,
        group: SigningCommittee = SIGNERS,
    ) -> None:
        signer = make_signer(index) if index is not None and is_owner else None
        self.lanes = Lanes(group.network_id, group.committee, parameters, index, signer, VERIFY, cut, own_top)
        self.now_ms = 0
        self.effects: list[Effect] = []
        self._items = 0

    def step(self) -> LanesHarness:
        """Fire the due timers and collect the effects, as the replica does after each event."""
        self.lanes.on_timer(at(self.now_ms))
        self.effects = self.lanes.output.effects.drain()
        return self

    def push(self, batch: Batch, peer: int | None = None) -> LanesHarness:
        self.lanes.on_batch(batch.header.lane if peer is None else peer, batch, at(self.now_ms))
        return self.step()

    def have(self, peer: int, *entries: HaveEntry, delivered: tuple[Position, ...] = NO_FLOORS) -> LanesHarness:
        self.lanes.on_have(peer, Have(entries, delivered))
        return self.step()

    def receive_have(self, peer: int, have: Have) -> LanesHarness:
        self.lanes.on_have(peer, have)
        return self.step()

    def hello(self, peer: int, *entries: HaveEntry, delivered: tuple[Position, ...] = NO_FLOORS) -> LanesHarness:
        self.lanes.on_hello(peer, Have(entries, delivered))
        return self.step()

    def respond(self, lane: int, *batches: Batch) -> LanesHarness:
        self.lanes.on_batches(Batches(lane, batches), at(self.now_ms))
        return self.step()

    def fetch(
        self, tip: Tip, lane: int = 1, sources: Sequence[int] = (1, 2, 3), floor: Tip | None = None
    ) -> LanesHarness:
        """Start a fetch for a vote and advance to its first request."""
        self.lanes.fetch(lane, tip, floor or ROOT_CUT[lane], sources, self.now_ms)
        return self.advance_to(self.now_ms + HAVE_MS)

    def exhaust_fetches(self) -> LanesHarness:
        """Advance the clock until every fetch has used up its attempts."""
        for _ in range(MAX_DELIVERY_ATTEMPTS + 1):
            self.advance_to(self.now_ms + FETCH_MS)
        return self

    def finalize(self, lane: int, tip: Tip) -> LanesHarness:
        self.lanes.on_finalized((*ROOT_CUT[:lane], tip, *ROOT_CUT[lane + 1 :]), at(self.now_ms))
        return self.step()

    def advance_to(self, now_ms: int) -> LanesHarness:
        self.now_ms = now_ms
        return self.step()

    def add(self, *items: bytes) -> LanesHarness:
        """Queue items for the node's own lane."""
        for item in items or (b"item",):
            self._items += 1
            assert self.lanes.add_item(name_digest(f"item {self._items}"), item, at(self.now_ms))
        return self.step()

    def build(self, count: int = 1) -> LanesHarness:
        """Build `count` batches of one item each, advancing the clock as needed."""
        assert self.lanes.own is not None
        for _ in range(count):
            before = self.lanes.own.top
            self.now_ms += BATCH_MS
            self.add()
            while self.lanes.own.top == before and (timer_ms := self.lanes.get_timer()) is not None:
                self.advance_to(timer_ms)
        return self

    # Observations

    @property
    def persisted(self) -> list[Digest]:
        return [e.batch.digest for e in self.effects if isinstance(e, PersistBatch)]

    @property
    def logged(self) -> list[int]:
        return [record.number for record in self.records]

    @property
    def records(self) -> list[VoteRecord]:
        return [e.record for e in self.effects if isinstance(e, PersistVote)]

    @property
    def haves(self) -> list[Have]:
        return [e.message for e in self.effects if isinstance(e, Broadcast) and isinstance(e.message, Have)]

    def sent(self, peer: int, kind: type[_M]) -> list[_M]:
        return [
            e.message for e in self.effects if isinstance(e, Send) and e.peer == peer and isinstance(e.message, kind)
        ]

    def pushed(self, peer: int) -> list[Position]:
        return [batch.header.position for batch in self.sent(peer, Batch)]

    @property
    def requested(self) -> list[tuple[int, Digest]]:
        """The (peer, tip digest) of each batch request sent."""
        return [
            (e.peer, e.message.tip_digest)
            for e in self.effects
            if isinstance(e, Send) and isinstance(e.message, GetBatches)
        ]

    def announced(self, lane: int = 1) -> HaveEntry | None:
        """Return the node's current HAVE entry for a lane, or None."""
        return next((entry for entry in self.lanes.make_full_have().entries if entry.lane == lane), None)

    def announced_position(self, lane: int = 1) -> Position:
        entry = self.announced(lane)
        return 0 if entry is None else entry.position


def have_entry(batch: Batch) -> HaveEntry:
    """Return the HAVE entry for a batch."""
    return HaveEntry(batch.header.lane, batch.header.position, batch.digest)
