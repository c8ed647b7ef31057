"""The VMs of simulated nodes, and the uses that the simulator itself makes of them."""

from collections.abc import Sequence

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.extensions.steps import Step, StepResult
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.testing.simulation.reference import PLUGIN_VM
from sequencer.vm.definition import VMDefinition
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.secured_rollups import StepVM, replay_step
from sequencer.vm.registry import BUILTIN_VMS, make_vm_factory

VMS = {**BUILTIN_VMS, PLUGIN_VM: VMDefinition(operations=BUILTIN_VMS["amm"].operations)}


def make_step_vm(genesis: Genesis, rollup: RollupId) -> StepVM:
    """Return the VM of a secured rollup, with an empty state."""
    listed = genesis.get_rollup(rollup)
    vm = make_vm_factory(VMS[listed.vm], listed, genesis)(StateTree())
    assert isinstance(vm, StepVM)
    return vm


def replay(genesis: Genesis, rollup: RollupId, root: Digest, witness: Sequence[bytes], step: Step) -> StepResult | None:
    """Replay a step as a node does, for the reference interpreter. Return None if the witness is unusable."""
    return run_to_end(replay_step(make_step_vm(genesis, rollup), root, witness, step))
