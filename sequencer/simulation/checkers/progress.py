"""Guard progress: after the faults have healed everybody moves on and nothing is left behind. # I12 I13 C2"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from sequencer.simulation.checkers.ledger import Ledger
from sequencer.simulation.runtime.node import Observer
from sequencer.types.peer_messages import PeerMessage
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.vote import Certificate

if TYPE_CHECKING:
    from sequencer.errors import SequencerError
    from sequencer.simulation.runtime.node import SimulatedNode
    from sequencer.simulation.runtime.store import StoreRecord

HEIGHTS_AFTER_HEAL = 3
"""New heights that every validator delivers within the time allowed after the healing."""
STANDSTILL_MS = 16_000
"""At the end as many heights are younger than this, though clients rest; healthy seeds have twice as many. # P4"""
MAX_FORGED = 12
"""Wrong certificates of one validator of which at least one must lead to a ban."""
DRAINING_BLOCKS = 8
"""Newest blocks by which a lane with a backlog shows that it moves."""


class ProgressChecker(Observer):
    """Every validator delivers new heights after the healing, and ends where the others end. # I12"""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._healed_at = 0

    def note_heal(self) -> None:
        """The faults have ended now."""
        self._healed_at = max(self._ledger.log, default=0)

    def check_after_heal(self, nodes: Sequence[SimulatedNode]) -> None:
        """Demand new heights of every validator."""
        goal = self._healed_at + HEIGHTS_AFTER_HEAL
        for node in nodes:
            delivered = max(node.store.durable.blocks, default=0)
            if delivered < goal:
                self._ledger.report("I12", delivered, node.index, f"delivered {delivered} heights, {goal} were due")

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Demand that nobody is left behind at the end, and that the end is no standstill."""
        newest = max(self._ledger.log, default=0)
        if self._count_young() < HEIGHTS_AFTER_HEAL:
            self._ledger.report("I12", newest, -1, f"the network stands still after height {newest}")
        for node in nodes:
            delivered = max(node.store.durable.blocks, default=0)
            if delivered < newest - HEIGHTS_AFTER_HEAL:
                self._ledger.report("I12", delivered, node.index, f"delivered {delivered} of {newest} heights")

    def _count_young(self) -> int:
        """Return how many heights were made in the last `STANDSTILL_MS`."""
        oldest_ms = self._ledger.genesis.time_ms + self._ledger.now_us // 1_000 - STANDSTILL_MS
        return sum(block.header.time_ms > oldest_ms for block in self._ledger.log.values())


class InclusionChecker(Observer):
    """What an honest validator put into its lane is delivered. # I13 L2b"""

    def __init__(self, ledger: Ledger, deadline_us: int) -> None:
        self._ledger = ledger
        self._deadline_us = deadline_us
        self._owed: dict[int, int] = {}
        """Lane → highest own position that was durable before the deadline."""

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for record in votes:
            if record.kind is RecordKind.OWN_BATCH and self._ledger.now_us <= self._deadline_us:
                self._owed[node.index] = max(record.number, self._owed.get(node.index, 0))

    def check_end(self, nodes: Sequence[SimulatedNode]) -> None:
        """Demand that the newest delivered cut covers every lane up to what it owes."""
        newest = self._ledger.log[max(self._ledger.log)].header.cut if self._ledger.log else ()
        for lane, owed in sorted(self._owed.items()):
            if nodes[lane].store.is_corrupted:
                continue
            has_batch = any(
                header.lane == lane and header.position == owed
                for header in (self._ledger.batches[digest] for digest in nodes[lane].store.durable.batches)
            )
            position = newest[lane].position if newest else 0
            if has_batch and position < owed and not self._is_draining(lane):
                self._ledger.report("I13", position, lane, f"own batch {owed} was never delivered")

    def _is_draining(self, lane: int) -> bool:
        """Tell whether the newest blocks took in half of what W_ADV allows: the lane is long, nobody holds it back."""
        log = self._ledger.log
        newest = log[max(log)].header
        before = log.get(newest.height - DRAINING_BLOCKS)
        allowed = DRAINING_BLOCKS * self._ledger.genesis.parameters.max_lane_advance
        return before is not None and 2 * (newest.cut[lane].position - before.header.cut[lane].position) >= allowed


class HonestyChecker(Observer):
    """Among honest validators nobody is banned, no alarm is raised, and nobody stops signing. # C1 C2 D1"""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger

    def on_started(self, node: SimulatedNode) -> None:
        is_observer = node.replica is not None and node.replica.observer_reason is not None
        if node.replica is not None and is_observer and not node.store.is_corrupted:
            detail = f"a crash alone makes an observer: {node.replica.observer_reason}"
            self._ledger.report("D1", 0, node.index, detail)

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        if peer in self._ledger.faulty:
            return
        self._ledger.report("C1", 0, node.index, f"bans the honest validator {peer}: {reason}")

    def on_alarm(self, node: SimulatedNode, reason: str) -> None:
        self._ledger.report("C2", 0, node.index, f"raises the alarm: {reason}")

    def on_error(self, node: SimulatedNode, error: SequencerError) -> None:
        self._ledger.report("STOPPED", 0, node.index, f"{type(error).__name__}: {error}")


class BanChecker(Observer):
    """Whoever hands in wrong certificates, again and again, is banned by somebody. # C2

    Only runs with Byzantine validators have it. Of old views, or far ahead, a wrong one is rightly not looked at.
    """

    received_types = (Certificate,)

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._forged: Counter[int] = Counter()
        """By sender: wrong certificates that reached correct validators."""
        self._newest: tuple[int, int, int] | None = None
        """Receiver, sender and time of the newest wrong one."""
        self._banned: set[int] = set()

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        if not isinstance(message, Certificate) or peer not in self._ledger.faulty:
            return
        if not self._ledger.is_genuine(message):
            self._forged[peer] += 1
            self._newest = (node.index, peer, self._ledger.now_us)

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        """Only a ban at that moment is for the certificate."""
        if self._newest == (node.index, peer, self._ledger.now_us):
            self._banned.add(peer)

    def check_end(self) -> None:
        """Demand a ban of everybody who forged many."""
        for peer, count in self._forged.items():
            if count >= MAX_FORGED and peer not in self._banned:
                detail = f"{count} wrong certificates came from validator {peer}, and nobody has banned it"
                self._ledger.report("C2", 0, -1, detail)
