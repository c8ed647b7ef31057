"""What the simulated execution clients have in common (A37)."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Self

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.host import execution_api as api


class SimulatedExecutionClient(ABC):
    """One executor's client together with its store of blocks, which survives a crash."""

    heads: list[api.ClientHead]
    """The result of each block, from block 0 on."""

    @property
    def head(self) -> api.ClientHead:
        """The last block."""
        return self.heads[-1]

    @abstractmethod
    def run(self, call: api.TryBlock | api.CommitBlock, rules: ItemRules) -> api.Trial | api.ClientHead:
        """Try or commit a block."""

    @abstractmethod
    def copy_from(self, other: Self, last: int) -> None:
        """Replace this chain with another one's blocks up to a number."""

    def perform(self, call: api.ExecutionCall, rules: ItemRules, peers: Iterable[Self]) -> api.ExecutionCallResult:
        """Return the result of a call. Raise `InvariantViolation` if a real client would always refuse it."""
        if isinstance(call, api.TryBlock | api.CommitBlock):
            return self.run(call, rules)
        if isinstance(call, api.FetchBlocks):
            source = next((peer for peer in peers if peer.heads[: call.number + 1][-1].hash == call.hash), None)
            if source is None:
                return api.ExecutionCallError("no executor serves the blocks")
            self.copy_from(source, call.number)
        return self.head
