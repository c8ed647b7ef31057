"""With the default timeouts, a stalled network resumes soon after the cause of the stall ends."""

from collections import Counter

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.peer_messages import GetBlockHeaders, PeerMessage
from sequencer.protocol.parameters import Parameters
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runtime.network import LOST
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation

FAULTY = 3


def start(validators: int = 4) -> Simulation:
    """Start a network with default parameters and no planned faults."""
    options = SimulationOptions(validators=validators, faults=(), parameters=Parameters())
    simulation = Simulation(1, options)
    simulation.start()
    return simulation


def count_blocks(simulation: Simulation, seconds: int) -> int:
    """Run for `seconds` and return the number of blocks that validator 0 stored in that time."""
    before = len(simulation.nodes[0].store.durable.blocks)
    simulation.advance(seconds * SECOND)
    assert simulation.history.violations == []
    return len(simulation.nodes[0].store.durable.blocks) - before


def only_nullify(sender: int, receiver: int, message: PeerMessage) -> int | None:
    """Drop the faulty validator's proposals, and all votes to or from it except nullify votes."""
    is_lost = isinstance(message, Vote) and message.kind is not VoteKind.NULLIFY and FAULTY in (sender, receiver)
    return LOST if is_lost or (sender == FAULTY and isinstance(message, Proposal)) else None


def test_T1_F5_network_resumes_promptly_after_two_minutes_without_a_quorum() -> None:
    """The timeout backoff from the failed views must not delay the recovery."""
    simulation = start()
    simulation.network.intercept = only_nullify
    simulation.advance(5 * SECOND)
    simulation.nodes[2].crash()
    simulation.network.drop_node(2)
    assert count_blocks(simulation, 120) <= 1
    simulation.nodes[2].boot()
    simulation.network.reconnect_node(2)
    assert count_blocks(simulation, 10) >= 3


def test_V7_network_progresses_after_all_clocks_are_set_back() -> None:
    """Block timestamps advance by one millisecond each until the clocks catch up."""
    simulation = start()
    simulation.advance(5 * SECOND)
    for node in simulation.nodes:
        node.clock.set_shift(-600_000)
    assert count_blocks(simulation, 10) >= 10


def test_P6_hiding_a_proposal_from_the_next_leader_does_not_cost_it_its_view() -> None:
    simulation = start(validators=7)
    byzantine = (0, 1)
    get_leader = simulation.genesis.committee.get_leader

    def hide(sender: int, receiver: int, message: PeerMessage) -> int | None:
        if sender in byzantine and isinstance(message, Proposal):
            return LOST if receiver not in byzantine and receiver == get_leader(message.header.view + 1) else None
        return LOST if receiver in byzantine and isinstance(message, GetBlockHeaders) else None

    simulation.network.intercept = hide
    count_blocks(simulation, 60)
    led = Counter(get_leader(block.header.view) for block in simulation.nodes[3].store.durable.blocks.values())
    honest = [led[index] for index in range(7) if index not in byzantine]
    assert min(honest) >= max(honest) - 2
