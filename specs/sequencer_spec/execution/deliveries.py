"""Deliveries of cross-rollup messages, and the entries of the L1 inbox that are not forced items (A19, B3, B5)."""

from __future__ import annotations

from sequencer_spec.claims import ETHER
from sequencer_spec.execution.admission import append_to_log
from sequencer_spec.execution.decisions import decide, get_result
from sequencer_spec.execution.dependencies import link_parents
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.items import apply_evm_deposit
from sequencer_spec.execution.limits import check_pending_limits
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import BALANCE_VMS
from sequencer_spec.types.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer_spec.types.inbox import DEPOSIT, ListedEntry
from sequencer_spec.types.outcome import ItemResult, Status


def apply_delivery(state: ChainState, entry: LogEntry, delivery: MessageDelivery) -> ItemResult:
    """Admit a proven message. Like a bundle, it waits for its ancestors (A19)."""
    message = delivery.message
    is_export = message.id in state.messages.exports  # It has already left its source's reserve (W7).
    rejection = state.messages.check_delivery(delivery)
    if not rejection and not is_export:
        rejection = state.reserves.check_delivery(message)
    if rejection:
        return get_result(state, entry, rejection)
    link_delivery(state, entry, message)
    if rejection := check_pending_limits(state, entry):
        return get_result(state, entry, rejection)
    state.messages.mark_delivered(message, state.height)
    if not is_export:
        state.reserves.depart(message)
    append_to_log(state, entry)
    return get_result(state, entry)


def link_delivery(state: ChainState, entry: LogEntry, message: CrossRollupMessage) -> None:
    """Make the entry an item of the destination that writes the recipient's balance (A19)."""
    entry.message = message
    entry.access = {message.destination: {f"balance/{message.asset}/{message.to.hex()}": True}}
    link_parents(state, entry)


def apply_inbox_entry(state: ChainState, entry: LogEntry, listed: ListedEntry) -> ItemResult:
    """Apply a deposit, a checkpoint or the freeze (B3, B5)."""
    entry.is_forced = True
    if listed.entry[0] != DEPOSIT:
        state.inbox.record(listed)
        decide(state, entry, Status.COMMIT, "")
    elif not can_receive_deposit(state, listed.message):
        state.quotas.sizes[SYSTEM] += state.inbox.record(listed)
        decide(state, entry, Status.ABORT, "BAD_DESTINATION")
    elif listed.message.destination in state.evms:
        apply_evm_deposit(state, listed.message)
        decide(state, entry, Status.COMMIT, "")
    else:
        state.reserves.in_transit[ETHER] += listed.message.amount
        link_delivery(state, entry, listed.message)
        append_to_log(state, entry)
    return get_result(state, entry)


def can_receive_deposit(state: ChainState, message: CrossRollupMessage) -> bool:
    """Return whether a deposit has an amount and a destination that can credit its recipient (B5, W14)."""
    rollup = message.destination
    if message.amount == 0:
        return False
    if rollup in state.evms or (rollup in state.external_evms and rollup in state.secured):
        return message.to[:12] == bytes(12)
    return state.rollups.vms.get(rollup) in BALANCE_VMS
