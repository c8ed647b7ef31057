"""The states that the replica hands to the store of an archive node."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.state_tree import StateTree


@dataclass(frozen=True, slots=True)
class ExecutedStates:
    """The immutable states after one height, as an archive node stores them."""

    commitment: Commitment
    entries: tuple[ExecutionEntry, ...]
    """The execution entries of the namespaces in `states`."""
    states: Mapping[RollupId, StateTree]
    """The system state and the states of the embedded rollups."""
    evm_inputs: Mapping[RollupId, BlockInputs | None]
    """The inputs of each EVM rollup's latest block, or None if the engine has not executed that block."""
    external_blocks: Mapping[RollupId, Sequence[tuple[StateTree, BlockInputs | None]]] = field(default_factory=dict)
    """For the EVM rollup that this node executes alone, the state and the inputs of each block that the height sealed.
    If it sealed none, the only element is the latest state without inputs.
    """
    genesis_hash: bytes = b""
    """The hash of the node's genesis. The commitment from which a continuation resumes has another."""
