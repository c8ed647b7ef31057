"""Dispatch the actions of simulated nodes to many observers, such as the trace and the invariant checkers.

Dispatch is on the simulator's hot path, so an observer is called only for the hooks that it overrides and the types
that it lists.
"""

from collections.abc import Callable, Sequence

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.evidence import Evidence
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.host.effects import Effect, RespondToSubmission
from sequencer.protocol.host.events import Event
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.host.recovery import VoteRecord
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.store import StoreRecord


class Hooks(dict[type, list[Callable[..., None]]]):
    """The `on_<name>` methods to call for each type of message, effect or record, computed on first use."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._observers: list[Observer] = []

    def add(self, observer: Observer) -> None:
        """Register `observer` if it overrides this hook."""
        if _overrides(observer, self._name):
            self._observers.append(observer)
            self.clear()

    def __missing__(self, kind: type) -> list[Callable[..., None]]:
        matching = [
            observer for observer in self._observers if issubclass(kind, getattr(observer, f"{self._name}_types"))
        ]
        hooks = self[kind] = [getattr(observer, f"on_{self._name}") for observer in matching]
        return hooks


class Observers(Observer):
    """An observer that forwards every call to other observers in the order of their registration."""

    def __init__(self) -> None:
        self._boot: list[Callable[..., None]] = []
        self._started: list[Callable[..., None]] = []
        self._handled: list[Callable[..., None]] = []
        self._effect = Hooks("effect")
        self._crash: list[Callable[..., None]] = []
        self._durable: list[Callable[..., None]] = []
        self._synced: list[Callable[..., None]] = []
        self._stored = Hooks("stored")
        self._sent = Hooks("sent")
        self._received = Hooks("received")
        self._executed: list[Callable[..., None]] = []
        self._installed: list[Callable[..., None]] = []
        self._certified: list[Callable[..., None]] = []
        self._evidence: list[Callable[..., None]] = []
        self._response: list[Callable[..., None]] = []
        self._banned: list[Callable[..., None]] = []
        self._alarm: list[Callable[..., None]] = []
        self._error: list[Callable[..., None]] = []

    def add(self, observer: Observer) -> None:
        """Register `observer` for all later actions."""
        for name in (
            "boot",
            "started",
            "handled",
            "crash",
            "durable",
            "synced",
            "executed",
            "installed",
            "certified",
            "evidence",
            "response",
            "banned",
            "alarm",
            "error",
        ):
            if _overrides(observer, name):
                getattr(self, f"_{name}").append(getattr(observer, f"on_{name}"))
        for hooks in (self._effect, self._stored, self._sent, self._received):
            hooks.add(observer)

    def on_boot(self, node: SimulatedNode) -> None:
        for hook in self._boot:
            hook(node)

    def on_started(self, node: SimulatedNode) -> None:
        for hook in self._started:
            hook(node)

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        for effect in effects:
            for hook in self._effect[type(effect)]:
                hook(node, effect)
        for hook in self._handled:
            hook(node, event, effects)

    def on_crash(self, node: SimulatedNode) -> None:
        for hook in self._crash:
            hook(node)

    def on_synced(self, node: SimulatedNode, data: bytes) -> None:
        for hook in self._synced:
            hook(node, data)

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for hook in self._durable:
            hook(node, votes, records)
        for record in records:
            for hook in self._stored[type(record)]:
                hook(node, record)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        for hook in self._sent[type(message)]:
            hook(node, peer, message)

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        for hook in self._received[type(message)]:
            hook(node, peer, message)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        for hook in self._executed:
            hook(node, block)

    def on_installed(self, node: SimulatedNode, header: BlockHeader, commitment: Commitment) -> None:
        for hook in self._installed:
            hook(node, header, commitment)

    def on_certified(self, node: SimulatedNode, certificate: CommitmentCertificate) -> None:
        for hook in self._certified:
            hook(node, certificate)

    def on_evidence(self, node: SimulatedNode, evidence: Evidence) -> None:
        for hook in self._evidence:
            hook(node, evidence)

    def on_response(self, node: SimulatedNode, response: RespondToSubmission) -> None:
        for hook in self._response:
            hook(node, response)

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        for hook in self._banned:
            hook(node, peer, reason)

    def on_alarm(self, node: SimulatedNode, reason: str) -> None:
        for hook in self._alarm:
            hook(node, reason)

    def on_error(self, node: SimulatedNode, error: SequencerError) -> None:
        for hook in self._error:
            hook(node, error)


def _overrides(observer: Observer, name: str) -> bool:
    return getattr(type(observer), f"on_{name}") is not getattr(Observer, f"on_{name}")
