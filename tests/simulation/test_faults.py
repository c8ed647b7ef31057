"""Fault plans are valid and independent per kind, and injected faults have their intended effect."""

import msgspec
import pytest

from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.effects import Broadcast, PersistVote
from sequencer.protocol.host.peer_messages import Have, PeerMessage
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.testing.simulation.faults.fault import SimulatedFault
from sequencer.testing.simulation.faults.plan import ALL_FAULTS, CATALOGUE, plan_faults
from sequencer.testing.simulation.faults.roles import Roles
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.clock import NodeClock
from sequencer.testing.simulation.runtime.crash_points import CRASH_POINTS, CrashPoint, ScheduledCrash
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.simulator import Simulation

ROLES = Roles(frozenset(), frozenset({1}))
SINGLE = {
    "delay_until_gst": SimulatedFault("delay_until_gst", 0, 0, 6 * SECOND, (0, 1, 2, 3), (0, 1, 2, 3), 800_000),
    "delay_one_way": SimulatedFault("delay_one_way", 0, 2 * SECOND, 12 * SECOND, (0,), (1,), 900_000),
    "clock_skew": SimulatedFault("clock_skew", 0, 2 * SECOND, 9 * SECOND, (2,), (), -10_000),
    "power_cut_long": SimulatedFault("power_cut_long", 0, 3 * SECOND, 25 * SECOND, (3,)),
    "empty_disk": SimulatedFault("empty_disk", 0, 12 * SECOND, 14 * SECOND, (2,)),
    "pause": SimulatedFault("pause", 0, 4 * SECOND, 9 * SECOND, (1,)),
}


class ReceiverObserver(Observer):
    """Records which nodes receive a given message object."""

    def __init__(self, message: PeerMessage, receivers: list[int]) -> None:
        self._message = message
        self._receivers = receivers

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        if message is self._message:
            self._receivers.append(node.index)


def test_excluding_one_kind_leaves_the_rest_of_the_plan_unchanged() -> None:
    for seed in range(20):
        plan = plan_faults(seed, 4, ROLES, 500, ALL_FAULTS)
        without = plan_faults(seed, 4, ROLES, 500, [kind for kind in ALL_FAULTS if kind != "power_cut"])
        assert without == tuple(fault for fault in plan if fault.kind != "power_cut")


@pytest.mark.parametrize("size", [2, 4, 5, 10])
def test_planned_faults_are_valid_and_corrupt_only_unreliable_validators(size: int) -> None:
    for seed in range(60):
        for fault in plan_faults(seed, size, ROLES, 500, ALL_FAULTS):
            assert fault.start_us <= fault.end_us < HEAL_US
            CATALOGUE[fault.kind].verify(fault)
            assert set(fault.nodes) | set(fault.targets) <= set(range(size))
            if fault.kind in ("lost_fsync", "vote_log_corruption", "bit_rot", "empty_disk"):
                assert fault.nodes == (1,)
            assert msgspec.json.decode(msgspec.json.encode(fault), type=SimulatedFault) == fault


@pytest.mark.release
@pytest.mark.parametrize("kind", SINGLE)
def test_single_fault_fires_without_a_violation(kind: str) -> None:
    result = run_seed(1, SimulationOptions(plan=(SINGLE[kind],)))
    assert (result.violations, set(result.fired) & set(ALL_FAULTS)) == ((), {kind})


@pytest.mark.release
def test_fault_does_not_fire_if_it_is_unreached_or_affects_only_a_faulty_validator() -> None:
    unreached = SimulatedFault(
        "power_cut_at_step",
        0,
        HEAL_US - 2 * SECOND,
        HEAL_US - SECOND,
        (1,),
        magnitude=10_000,
        crash_point=CrashPoint.WRITING,
    )
    assert "power_cut_at_step" not in run_seed(1, SimulationOptions(plan=(unreached,))).fired
    simulation = Simulation(1, SimulationOptions(plan=(SINGLE["pause"],)))
    simulation.history.faulty.add(1)
    assert "pause" not in simulation.run().fired


@pytest.mark.parametrize("point", CRASH_POINTS, ids=[point.value for point in CRASH_POINTS])
def test_D1_crash_at_each_crash_point_causes_no_violation(point: CrashPoint) -> None:
    plan = tuple(
        SimulatedFault(
            "power_cut_at_step", node, (3 + 4 * node) * SECOND, (5 + 4 * node) * SECOND, (node,), crash_point=point
        )
        for node in range(4)
    )
    result = run_seed(2, SimulationOptions(plan=plan))
    assert (result.violations, result.fired["power_cut_at_step"], result.restarts) == ((), 4, 4)


def test_fast_clock_reaches_timers_early_and_stays_monotonic() -> None:
    scheduler = Scheduler()
    clock = NodeClock(scheduler, 1_000_000)
    reads = list[str]()
    scheduler.run_until(1 * SECOND)
    clock.set_rate(2_000, lambda: reads.append("rate"))
    clock.set_shift(-5_000, lambda: reads.append("shift"))
    assert reads == []
    due_us = clock.get_due_us(3_000)
    assert due_us == 2 * SECOND
    scheduler.run_until(due_us)
    instant = clock.read()
    assert (instant.mono_ms, instant.wall_ms) == (3_000, 1_000_000 + 2_000 - 5_000)
    assert reads == ["rate", "shift"]
    clock.set_rate(1_000)
    scheduler.run_until(due_us + 10 * MILLISECOND)
    assert clock.read().mono_ms == 3_010


def test_unknown_fault_kind_is_rejected() -> None:
    with pytest.raises(LocalError, match="flood"):
        SimulationOptions(faults=("flood",)).verify()


def test_crash_during_a_broadcast_prevents_later_writes() -> None:
    simulation = Simulation(0, SimulationOptions(faults=()))
    simulation.start()
    simulation.advance(SECOND)
    node = simulation.nodes[0]
    node.scheduled_crash = ScheduledCrash(CrashPoint.SENDING, 0, node.crash)
    record = VoteRecord(RecordKind.NULLIFY, 0, 1_000, ZERO_DIGEST)
    node._perform((Broadcast(Have((), (0,) * 4)), PersistVote(record)))
    assert not node.is_running
    node.boot()
    simulation.advance(SECOND)
    assert record not in node.store.durable.votes


def test_crash_during_a_broadcast_delivers_it_to_only_some_peers() -> None:
    simulation = Simulation(0, SimulationOptions(faults=()))
    simulation.start()
    simulation.advance(SECOND)
    node = simulation.nodes[0]
    have = Have((), (0,) * 4)
    sizes = set[int]()
    recipients = tuple[int, ...]()
    for number in range(20):
        fault = SimulatedFault("power_cut_at_step", number, SECOND, 2 * SECOND, (0,), crash_point=CrashPoint.SENDING)
        CATALOGUE[fault.kind].inject(fault, simulation.injector._make_context(fault))
        assert node.scheduled_crash is not None
        recipients = node.scheduled_crash.recipients
        sizes.add(len(recipients))
    assert sizes == {1, 2}
    receivers = list[int]()
    simulation.observers.add(ReceiverObserver(have, receivers))
    node._perform((Broadcast(have),))
    simulation.advance(SECOND)
    assert (node.is_running, sorted(receivers)) == (False, sorted(recipients))
