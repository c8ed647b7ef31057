"""The committees and epoch starts that the system state records (E1)."""

from collections.abc import Sequence
from typing import NamedTuple

from sequencer_spec.encoding import encode
from sequencer_spec.execution.vm import State
from sequencer_spec.types.committee import Validator, make_committee
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Epoch, Height

START_RETENTION_EPOCHS = 2
COMMITTEE_RETENTION_EPOCHS = 3


class EpochStart(NamedTuple):
    """The height and time of the previous epoch's closing block, or of the genesis block (E1)."""

    height: Height
    time_ms: int


class Epochs:
    """The committees and starts of the epochs around the current one (E1)."""

    def __init__(self, genesis: Genesis) -> None:
        """Start in epoch 0, with the two committees that the genesis fixes (E1)."""
        self.current: Epoch = 0
        """The epoch of the block that is being applied. After a closing block, it is the following one."""
        self.entries: State = {}
        """The keys of the system state. What the genesis defines is not recorded."""
        self.resume(genesis)

    def resume(self, genesis: Genesis) -> None:
        """Take the current epoch's start and two committees from a genesis, whatever the state records (U4)."""
        self._genesis = genesis
        self.committees = genesis.committees
        self.start = EpochStart(genesis.header.height, genesis.time_ms)

    @property
    def closing_time_ms(self) -> int:
        """The first block with at least this timestamp closes the current epoch (E3)."""
        return self.start.time_ms + self._genesis.parameters.epoch_ms

    def advance(self, start: EpochStart, elected: Sequence[Validator]) -> None:
        """Enter the next epoch, fix the committee of the one after it, and delete the oldest records (E1)."""
        self.current += 1
        self.start = start
        self.entries[f"epoch_start/{self.current}"] = encode(start)

        next_epoch = self.current + 1
        self.committees[next_epoch] = make_committee(self._genesis.hash, next_epoch, elected)
        for index, validator in enumerate(elected):
            self.entries[f"committee/{next_epoch}/{index}"] = encode(validator)

        self.entries.pop(f"epoch_start/{self.current - START_RETENTION_EPOCHS}", None)
        outdated_epoch = self.current - COMMITTEE_RETENTION_EPOCHS
        self.committees.pop(outdated_epoch, None)
        outdated_prefix = f"committee/{outdated_epoch}/"
        self.entries = {key: value for key, value in self.entries.items() if not key.startswith(outdated_prefix)}
