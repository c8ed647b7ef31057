"""The state with which a continuation starts (U4)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.continuation.states import States, decode_states, hash_states
from sequencer_spec.encoding import U64_MAX, require
from sequencer_spec.evm_blocks import decode_header
from sequencer_spec.execution.evm.rollup import EvmRollup, list_head_entries
from sequencer_spec.execution.genesis import make_declared_state
from sequencer_spec.execution.state import ChainState, Environment
from sequencer_spec.execution.vm import State, measure
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.genesis import Genesis


def make_first_state(genesis: Genesis, inherited_state: bytes, environment: Environment) -> ChainState:
    """Return the state at height 0, or raise `InvalidError` if no node may start from it."""
    states = read_inherited_state(genesis, inherited_state)
    state = make_declared_state(genesis, environment)
    take_stakes(genesis, states[0])
    state.quotas.sizes = {namespace: measure(states[namespace]) for namespace in genesis.state_quotas}
    load_system_state(state, states[0])
    require(state.staking.staked + sum(state.fee_balances.values()) <= U64_MAX, "the fee units fit in a u64")
    for rollup in genesis.rollups:
        if evm := state.evms.get(rollup.id) or state.external_evms.get(rollup.id):
            seal_first_block(evm, states[rollup.id])
        state.base[rollup.id] = state.evms[rollup.id].state if rollup.id in state.evms else dict(states[rollup.id])
    state.inherited = states
    return state


def read_inherited_state(genesis: Genesis, data: bytes) -> States:
    """Decode the state that the genesis names."""
    require(genesis.predecessor and hash_states(data) == genesis.predecessor.state_hash, "wrong hash")
    states = decode_states(data)
    require(list(states) == [0, *(rollup.id for rollup in genesis.rollups)], "wrong namespaces")
    return states


def take_stakes(genesis: Genesis, system: State) -> None:
    """Take each validator's stake from its fee balance, as far as that suffices."""
    for validator in genesis.committee.validators:
        key = f"deposit/{validator.account.hex()}"
        system[key] = max(0, int(system.get(key, 0)) - validator.power * genesis.parameters.stake_unit)


def load_system_state(state: ChainState, system: State) -> None:
    """Put each inherited key of the system state where execution keeps it."""
    for key, value in system.items():
        match key.split("/"):
            case ["deposit", account]:
                state.fee_balances[bytes.fromhex(account)] = int(value)
            case ["sequence", account, nonce_key]:
                state.sequences[bytes.fromhex(account), int(nonce_key)] = int(value)
            case ["reserve", rollup, asset]:
                state.reserves.held[int(rollup), asset] = int(value)
            case ["exit", _]:
                state.bridge[key] = value
            case ["withdrawn", _] | ["bridge_frozen"]:
                state.inbox.reported[key] = int(value)
    state.accounts.burned = int(system.get("burned", 0))
    state.inbox.count, state.inbox.deposited = int(system.get("inbox_count", 0)), int(system.get("ether_deposited", 0))
    state.inbox.hash = bytes(system.get("inbox_hash", state.inbox.hash))


def seal_first_block(evm: EvmRollup, inherited: State) -> None:
    """Add an empty child of the inherited head to `inherited`, and make that the rollup's state."""
    parent, block_zero = decode_header(bytes(inherited["head"])), evm.head
    header = block_zero._replace(
        parent_hash=parent.hash,
        state_root=compute_state_root(inherited),
        number=parent.number + 1,
        timestamp=max(parent.timestamp, block_zero.timestamp),
        extra_data=b"",
        base_fee=replace(evm, state=inherited).first_base_fee,
    )
    inherited |= list_head_entries(header)
    evm.state = dict(inherited)
