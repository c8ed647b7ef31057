"""The deadline clock, whose *ticks* measure how long an item has waited (A55).

A tick takes `idle_ms` of block time and at least one block, so neither fast blocks nor a halt use up a deadline. The
system state holds by how much the clock trails the height. That changes only while items wait.
"""

from __future__ import annotations

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.parameters import MAX_BLOCKS_PER_TICK
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.journal import Journal

CLOCK_DELAY_KEY = "clock_delay"
PARTS_PER_TICK = 1_000


def advance_clock(system: Journal, header: BlockHeader, parent_ms: int, tick_ms: int) -> None:
    """Record the part of a tick that a block leaves unused. `parent_ms` is the timestamp of its parent."""
    parts = 0 if header.is_lagging else (header.time_ms - parent_ms) * PARTS_PER_TICK // tick_ms
    if parts < PARTS_PER_TICK:
        system.add(CLOCK_DELAY_KEY, PARTS_PER_TICK - max(parts, PARTS_PER_TICK // MAX_BLOCKS_PER_TICK))


def count_delay(value: StateValue | None) -> int:
    """Return the height minus the tick, given the value of `CLOCK_DELAY_KEY`."""
    return int(value or 0) // PARTS_PER_TICK
