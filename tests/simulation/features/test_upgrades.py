"""A replica follows a plan that arrives late or is withdrawn (U1)."""

from dataclasses import replace

from sequencer.protocol.host.events import LastEpochChanged
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation


def test_U1_validator_with_a_late_plan_returns_to_the_halt_and_signs_again_after_a_cancel() -> None:
    simulation = Simulation(0, SimulationOptions(faults=(), epochs="always"))
    simulation.start()
    late, *others = simulation.nodes
    for node in others:
        node.handle(LastEpochChanged(0))
    simulation.advance(15 * SECOND)
    assert {node.epoch for node in others} == {0}
    assert any(vote.epoch == 1 for vote in late.store.durable.votes)

    late.crash()
    simulation.network.drop_node(late.index)
    signed = set(late.store.durable.votes)
    late.config = replace(late.config, last_epoch=0)
    late.boot()
    simulation.network.reconnect_node(late.index)
    simulation.advance(5 * SECOND)
    assert late.replica is not None
    assert late.replica.get_statistics().has_stopped
    assert late.store.durable.votes == signed

    for node in simulation.nodes:
        node.handle(LastEpochChanged(None))
    simulation.wait_for_progress()
    assert late.store.durable.votes > signed
    assert (late.replica.observer_reason, simulation.history.violations) == (None, [])
