"""Check how nodes end an epoch and enter the next (I20, I21, I23, E3-E6).

The closing block is the last of its epoch that is executed, and its descendants are suffix blocks. An epoch change is
the proof that an epoch has ended.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.epoch_change import EpochChange, Membership
from sequencer.protocol.host.effects import (
    Effect,
    InstallSnapshot,
    PersistBlock,
    PersistEpoch,
    PersistEpochChange,
    PersistVote,
    Send,
    StoreExecution,
    UpdateMembership,
)
from sequencer.protocol.host.events import Event, MessageReceived, PeerDisconnected, SnapshotInstalled
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.primitives import Epoch, Height, ValidatorId
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.store import StoreRecord


@dataclass(slots=True)
class _NodeState:
    """What a node has decided since it started, whether or not that is durable yet."""

    epoch: Epoch = 0
    height: Height = 0
    proofs: int = 0
    """The number of epochs whose end it can prove."""
    is_late: bool = False
    """Whether it knew its epoch to be over when it entered it."""
    is_installing: bool = False
    greeted_in: dict[ValidatorId, Epoch] = field(default_factory=dict)
    """The epoch of each connected peer's latest HELLO."""


class EpochChecker(Observer):
    """Checks that nodes agree on where epochs end and on their committees, and that they switch in the right order."""

    effect_types = (PersistBlock, PersistVote, PersistEpochChange, StoreExecution, UpdateMembership, InstallSnapshot)

    def __init__(self, history: RunHistory, nodes: int) -> None:
        self._history = history
        self._states = [_NodeState() for _ in range(nodes)]
        self._closing: dict[Epoch, Commitment] = {}

    def on_started(self, node: SimulatedNode) -> None:
        assert node.replica is not None
        self._states[node.index] = _NodeState(
            -1, node.replica.engine.state.height, len(node.store.durable.epoch_changes)
        )
        self._on_membership(node, node.replica.membership)

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        state = self._states[node.index]
        match effect:
            case PersistVote(record) if record.kind is not RecordKind.ROLLBACK:
                if record.epoch != state.epoch or state.is_late:
                    detail = f"signed a {record.kind.name.lower()} record in epoch {record.epoch}, which is over"
                    self._history.report("I21", record.number, node.index, detail, "number")
            case PersistBlock(block):
                state.height = block.header.height
                self._check_block(node.index, block.header)
            case StoreExecution(block) if block.header.is_closing:
                self._closing.setdefault(block.header.epoch, block.commitment)
            case PersistEpochChange(change):
                self._check_change(node.index, change)
            case UpdateMembership(membership):
                self._on_membership(node, membership)
            case InstallSnapshot(manifest):
                state.height = manifest.height
                state.is_installing = True
            case _:
                pass

    def _check_block(self, node: int, header: BlockHeader) -> None:
        parent = self._history.headers.get(header.parent_digest)
        if header.is_suffix:
            self._history.report("E4", header.height, node, "executed a suffix block")
        elif parent is not None and header.flags != self._history.epochs[header.epoch].get_flags(header, parent):
            self._history.report("E3", header.height, node, f"executed a block with the flags {header.flags:#x}")

    def _check_change(self, node: int, change: EpochChange) -> None:
        state = self._states[node]
        report = self._history.report
        if change.epoch != state.proofs:
            report("E5", change.epoch, node, f"stored the end of this epoch after {state.proofs} others", "epoch")
        elif change.commitment != self._closing.get(change.epoch):
            report(
                "I20", change.epoch, node, "stored an epoch change for a block that does not close the epoch", "epoch"
            )
        elif change.get_next_committee() != self._history.get_committee(change.epoch + 1):
            report("I20", change.epoch, node, "stored an epoch change with another committee", "epoch")
        state.proofs += 1

    def _on_membership(self, node: SimulatedNode, membership: Membership) -> None:
        state = self._states[node.index]
        number = membership.committee.epoch
        report = self._history.report
        if number == state.epoch:
            return
        state.epoch = number
        state.is_late = number < max(state.proofs, node.store.durable.epoch)
        epoch = self._history.epochs.get(number)
        if epoch is None or state.height < epoch.base.height or state.proofs < number:
            report(
                "E5",
                number,
                node.index,
                "entered this epoch without the closing block and the proof of the last",
                "epoch",
            )
        elif membership.committee != epoch.node_committee:
            report("I20", number, node.index, "has another committee for this epoch", "epoch")
        elif membership.index != (epoch.nodes.index(node.index) if node.index in epoch.nodes else None):
            report("I20", number, node.index, f"takes itself for member {membership.index}", "epoch")
        elif epoch.is_weak_quorum(epoch.faulty) and not self._history.is_beyond_fault_power:
            self._history.report_shared(
                "G1", number, "the run has elected a committee with too much faulty power", "epoch"
            )

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        durable = node.store.durable
        for record in votes:
            if record.epoch != durable.epoch and record.kind is not RecordKind.ROLLBACK:
                detail = f"wrote a record of epoch {record.epoch} to the vote log of epoch {durable.epoch}"
                self._history.report("I21", record.number, node.index, detail, "number")
        if durable.epoch > len(durable.epoch_changes):
            self._history.report(
                "I21", durable.epoch, node.index, "discarded a vote log before its epoch change", "epoch"
            )
        elif durable.epoch and PersistEpoch(durable.epoch) in records and not node.store.is_corrupted:
            closing = durable.epoch_changes[durable.epoch - 1].commitment
            if durable.height < closing.height:
                self._history.report(
                    "I21", durable.epoch, node.index, "discarded a vote log before its closing block", "epoch"
                )

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        state = self._states[node.index]
        if isinstance(event, MessageReceived):
            if isinstance(event.message, Hello) and node.directory.get_node(event.peer) not in self._history.faulty:
                self._on_hello(node.index, event.peer, event.message.epoch, effects)
        elif isinstance(event, PeerDisconnected):
            state.greeted_in.pop(event.peer, None)
        elif isinstance(event, SnapshotInstalled):
            state.is_installing = False

    def _on_hello(self, node: int, peer: ValidatorId, number: Epoch, effects: tuple[Effect, ...]) -> None:
        """Check that a member answers with a HELLO when another member's HELLO shows that it has reached its epoch.

        The latecomer has dropped that epoch's messages so far (E6).
        """
        state = self._states[node]
        earlier = state.greeted_in.get(peer, number)
        state.greeted_in[peer] = max(earlier, number)
        if state.is_installing or not earlier < number == state.epoch:
            return
        epoch = self._history.epochs[number]
        is_greeted = any(
            isinstance(effect, Send) and effect.peer == peer and isinstance(effect.message, Hello) for effect in effects
        )
        if not is_greeted and node in epoch.nodes and peer in epoch.node_committee.indices:
            self._history.report(
                "E6", number, node, f"did not greet validator {peer} when it entered this epoch", "epoch"
            )

    def list_obligations(self, nodes: Sequence[SimulatedNode], goal: Epoch) -> Iterator[OwedProgress]:
        """Yield the nodes that have not entered the epoch `goal` (I23)."""
        for node in nodes:
            if node.epoch < goal:
                yield OwedProgress("I23", f"is still in epoch {node.epoch}", goal, node.index, "epoch")
