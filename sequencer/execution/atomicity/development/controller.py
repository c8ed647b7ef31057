"""Apply test controls, and seal the EVM blocks of a development network (A43, A44).

A height has at most one control, and then no Ethereum transaction. Each height therefore does one thing to a rollup:
it seals one block, seals several empty ones, edits the state of the latest block, or returns to an earlier block.
"""

from __future__ import annotations

from collections.abc import Mapping

from sequencer.execution.atomicity.development.settings import SETTINGS_KEY, Clock, read_settings
from sequencer.execution.atomicity.development.undo_log import UndoLog, make_reverted_key
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items import control as controls
from sequencer.protocol.items.assets import make_size_key
from sequencer.protocol.items.control import MAX_SECONDS, Control
from sequencer.protocol.primitives import RollupId, StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import iterate_changes
from sequencer.vm.evm.vm import EvmVM
from sequencer.vm.interface import BlockContext

BUSY = "BUSY"
"""The abort reason of a control that came too late for its height, and can be sent again."""
NO_SNAPSHOT = "NO_SNAPSHOT"


class Controller:
    """The control of one height, and the VMs to which it applies."""

    def __init__(
        self, block: BlockContext, system: Journal, vms: Mapping[RollupId, EvmVM], max_undo_bytes: int
    ) -> None:
        self._block, self._system, self._vms, self._max_undo_bytes = block, system, vms, max_undo_bytes
        self._parents = {rollup: vm.snapshot() for rollup, vm in vms.items()}
        self._settings = read_settings(system.get)
        self._log = UndoLog(system)
        self.control: Control | None = None
        """The control that has committed at this height. It takes effect in `end_block`."""
        self.has_inbox_item = False
        """Whether the block has an INBOX item, whose deposits and forced transactions cannot be ordered again."""

    def find_abort_reason(self, control: Control) -> str | None:
        """Return why a control aborts at this point of the block, if it does."""
        if self.control is not None or self.has_inbox_item or any(vm.has_content for vm in self._vms.values()):
            return BUSY
        if isinstance(control, controls.TakeSnapshot) and control.id != self._settings.snapshot_count + 1:
            return BUSY
        if isinstance(control, controls.RevertToSnapshot) and not self._log.has_snapshot(control.id):
            return NO_SNAPSHOT
        return None

    def end_block(self) -> None:
        """Apply the control, or else seal the blocks that are due."""
        before = self._settings
        if self.control is None:
            self._seal_due_blocks()
        else:
            self._apply(self.control)
        if self._settings != before:
            self._system.set(SETTINGS_KEY, self._settings.to_bytes())

    def _seal_due_blocks(self) -> None:
        settings, now_ms = self._settings, self._block.time_ms
        is_due = settings.interval > 0 and now_ms >= settings.due_ms
        if is_due:
            due_ms = now_ms + 1_000 * settings.interval - (now_ms - settings.due_ms) % (1_000 * settings.interval)
            self._settings = settings._replace(due_ms=due_ms, release_height=self._block.height)
        if due := [vm for vm in self._vms.values() if is_due or vm.has_content]:
            self._seal(due, 1, 0)

    def _seal(self, vms: list[EvmVM], count: int, interval: int) -> None:
        first_ms = self._read_clock()
        for index in range(count):
            time_ms = min(first_ms + 1_000 * interval * index, 1_000 * MAX_SECONDS)
            for vm in vms:
                vm.seal(self._block._replace(time_ms=time_ms))
        if self._settings.clock.is_stopped or time_ms != first_ms:
            self._set_clock(time_ms)

    def _apply(self, control: Control) -> None:
        settings = self._settings
        match control:
            case controls.TakeSnapshot():
                self._log.add_snapshot(control.id, settings.clock._replace(value_ms=self._read_clock()))
                self._settings = settings._replace(snapshot_count=control.id)
            case controls.RevertToSnapshot():
                self._revert(control.id)
            case controls.EditAccount():
                self._write(control.rollup, _list_account_writes(self._vms[control.rollup].state, control))
            case controls.IncreaseTime(seconds):
                self._set_clock(self._read_clock() + 1_000 * seconds, settings.clock.is_stopped)
            case controls.SetTime(timestamp, is_exact):
                self._set_clock(1_000 * timestamp, is_exact)
            case controls.Mine(count, interval):
                self._seal(list(self._vms.values()), count, interval)
            case controls.SetMining(is_automatic, interval):
                due_ms = self._block.time_ms + 1_000 * interval
                self._settings = settings._replace(is_automatic=is_automatic, interval=interval, due_ms=due_ms)
            case controls.ReleaseTransactions():
                self._settings = settings._replace(release_height=self._block.height)

    def _read_clock(self) -> int:
        return self._settings.clock.read(self._block.time_ms)

    def _set_clock(self, value_ms: int, is_stopped: bool = False) -> None:
        self._settings = self._settings._replace(clock=Clock(value_ms, self._block.time_ms, is_stopped))

    def _revert(self, snapshot_id: int) -> None:
        clock, changes = self._log.pop(snapshot_id)
        count = self._settings.revert_count + 1
        for rollup, vm in self._vms.items():
            self._write(rollup, {key: value for owner, key, value in changes if owner == rollup})
            self._system.set(make_reverted_key(rollup, count), layout.read_head(vm.state).number)
        self._set_clock(clock.value_ms, clock.is_stopped)
        self._settings = self._settings._replace(revert_count=count)

    def _write(self, rollup: RollupId, writes: Mapping[str, StateValue | None]) -> None:
        """Write to a rollup, and update its size. No quota refuses a control."""
        vm = self._vms[rollup]
        checkpoint = vm.checkpoint()
        vm.apply_writes(writes)
        counted = {key for key in writes if not layout.is_head_key(key)}
        self._system.add(make_size_key(rollup), vm.get_growth_since(checkpoint, counted))

    def record_changes(self) -> None:
        """Add the values that this height has overwritten to the undo log. The VMs must have been flushed."""
        if not self._log.newest_id or isinstance(self.control, controls.RevertToSnapshot):
            return
        states = ((rollup, self._vms[rollup].snapshot(), parent) for rollup, parent in self._parents.items())
        self._log.record((rollup, *write) for rollup, new, old in states for write in iterate_changes(new, old))
        if self._log.size > self._max_undo_bytes:
            self._log.pop()


def _list_account_writes(state: layout.State, edit: controls.EditAccount) -> dict[str, bytes]:
    account, writes = layout.read_account(state, edit.address), dict[str, bytes]()
    if edit.balance is not None:
        account = account._replace(balance=int.from_bytes(edit.balance))
    if edit.nonce is not None:
        account = account._replace(nonce=edit.nonce)
    if edit.code is not None:
        account = account._replace(code_hash=keccak(edit.code))
        writes.update(layout.list_code_entries(account.code_hash, edit.code))
    if edit.storage is not None:
        writes[layout.make_storage_key(edit.address, int.from_bytes(edit.storage[0]))] = edit.storage[1].lstrip(b"\0")
    return writes | {layout.make_account_key(edit.address): account.to_bytes()}
