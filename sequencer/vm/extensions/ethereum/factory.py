"""Create the VMs of a rollup whose VM in the genesis is `evm`."""

from collections.abc import Collection
from functools import partial

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.native import require_engine
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.external import ExternalEvmVM
from sequencer.vm.extensions.ethereum.upstream import Upstream
from sequencer.vm.extensions.ethereum.vm import EvmVM, compute_gas_limit
from sequencer.vm.extensions.ethereum.wrapper_cache import WrapperCache
from sequencer.vm.interface import VMFactory
from sequencer.vm.run_cache import RunCache


def make_evm_factory(
    rollup: Rollup, genesis: Genesis, wait_seconds: float | None = None, upstream: Upstream | None = None
) -> partial[EvmVM]:
    """Return a factory of VMs that run single transactions. Raise `LocalError` if the engine is missing.

    `Engine` explains the wait. A forked rollup without its `upstream` misses every value.
    """
    require_engine(f"the rollup {rollup.name}")
    engine = Engine(
        wait_seconds=wait_seconds, shares_code=not rollup.is_secured, records_console=genesis.is_development
    )
    parameters = rollup.apply_gas_rate(genesis.parameters)
    # An upgrade must not change the results of an external rollup's steps, which can be executed again later.
    if rollup.is_external:
        limit = 0
    else:
        limit = compute_gas_limit(rollup, genesis, genesis.parameters)
    if upstream is None and rollup.id in genesis.pins:
        upstream = Upstream(rollup)
    return partial(
        EvmVM, rollup, parameters, engine, has_controls=genesis.has_controls(rollup), gas_limit=limit, upstream=upstream
    )


def make_rollup_factory(
    rollup: Rollup, genesis: Genesis, wait_seconds: float | None = None, upstreams: Collection[Upstream] = ()
) -> VMFactory:
    """Return the factory of the VMs with which the engine executes the rollup."""
    if rollup.is_embedded_evm:
        upstream = next((upstream for upstream in upstreams if upstream.rollup.id == rollup.id), None)
        return make_evm_factory(rollup, genesis, wait_seconds, upstream)
    # Only the replay of a secured rollup's step pauses between slices.
    make_vm = make_evm_factory(rollup, genesis, wait_seconds if rollup.is_secured else None)
    return partial(ExternalEvmVM, rollup.id, make_vm, WrapperCache(rollup.id, genesis.item_rules), RunCache())
