"""The simulated network in which a flood (a memory exhaustion attack) runs.

The harness delivers the attacker's messages directly to the victim, and checks the sizes of the victim's in-memory
tables after each one (I11).
"""

from dataclasses import replace

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.host.events import ExecutorVotesReceived
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.items.attestation import Attestation, ExecutorVote, compute_attestation_signing_bytes
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import ValidatorIndex, View
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.simulation.byzantine.node import ByzantineNode
from sequencer.testing.simulation.checkers.bounds import BoundsChecker
from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.simulator import Simulation

STEP_US = 20 * MILLISECOND
PARAMETERS = replace(SIMULATION_PARAMETERS, view_timeout_base_ms=200, pace_ms=100, idle_ms=300)
ACCOUNTS = 80
"""The number of client accounts."""
BLOB_BYTES = 1_000
"""The size of each value in a bundle with several operations."""


class _FloodSimulation(Simulation):
    """A network with many accounts."""

    account_count = ACCOUNTS


class FloodHarness:
    """Four validators: a victim, two bystanders, and an attacker that is honest apart from `behaviour`."""

    def __init__(self, behaviour: type[Behaviour] = Behaviour, parameters: Parameters = PARAMETERS) -> None:
        options = SimulationOptions(
            faults=(), parameters=parameters, byzantine=1, behaviours=("flooding_peer",), external="always"
        )
        self.simulation = _FloodSimulation(1, options)
        self.checker = BoundsChecker(self.simulation.history)
        (index,) = self.simulation.roles.byzantine
        node = self.simulation.nodes[index]
        assert isinstance(node, ByzantineNode)
        node.set_behaviours((behaviour,), "flood")
        self.attacker = node.behaviours[0]
        self.victim: SimulatedNode = self.simulation.correct[0]
        self.lanes = range(options.validators)
        self.simulation.start()
        for executor in self.simulation.executors.nodes:  # The floods sign with their keys instead.
            executor.crash()
        self.advance(1_000)

    def receive(self, message: PeerMessage, peer: ValidatorIndex | None = None) -> None:
        """Deliver a message to the victim and check its bounds. The sender defaults to the attacker."""
        self.deliver(self.victim, message, peer)
        self.check_bounds()

    def deliver(self, node: SimulatedNode, message: PeerMessage, peer: ValidatorIndex | None = None) -> None:
        """Deliver a message to any node immediately. The sender defaults to the attacker."""
        self.simulation.history.record_headers(message)
        node.on_message(self.attacker.index if peer is None else peer, message)

    def check_bounds(self) -> None:
        """Record the sizes of the victim's tables, and report a violation if one exceeds its bound."""
        self.checker.check([self.victim])

    def advance(self, duration_ms: int) -> None:
        """Advance virtual time, checking the bounds every `STEP_US`."""
        for _ in range(duration_ms * MILLISECOND // STEP_US):
            self.simulation.advance(STEP_US)
            self.check_bounds()

    def receive_attestation(self, attestation: Attestation, executor: int) -> None:
        """Sign an attestation as the given executor and deliver it to the victim."""
        message = compute_attestation_signing_bytes(self.simulation.genesis.hash, attestation)
        signature = SimulatedScheme().make_signer(f"delta-{executor}").sign(message)
        self.victim.handle(ExecutorVotesReceived((ExecutorVote(attestation, executor, signature),)))

    @property
    def view(self) -> View:
        """The victim's current view."""
        assert self.victim.replica is not None
        return self.victim.replica.get_statistics().view

    @property
    def head(self) -> BlockHeader:
        """The header of the latest block that the victim has executed."""
        assert self.victim.replica is not None
        return self.victim.replica.engine.state.header

    def attacker_leads(self, view: View) -> bool:
        """Return whether the attacker leads the view."""
        return self.simulation.genesis.committee.get_leader(view) == self.attacker.index

    def make_item(self, account: int, nonce_key: int, sequence: int, operations: int = 1) -> bytes:
        """Return an encoded, signed transaction that writes `operations` values."""
        signer = SimulatedScheme().make_signer(f"account{account}")
        blob = bytes(BLOB_BYTES if operations > 1 else 1)
        writes = tuple(Operation("set", (f"kv/{number}", blob)) for number in range(operations))
        leg = Leg(3, signer.public_key, (), writes, None)
        network_id = self.simulation.genesis.network_id
        bundle = Bundle(
            network_id=network_id,
            payer=signer.public_key,
            nonce_key=nonce_key,
            sequence=sequence,
            valid_from=0,
            valid_until=2**40,
            deps=(),
            legs=(leg,),
        )
        return SignedBundle(bundle, (signer.sign(bundle.signing_bytes),)).item_bytes
