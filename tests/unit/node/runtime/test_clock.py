"""The wall clock slews while block time is ahead of the system clock, and is the system clock otherwise."""

import trio
from trio.testing import MockClock

from sequencer.node.runtime.clock import Clock

START_MS = 1_800_000_000_000
HOUR_MS = 3_600_000
DRIFT_MS = 500


def read_system_ns() -> int:
    return (START_MS + round(trio.current_time() * 1_000)) * 1_000_000


def propose(time: MockClock, leader: Clock, clocks: list[Clock], parent_ms: int, *, lead_ms: int = 0) -> int:
    """Finalize a block a quarter of a second after the previous one, and return its timestamp."""
    time.jump(0.25)
    time_ms = max(parent_ms + 1, leader.read().wall_ms + lead_ms)
    for clock in clocks:
        clock.on_newest_block(time_ms)
        clock.on_finalized(time_ms)
    return time_ms


async def test_block_time_that_is_ahead_runs_at_half_speed_until_the_system_clock_catches_up(
    mock_clock: MockClock,
) -> None:
    time_ms = START_MS + 60_000
    clock = Clock(read_system_ns, time_ms, DRIFT_MS)
    for _ in range(4 * 60):
        time_ms = propose(mock_clock, clock, [clock], time_ms)
    assert time_ms == START_MS + 90_000 - DRIFT_MS
    assert clock.skew_ms is not None
    assert clock.skew_ms < -29_000
    for _ in range(4 * 60):
        time_ms = propose(mock_clock, clock, [clock], time_ms)
    assert time_ms == START_MS + 120_000


async def test_leader_that_always_uses_the_drift_limit_cannot_move_a_clock(mock_clock: MockClock) -> None:
    time_ms = START_MS
    clock = Clock(read_system_ns, time_ms, DRIFT_MS)
    for _ in range(100):
        time_ms = propose(mock_clock, clock, [clock], time_ms, lead_ms=DRIFT_MS)
        assert clock.read().wall_ms == read_system_ns() // 1_000_000


async def test_validators_that_restart_at_different_moments_agree_on_the_time_again(mock_clock: MockClock) -> None:
    time_ms = START_MS + HOUR_MS
    early = Clock(read_system_ns, time_ms, DRIFT_MS)
    mock_clock.jump(600)
    late = Clock(read_system_ns, time_ms, DRIFT_MS)
    for leader in [late, early] * 8:
        time_ms = propose(mock_clock, leader, [early, late], time_ms)
    assert abs(early.read().wall_ms - late.read().wall_ms) <= DRIFT_MS
    assert time_ms < START_MS + HOUR_MS + 3_000


async def test_clock_that_alone_was_fast_returns_at_once(mock_clock: MockClock) -> None:
    errors_ns = [HOUR_MS * 1_000_000]
    clock = Clock(lambda: read_system_ns() + sum(errors_ns), START_MS, DRIFT_MS)
    clock.on_finalized(START_MS)
    assert clock.read().wall_ms == START_MS + HOUR_MS
    errors_ns.clear()
    assert clock.read().wall_ms == START_MS
