"""Create the VMs of a rollup whose VM in the genesis is `evm`."""

from __future__ import annotations

from functools import partial

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.native import require_engine
from sequencer.vm.evm.engine import Engine
from sequencer.vm.evm.external import ExternalEvmVM
from sequencer.vm.evm.vm import EvmVM
from sequencer.vm.interface import VMFactory


def make_evm_factory(rollup: Rollup, genesis: Genesis, wait_seconds: float | None = None) -> partial[EvmVM]:
    """Return a factory of VMs that run single transactions. Raise `LocalError` if the engine is missing.

    `Engine` explains the wait.
    """
    require_engine(rollup.name)
    return partial(EvmVM, rollup, rollup.apply_gas_rate(genesis.parameters), Engine(wait_seconds=wait_seconds))


def make_rollup_factory(rollup: Rollup, genesis: Genesis, wait_seconds: float | None = None) -> VMFactory:
    """Return the factory of the VMs with which the engine executes the rollup."""
    if rollup.is_embedded_evm:
        return make_evm_factory(rollup, genesis, wait_seconds)
    return partial(ExternalEvmVM, rollup.id, make_evm_factory(rollup, genesis))
