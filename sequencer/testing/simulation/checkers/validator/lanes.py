"""Check how validators create, push, store and fetch batches (L1, L2, L2b, L3, L6).

Each validator appends batches to its own chain, called its lane, and pushes them to every peer. A lane may extend at
most `lane_window` positions above its floor, the highest finalized position.

Each hook receives a `ValidatorModel`, the validator's knowledge as reconstructed from the messages that it received.
Its `reported` table holds the positions in this validator's lane that each peer has reported as finalized and as
stored. An event of None means that the validator has just started. A hello is the first message on a connection.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.effects import Effect, PersistVote, Send
from sequencer.protocol.host.events import Event, MessageReceived, PeerDisconnected
from sequencer.protocol.host.peer_messages import GetBatches, Hello
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Digest, Position, Tip
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.validator.knowledge import DecisionMonitor, ValidatorModel

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode


class LaneMonitor(DecisionMonitor):
    """Checks that lanes grow and are pushed in order, and that only valid or referenced batches are accepted."""

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._parameters = history.genesis.parameters
        self._tips: list[Tip | None] = [None] * validators
        """Each validator's latest own batch, or None before it has started."""
        self._pushed: list[dict[int, Position]] = [{} for _ in range(validators)]
        """Per validator: the highest position pushed to each peer on the current connection."""
        self._connected: list[set[int]] = [set() for _ in range(validators)]
        """Per validator: the peers that have sent a hello on the current connection."""
        self._final = [0] * validators
        """Highest finalized position of each lane."""
        self._referenced: set[Digest] = set()
        self._headers_seen = self._batches_seen = 0
        self._checked: set[Digest] = set()
        history.listen(self._on_certificate)

    def _on_certificate(self, kind: VoteKind, view: int, digest: Digest, node: int) -> None:
        header = self._history.headers.get(digest) if kind is VoteKind.FINALIZE else None
        if header is not None:
            self._final = [max(old, tip.position) for old, tip in zip(self._final, header.cut, strict=True)]

    def _get_floor(self, model: ValidatorModel, lane: int) -> Position:
        """Return the lane's finalized position, allowing for a finalization that includes an unsent own vote."""
        digest = model.certificates.get((VoteKind.FINALIZE, model.finalized_view))
        header = None if digest is None else self._history.headers.get(digest)
        return max(self._final[lane], 0 if header is None else header.cut[lane].position)

    def on_decided(
        self, node: SimulatedNode, model: ValidatorModel, event: Event | None, effects: tuple[Effect, ...]
    ) -> None:
        if event is None:
            self._pushed[node.index] = {}
            self._connected[node.index] = set()
            self._tips[node.index] = self._find_own_tip(node)
        for batch in model.stored_batches:
            if batch.digest in _find_created(effects):
                self._on_created(node, model, batch)
            else:
                self._check_stored(node.index, model, batch, event)
        if isinstance(event, PeerDisconnected):
            self._pushed[node.index].pop(event.peer, None)
            self._connected[node.index].discard(event.peer)
        elif isinstance(event, MessageReceived) and isinstance(event.message, Hello):
            self._check_resent(node, model, event.peer, effects)

    def _list_own_tips(self, node: SimulatedNode) -> list[Tip]:
        """Return the batches of the validator's own lane that its disk has."""
        headers = (batch.header for batch in node.store.durable.batches.values())
        lane = self._history.number, node.index
        return [Tip(header.position, header.digest) for header in headers if (header.epoch, header.lane) == lane]

    def _find_own_tip(self, node: SimulatedNode) -> Tip:
        durable = node.store.durable
        epoch = self._history.number
        tips = self._list_own_tips(node)
        tips += [block.header.cut[node.index] for block in durable.blocks.values() if block.header.epoch == epoch]
        return max(tips, default=self._history.base.cut[node.index])

    def _on_created(self, node: SimulatedNode, model: ValidatorModel, batch: Batch) -> None:
        header = batch.header
        tip = self._tips[node.index]
        report = self._history.report
        if tip is not None and batch.digest != tip.digest:
            floor = self._get_floor(model, node.index)  # A validator that lost its disk resumes above the floor.
            is_next = header.position == tip.position + 1 and (header.parent == tip.digest or tip.position == 0)
            if not is_next and not header.position - 1 == floor > tip.position:
                report(
                    "L1",
                    header.position,
                    node.index,
                    f"created a batch that does not extend position {tip.position}",
                    "position",
                )
            if header.position > self._get_floor(model, node.index) + self._parameters.lane_window:
                report("L1", header.position, node.index, "created a batch beyond the lane window", "position")
        self._tips[node.index] = Tip(header.position, batch.digest)

    def _check_stored(self, node: int, model: ValidatorModel, batch: Batch, event: Event | None) -> None:
        """Check that a pushed batch is stored only if it is intact, signed by its owner and within the window (L3)."""
        header = batch.header
        if (
            batch.digest in self._checked
            or not isinstance(event, MessageReceived)
            or not isinstance(event.message, Batch)
        ):
            return
        self._checked.add(batch.digest)
        limit = self._get_floor(model, header.lane) + self._parameters.lane_window + self._parameters.lane_window_slack
        is_intact = batch.is_payload_intact and header.payload_bytes <= self._parameters.max_batch_bytes
        is_signed = self._history.verify(
            header.lane, header.compute_signing_bytes(self._history.genesis.hash), batch.signature
        )
        if not (is_intact and is_signed and header.position <= limit):
            self._history.report(
                "L3", header.position, node, f"stored an invalid batch of lane {header.lane}", "position"
            )

    def on_push(self, node: SimulatedNode, model: ValidatorModel, peer: int, batch: Batch) -> None:
        """Check that batches are pushed to each peer in order and within that peer's window (L2)."""
        if batch.header.lane != node.index or peer in self._history.faulty:
            return
        position = batch.header.position
        pushed = self._pushed[node.index]
        delivered, held = model.reported.get(peer, (0, 0))
        if position > max(pushed.get(peer, 0), held, delivered, self._get_floor(model, node.index)) + 1:
            self._history.report("L2", position, node.index, f"pushed out of order to validator {peer}", "position")
        if position > delivered + self._parameters.lane_window:
            self._history.report(
                "L2", position, node.index, f"pushed beyond the window of validator {peer}", "position"
            )
        pushed[peer] = max(position, pushed.get(peer, 0))

    def _check_resent(self, node: SimulatedNode, model: ValidatorModel, peer: int, effects: tuple[Effect, ...]) -> None:
        """Check that a reconnecting peer is immediately sent the first batch that it lacks (L2b)."""
        tip = self._tips[node.index]
        # A hello that arrives before its epoch starts is not shown to this monitor, but it starts the pushes.
        is_new = peer not in self._connected[node.index] and peer not in self._pushed[node.index]
        delivered, held = model.reported.get(peer, (0, 0))
        following = max(delivered, held) + 1
        self._connected[node.index].add(peer)
        if model.is_installing:
            return  # The hello is queued until the snapshot is durable.
        if node.store.durable.epoch > self._history.number:
            return  # It has lost blocks and repeats this epoch without a lane (E6).
        if (
            peer in self._history.faulty
            or tip is None
            or not is_new
            or not self._get_floor(model, node.index) < following <= tip.position
            or following > delivered + self._parameters.lane_window  # The peer's window is full (L2).
            or (node.store.is_corrupted and all(tip.position != following for tip in self._list_own_tips(node)))
        ):
            return
        sent = [effect.message for effect in effects if isinstance(effect, Send) and effect.peer == peer]
        if not any(isinstance(message, Batch) and message.header.position == following for message in sent):
            detail = f"did not resend a missing batch to validator {peer}"
            self._history.report("L2b", following, node.index, detail, "position")

    def on_fetch(self, node: SimulatedNode, model: ValidatorModel, peer: int, request: GetBatches) -> None:
        """Check that a batch is fetched only if a block or a child batch references it (L6)."""
        if request.tip_digest not in self._referenced:
            self._index_references()
            if request.tip_digest not in self._referenced:
                detail = f"fetched an unreferenced batch of lane {request.lane}"
                self._history.report("L6", request.high, node.index, detail, "position")

    def _index_references(self) -> None:
        history = self._history
        for header in islice(history.headers.values(), self._headers_seen, None):
            self._referenced.update(tip.digest for tip in header.cut)
        for batch in islice(history.batches.values(), self._batches_seen, None):
            self._referenced.add(batch.parent)
        self._headers_seen = len(history.headers)
        self._batches_seen = len(history.batches)


def _find_created(effects: tuple[Effect, ...]) -> set[Digest]:
    """Return the digests of the batches that these effects log as the validator's own."""
    records = [effect.record for effect in effects if isinstance(effect, PersistVote)]
    return {record.digest for record in records if record.kind is RecordKind.OWN_BATCH}
