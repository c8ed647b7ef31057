"""What holds a network up, with the times that networks have by default, ends soon after its cause. # T1 F5 V7 P6"""

from __future__ import annotations

from collections import Counter

from sequencer.simulation.options import SimulationOptions
from sequencer.simulation.runtime.network import LOST
from sequencer.simulation.runtime.scheduler import SECOND
from sequencer.simulation.simulator import Simulation
from sequencer.types.block import Proposal
from sequencer.types.parameters import Parameters
from sequencer.types.peer_messages import GetBlockHeaders, PeerMessage
from sequencer.types.vote import Vote, VoteKind

FAULTY = 3


def start(validators: int = 4) -> Simulation:
    """Return a network without planned faults that has run for 5 s."""
    options = SimulationOptions(validators=validators, faults=(), parameters=Parameters())
    simulation = Simulation(1, options)
    simulation.start()
    return simulation


def count_blocks(simulation: Simulation, seconds: int) -> int:
    """Return how many blocks validator 0 stores in the next seconds."""
    before = len(simulation.nodes[0].store.durable.blocks)
    simulation.advance(seconds * SECOND)
    assert simulation.history.violations == []
    return len(simulation.nodes[0].store.durable.blocks) - before


def only_nullify(sender: int, receiver: int, message: PeerMessage) -> int | None:
    """Let one validator take part in nullifications alone."""
    is_lost = isinstance(message, Vote) and message.kind is not VoteKind.NULLIFY and FAULTY in (sender, receiver)
    return LOST if is_lost or (sender == FAULTY and isinstance(message, Proposal)) else None


def test_T1_F5_network_goes_on_when_a_validator_is_back_after_minutes() -> None:
    """Views fail quickly meanwhile; what they grew to must not hold up those who are complete again."""
    simulation = start()
    simulation.network.intercept = only_nullify
    simulation.advance(5 * SECOND)
    simulation.nodes[2].crash()
    simulation.network.drop_node(2)
    assert count_blocks(simulation, 120) <= 1
    simulation.nodes[2].boot()
    simulation.network.reconnect_node(2)
    assert count_blocks(simulation, 10) >= 3


def test_V7_network_goes_on_when_all_clocks_were_set_back() -> None:
    """Block times go on by a millisecond each until the clocks show more again."""
    simulation = start()
    simulation.advance(5 * SECOND)
    for node in simulation.nodes:
        node.clock.set_shift(-600_000)
    assert count_blocks(simulation, 10) >= 10


def test_P6_liars_take_no_view_from_the_leaders_after_them() -> None:
    """They show their proposals to all others, and do not answer who asks for the header."""
    simulation, liars = start(validators=7), (0, 1)
    get_leader = simulation.genesis.committee.get_leader

    def hide(sender: int, receiver: int, message: PeerMessage) -> int | None:
        if sender in liars and isinstance(message, Proposal):
            return LOST if receiver not in liars and receiver == get_leader(message.header.view + 1) else None
        return LOST if receiver in liars and isinstance(message, GetBlockHeaders) else None

    simulation.network.intercept = hide
    count_blocks(simulation, 60)
    led = Counter(get_leader(block.header.view) for block in simulation.nodes[3].store.durable.blocks.values())
    honest = [led[index] for index in range(7) if index not in liars]
    assert min(honest) >= max(honest) - 2
