"""Simulate a bundle leg after leg, each on the source of its rollup, and carry the messages between them (A39).

Sources keep no state between calls, so each leg repeats the earlier ones that can affect it. Those are the legs on its
own external rollup, or the legs on all embedded rollups, which can call each other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.api.encoding import from_json
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.eth.calls import guess_gas_limit, read_call
from sequencer.node.rpc.eth.chain import make_error, require
from sequencer.node.rpc.eth.sources.interface import ChainSource
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.binding import (
    NO_EXTRA,
    add_marker,
    check_markers,
    check_nonce_order,
    compute_binding,
    get_markers,
)
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.mailbox import Message, read_sent
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, Account
from sequencer.protocol.ethereum.transaction import (
    SET_CODE,
    Fork,
    InvalidTransactionError,
    Transaction,
    parse_transaction,
    recover_sender,
)
from sequencer.protocol.items.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.vm.evm.mailbox import Mailbox
from sequencer.vm.interface import LegFailure

SourceFinder: TypeAlias = Callable[[int | None, str], ChainSource]
"""Returns the source for a chain id, or raises `DecodeError` at the given path."""


@dataclass(slots=True)
class Simulation:
    """The results of the legs up to the first that failed."""

    results: list[api.StepResult] = field(default_factory=list)
    limits: list[int] = field(default_factory=list)
    """The gas limit with which each of them ran."""
    messages: dict[int, list[Message]] = field(default_factory=dict)
    """What each leg sent, by its index."""
    failure: LegFailure | None = None
    reason: str = ""
    """The abort reason, if there is a failure."""

    def fail(self, source: ChainSource, index: int, code: str, error: str) -> Simulation:
        self.failure = LegFailure(source.rollup.id, code, f"legs[{index}]", "success", error)
        self.reason = f"NO:{source.rollup.name}:{self.failure.reason}"
        return self


def parse_leg(value: object, path: str) -> Transaction:
    """Decode a signed transaction without its sender, under the wider limits of both forks."""
    raw = api.read_data(value, path, MAX_ITEM_BYTES, 1)
    try:
        return parse_transaction(raw, Fork.OSAKA if raw[0] == SET_CODE else Fork.CANCUN)
    except InvalidTransactionError as error:
        raise make_error(f"{error} (at {path})") from None


async def simulate(
    legs: Sequence[Transaction], find_source: SourceFinder, open_legs: Collection[int] = (), check_nonces: bool = True
) -> Simulation:
    """Run the legs in the next blocks of their rollups, and estimate the gas of the `open_legs`."""
    simulation, mailbox = Simulation(), Mailbox()
    steps: dict[int, list[api.LegStep]] = {}
    destinations: dict[bytes, int] = {}
    for index, leg in enumerate(legs):
        source = find_source(leg.chain_id, f"$.bundle.txs[{index}].chainId")
        earlier = steps.setdefault(source.rollup.id if source.rollup.executors else 0, [])
        inbox = tuple((key, each) for key, (_, each) in mailbox.open.items() if destinations[key] == leg.chain_id)
        step = api.LegStep(_make_call(leg, check_nonces), inbox)
        result = await source.run_steps([*earlier, step])
        if index in open_legs:
            step = await _lower_gas(source, earlier, step, leg, result)
        earlier.append(step)
        simulation.results.append(result)
        simulation.limits.append(step.call.gas or 0)
        if result.code:
            return simulation.fail(source, index, result.code, result.error)
        logs = _list_logs([*result.logs, *(log for each in result.remote_logs for log in each["logs"])])
        if problem := mailbox.apply_logs(index, logs):
            return simulation.fail(source, index, *problem)
        for log in logs:
            if (sent := read_sent(log)) is not None:
                simulation.messages.setdefault(index, []).append(message := Message.from_log(log))
                destinations[sent[0]] = message.chain_id
    for index, _ in mailbox.open.values():
        source = find_source(legs[index].chain_id, "$")
        return simulation.fail(source, index, "UNTAKEN_MESSAGE", "no later leg took the message that this leg sent")
    return simulation


def _list_logs(logs: Iterable[api.LogFields]) -> list[Log]:
    return [Log(each["address"], each["topics"], each["data"]) for each in logs]


def _make_call(leg: Transaction, has_nonce: bool) -> api.CallObject:
    has_fees = bool(leg.raw or leg.max_fee_per_gas)
    return api.CallObject(
        sender=leg.sender,
        to=leg.to or None,
        gas=leg.gas,
        max_fee_per_gas=leg.max_fee_per_gas if has_fees else None,
        max_priority_fee_per_gas=leg.max_priority_fee_per_gas if has_fees else None,
        value=leg.value,
        input=leg.data,
        nonce=leg.nonce if has_nonce else None,
        chain_id=leg.chain_id,
        access_list=tuple(api.AccessListEntry(*entry) for entry in leg.access_list),
    )


async def _lower_gas(
    source: ChainSource, earlier: Sequence[api.LegStep], step: api.LegStep, leg: Transaction, first: api.StepResult
) -> api.LegStep:
    """Return the step with a limit that gives the same outcome. An eighth is added, as the state may yet change."""
    gas = guess_gas_limit(leg, max(first.gas_spent, leg.min_gas)) * 9 // 8
    while gas < leg.gas:
        lowered = structs.replace(step, call=structs.replace(step.call, gas=gas))
        if first.code or not (await source.run_steps([*earlier, lowered])).code:
            return lowered
        gas = gas * 3 // 2
    return step


async def simulate_bundle(node: RpcBackend, find_source: SourceFinder, bundle: api.RawBundle) -> api.SimulatedBundle:
    """Serve `seq_simulateRawBundle` for a bundle that touches an external rollup."""
    legs, open_legs = [], []
    for index, value in enumerate(bundle.txs):
        legs.append(_read_leg(value, f"$.bundle.txs[{index}]"))
        if isinstance(value, dict) and not api.read_quantity(value.get("gas") or 0, "$"):
            open_legs.append(index)
    _check_gas(leg.min_gas if index in open_legs else leg.gas for index, leg in enumerate(legs))
    if bundle.valid_until is not None and all(leg.raw for leg in legs):
        _refuse_leg(check_markers(legs, compute_binding(node.genesis.network_id, bundle.valid_until, NO_EXTRA, legs)))
    if bundle.valid_until:
        require(admission.check_expiry(bundle.valid_until, node.get_executed_state().time_ms // 1_000))
    await _check_senders(bundle, legs, open_legs, find_source)
    for index in open_legs:  # The sender need not afford the gas with which an estimate starts.
        legs[index] = structs.replace(legs[index], max_fee_per_gas=0, max_priority_fee_per_gas=0)
    simulation = await simulate(legs, find_source, open_legs, check_nonces=False)
    if simulation.failure is None:
        _check_gas(simulation.limits)
    return {
        "status": "aborted" if simulation.failure else "committed",
        "reason": simulation.reason,
        "legs": [_describe_leg(simulation, index, leg) for index, leg in enumerate(legs)],
    }


async def _check_senders(
    bundle: api.RawBundle, legs: Sequence[Transaction], open_legs: Collection[int], find_source: SourceFinder
) -> None:
    """Raise `RpcError` unless the senders could submit the legs, as on an embedded rollup (A31)."""
    accounts: dict[tuple[int | None, bytes], Account] = {}
    costs, numbered = Counter[object](), []
    for index, (value, leg) in enumerate(zip(bundle.txs, legs, strict=True)):
        source, key = find_source(leg.chain_id, f"$.bundle.txs[{index}].chainId"), (leg.chain_id, leg.sender)
        account = accounts.get(key) or await source.read_account(leg.sender)
        nonce = account.nonce if isinstance(value, dict) and value.get("nonce") is None else leg.nonce
        accounts[key] = account._replace(nonce=nonce + 1)
        numbered.append(structs.replace(leg, nonce=nonce))
        _refuse_leg(check_nonce_order(numbered))
        gas = leg.min_gas if index in open_legs else leg.gas
        costs[key] += gas * (leg.max_fee_per_gas or await source.get_base_fee())
        problem = (
            admission.check_nonce(nonce, account.nonce, may_be_ahead=True)
            or admission.check_eoa(account.code_hash != EMPTY_CODE_HASH)
            or admission.check_funds(leg.sender, account.balance, costs[key])
        )
        _refuse_leg(problem and (index, problem[1]))


def _refuse_leg(found: tuple[int, str] | None) -> None:
    if found is not None:
        raise make_error(f"{found[1]} (at txs[{found[0]}])")


def _check_gas(limits: Iterable[int]) -> None:
    if (gas := sum(limits)) > MAX_WRAPPER_GAS:
        cap = f"cap: {MAX_WRAPPER_GAS}, tx: {gas}"
        raise make_error(f"transaction gas limit too high ({cap}); the cap covers a whole bundle")


def _read_leg(value: object, path: str) -> Transaction:
    if isinstance(value, dict):
        call = from_json(value, api.CallObject, path)
        if call.sender is None:
            raise DecodeError(f"{path}.from", "is missing")
        leg = read_call(call, {}, 0, MAX_WRAPPER_GAS, path)
        if not (call.gas_price or call.max_fee_per_gas):
            leg = structs.replace(leg, max_fee_per_gas=0, max_priority_fee_per_gas=0)
        leg = leg if get_markers(leg) else add_marker(leg, bytes(32))
    else:
        try:
            leg = recover_sender(parse_leg(value, path))
        except InvalidTransactionError as error:
            raise make_error(f"{error} (at {path})") from None
    if leg.authorizations:
        raise DecodeError(f"{path}.authorizationList", "is not supported in a bundle; send the transaction alone first")
    return leg


def _describe_leg(simulation: Simulation, index: int, leg: Transaction) -> api.SimulatedLeg:
    has_run, failure = index < len(simulation.results), simulation.failure
    result = simulation.results[index] if has_run else api.StepResult()
    fields: api.SimulatedLeg = {
        "chainId": hex(leg.chain_id or 0),
        "status": "succeeded" if has_run else "skipped",
        "gasUsed": hex(result.gas_used),
        "gasEstimate": hex(simulation.limits[index] if has_run else leg.gas),
        "output": result.output,
        "logs": list(result.logs),
        "remoteLogs": list(result.remote_logs),
    }
    if leg.hash:
        fields["hash"] = leg.hash
    if failure is not None and failure.path == f"legs[{index}]":
        fields["status"], fields["error"] = "failed", failure.actual
        if result.code and result.output:
            fields["revertData"] = result.output
    return fields
