"""Simulate a bundle whose legs are all on embedded rollups, with the runner that executes it in a block (A32)."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.execution.atomicity.evm_bundles import EvmResult, EvmRunner
from sequencer.node.rpc.eth.calls import guess_gas_limit, set_gas, skip_to_nonce
from sequencer.node.rpc.eth.execution_slots import as_trial
from sequencer.node.rpc.eth.scheduling import run_sliced
from sequencer.node.rpc.eth.simulation.outcome import BundleSimulation
from sequencer.node.rpc.eth.sources.local import describe_execution
from sequencer.node.rpc.eth.submission import make_rejection_error
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import BlockContext


async def simulate(base: EvmRunner, bundle: EvmBundle, offered: Mapping[int, int]) -> BundleSimulation:
    """Run a bundle on copies of `base`, and estimate the gas of the legs to which a limit is `offered`.

    Raise `RpcError` if the block would not admit it.
    """
    limits = {  # A test control can lower a block's gas limit, even below the minimum gas that an open leg has.
        index: max(bundle.transactions[index].gas, min(gas, base.vms[bundle.rollups[index]].gas_limit))
        for index, gas in offered.items()
    }
    bundle = replace(bundle, transactions=set_gas(bundle.transactions, limits))
    first = await run_on_copy(base, bundle)
    limits = await _estimate(base, bundle, first, [*offered])
    if offered:
        limits = await _cover_next_second(base, bundle, first, limits)
    pairs = zip_longest(map(describe_execution, first.executions), first.receipts)
    results = [structs.replace(result or api.LegCallResult(), gas_used=receipt.gas_used) for result, receipt in pairs]
    return BundleSimulation(results, limits, first.failure, first.outcome.reason)


def _copy_runner(base: EvmRunner, delay_ms: int = 0) -> EvmRunner:
    vms = {rollup: base.config.vm_factories[rollup](vm.journal.base) for rollup, vm in base.vms.items()}
    block = BlockContext(base.block.height, base.block.time_ms + delay_ms)
    return EvmRunner(base.config, block, Journal(base.system.base), vms)


async def _cover_next_second(
    base: EvmRunner, bundle: EvmBundle, first: EvmResult, limits: dict[int, int]
) -> dict[int, int]:
    """Raise the limits to those of the next second, in which contracts such as Uniswap's pairs use more gas.

    They stay as they are if they suffice then, or if the bundle would be rejected or have another outcome anyway.
    """
    later = _copy_runner(base, 1_000)
    if later.check(bundle, reserved={}):
        return limits
    limited = replace(bundle, transactions=set_gas(bundle.transactions, limits))
    if (await run_on_copy(later, limited)).outcome == first.outcome:
        return limits
    result = await run_on_copy(later, bundle)
    if result.outcome != first.outcome:
        return limits
    return {
        index: max(gas, limits[index]) for index, gas in (await _estimate(later, bundle, result, [*limits])).items()
    }


async def run_on_copy(base: EvmRunner, bundle: EvmBundle) -> EvmResult:
    """Run the bundle on a copy of the untouched runner `base`. Its nonces may be ahead of the state."""
    runner = _copy_runner(base)
    if rejection := base.check(bundle, reserved={}):
        raise make_rejection_error(rejection)
    for rollup, leg in reversed(list(zip(bundle.rollups, bundle.transactions, strict=True))):
        skip_to_nonce(runner.vms[rollup], leg)  # In this order, each sender is left with the nonce of its first leg.
    with as_trial():
        return await run_sliced(runner.apply(bundle))


async def _estimate(base: EvmRunner, bundle: EvmBundle, first: EvmResult, open_legs: Sequence[int]) -> dict[int, int]:
    """Return gas limits for the open legs with which the bundle has the same outcome as in its first run."""
    limits = {}
    for index in open_legs:
        leg = bundle.transactions[index]
        spent = first.executions[index].gas_spent if index < len(first.executions) else leg.min_gas
        limits[index] = min(guess_gas_limit(leg, spent), leg.gas)
    while growable := [index for index in open_legs if limits[index] < bundle.transactions[index].gas]:
        result = await run_on_copy(base, replace(bundle, transactions=set_gas(bundle.transactions, limits)))
        if result.outcome == first.outcome:
            break
        last = len(result.executions) - 1
        to_raise = [last] if last in growable else growable
        for index in to_raise:
            limits[index] = min(limits[index] * 5 // 4, bundle.transactions[index].gas)
    return limits
