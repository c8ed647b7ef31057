"""Guard what makes executed state provable to others: signatures on commitments, and snapshots. # E2 L7"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from sequencer.simulation.checkers.ledger import Ledger
from sequencer.simulation.runtime.node import Observer
from sequencer.types.block import BlockHeader
from sequencer.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer.types.effects import Broadcast, Effect, PersistBlock, StoreExecution
from sequencer.types.events import Event
from sequencer.types.peer_messages import PeerMessage
from sequencer.types.primitives import Height
from sequencer.types.signing import SignatureKind, compute_signing_bytes

if TYPE_CHECKING:
    from sequencer.simulation.runtime.node import SimulatedNode

CERTIFIED_WITHIN_MS = 10_000
"""At the end no scheduled height older than this lacks a certificate; seeds without a bug stay below 3 s."""
MAX_SNAPSHOTS_BEHIND = 2
"""Intervals between the newest snapshot and the newest block: one is open, and a crash may have taken the last."""


class CommitmentChecker(Observer):
    """Scheduled heights, and no others, are signed, and certified by right signatures in good time. # E2"""

    sent_types = (CommitmentVote,)

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._genesis = ledger.genesis

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, CommitmentVote) and self._is_scheduled(message.height) is False:
            detail = "signs the commitment of a height that is not scheduled"
            self._ledger.report("E2", message.height, node.index, detail)

    def on_certified(self, node: SimulatedNode, certificate: CommitmentCertificate) -> None:
        if not self._ledger.is_quorum(set(certificate.signers)):
            self._ledger.report("E2", certificate.height, node.index, f"certified by {len(certificate.signers)} only")
        message = compute_signing_bytes(
            self._genesis.chain_id, certificate.epoch, SignatureKind.COMMITMENT, certificate.height, certificate.digest
        )
        for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
            if not self._ledger.verify(signer, message, signature):
                detail = f"certified by a signature that validator {signer} has not made"
                self._ledger.report("E2", certificate.height, node.index, detail)

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Demand a certificate that covers every height that is due, and a snapshot near the newest block."""
        due = self._find_due()
        interval = self._genesis.parameters.snapshot_interval_heights
        for node in nodes:
            durable = node.store.durable
            if durable.certified_height < due:
                detail = f"certified up to {durable.certified_height}, though {due} is scheduled and old"
                self._ledger.report("E2", due, node.index, detail)
            newest, saved = max(durable.blocks, default=0), max(durable.snapshots, default=0)
            if newest > saved + MAX_SNAPSHOTS_BEHIND * interval:
                self._ledger.report("L7", newest, node.index, f"the newest snapshot is of height {saved}")

    def _find_due(self) -> Height:
        """Return the newest scheduled height that is old enough to be certified; 0 if there is none."""
        latest_ms = self._genesis.time_ms + self._ledger.now_us // 1_000 - CERTIFIED_WITHIN_MS
        old = (height for height, block in self._ledger.log.items() if block.header.time_ms <= latest_ms)
        return max((height for height in old if self._is_scheduled(height)), default=0)

    def _is_scheduled(self, height: Height) -> bool | None:
        """Tell whether the commitment of a height is to be signed; None while nobody has both blocks that decide it."""
        block = self._ledger.log.get(height)
        return None if block is None else is_scheduled(self._ledger, block.header)


def is_scheduled(ledger: Ledger, header: BlockHeader) -> bool | None:
    """Tell whether a block's commitment is to be signed: it begins an interval; None if nobody proposed its parent."""
    parent = ledger.headers.get(header.parent_digest)
    if parent is None and header.height != 1:
        return None
    parent_ms = ledger.genesis.time_ms if parent is None else parent.time_ms
    interval_ms = ledger.genesis.parameters.commitment_interval_ms
    return header.time_ms // interval_ms > parent_ms // interval_ms


class CommitmentMonitor(Observer):
    """Whoever executes a scheduled height signs it in the same breath, whatever was certified by then. # E2"""

    effect_types = (StoreExecution,)

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._due: list[Height] = []
        """Scheduled heights that the event at hand has executed."""

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        if isinstance(effect, StoreExecution) and is_scheduled(self._ledger, effect.block.header):
            self._due.append(effect.block.header.height)

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        if not self._due:
            return
        due, self._due = self._due, []
        new = {effect.block.header.height for effect in effects if isinstance(effect, PersistBlock)}  # not replayed
        broadcasts = [effect.message for effect in effects if isinstance(effect, Broadcast)]
        signed = {message.height for message in broadcasts if isinstance(message, CommitmentVote)}
        unsigned = [height for height in due if height in new and height not in signed]
        if unsigned and unsigned[-1] > self._get_settled_height() and _can_sign(node):
            self._ledger.report("E2", unsigned[-1], node.index, "does not sign the commitment of a scheduled height")

    def _get_settled_height(self) -> Height:
        """Return a height that no certificate leaves more than MAX_LAG behind: all that is certified is durable."""
        return max(self._ledger.log, default=0) - self._ledger.genesis.parameters.max_delivery_lag


def _can_sign(node: SimulatedNode) -> bool:
    statistics = None if node.replica is None else node.replica.get_statistics()
    return statistics is not None and statistics.observer_reason is None and statistics.alarm is None
