"""The `VM` of a rollup that an execution client runs (A38).

Its state follows from the log alone, so replay and snapshots need no client. Beside the keys of `blocks`, it has the
*history*, a running hash of the ids of all committed items. An item's block and the history before it determine its
verdict, which the VM can only look up among those that the client has given.
"""

from collections.abc import Sequence
from functools import partial
from hashlib import sha256
from typing import TypeAlias

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.items.attestation import RootAttestation
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.readable_state import State, read_bytes
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.execution_clients import blocks
from sequencer.vm.interface import BlockContext, LegFailure, Outputs, VMFactory
from sequencer.vm.journal_vm import JournalVM

_HISTORY_KEY = "client/history"

VerdictCache: TypeAlias = dict[Digest, dict[bytes, LegFailure | None]]
"""Verdicts by bundle id and history, where None is a YES. They affect votes and disputes, but never the state."""


def read_history(state: State) -> bytes:
    """Return the running hash of the ids of all committed items."""
    return read_bytes(state, _HISTORY_KEY)


def extend_history(history: bytes, item_id: Digest) -> bytes:
    """Return the running hash of the committed items' ids, extended by one more id."""
    return sha256(history + item_id).digest()


def make_client_factory(rollup: Rollup, genesis: Genesis) -> VMFactory:
    """Return the factory of a rollup's VMs, which share a new cache."""
    return partial(ClientVM, rollup, {})


class ClientVM(JournalVM):
    """Keeps the rollup's items until their blocks are certified. A bundle's first leg here stands for all its legs."""

    def __init__(self, rollup: Rollup, verdicts: VerdictCache, state: StateTree) -> None:
        super().__init__(state)
        self.verdicts = verdicts
        """The cache of verdicts, which all VMs of one engine share."""
        self.missing: Digest | None = None
        """The first bundle that this VM was asked to run and has no verdict for."""
        self._rollup = rollup

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs | LegFailure | None:
        if any(leg.rollup == self._rollup.id for leg in bundle.legs[:index]):
            return {}
        history = read_history(self.journal)
        if not bundle.no_verdict:
            if history not in (verdicts := self.verdicts.get(bundle.id, {})):
                self.missing = self.missing or bundle.id
                return None
            if failure := verdicts[history]:
                return failure
        self.journal.set(_HISTORY_KEY, extend_history(history, bundle.id))
        return {}

    def on_admitted(self, bundle: Bundle, position: tuple[Height, int]) -> None:
        """Queue a bundle that does not abort at its position."""
        blocks.add_item(self.journal, blocks.Item(bundle.id, *position, bundle.declared_gas[self._rollup.id]))

    def on_decided(self, bundle: Bundle, status: Status) -> None:
        """Record an outcome without running the bundle. Sealing its block will show whether a YES was true."""
        blocks.decide_item(self.journal, bundle, status)
        if status is Status.COMMIT:
            self.journal.set(_HISTORY_KEY, extend_history(read_history(self.journal), bundle.id))

    def on_certified(self, roots: RootAttestation) -> None:
        """Forget the blocks that certified roots cover. Their receipt root is the hash of the last one."""
        blocks.certify(self.journal, roots.height, roots.receipt_root)

    def end_block(self, block: BlockContext) -> None:
        timestamp = block.time_ms // self._rollup.supports.block_clock_ms
        blocks.advance(self.journal, block.height, timestamp, blocks.get_block_capacity(self._rollup))
