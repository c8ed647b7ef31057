"""The only changes that an upgrade makes to the state. They precede the items of a continuation's blocks (U4)."""

from __future__ import annotations

from sequencer.execution.security.assertions import extend_windows
from sequencer.execution.staking.genesis import register_validators, retire_validators
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.directory import DIRECTORY_KEY
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.state.journal import Journal


def take_over(genesis: Genesis, system: Journal, header: BlockHeader, parent_time_ms: int) -> None:
    """Replace the validators in the first block, and exclude the downtime from challenge windows."""
    if genesis.predecessor is None:
        return
    earlier_blocks = header.height - genesis.header.height - 1
    if not earlier_blocks:
        retire_validators(system, genesis.predecessor.validators, genesis.first_epoch, header.time_ms)
        register_validators(system, genesis)
        system.set(DIRECTORY_KEY, genesis.directory_digest or None)  # It covers quotas and plug-in versions.
    # Faulty leaders can date their blocks back to the genesis, so the downtime may show only in a later one.
    if earlier_blocks <= genesis.committee.max_faulty_leader_run:
        for rollup in genesis.item_rules.securities:
            extend_windows(system, rollup, header.time_ms - parent_time_ms)
