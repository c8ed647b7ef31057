"""Check that validators sign and certify commitments and take snapshots on schedule (E2, L7).

A commitment holds the roots that result from executing a block. Validators sign it only at signed heights: blocks that
order a batch or decide an outcome, and the first block in each `commitment_interval_ms` of block time.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.host.effects import Broadcast, Effect, PersistBlock, StoreExecution
from sequencer.protocol.host.events import Event
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import Height
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer
from sequencer_spec.consensus import signed_heights

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

MAX_SNAPSHOTS_BEHIND = 2
"""Snapshot intervals by which a node may lag: the current one, and one more in case a crash lost a snapshot."""


class CommitmentChecker(Observer):
    """Checks that votes occur only at signed heights, and that a quorum of valid signatures certifies them."""

    sent_types = (CommitmentVote,)
    effect_types = (StoreExecution,)

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self._genesis = history.genesis
        self._heights_with_outcomes: set[Height] = set()

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        if isinstance(effect, StoreExecution) and effect.block.outcomes:
            self._heights_with_outcomes.add(effect.block.header.height)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, CommitmentVote) and self._is_signed_height(message.height) is False:
            detail = "signed a commitment at another height than a signed height"
            self._history.report("E2", message.height, node.index, detail)

    def on_certified(self, node: SimulatedNode, certificate: CommitmentCertificate) -> None:
        epoch = self._history.epochs[certificate.epoch]
        if not epoch.is_quorum(set(certificate.signers)):
            self._history.report("E2", certificate.height, node.index, "commitment certificate lacks a quorum")
        message = compute_signing_bytes(
            self._genesis.hash,
            certificate.epoch,
            SignatureKind.COMMITMENT,
            certificate.height,
            certificate.digest,
        )
        for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
            if not epoch.verify(signer, message, signature):
                detail = f"commitment certificate has an invalid signature for validator {signer}"
                self._history.report("E2", certificate.height, node.index, detail)

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Check that every node has a recent snapshot."""
        interval = self._genesis.parameters.snapshot_interval_heights
        for node in nodes:
            durable = node.store.durable
            newest = max(durable.blocks, default=0)
            saved = max(durable.snapshots, default=0)
            if newest > saved + MAX_SNAPSHOTS_BEHIND * interval:
                self._history.report("L7", newest, node.index, f"the latest snapshot is at height {saved}")

    def _is_signed_height(self, height: Height) -> bool | None:
        """Return whether validators sign the commitment of this height, or None if its block or parent is unknown."""
        block = self._history.log.get(height)
        if block is None:
            return None
        return is_signed_height(self._history, block.header, height in self._heights_with_outcomes)


def is_signed_height(history: RunHistory | EpochHistory, header: BlockHeader, has_outcomes: bool) -> bool | None:
    """Return whether the block has content or starts a commitment interval, or None if its parent is unknown."""
    parent = history.headers.get(header.parent_digest)
    if parent is None and header.height != 1:
        return None
    parent = parent or history.genesis.header
    interval_ms = history.genesis.parameters.commitment_interval_ms
    return header.is_closing or signed_heights.is_signed_height(header, parent, has_outcomes, interval_ms)


class SignedHeightChecker(Observer):
    """Checks that a validator votes at a signed height as it executes it, even if that height is already certified."""

    effect_types = (StoreExecution,)

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        self._due: list[Height] = []
        """Signed heights executed during the current event."""

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        if not isinstance(effect, StoreExecution):
            return
        if is_signed_height(self._history, effect.block.header, bool(effect.block.outcomes)):
            self._due.append(effect.block.header.height)

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        if not self._due:
            return
        due = self._due
        self._due = []
        # Blocks replayed after a restart are not persisted again and need no new signature.
        new = {effect.block.header.height for effect in effects if isinstance(effect, PersistBlock)}
        broadcasts = [effect.message for effect in effects if isinstance(effect, Broadcast)]
        signed = {message.height for message in broadcasts if isinstance(message, CommitmentVote)}
        unsigned = [height for height in due if height in new and height not in signed]
        if unsigned and not self._may_be_catching_up(unsigned[-1]) and _can_sign(node):
            self._history.report(
                "E2", unsigned[-1], node.index, "executed a signed height without signing it", "height"
            )

    def _may_be_catching_up(self, height: Height) -> bool:
        newest = max(self._history.log, default=0)
        return signed_heights.is_catching_up(height, newest, self._history.genesis.parameters.max_delivery_lag)


def _can_sign(node: SimulatedNode) -> bool:
    replica = node.replica
    if replica is None or replica.follower.epoch > replica.committee.epoch:
        return False  # The epoch is over (E6c).
    return replica.observer_reason is None and replica.get_alarm() is None
