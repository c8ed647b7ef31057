"""The state at height 0, which a network takes from its genesis or inherits from its predecessor (U4)."""

from __future__ import annotations

from collections.abc import Mapping

from sequencer.execution.staking.genesis import make_genesis_stakes, map_genesis_bonds, map_genesis_stakes
from sequencer.execution.transfers.reserves import make_genesis_reserves
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.chain.inherited_state import States, read_inherited_state
from sequencer.protocol.codec import U64_MAX, encode
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import FEE_BALANCE_PREFIX, make_fee_balance_key, make_size_key
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId, StateValue
from sequencer.protocol.security.payments import ValidityRecord, make_proven_key
from sequencer.protocol.security.records import Progress, make_progress_key
from sequencer.protocol.state.journal import measure_entry
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.vm.builtin.assets import verify_genesis_assets
from sequencer.vm.evm.vm import seal_genesis


def make_genesis_states(genesis: Genesis, inherited_state: bytes | None = None) -> Mapping[RollupId, StateTree]:
    """Return the initial state of every namespace, or raise `LocalError` if it is invalid."""
    if genesis.predecessor is None:
        verify_genesis_assets(genesis)
        entries: States = {each.id: dict(each.state) for each in genesis.rollups}
        entries[SYSTEM_NAMESPACE] = {
            make_fee_balance_key(key): amount for key, amount in genesis.fee_balances if amount
        }
    else:
        entries = read_inherited_state(genesis, inherited_state)
        entries[SYSTEM_NAMESPACE] = deduct_stakes(genesis, entries)
    system = entries[SYSTEM_NAMESPACE]
    stakes = map_genesis_stakes(genesis) | map_genesis_bonds(genesis)
    if (supply := sum_fee_balances(system) + sum(stakes.values())) > U64_MAX:
        raise LocalError(f"genesis.fee_balances: the total with all stakes is {supply}, above the limit of {U64_MAX}")
    sizes = {each: sum(measure_entry(*entry) for entry in entries[each].items()) for each in genesis.state_quotas}
    system.update((make_size_key(namespace), size) for namespace, size in sizes.items() if size)
    system.update(make_genesis_stakes(genesis) + make_genesis_reserves(genesis))
    states = {rollup.id: make_initial_state(genesis, rollup, entries[rollup.id]) for rollup in genesis.rollups}
    for rollup in genesis.item_rules.securities:
        root = states[rollup].root
        if genesis.get_rollup(rollup).supports.validity_proofs:
            record = ValidityRecord.from_genesis(genesis.network_id, rollup, entries[rollup].items())
            system[make_proven_key(rollup)], root = encode(record), record.proven.root
        system[make_progress_key(rollup)] = encode(Progress(root, root))
    return {SYSTEM_NAMESPACE: build_tree(system.items()), **states}


def make_initial_state(genesis: Genesis, rollup: Rollup, entries: Mapping[str, StateValue]) -> StateTree:
    """Return the state with which a rollup starts, at height 0 or once it has registered (A53)."""
    state = build_tree(entries.items())
    return seal_genesis(state, rollup, genesis) if rollup.supports.evm_state else state


def deduct_stakes(genesis: Genesis, inherited: States) -> dict[str, StateValue]:
    """Return the inherited system state, in which the validators have paid their stakes as far as they can."""
    system = dict(inherited[SYSTEM_NAMESPACE])
    for account, stake in map_genesis_stakes(genesis).items():
        if (rest := int(system.pop(make_fee_balance_key(account), 0)) - stake) > 0:
            system[make_fee_balance_key(account)] = rest
    return system


def sum_fee_balances(system: Mapping[str, StateValue]) -> int:
    """Return the total of the fee balances in the entries of a system state."""
    return sum(int(value) for key, value in system.items() if key.startswith(FEE_BALANCE_PREFIX))
