"""The base class of VMs that keep their state in a journal."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence

from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.items.assets import make_balance_key, make_outbox_key
from sequencer.protocol.items.bundle import AccessMode, Bundle, Leg
from sequencer.protocol.items.cross_rollup import CrossRollupMessage
from sequencer.protocol.primitives import Digest
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, Writes
from sequencer.vm.interface import BlockContext, LegFailure, Outputs


class JournalVM:
    """Implements the methods of `VM` that manage state. A subclass adds the legs that it supports."""

    def __init__(self, state: StateTree) -> None:
        self._journal = Journal(state)

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs | LegFailure | None:
        raise InvariantViolation(f"{type(self).__name__} has no operations, which the stateless checks ensure")

    def trace_access(self, leg: Leg) -> Mapping[str, AccessMode] | None:
        return None

    def credit_message(self, message: CrossRollupMessage) -> None:
        key = make_balance_key(message.asset, message.to)
        balance = self._journal.get(key)
        # Reserves keep committed balances within a u64 (A24), but speculation can assume a mint that will abort.
        self._journal.set(key, min((balance if isinstance(balance, int) else 0) + message.amount, U64_MAX))

    def remove_message(self, message_id: Digest) -> None:
        self._journal.set(make_outbox_key(message_id), None)

    def checkpoint(self) -> int:
        return self._journal.checkpoint()

    def revert(self, checkpoint: int) -> None:
        self._journal.revert(checkpoint)

    def get_writes_since(self, checkpoint: int) -> Writes:
        return self._journal.get_writes_since(checkpoint)

    def get_growth_since(self, checkpoint: int, keys: Container[str] | None = None) -> int:
        return self._journal.get_growth_since(checkpoint, keys)

    def apply_writes(self, writes: Writes) -> None:
        for key, value in writes.items():
            self._journal.set(key, value)

    def end_block(self, block: BlockContext) -> None:
        """Do nothing, unless the VM has blocks of its own."""

    def flush(self) -> Writes:
        return self._journal.flush()

    @property
    def state_root(self) -> Digest:
        return self._journal.base.root

    def snapshot(self) -> StateTree:
        return self._journal.base
