"""The state at height 0."""

from collections.abc import Mapping

from sequencer.execution.engine.stored_size import make_stored_size_key, measure_state
from sequencer.execution.extensions.staking.genesis import (
    count_genesis_supply,
    map_genesis_bonds,
    raise_stakes,
    register_validators,
)
from sequencer.execution.transfers.reserves import make_genesis_reserves
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.codec import U64_MAX, encode
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import make_fee_balance_key, make_size_key
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId, StateValue
from sequencer.protocol.secured_rollups.payments import ValidityRecord, make_proven_key
from sequencer.protocol.secured_rollups.records import Progress, make_progress_key
from sequencer.protocol.state.journal import Journal, measure_entry
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.vm.builtin.assets import verify_genesis_assets
from sequencer.vm.extensions.ethereum.vm import seal_genesis


def make_genesis_states(genesis: Genesis) -> Mapping[RollupId, StateTree]:
    """Return the initial state of every namespace, or raise `LocalError` if it is invalid."""
    verify_genesis_assets(genesis)
    entries = {rollup.id: dict(rollup.state) for rollup in genesis.rollups}
    entries[SYSTEM_NAMESPACE] = {make_fee_balance_key(key): amount for key, amount in genesis.fee_balances if amount}
    system = entries[SYSTEM_NAMESPACE]
    if (supply := count_genesis_supply(genesis)) > U64_MAX:
        raise LocalError(f"genesis.fee_balances: the total with all stakes is {supply}, above the limit of {U64_MAX}")
    if size := sum(measure_entry(*entry) for entry in system.items()):
        system[make_size_key(SYSTEM_NAMESPACE)] = size
    system.update(make_genesis_reserves(genesis))
    states = {rollup.id: make_initial_state(genesis, rollup, entries[rollup.id]) for rollup in genesis.rollups}
    for rollup in genesis.rollups:
        system.update(make_initial_records(genesis, rollup, states[rollup.id]))
    journal = Journal(build_tree(system.items()))
    raise_stakes(journal, map_genesis_bonds(genesis))
    register_validators(journal, genesis)
    journal.flush()
    journal.set(make_stored_size_key(SYSTEM_NAMESPACE), measure_state(journal.base))
    journal.flush()
    return {SYSTEM_NAMESPACE: journal.base, **states}


def make_initial_state(genesis: Genesis, rollup: Rollup, entries: Mapping[str, StateValue]) -> StateTree:
    """Return the state with which a rollup starts, at height 0 or once it has registered (A53)."""
    state = build_tree(entries.items())
    if rollup.has_evm_state:
        return seal_genesis(state, rollup, genesis)
    return state


def make_initial_records(genesis: Genesis, rollup: Rollup, state: StateTree) -> dict[str, StateValue]:
    """Return the system keys with which a rollup starts from this state (A28, W6)."""
    records: dict[str, StateValue] = {}
    if not rollup.is_external and (size := sum(measure_entry(*entry) for entry in rollup.state)):
        records[make_size_key(rollup.id)] = size
    if not rollup.is_external and (size := measure_state(state)):
        records[make_stored_size_key(rollup.id)] = size
    root = state.root
    if rollup.has_validity_proofs:
        record = ValidityRecord.from_genesis(genesis.network_id, rollup.id, rollup.state)
        records[make_proven_key(rollup.id)] = encode(record)
        root = record.proven.root
    if rollup.is_secured:
        records[make_progress_key(rollup.id)] = encode(Progress(root, root))
    return records
