"""The committees and epoch starts that the system state records (E1)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from sequencer_spec.encoding import encode
from sequencer_spec.execution.vm import State
from sequencer_spec.types.committee import Committee, Validator, make_committee
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Epoch, Height


class EpochStart(NamedTuple):
    """The height and time of the previous epoch's closing block, or of the genesis block."""

    height: Height
    time_ms: int


class Epochs:
    """The committees and starts of the epochs around the current one."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self.current: Epoch = 0
        """The epoch of the block that is being applied. After a closing block, it is the following one."""
        self.committees: dict[Epoch, Committee] = {
            epoch: make_committee(genesis.network_id, epoch, genesis.committee.validators) for epoch in (0, 1)
        }
        self.starts = {0: EpochStart(0, genesis.time_ms)}

    @property
    def closing_time_ms(self) -> int:
        """The first block with at least this timestamp closes the current epoch (E3)."""
        return self.starts[self.current].time_ms + self._genesis.parameters.epoch_ms

    @property
    def entries(self) -> State:
        """The keys of the system state. What the genesis defines is not recorded."""
        state: State = {f"epoch_start/{epoch}": encode(start) for epoch, start in self.starts.items() if epoch >= 1}
        for epoch, committee in self.committees.items():
            if epoch >= 2:
                state |= {f"committee/{epoch}/{i}": encode(each) for i, each in enumerate(committee.validators)}
        return state

    def advance(self, start: EpochStart, elected: Sequence[Validator]) -> None:
        """Enter the next epoch and fix the committee of the one after it."""
        self.current += 1
        self.starts[self.current] = start
        self.committees[self.current + 1] = make_committee(self._genesis.network_id, self.current + 1, elected)
        self.starts.pop(self.current - 2, None)
        self.committees.pop(self.current - 3, None)
