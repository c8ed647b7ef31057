"""Check data availability: every batch in a notarized block can be fetched from some validator.

A HAVE message announces that its sender has durably stored a lane up to a given batch, the tip. Leaders and voters rely
on HAVEs in place of the data itself.

A block is notarized once a quorum has voted to accept it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.evidence import Evidence, EvidenceKind
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.effects import Effect, PersistBatch, PersistBlock, PersistVote
from sequencer.protocol.host.peer_messages import Have, HaveEntry, Hello, PeerMessage
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Digest, Tip, View
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.validator.knowledge import DecisionMonitor, ValidatorModel
from sequencer.testing.simulation.runtime.node import Observer
from sequencer_spec.consensus import voting

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode


class AvailabilityChecker(Observer):
    """Checks that a correct validator has stored each batch of a block by the time the block is notarized (I8)."""

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        history.listen(self._on_certificate)

    def _on_certificate(self, kind: VoteKind, view: View, digest: Digest, node: int) -> None:
        if kind is not VoteKind.NOTARIZE:
            return
        for lane, low, tip in _get_advances(self._history, digest):
            chain = self._history.get_chain(tip.digest, low)
            if len(chain) != tip.position - low + 1:
                self._history.report("I8", view, node, f"the notarized chain of lane {lane} has an unknown batch")
            for header in chain:
                if self._history.holders[header.digest] <= self._history.faulty:
                    self._history.report("I8", view, node, f"batch {header.position} of lane {lane} is not durable")


class HaveChecker(Observer):
    """Checks that HAVEs cover durable chains without gaps, and only one batch per lane position (L4)."""

    sent_types = (Have, Hello)

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._announced: list[dict[tuple[int, int], Digest]] = [{} for _ in range(validators)]
        self._checked: list[set[Digest]] = [set() for _ in range(validators)]

    def on_boot(self, node: SimulatedNode) -> None:
        """Forget a restarted validator's announcements if its store is damaged.

        A validator that has lost its vote log cannot know which batches it announced.
        """
        if node.store.is_corrupted:
            self._announced[node.index].clear()

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        have = message.have if isinstance(message, Hello) else message
        if isinstance(have, Have):
            for entry in have.entries:
                if entry.position > 0 and entry.digest not in self._checked[node.index]:
                    self._checked[node.index].add(entry.digest)
                    self._check(node, entry, have.delivered[entry.lane] if have.delivered else 0)

    def _check(self, node: SimulatedNode, entry: HaveEntry, delivered: int) -> None:
        report = self._history.report
        position = entry.position
        before = self._announced[node.index].setdefault((entry.lane, position), entry.digest)
        if before != entry.digest:
            report("L4", position, node.index, f"sent conflicting HAVEs for lane {entry.lane}", "position")
        chain = self._history.get_chain(entry.digest, delivered + 1)
        if len(chain) < position - delivered:
            report("L4", position, node.index, f"sent a HAVE across a gap in lane {entry.lane}", "position")
        if any(header.digest not in node.store.durable.batches for header in chain):
            report(
                "L4",
                position,
                node.index,
                f"sent a HAVE before the batches of lane {entry.lane} were durable",
                "position",
            )


class VoteAvailabilityChecker(Observer):
    """Checks that a notarize voter holds each new batch, or has HAVEs for it from a weak quorum of peers (V6)."""

    received_types = (Have, Hello)
    effect_types = (PersistBatch, PersistBlock, PersistVote)

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._haves: list[dict[Digest, set[int]]] = [{} for _ in range(validators)]
        """Per node: the peers that have announced each batch since the node started."""
        self._written: list[set[Digest]] = [set() for _ in range(validators)]
        """Per node: the digests of the batches that it has stored or queued for storage."""

    def on_boot(self, node: SimulatedNode) -> None:
        self._haves[node.index] = {}
        self._written[node.index] = set(node.store.durable.batches)

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        """Check a vote when it is emitted, because data that arrives during the disk write cannot justify it."""
        if isinstance(effect, PersistBatch):
            self._written[node.index].add(effect.batch.digest)
            self._history.record_headers(effect.batch)
        elif isinstance(effect, PersistBlock):
            self._written[node.index].update(batch.digest for batch in effect.block.batches)
        elif isinstance(effect, PersistVote) and effect.record.kind is RecordKind.NOTARIZE:
            assert effect.header is not None  # Notarize records always carry the header.
            self._check(node.index, effect.header)

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        have = message.have if isinstance(message, Hello) else message
        if isinstance(have, Have):
            haves = self._haves[node.index]
            for entry in have.entries:
                haves.setdefault(entry.digest, set()).add(peer)

    def _check(self, node: int, header: BlockHeader) -> None:
        parent = self._history.headers.get(header.parent_digest)
        if parent is not None:
            for lane, low, tip in _diff(header, parent):
                if not (self.is_held(node, tip, low) or self._has_weak_quorum(node, lane, tip)):
                    self._history.report("V6", header.view, node, f"voted without the batches or HAVEs of lane {lane}")

    def is_held(self, node: int, tip: Tip, low: int) -> bool:
        """Return whether the validator holds every batch from position `low` to the tip."""
        chain = self._history.get_chain(tip.digest, low)
        return len(chain) == tip.position - low + 1 and all(h.digest in self._written[node] for h in chain)

    def _has_weak_quorum(self, node: int, lane: int, tip: Tip) -> bool:
        return self._history.is_weak_quorum(self.get_holders(node, lane, tip))

    def get_holders(self, node: int, lane: int, tip: Tip) -> set[int]:
        """Return the peers that sent `node` a HAVE for the tip or for one of its descendants (L5)."""
        holders: set[int] = set()
        for digest, peers in self._haves[node].items():
            header = self._history.batches.get(digest)
            if header is None or header.lane != lane or header.position < tip.position:
                continue
            chain = self._history.get_chain(digest, tip.position)
            if chain and chain[-1].digest == tip.digest:
                holders |= peers
        return holders - {node}


class ProposedTipMonitor(DecisionMonitor, Observer):
    """Checks the lane tips that a leader proposes (P2, L8).

    The tip of another validator's lane needs HAVEs from a quorum, unless finality is recent and the leader holds the
    batches itself. A lane that the leader knows to be forked must not advance.
    """

    def __init__(self, history: EpochHistory, haves: VoteAvailabilityChecker, validators: int) -> None:
        self._history = history
        self._haves = haves
        self._forked: list[set[int]] = [set() for _ in range(validators)]
        """Per validator: the lanes for which it has evidence of a fork."""

    def on_boot(self, node: SimulatedNode) -> None:
        """Start empty, because a restarted validator reports its stored evidence again."""
        self._forked[node.index].clear()

    def on_evidence(self, node: SimulatedNode, evidence: Evidence) -> None:
        if evidence.kind is EvidenceKind.DOUBLE_BATCH:
            self._forked[node.index].add(evidence.signer)

    def on_proposal(self, node: SimulatedNode, model: ValidatorModel, proposal: Proposal) -> None:
        """Check each lane that the proposal advances."""
        header = proposal.header
        report = self._history.report
        parent = self._history.headers.get(header.parent_digest)
        if parent is not None:
            for lane, low, tip in _diff(header, parent):
                if lane in self._forked[node.index]:
                    report("L8", header.view, node.index, f"advanced lane {lane} despite evidence of a fork")
                holders = self._haves.get_holders(node.index, lane, tip) | {node.index}
                is_stable = voting.is_stable(header.view, model.finalized_view)
                is_exempt = lane == node.index or (is_stable and self._haves.is_held(node.index, tip, low))
                if not is_exempt and not self._history.is_quorum(holders):
                    detail = f"proposed position {tip.position} of lane {lane} with only {len(holders)} HAVEs"
                    report("P2", header.view, node.index, detail)


def _get_advances(history: EpochHistory, digest: Digest) -> list[tuple[int, int, Tip]]:
    """Return (lane, first new position, new tip) of every lane that the block advances."""
    header = history.headers.get(digest)
    parent = None if header is None else history.headers.get(header.parent_digest)
    if header is None or parent is None:
        return []
    return _diff(header, parent)


def _diff(header: BlockHeader, parent: BlockHeader) -> list[tuple[int, int, Tip]]:
    return [
        (lane, old.position + 1, new)
        for lane, (new, old) in enumerate(zip(header.cut, parent.cut, strict=True))
        if new.position > old.position
    ]
