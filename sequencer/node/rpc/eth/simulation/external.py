"""Simulate a bundle leg after leg, each on the source of its rollup, and carry the messages between them (A39e).

Sources keep no state between calls, so each leg repeats the earlier ones that can affect it. Those are the legs on its
own external rollup, or the legs on all embedded rollups, which can call each other.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import TypeAlias

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.execution.atomicity.commit_rule import STATE_FULL
from sequencer.node.rpc.eth.calls import guess_gas_limit
from sequencer.node.rpc.eth.simulation.outcome import BundleSimulation
from sequencer.node.rpc.eth.sources.interface import ChainSource
from sequencer.node.rpc.eth.submission import UNTAKEN_ERROR
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.ethereum.admission import Problem
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.mailbox import Message, read_sent
from sequencer.protocol.ethereum.transaction import (
    Transaction,
)
from sequencer.vm.extensions.ethereum.legs import make_failure
from sequencer.vm.extensions.ethereum.mailbox import PERMIT, Mailbox

SourceFinder: TypeAlias = Callable[[int | None, str], ChainSource]
"""Returns the source for a chain id, or raises `DecodeError` at the given path."""


async def simulate(
    legs: Sequence[Transaction], find_source: SourceFinder, open_legs: Collection[int] = (), is_admitted: bool = False
) -> BundleSimulation:
    """Run the legs in the next blocks of their rollups, and estimate the gas of the `open_legs`.

    `is_admitted` is passed on in each `LegCall`.
    """
    simulation = BundleSimulation([api.LegCallResult()] * len(legs))
    mailbox = Mailbox()
    leg_calls: dict[int, list[api.LegCall]] = {}
    destinations: dict[bytes, int] = {}
    for index, leg in enumerate(legs):
        source = find_source(leg.chain_id, f"$.bundle.txs[{index}].chainId")
        earlier = leg_calls.setdefault(source.rollup.id if source.rollup.is_external else 0, [])
        inbox = tuple((key, payload) for key, (_, payload) in mailbox.open.items() if destinations[key] == leg.chain_id)
        if index < len(legs) - 1 and not source.rollup.is_geth:  # geth permits every simulated send.
            inbox += tuple((key, payload) for key, (_, payload) in PERMIT.items())
        leg_call = api.LegCall(_make_call(leg), inbox, is_admitted)
        result = await source.simulate_legs([*earlier, leg_call])
        if index in open_legs:
            gas = await _estimate_gas(source, earlier, leg_call, leg, result)
            simulation.limits[index] = gas
            leg_call = _limit_gas(leg_call, gas)
        earlier.append(leg_call)
        simulation.results[index] = result
        if not source.rollup.is_external:
            simulation.quota_error = result.quota_error
        if result.code:
            return _abort(simulation, source, index, (result.code, result.error))
        logs = _list_logs([*result.logs, *(log for remote in result.remote_logs for log in remote["logs"])])
        if problem := mailbox.apply_logs(index, logs):
            return _abort(simulation, source, index, problem)
        for log in logs:
            if (sent := read_sent(log)) is not None:
                message = Message.from_log(log)
                if message.chain_id > U64_MAX:  # No chain can take it, whatever an executor's logs say.
                    return _abort(simulation, source, index, ("UNTAKEN_MESSAGE", UNTAKEN_ERROR))
                destinations[sent[0]] = message.chain_id
    for index, _ in mailbox.open.values():
        source = find_source(legs[index].chain_id, "$")
        return _abort(simulation, source, index, ("UNTAKEN_MESSAGE", UNTAKEN_ERROR))
    if simulation.quota_error:
        return replace(simulation, reason=STATE_FULL.reason)
    return simulation


def _abort(simulation: BundleSimulation, source: ChainSource, index: int, problem: Problem) -> BundleSimulation:
    failure = make_failure(source.rollup.id, index, problem)
    return replace(simulation, failure=failure, reason=f"NO:{source.rollup.name}:{failure.reason}")


def _list_logs(logs: Iterable[api.LogFields]) -> list[Log]:
    return [Log(log["address"], log["topics"], log["data"]) for log in logs]


def _make_call(leg: Transaction) -> api.CallObject:
    return api.CallObject(
        sender=leg.sender,
        to=leg.to or None,
        gas=leg.gas,
        max_fee_per_gas=leg.max_fee_per_gas,
        max_priority_fee_per_gas=leg.max_priority_fee_per_gas,
        value=leg.value,
        input=leg.data,
        nonce=leg.nonce,
        chain_id=leg.chain_id,
        access_list=tuple(api.AccessListEntry(*entry) for entry in leg.access_list),
    )


def _limit_gas(leg_call: api.LegCall, gas: int) -> api.LegCall:
    return structs.replace(leg_call, call=structs.replace(leg_call.call, gas=gas))


async def _estimate_gas(
    source: ChainSource,
    earlier: Sequence[api.LegCall],
    leg_call: api.LegCall,
    leg: Transaction,
    first: api.LegCallResult,
) -> int:
    """Return a gas limit that gives the same outcome as the leg's first run, both now and in the next second.

    The estimate has a margin of an eighth, because the state may yet change.
    """

    async def search(trial: api.LegCall, result: api.LegCallResult) -> int:
        gas = guess_gas_limit(leg, max(result.gas_spent, leg.min_gas)) * 9 // 8
        while gas < leg.gas:
            if result.code or not (await source.simulate_legs([*earlier, _limit_gas(trial, gas)])).code:
                return gas
            gas = gas * 5 // 4
        return leg.gas

    estimate = await search(leg_call, first)
    if first.code:
        return estimate
    # The second may end before the leg runs, and contracts such as Uniswap's pairs then use more gas.
    delayed = structs.replace(leg_call, is_delayed=True)
    later = await source.simulate_legs([*earlier, delayed])
    if later.code or later.gas_spent <= first.gas_spent:
        return estimate
    return max(estimate, await search(delayed, later))
