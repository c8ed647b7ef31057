"""Find the VM that each rollup of a genesis names."""

from __future__ import annotations

from sequencer.execution.vm.builtin.interpreter import make_builtin_factories
from sequencer.execution.vm.evm.vm import make_evm_factory
from sequencer.execution.vm.interface import VMFactory
from sequencer.types.genesis import EVM_VM, Genesis
from sequencer.types.primitives import RollupId


def make_vm_factories(genesis: Genesis) -> dict[RollupId, VMFactory]:
    """Return a VM factory for every rollup, or raise `LocalError` if the genesis names an unknown VM."""
    factories = make_builtin_factories(genesis)
    for rollup in genesis.rollups:
        if rollup.vm == EVM_VM:
            factories[rollup.id] = make_evm_factory(rollup, genesis.parameters)
    return factories
