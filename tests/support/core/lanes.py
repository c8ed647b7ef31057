"""A harness for one node's `Lanes`, with a manual clock. Tests act as its peers."""

from collections.abc import Sequence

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
        self.lanes = Lanes(
            genesis_hash=group.network_id,
            committee=group.committee,
            parameters=parameters,
            own_index=index,
            signer=signer,
            verifier=VERIFY,
            cut=cut,
            own_top=own_top,
        )
        self.now_ms = 0
        self.effects: list[Effect] = []
        self._items = 0

    def step(self) -> LanesHarness:
        """Fire the due timers and collect the effects, as the replica does after each event."""
        self.lanes.on_timer(at(self.now_ms))
        self.effects = self.lanes.output.effects.drain()
        return self

    def push(self, batch: Batch, peer: int | None = None) -> LanesHarness:
        """Receive a batch from a peer, by default the owner of its lane."""
        self.lanes.on_batch(batch.header.lane if peer is None else peer, batch, at(self.now_ms))
        return self.step()

    def have(self, peer: int, *entries: HaveEntry, delivered: tuple[Position, ...] = NO_FLOORS) -> LanesHarness:
        """Receive a HAVE with these entries from a peer."""
        self.lanes.on_have(peer, Have(entries, delivered))
        return self.step()

    def receive_have(self, peer: int, have: Have) -> LanesHarness:
        """Receive a complete HAVE message from a peer."""
        self.lanes.on_have(peer, have)
        return self.step()

    def hello(self, peer: int, *entries: HaveEntry, delivered: tuple[Position, ...] = NO_FLOORS) -> LanesHarness:
        """Receive the entries of a peer's HELLO."""
        self.lanes.on_hello(peer, Have(entries, delivered))
        return self.step()

    def respond(self, lane: int, *batches: Batch) -> LanesHarness:
        """Receive the response to a batch request."""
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
        """Finalize a cut in which only this lane has advanced."""
        self.lanes.on_finalized((*ROOT_CUT[:lane], tip, *ROOT_CUT[lane + 1 :]), at(self.now_ms))
        return self.step()

    def advance_to(self, now_ms: int) -> LanesHarness:
        """Set the clock and fire the due timers."""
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
            while self.lanes.own.top == before:
                timer_ms = self.lanes.get_timer()
                if timer_ms is None:
                    break
                self.advance_to(timer_ms)
        return self

    # Observations

    @property
    def persisted(self) -> list[Digest]:
        """The digests of the batches that the last action stored."""
        return [effect.batch.digest for effect in self.effects if isinstance(effect, PersistBatch)]

    @property
    def logged(self) -> list[int]:
        """The positions that the last action wrote to the vote log."""
        return [record.number for record in self.records]

    @property
    def records(self) -> list[VoteRecord]:
        """The records that the last action wrote to the vote log."""
        return [effect.record for effect in self.effects if isinstance(effect, PersistVote)]

    @property
    def haves(self) -> list[Have]:
        """The HAVE messages that the last action broadcast."""
        return [
            effect.message
            for effect in self.effects
            if isinstance(effect, Broadcast) and isinstance(effect.message, Have)
        ]

    def sent[M: PeerMessage](self, peer: int, kind: type[M]) -> list[M]:
        """Return the messages of one type that the last action sent to a peer."""
        return [
            effect.message
            for effect in self.effects
            if isinstance(effect, Send) and effect.peer == peer and isinstance(effect.message, kind)
        ]

    def pushed(self, peer: int) -> list[Position]:
        """Return the positions of the batches that the last action sent to a peer."""
        return [batch.header.position for batch in self.sent(peer, Batch)]

    @property
    def requested(self) -> list[tuple[int, Digest]]:
        """The (peer, tip digest) of each batch request sent."""
        return [
            (effect.peer, effect.message.tip_digest)
            for effect in self.effects
            if isinstance(effect, Send) and isinstance(effect.message, GetBatches)
        ]

    def announced(self, lane: int = 1) -> HaveEntry | None:
        """Return the node's current HAVE entry for a lane, or None."""
        return next((entry for entry in self.lanes.make_full_have().entries if entry.lane == lane), None)

    def announced_position(self, lane: int = 1) -> Position:
        """Return the position in the node's HAVE entry for a lane, or 0 without one."""
        entry = self.announced(lane)
        return 0 if entry is None else entry.position


def have_entry(batch: Batch) -> HaveEntry:
    """Return the HAVE entry for a batch."""
    return HaveEntry(batch.header.lane, batch.header.position, batch.digest)
