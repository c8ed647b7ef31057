"""The switch to the genesis of a continuation, and the takeover in its first block (U4)."""

from __future__ import annotations

from sequencer_spec.execution.evm.rollup import compute_gas_limit
from sequencer_spec.execution.meters import reset_prices
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.types.genesis import Genesis


def resume(state: ChainState, genesis: Genesis) -> None:
    """Run the following blocks under a genesis that continues the latest block. No key of any state changes."""
    assert genesis.predecessor is not None
    assert genesis.header.height == state.height
    state.genesis = state.directory.resume(genesis)
    state.epochs.resume(genesis)
    state.staking.genesis = state.genesis
    state.quotas.limits = state.genesis.state_quotas
    state.accounts.prices = genesis.parameters
    state.uploads.deposit = genesis.parameters.upload_deposit
    for rollup, evm in state.evms.items():
        evm.parameters = genesis.parameters
        evm.default_gas_limit = compute_gas_limit(state.genesis.get_rollup(rollup), genesis, genesis.parameters)


def take_over(state: ChainState, block: BlockPosition) -> None:
    """Make the changes that precede the items of a continuation's first block. `state.block` is still the parent."""
    predecessor = state.genesis.predecessor
    if predecessor is None:
        return
    if block.height == predecessor.commitment.height + 1:
        if predecessor.is_recovery:
            state.staking.retire(predecessor.committees[0] + predecessor.committees[1], block.time_ms)
            state.staking.register_genesis_validators()
        reset_prices(state)
        if state.directory.digest:
            state.directory.record_digest()
