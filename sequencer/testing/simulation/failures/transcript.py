"""Record everything that the report of a run may need. Recording does not change the run."""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.errors import DamagedStateError
from sequencer.protocol.host.effects import RespondToSubmission
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.divergence import (
    StateDifference,
    list_differences,
    read_states,
)
from sequencer.testing.messages import Message, MessageRecord
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.simulator import Simulation

ConsensusMessage = Proposal | Vote | Certificate


class Transcript(Observer):
    """Observes a simulation that has not started. Nodes are numbers, and times are simulated seconds."""

    received_types = (Proposal, Vote, Certificate)

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.heights: defaultdict[int, list[tuple[float, Height]]] = defaultdict(list)
        self.messages = MessageRecord()
        """The messages of consensus, with their arrivals at correct validators."""
        self.blocks: dict[Height, tuple[float, int, ExecutedBlock]] = {}
        """The first execution of each height, with its time and node."""
        self.submissions: dict[Digest, tuple[float, int, str]] = {}
        """The time, the node and the status of the first answer to each item."""
        self.differences: list[StateDifference] = []
        """The keys in which a validator's state differs from the reference, after the first block that showed any."""
        simulation.observers.add(self)
        simulation.recorder.listener = _Listener(self._record_action)

    @property
    def seconds(self) -> float:
        return self._simulation.scheduler.now_us // 1_000 / 1_000

    def _record_action(self, node: SimulatedNode, message: PeerMessage | None) -> None:
        points = self.heights[node.index]
        if node.replica is not None and (not points or points[-1][1] != node.replica.engine.state.height):
            points.append((self.seconds, node.replica.engine.state.height))
        if isinstance(message, ConsensusMessage):
            self._observe(node.index, message)

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        if isinstance(message, ConsensusMessage):
            self._observe(peer, message).arrivals.setdefault(self.get_name(node.index), self.seconds)

    def _observe(self, node: int, body: ConsensusMessage) -> Message:
        sender = self.get_name(node)
        return self.messages.get(sender, body) or self.messages.add(Message(sender, body, self.seconds), body)

    def get_name(self, node: int) -> str:
        """Return the name of a node in the report."""
        return f"val{node}" if node < len(self._simulation.nodes) else f"node{node}"

    def on_response(self, node: SimulatedNode, response: RespondToSubmission) -> None:
        for submission in response.submissions:
            self.submissions.setdefault(submission.item_id, (self.seconds, node.index, submission.status.value))

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        self.blocks.setdefault(block.header.height, (self.seconds, node.index, block))
        if node.index in self._simulation.roles.unreliable and not self._simulation.history.has_failed:
            return  # Reading its state would fill its cache, and so change when it notices damage on its disk.
        if (
            node.replica
            and node.replica.engine.state.height == self._simulation.reference.height
            and not self.differences
        ):
            with suppress(DamagedStateError):
                self.differences = self._compare(node.replica.engine)

    def _compare(self, engine: ExecutionEngine) -> list[StateDifference]:
        actual = read_states(engine)
        return list_differences(engine.state.height, self._simulation.reference.read_states(actual), actual)


class _Listener(Observer):
    """Passes each sent message and each execution of a block to a callback.

    It listens to the trace's recorder, which also sees executors and Byzantine validators.
    """

    def __init__(self, record: Callable[[SimulatedNode, PeerMessage | None], None]) -> None:
        self._record = record

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self._record(node, message)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        self._record(node, None)
