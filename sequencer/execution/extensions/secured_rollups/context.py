"""The arguments that all rules of secured rollups share."""

from collections.abc import Container, Mapping
from typing import NamedTuple

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.chain.kinds import Kind
from sequencer.protocol.codec import encode
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.secured_rollups.records import Progress, Segment, make_progress_key, read_progress, read_segment
from sequencer.protocol.secured_rollups.window_clock import read_window_clock
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import BlockContext


class RollupContext(NamedTuple):
    """One secured rollup, in the block that is being executed."""

    rollup: Rollup
    system: Journal
    block: BlockContext
    parameters: Parameters
    destinations: Container[RollupId]
    """Where transfers can go: the rollups with balances, and `L1_DESTINATION` in a network with an L1."""
    secured_kinds: Mapping[RollupId, Kind]
    """The kind of each secured rollup."""

    @property
    def progress(self) -> Progress:
        return read_progress(self.system.get, self.rollup.id)

    @property
    def window_time_ms(self) -> int:
        """The time on the clock that measures challenge windows, which stops while no challenge can get through."""
        return read_window_clock(self.system.get).get_time(self.block.time_ms)

    def set_progress(self, progress: Progress) -> None:
        self.system.set(make_progress_key(self.rollup.id), encode(progress))

    def get_segment(self, number: int) -> Segment:
        """Return a segment that is closed and not final."""
        segment = read_segment(self.system.get, self.rollup.id, number)
        assert segment is not None
        return segment
