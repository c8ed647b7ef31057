"""`seq_simulateRawBundle`, which runs a bundle as the only item of the next block and estimates the gas of its legs.

`eth_estimateGas` cannot do this, because a leg may depend on the writes and messages of earlier legs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.api.encoding import from_json
from sequencer.api.erc7796 import expand_evm_conditions
from sequencer.execution.atomicity.evm_bundles import EvmResult, EvmRunner
from sequencer.node.http.cpu_budget import cpu_checkpoint
from sequencer.node.rpc.eth.calls import check_call, guess_gas_limit, read_call
from sequencer.node.rpc.eth.chain import Chain, make_error
from sequencer.node.rpc.eth.objects import format_log
from sequencer.node.rpc.eth.scheduling import ExecutionSlots, run_sliced
from sequencer.node.rpc.eth.submission import describe_leg, encode_bundle, make_rejection_error
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.binding import add_marker, get_markers
from sequencer.protocol.ethereum.state import make_account_key, read_account, read_head
from sequencer.protocol.ethereum.transaction import (
    InvalidTransactionError,
    Transaction,
    check_initcode,
    parse_transaction,
    recover_sender,
)
from sequencer.protocol.items.evm_bundle import EvmBundle, EvmTerms, make_evm_bundle
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Rejection, Status
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import BlockContext


async def simulate_bundle(slots: ExecutionSlots, chain: Chain, params: api.BundleParams) -> api.SimulatedBundle:
    """Return the outcome of a bundle and of each leg. An inadmissible bundle raises the error of a submission."""
    async with slots.hold():
        base = chain.backend.make_runner()
        bundle, open_legs = await _read_bundle(params.bundle, base, chain.genesis.item_rules)
        result = await _run(base, bundle)
        estimates = await _estimate(base, bundle, result, open_legs)
        if open_legs and any(_repeats_timestamp(base, rollup) for rollup in bundle.rollups):
            estimates = await _cover_next_second(base, bundle, result, estimates)
    legs = []
    for index, (transaction, receipt) in enumerate(zip(bundle.transactions, result.receipts, strict=True)):
        execution = result.executions[index] if index < len(result.executions) else None
        remote_logs = execution.remote_logs if execution else ()
        leg: api.SimulatedLeg = {
            "chainId": hex(transaction.chain_id or 0),
            "hash": transaction.hash,
            **describe_leg(index, receipt, result.failure),
            "gasEstimate": hex(estimates.get(index, transaction.gas)),
            "output": execution.output if execution else b"",
            "logs": [format_log(log) for log in execution.logs] if execution else [],
            "remoteLogs": [{"chainId": hex(key), "logs": list(map(format_log, logs))} for key, logs in remote_logs],
        }
        if not transaction.hash:
            del leg["hash"]
        legs.append(leg)
    is_committed = result.outcome.status is Status.COMMIT
    return {"status": "committed" if is_committed else "aborted", "reason": result.outcome.reason, "legs": legs}


async def _read_bundle(raw: api.RawBundle, runner: EvmRunner, rules: ItemRules) -> tuple[EvmBundle, list[int]]:
    """Return the bundle and the indices of the legs whose gas limit is to be estimated."""
    if raw.valid_until is not None and not any(isinstance(leg, dict) for leg in raw.txs):
        checked = check_item(encode_bundle(raw), rules, verify_ed25519)
        if isinstance(checked, Rejection):
            raise make_rejection_error(checked)
        assert isinstance(checked, EvmBundle)
        return checked, []
    legs: list[Transaction] = []
    for index, value in enumerate(raw.txs):
        await cpu_checkpoint()
        legs.append(_read_leg(value, legs, runner, rules, f"$.bundle.txs[{index}]"))
    open_legs = [index for index, leg in enumerate(raw.txs) if _lacks_gas_limit(leg)]
    terms = EvmTerms(raw.valid_until or U64_MAX, expand_evm_conditions(raw.conditions or (), "$.bundle.conditions"))
    bundle = make_evm_bundle(_set_gas(legs, {index: legs[index].min_gas for index in open_legs}), terms, rules)
    if isinstance(bundle, Rejection):
        raise make_rejection_error(bundle)
    limits = _find_affordable_gas(bundle, open_legs, runner)
    return replace(bundle, transactions=_set_gas(legs, limits)), open_legs


def _lacks_gas_limit(leg: object) -> bool:
    """As in `read_call`, a limit of zero counts as none."""
    return isinstance(leg, dict) and not api.read_quantity(leg.get("gas") or 0, "$")


def _read_leg(
    value: object, earlier: Sequence[Transaction], runner: EvmRunner, rules: ItemRules, path: str
) -> Transaction:
    if not isinstance(value, dict):
        try:  # A bundle with authorizations is refused, so their signers are not worth recovering.
            leg = parse_transaction(api.read_data(value, path, MAX_ITEM_BYTES))
            if not rules.is_development:  # There `EvmRunner.check` applies the limit.
                check_initcode(leg)
            return recover_sender(leg)
        except InvalidTransactionError as error:
            raise make_error(f"{error} (at {path})") from None
    call = from_json(value, api.CallObject, path)
    if call.chain_id is None or call.chain_id not in rules.evm_rollups:
        raise DecodeError(f"{path}.chainId", f"must be one of {', '.join(map(hex, rules.evm_rollups))}")
    if call.sender is None:
        raise DecodeError(f"{path}.from", "is missing")
    if call.authorization_list:
        raise DecodeError(f"{path}.authorizationList", "is not supported in a bundle; send the transaction alone first")
    vm = runner.vms[rules.evm_rollups[call.chain_id]]
    leg = read_call(call, vm.state, vm.base_fee, rules.max_item_gas, path)
    leg = structs.replace(leg, max_fee_per_gas=leg.max_fee_per_gas or vm.base_fee)
    nonces = [each.nonce for each in earlier if (each.chain_id, each.sender) == (leg.chain_id, leg.sender)]
    if call.nonce is None and nonces:
        leg = structs.replace(leg, nonce=nonces[-1] + 1)
    if not get_markers(leg):
        leg = add_marker(leg, bytes(32))
    check_call(leg, vm)
    return structs.replace(leg, raw=bytes((leg.type,)))  # A receipt takes its type from the first byte.


def _set_gas(legs: Sequence[Transaction], limits: Mapping[int, int]) -> tuple[Transaction, ...]:
    return tuple(structs.replace(leg, gas=limits.get(index, leg.gas)) for index, leg in enumerate(legs))


def _find_affordable_gas(bundle: EvmBundle, open_legs: Sequence[int], runner: EvmRunner) -> dict[int, int]:
    """Add to each open leg's minimal limit what the bundle has left, as far as its sender can pay for it."""
    accounts = [account for account, _ in bundle.nonces]
    fees, values, shares = Counter[object](), Counter[object](), Counter(accounts[index] for index in open_legs)
    for account, leg in zip(accounts, bundle.transactions, strict=True):
        fees[account] += leg.gas * leg.max_fee_per_gas
        values[account] += leg.value
    limits = {}
    for index in open_legs:
        leg, account = bundle.transactions[index], accounts[index]
        spare = read_account(runner.vms[bundle.rollups[index]].state, leg.sender).balance - fees[account]
        if spare >= values[account]:  # Otherwise the value has to come from an earlier leg.
            spare -= values[account]
        room = min(runner.config.parameters.evm_max_item_gas, runner.vms[bundle.rollups[index]].gas_limit) - bundle.gas
        extra = max(spare, 0) // shares[account] // leg.max_fee_per_gas if leg.max_fee_per_gas else room
        limits[index] = leg.gas + max(0, min(extra, room))
    return limits


def _copy_runner(base: EvmRunner, delay_ms: int = 0) -> EvmRunner:
    vms = {rollup: base.config.vm_factories[rollup](vm.snapshot()) for rollup, vm in base.vms.items()}
    block = BlockContext(base.block.height, base.block.time_ms + delay_ms)
    return EvmRunner(base.config, block, Journal(base.system.base), vms)


def _repeats_timestamp(runner: EvmRunner, rollup: RollupId) -> bool:
    vm = runner.vms[rollup]
    return vm.get_environment(runner.evm_block).timestamp == read_head(vm.state).timestamp


async def _cover_next_second(
    base: EvmRunner, bundle: EvmBundle, first: EvmResult, limits: dict[int, int]
) -> dict[int, int]:
    """Raise the limits to those of the next second, in which contracts such as Uniswap's pairs use more gas."""
    later = _copy_runner(base, 1_000)
    if later.check(bundle, reserved={}) or (result := await _run(later, bundle)).outcome != first.outcome:
        return limits
    return {
        index: max(gas, limits[index]) for index, gas in (await _estimate(later, bundle, result, [*limits])).items()
    }


async def _run(base: EvmRunner, bundle: EvmBundle) -> EvmResult:
    """Run the bundle on a copy of the untouched runner `base`. Its nonces may be ahead of the state."""
    runner = _copy_runner(base)
    if rejection := base.check(bundle, reserved={}):
        raise make_rejection_error(rejection)
    for rollup, leg in reversed(list(zip(bundle.rollups, bundle.transactions, strict=True))):
        vm = runner.vms[rollup]  # In this order, each sender is left with the nonce of its first leg.
        account = read_account(vm.state, leg.sender)._replace(nonce=leg.nonce)
        vm.apply_writes({make_account_key(leg.sender): account.to_bytes()})
    return await run_sliced(runner.apply(bundle))


async def _estimate(base: EvmRunner, bundle: EvmBundle, first: EvmResult, open_legs: Sequence[int]) -> dict[int, int]:
    """Return gas limits for the open legs with which the bundle has the same outcome as in its first run."""
    limits = {}
    for index in open_legs:
        leg = bundle.transactions[index]
        spent = first.executions[index].gas_spent if index < len(first.executions) else leg.min_gas
        limits[index] = min(guess_gas_limit(leg, spent), leg.gas)
    while growable := [index for index in open_legs if limits[index] < bundle.transactions[index].gas]:
        result = await _run(base, replace(bundle, transactions=_set_gas(bundle.transactions, limits)))
        if result.outcome == first.outcome:
            break
        last = len(result.executions) - 1
        for index in [last] if last in growable else growable:
            limits[index] = min(limits[index] * 5 // 4, bundle.transactions[index].gas)
    gas = sum(leg.gas for leg in _set_gas(bundle.transactions, limits))
    if gas > (cap := base.config.parameters.evm_max_item_gas):
        raise make_error(f"transaction gas limit too high (cap: {cap}, tx: {gas}); the cap covers a whole bundle")
    return limits
