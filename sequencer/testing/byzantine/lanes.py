"""Byzantine behaviours that attack the dissemination of batches."""

from dataclasses import replace

from sequencer.protocol.chain.batch import Batch, decode_payload, encode_payload
from sequencer.protocol.host.effects import Broadcast, LoadForPeer, Send
from sequencer.protocol.host.events import ItemsGossiped, ItemsSubmitted, MessageReceived
from sequencer.protocol.host.peer_messages import Batches, GetBatches, Have, HaveEntry
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_items
from sequencer.protocol.primitives import Digest, Position, ValidatorId, ValidatorIndex
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BoundedDict, Effect, Event

MAX_POSITION_LEAD = 6
"""The largest amount by which a lane position is overstated."""


class FalseHave(Behaviour):
    """A validator that sends false HAVE messages (L4).

    It sends each peer a different false HAVE. A HAVE lists the batches that its sender stores. Peers use it to decide
    which batches are available and where to fetch them (L5, L6).
    """

    name = "false_have"

    def on_epoch(self) -> None:
        self._newest: dict[ValidatorIndex, HaveEntry] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast) or not isinstance(effect.message, Have):
            return (effect,)
        have = effect.message
        self._newest.update((entry.lane, entry) for entry in have.entries)
        return tuple(Send(peer, self.track(replace(self._falsify(have), epoch=have.epoch))) for peer in self.peers)

    def _falsify(self, have: Have) -> Have:
        choice = self.rng.randrange(4)
        if choice == 0:
            return Have((), have.delivered)
        if choice == 1:  # Announce two digests for each position.
            return Have(tuple(self._newest.values()) + self._make_conflicting_entries(), have.delivered)
        if choice == 2:  # Announce nonexistent batches in every lane.
            lanes = range(self.committee.size)
            entries = tuple(
                HaveEntry(lane, have.delivered[lane] + self._draw_lead(), self.draw_digest()) for lane in lanes
            )
            return Have(entries, tuple(position + self._draw_lead() for position in have.delivered))
        return Have(self._make_conflicting_entries(), (0,) * self.committee.size)

    def _make_conflicting_entries(self) -> tuple[HaveEntry, ...]:
        return tuple(HaveEntry(entry.lane, entry.position, self.draw_digest()) for entry in self._newest.values())

    def _draw_lead(self) -> int:
        return self.rng.randint(1, MAX_POSITION_LEAD)


FORK_SHARE = 0.5
"""The probability of tampering with a batch that is sent to a peer."""


class ForkingLane(Behaviour):
    """A validator that forks its lane (its chain of batches) by signing two batches for one position (L1b, X5).

    It sends each peer the original batch, the conflicting one, both, or an invalid one. It also sends invalid batches,
    which peers must reject (L3, X7).
    """

    name = "forking_lane"

    def on_epoch(self) -> None:
        self._forks: dict[Position, Batch] = BoundedDict()

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Send) or not isinstance(effect.message, Batch):
            return (effect,)
        if effect.message.header.lane != self.index or self.rng.random() >= FORK_SHARE:
            return (effect,)
        return self._tamper(effect.peer, effect.message)

    def _tamper(self, peer: ValidatorId, batch: Batch) -> tuple[Effect, ...]:
        fork = self._fork(batch)
        choice = self.rng.random()
        if choice < 0.6:
            return (Send(peer, self.track(fork)),)
        if choice < 0.8:
            return Send(peer, batch), Send(peer, self.track(fork))
        return (Send(peer, self.track(self._make_invalid(batch))),)

    def _fork(self, batch: Batch) -> Batch:
        """Return the conflicting batch, which has the same items in reverse order and one garbage item."""
        position = batch.header.position
        if position not in self._forks:
            previous = self._forks.get(position - 1)
            parent = batch.header.parent if previous is None else previous.digest
            items = (*reversed(decode_payload(batch.payload)), self.rng.randbytes(8))
            self._forks[position] = self.make_batch(position, parent, encode_payload(items), len(items))
        return self._forks[position]

    def _make_invalid(self, batch: Batch) -> Batch:
        """Return a batch with an unknown parent, a payload that does not match its hash, or an oversized payload."""
        position = batch.header.position
        parent = self.draw_digest()
        oversize = b"\xc6" + bytes(self.node.config.genesis.parameters.max_batch_bytes)
        return self.rng.choice(
            [
                self._make_empty(position + self.rng.randint(1, 6), parent),
                self._make_empty(position + 1_000, parent),
                replace(batch, payload=batch.payload[:-1] + b"\x00"),
                self.make_batch(position, batch.header.parent, oversize, 1),
            ]
        )

    def _make_empty(self, position: Position, parent: Digest) -> Batch:
        return self.make_batch(position, parent, encode_payload(()), 0)


class UnscreenedLane(Behaviour):
    """A validator that puts every encrypted bundle that it sees into its lane at once, in order to read it (H6, H7).

    It bypasses its mempool, which would hold back or refuse those that are too early, expired, unfunded
    or out of sequence. The block that orders such a bundle does not admit it, so it must stay secret.
    """

    name = "unscreened_lane"
    needs_encrypted = True

    def on_event(self, event: Event) -> bool:
        replica = self.node.replica
        config = self.node.config
        if isinstance(event, ItemsSubmitted | ItemsGossiped) and replica is not None:
            for item in check_items(event.items, config.genesis.item_rules, config.verifier):
                if isinstance(item, SignedBundle) and item.bundle.is_encrypted:
                    replica.add_to_lane(item, self.now)
                    self.record_fired()
        return True


ROTATION_BATCHES = 8
"""The number of batches after which new victims are drawn."""


class WithholdingLane(Behaviour):
    """A validator that withholds its own batches from some peers and ignores all requests for them (L2).

    It withholds batches from just under a third of the validators, or from all peers but one. The victims must fetch
    the batches from other validators before they can deliver the blocks that order them (L6).
    """

    name = "withholding_lane"

    def on_epoch(self) -> None:
        self._victims: dict[int, frozenset[ValidatorId]] = BoundedDict()
        self._withheld: dict[ValidatorId, Position] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if (
            isinstance(effect, LoadForPeer)
            and isinstance(effect.request, GetBatches)
            and effect.request.lane == self.index
        ):
            return ()
        if not isinstance(effect, Send):
            return (effect,)
        message = effect.message
        if isinstance(message, Batches) and message.lane == self.index:
            return ()
        if isinstance(message, Batch) and effect.peer in self._get_victims(message.header.position):
            self._withheld.setdefault(effect.peer, message.header.position)
            return ()
        return (effect,)

    def on_event(self, event: Event) -> bool:
        """Count the behaviour as fired when a victim reports that it has delivered a withheld batch."""
        if isinstance(event, MessageReceived) and isinstance(event.message, Have):
            position = self._withheld.get(event.peer)
            delivered = event.message.delivered  # Another Byzantine validator can send one that is too short.
            if position is not None and self.index < len(delivered) and delivered[self.index] >= position:
                del self._withheld[event.peer]
                if self.is_correct(event.peer):
                    self.record_fired()
        return True

    def _get_victims(self, position: Position) -> frozenset[ValidatorId]:
        rotation = position // ROTATION_BATCHES
        if rotation not in self._victims:
            minority = max(1, (self.committee.size - 1) // 3)
            count = self.rng.choice((minority, len(self.peers) - 1))
            self._victims[rotation] = frozenset(self.rng.sample(self.peers, count))
        return self._victims[rotation]
