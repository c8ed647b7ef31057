"""The state at height 0, and that of a rollup which starts later."""

from dataclasses import replace
from itertools import permutations

from sequencer_spec.encoding import require
from sequencer_spec.execution.directory import Directory
from sequencer_spec.execution.epochs import Epochs
from sequencer_spec.execution.evm.rollup import make_evm_rollup
from sequencer_spec.execution.fees import FeeAccounts
from sequencer_spec.execution.inbox import Inbox
from sequencer_spec.execution.quotas import Quotas
from sequencer_spec.execution.reserves import Reserves
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.secured_rollups.rollup import SecuredRollup
from sequencer_spec.execution.secured_rollups.uploads import Uploads
from sequencer_spec.execution.secured_rollups.validity import ValidityRollup
from sequencer_spec.execution.staking import Staking
from sequencer_spec.execution.state import ChainState, Environment
from sequencer_spec.execution.stored_size import record_stored_sizes
from sequencer_spec.execution.transfers import TransferQueues
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.directory import OPERATION_VMS
from sequencer_spec.types.genesis import DATA_VM, EVM_VM, Genesis, Rollup, Security


def make_genesis_state(genesis: Genesis, environment: Environment) -> ChainState:
    """Return the state at height 0, or raise `InvalidError` if no node may start from it (A19e, A40, K1, U4)."""
    require(genesis.predecessor is None, "a continuation resumes from an export (U4)")
    for rollup in genesis.rollups:
        if rollup.plugin is not None and not rollup.executors:
            plugin = environment.plugins.get(rollup.vm)
            require(plugin and plugin.version == rollup.plugin.version, "the plug-in has this version (A40b)")
        elif not rollup.executors:
            require(rollup.vm in (*OPERATION_VMS, DATA_VM, EVM_VM), "the VM of an embedded rollup is known")

    accounts = FeeAccounts(genesis)
    state = ChainState(
        environment=environment,
        amended_genesis=genesis,
        rollups=make_rollup_table(genesis, environment),
        block=BlockPosition(0, genesis.time_ms),
        base={},
        evms={},
        external_evms={},
        secured={},
        proven={},
        accounts=accounts,
        quotas=Quotas(genesis),
        transfers=TransferQueues(),
        reserves=Reserves(genesis),
        epochs=Epochs(genesis),
        staking=Staking(genesis),
        inbox=Inbox(),
        directory=Directory(genesis),
        uploads=Uploads(accounts, genesis.parameters.upload_deposit),
    )
    for rollup in genesis.rollups:
        start_rollup(state, rollup)

    record_stored_sizes(state)
    return state


def make_rollup_table(amended_genesis: Genesis, environment: Environment) -> RollupTable:
    """Return the rollups of a directory, with their plug-ins (A40, A50)."""
    table = RollupTable.from_genesis(amended_genesis)
    plugins = {rollup: environment.plugins[vm] for rollup, vm in table.vms.items() if vm in environment.plugins}
    vms = dict(table.vms)
    for rollup, plugin in plugins.items():
        vms[rollup] = plugin.base
    return replace(table, vms=vms, plugins=plugins)


def start_rollup(state: ChainState, rollup: Rollup) -> None:
    """Start a rollup with its initial state, its block 0 and, if it is secured, its first records (A53, A33, W6)."""
    state.base[rollup.id] = dict(rollup.state)
    if not rollup.executors:
        state.quotas.add_rollup(rollup)

    if rollup.vm == EVM_VM and rollup.executors:
        state.external_evms[rollup.id] = make_evm_rollup(rollup, state.amended_genesis)
        state.base[rollup.id] = dict(state.external_evms[rollup.id].state)
    elif rollup.vm == EVM_VM:
        state.evms[rollup.id] = make_evm_rollup(rollup, state.amended_genesis)
        state.base[rollup.id] = state.evms[rollup.id].state
        state.evms = dict(sorted(state.evms.items()))
        link_call_groups(state)

    if rollup.security is Security.OPTIMISTIC:
        state.secured[rollup.id] = SecuredRollup(rollup, compute_state_root(state.base[rollup.id]))
    elif rollup.security is Security.VALIDITY:
        state.proven[rollup.id] = ValidityRollup(rollup, state.amended_genesis.network_id)
        state.secured[rollup.id] = state.proven[rollup.id]

    if rollup.is_secured:
        state.executed[rollup.id] = []


def link_call_groups(state: ChainState) -> None:
    """Let the embedded EVM rollups that have the same positive call group call each other (A45)."""
    rollups = [state.amended_genesis.get_rollup(rollup_id) for rollup_id in state.evms]
    for caller, callee in permutations(rollups, 2):
        if caller.call_group != 0 and caller.call_group == callee.call_group:
            state.evms[caller.id].call_group[callee.chain_id] = state.evms[callee.id]
