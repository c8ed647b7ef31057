"""The switch to the genesis of a continuation, and the takeover in its first block (U4)."""

from sequencer_spec.execution.evm.rollup import compute_gas_limit
from sequencer_spec.execution.meters import reset_prices
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.types.genesis import Genesis


def resume(state: ChainState, genesis: Genesis) -> None:
    """Adopt the genesis of a continuation for the following blocks, without changing any state entry (U4)."""
    assert genesis.predecessor is not None
    assert genesis.header.height == state.height

    state.amended_genesis = state.directory.resume(genesis)
    state.epochs.resume(genesis)
    state.staking.amended_genesis = state.amended_genesis
    state.quotas.limits = state.amended_genesis.state_quotas
    state.accounts.parameters = genesis.parameters
    state.uploads.deposit = genesis.parameters.upload_deposit

    for rollup, evm in state.evms.items():
        evm.parameters = genesis.parameters
        evm.default_gas_limit = compute_gas_limit(state.amended_genesis.get_rollup(rollup), genesis, genesis.parameters)


def take_over(state: ChainState, block: BlockPosition) -> None:
    """Take the steps that precede the items of a continuation's first block, while `state.block` is its parent (U4)."""
    predecessor = state.amended_genesis.predecessor
    if predecessor is None or block.height != predecessor.commitment.height + 1:
        return

    if predecessor.is_recovery:
        first_committee, next_committee = predecessor.committees
        state.staking.retire(first_committee + next_committee)
        state.staking.register_genesis_validators()

    if state.directory.digest:
        state.directory.record_digest()
    reset_prices(state)
    state.continued_at = block.height
