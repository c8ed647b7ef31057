"""The only changes that an upgrade makes to the state, before the items of a continuation's first block (U4)."""

from __future__ import annotations

from sequencer.execution.atomicity.meters import reset_prices
from sequencer.execution.atomicity.open_block import OpenBlock
from sequencer.execution.staking.genesis import register_validators, retire_validators
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.directory import DIRECTORY_KEY
from sequencer.protocol.chain.genesis import Genesis


def take_over(genesis: Genesis, block: OpenBlock, header: BlockHeader) -> None:
    """Replace the validators, reset the prices and shorten waits if this is the first block of a continuation.

    The block must have advanced the deadline clock.
    """
    if genesis.predecessor is None or header.height != genesis.header.height + 1:
        return
    system = block.system
    retire_validators(system, genesis.predecessor.validators, genesis.first_epoch, header.time_ms)
    register_validators(system, genesis)
    reset_prices(genesis, system)
    system.set(DIRECTORY_KEY, genesis.directory_digest or None)  # It covers quotas and plug-in versions.
    # mutant: old_blocking_limit_kept
    block.table.apply_blocking_limit(block.tick)
