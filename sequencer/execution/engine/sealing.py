"""Seal the Ethereum blocks of the embedded EVM rollups at the end of a height (A33, A44).

On an ordinary network, a rollup seals a block if it has content or if its next empty block is due. On a development
network, test controls such as `evm_mine` decide that instead. `BlockRun` uses both through the methods of `Sealer`,
which it calls in the order of their definition.
"""

from collections.abc import Iterator, Sequence

from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.engine.agenda import Agenda
from sequencer.execution.engine.empty_blocks import compute_empty_block_time
from sequencer.execution.extensions.development.controller import Controller
from sequencer.protocol.ethereum.state import read_head
from sequencer.vm.extensions.ethereum.execution import Sliced

WORK_PER_SEAL = 2
"""The work of sealing a block of an embedded EVM rollup."""


class Sealer:
    """Seals the Ethereum blocks of one height on an ordinary network."""

    def __init__(self, block: OpenBlock, agenda: Agenda) -> None:
        self._block = block
        self._agenda = agenda

    def list_extra_items(self) -> Sequence[bytes]:
        """Return the encoded EVM bundles that run after the items of the batches. An ordinary network has none."""
        return ()

    def prepare(self) -> Sliced[None]:
        """Load the state that `seal` will read. An ordinary network has all of it already."""
        yield from ()

    def seal(self) -> Iterator[int]:
        """Seal a block on each rollup that has content or whose empty block is due, and yield the work done."""
        context = self._block.context
        evms = self._block.evm.vms
        due_times = self._agenda.empty_block_times
        second = context.time_ms // 1_000
        with_content = {rollup for rollup, vm in evms.created.items() if vm.has_content}
        possibly_due = {rollup for rollup, due in due_times.items() if due <= second}
        for rollup in sorted(with_content | possibly_due):
            vm = evms[rollup]
            if vm.has_content or compute_empty_block_time(rollup, read_head(vm.state), len(due_times)) <= second:
                vm.seal(context)
                vm.journal.flush()
            if rollup in due_times:
                due_times[rollup] = compute_empty_block_time(rollup, read_head(vm.state), len(due_times))
            yield WORK_PER_SEAL

    def record_changes(self) -> None:
        """Record how to undo this height, once all rollups are flushed. An ordinary network never undoes one."""


class DevelopmentSealer(Sealer):
    """Seals the Ethereum blocks of one height as the test controls of a development network direct."""

    def __init__(self, block: OpenBlock, agenda: Agenda, controller: Controller) -> None:
        super().__init__(block, agenda)
        self._controller = controller

    def list_extra_items(self) -> Sequence[bytes]:
        return self._controller.unmined

    def prepare(self) -> Sliced[None]:
        if self._block.has_forked_rollups:
            yield from self._block.run_evm(self._controller.read_edited_accounts)

    def seal(self) -> Iterator[int]:
        self._controller.end_block()
        yield from ()

    def record_changes(self) -> None:
        self._controller.record_changes()


def make_sealer(block: OpenBlock, agenda: Agenda) -> Sealer:
    """Return the sealer for the block's kind of network."""
    if block.controller is None:
        return Sealer(block, agenda)
    return DevelopmentSealer(block, agenda, block.controller)
