"""Choose the heights at which an executor signs its rollup's roots (A13f).

Every node checks and stores each root certificate, so a rollup signs roots for its own changes and not for those of
other rollups. A certificate needs several votes for the same height. The schedule therefore depends only on the log,
and an executor that has restarted or lagged chooses the same heights as the others.
"""

from sequencer.execution.engine.commitments import EMPTY_ROOT
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.items.attestation import RootAttestation
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.primitives import RollupId
from sequencer.vm.extensions.execution_clients.blocks import read_block, read_cursor

REFRESH_SECONDS = 32
"""An idle rollup signs its roots once in this much block time, which advances its provable resolved height."""


def find_due_roots(executed: ExecutedState, rollup: RollupId) -> RootAttestation | None:
    """Return the roots to sign for the block that was just executed, or None if none are due.

    The roots of a rollup with a client still lack the hash of its last sealed block (A38c).
    """
    local = executed.latest.local_entries.get(rollup)
    if local is None or not _are_due(executed, local):
        return None
    return RootAttestation(rollup, executed.height, local.resolved_height, local.state_root, local.receipt_root)


def _are_due(executed: ExecutedState, local: ExecutionEntry) -> bool:
    if _has_new_results(executed, local):
        return True
    second = executed.header.time_ms // 1_000
    parent_second = executed.history.get(executed.height - 1).header.time_ms // 1_000
    if second == parent_second:
        return False
    # Adding the rollup's id spreads the refreshes of many rollups over the period.
    period = (second + local.namespace) // REFRESH_SECONDS
    parent_period = (parent_second + local.namespace) // REFRESH_SECONDS
    return (
        period > parent_period
        or executed.system.awaits_first_roots(local.namespace)
        or _is_certificate_outdated(executed, local)
    )


def _has_new_results(executed: ExecutedState, local: ExecutionEntry) -> bool:
    """Return whether the latest block has decided one of the rollup's items or, with a client, has sealed a block."""
    rollup = local.namespace
    if executed.amended_genesis.get_rollup(rollup).has_client:
        state = executed.latest.get_state(rollup)
        sealed = read_block(state, read_cursor(state).sealed)
        return sealed is not None and sealed.sealed_height == executed.height
    # A delivery has no receipt, and an abort is not a change.
    return executed.system.get_changed_height(rollup) == executed.height or local.receipt_root != EMPTY_ROOT


def _is_certificate_outdated(executed: ExecutedState, local: ExecutionEntry) -> bool:
    """Return whether the certified roots miss a change, because votes were lost or the VM wrote without an item."""
    certified = executed.latest.get_committed_entry(local.namespace)
    if certified.state_root != local.state_root:
        return True
    return certified.resolved_height < executed.system.get_changed_height(local.namespace)
