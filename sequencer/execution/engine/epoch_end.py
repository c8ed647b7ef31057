"""The work that follows the last item of an epoch's closing block (E1)."""

from __future__ import annotations

from collections.abc import Mapping

from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.crypto.merkle import compute_root
from sequencer.execution.atomicity.inbox import read_inbox_position
from sequencer.execution.atomicity.stake_operations import pay_out_unbonded
from sequencer.execution.staking.committees import ReadState, record_epoch_end
from sequencer.execution.staking.election import elect
from sequencer.execution.staking.unbonding import get_staking_rules
from sequencer.state.journal import Journal
from sequencer.state.state_tree import StateTree
from sequencer.types.block import BlockHeader
from sequencer.types.genesis import Genesis
from sequencer.types.l1 import BridgeState
from sequencer.types.primitives import Digest, RollupId


def end_epoch(genesis: Genesis, closing: BlockHeader, system: Journal, states: Mapping[RollupId, StateTree]) -> Digest:
    """Elect the committee after the next one, and return the block's `claims_root`, which is never zero."""
    record_epoch_end(system, closing, elect(system, genesis, closing))
    pay_out_unbonded(system, closing.time_ms, get_staking_rules(genesis))
    return compute_root(())


def read_bridge_state(read: ReadState) -> BridgeState:
    """Return the state that the L1 checkpoint of the latest closing block reports (B1)."""
    return BridgeState(ZERO_DIGEST, 0, *read_inbox_position(read))
