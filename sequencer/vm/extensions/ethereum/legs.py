"""Run the Ethereum legs of a bundle in order, and find the first failure (A32, A36)."""

import re
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.admission import Problem
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES, IncludedTransaction, Log
from sequencer.protocol.ethereum.block_inputs import Messages
from sequencer.protocol.ethereum.mailbox import read_sent, read_taken
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.state import is_contract, read_account
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.wrapper import INVALID_WRAPPER, EthereumLeg, Wrapper
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.vm.extensions.ethereum.execution import REVERTED, Execution, Sliced
from sequencer.vm.extensions.ethereum.mailbox import PERMIT, Mailbox
from sequencer.vm.extensions.ethereum.vm import ChainFinder, EvmVM
from sequencer.vm.interface import BlockContext, LegFailure

UNTAKEN = "UNTAKEN_MESSAGE", "no later leg took its message"
MAX_CUSTOM_ERROR_BYTES = 4 + 16 * 32
"""How much of a custom error a failure keeps. An aborted wrapper has no receipt that could hold more."""
_CUSTOM_ERROR = f"{REVERTED}: custom error 0x"


def run_legs(
    legs: Sequence[tuple[EvmVM, Transaction]],
    block: BlockContext,
    executions: list[Execution],
    find_chain: ChainFinder | None,
) -> Sliced[LegFailure | None]:
    """Run the legs of an admitted bundle on embedded EVM rollups, and pass their mailbox messages to later legs.

    The result of each leg that runs is appended to `executions`. After a failure, the caller must revert the writes.
    """
    mailbox = Mailbox()
    for index, (vm, transaction) in enumerate(legs):
        if index:
            yield None
        inbox = mailbox.open if index == len(legs) - 1 else {**mailbox.open, **PERMIT}
        problem = yield from _run_leg(vm, transaction, inbox, block, executions, find_chain)
        if problem := problem or mailbox.apply_logs(index, _list_logs(executions[-1])):
            return make_failure(vm.rollup.id, index, problem)
    for index, _ in mailbox.open.values():
        return make_failure(legs[index][0].rollup.id, index, UNTAKEN)
    return None


def run_wrapper(
    wrapper: Wrapper,
    vms: Mapping[RollupId, EvmVM],
    block: BlockContext,
    executions: list[Execution],
    find_chain: ChainFinder | None = None,
) -> Sliced[LegFailure | None]:
    """Like `run_legs` for those legs of a wrapper that are on `vms`. The other legs send what they declare."""
    rollups = {vm.rollup.chain_id: rollup for rollup, vm in vms.items()}
    mailbox = Mailbox()
    destinations = dict[bytes, RollupId]()
    for leg in wrapper.legs:
        if (vm := vms.get(leg.rollup)) is not None:
            yield None
            inbox = mailbox.open if leg is wrapper.legs[-1] else {**mailbox.open, **PERMIT}
            vm.pay_advance(leg.transaction)
            problem = check_sender(vm, leg.transaction)
            problem = problem or (yield from _run_leg(vm, leg.transaction, inbox, block, executions, find_chain))
            if problem := problem or check_sent(leg, _list_logs(executions[-1])):
                return make_failure(leg.rollup, leg.position, problem)
            for key in filter(None, map(read_taken, _list_logs(executions[-1]))):
                mailbox.open.pop(key, None)
        for key, message in leg.list_keyed_messages():
            if message.chain_id in rollups:
                mailbox.open[key] = (leg.position, message.payload)
                destinations[key] = rollups[message.chain_id]
    for key, (position, _) in mailbox.open.items():
        return make_failure(destinations[key], position, UNTAKEN)
    return None


def check_validity(wrapper: Wrapper, rollup: RollupId) -> LegFailure | None:
    """Return the rollup's failure if the wrapper is opaque and its entries have turned out to be invalid."""
    if wrapper.defect is None:
        return None
    position, rejection = wrapper.defect
    problem = f"{rejection.reason.value} at {rejection.path}: {rejection.detail}"
    return LegFailure(rollup, INVALID_WRAPPER, f"legs[{position}]", "a valid wrapper", problem)


def check_deadline(wrapper: Wrapper, rollups: Container[RollupId], block: BlockContext) -> LegFailure | None:
    """Return the failure of the first leg on `rollups` if the wrapper's `valid_until` has passed."""
    if (timestamp := block.time_ms // 1_000) <= wrapper.valid_until:
        return None
    position, rollup, _, _ = next(leg for leg in wrapper.legs if leg.rollup in rollups)
    path = f"legs[{position}].conditions[0]"
    return LegFailure(rollup, "OUTSIDE_TIMES", path, f"a timestamp up to {wrapper.valid_until}", str(timestamp))


def check_sent(leg: EthereumLeg, logs: Iterable[Log]) -> Problem | None:
    """Return a failure unless the leg's logs send exactly the messages that it declares."""
    declared = [(key, message.payload) for key, message in leg.list_keyed_messages()]
    if list(filter(None, map(read_sent, logs))) == declared:
        return None
    return "MESSAGE_MISMATCH", "the leg sent other messages than the wrapper declares"


def check_sender(vm: EvmVM, transaction: Transaction) -> Problem | None:
    """Return a failure if the sender's account does not permit a transaction in a wrapper.

    Bundles on embedded EVM rollups get these checks at admission, but wrappers do not.
    """
    account = read_account(vm.state, transaction.sender)
    problem = admission.check_eoa(is_contract(vm.state, account))
    return problem or admission.check_fee(transaction.max_fee_per_gas, vm.base_fee)


def _run_leg(
    vm: EvmVM,
    transaction: Transaction,
    inbox: Messages,
    block: BlockContext,
    executions: list[Execution],
    find_chain: ChainFinder | None,
) -> Sliced[Problem | None]:
    nonce, balance, _ = read_account(vm.state, transaction.sender)
    if problem := admission.check_account(transaction, nonce, balance):
        return problem
    if inbox:
        vm.inputs.messages[transaction.hash] = dict(inbox)
    environment = vm.get_environment(block)
    messages = Mailbox(inbox).make_transient_storage()
    execution = yield from vm.execute_transaction(transaction, environment, messages, None, find_chain)
    executions.append(execution)
    if execution.console:
        vm.console.add(transaction.hash, execution.console)
    if execution.error == REVERTED:
        return "REVERT", describe_output(execution.output)
    return None if execution.error is None else ("HALT", execution.error)


def _list_logs(execution: Execution) -> Iterator[Log]:
    yield from execution.logs
    for _, logs in execution.remote_logs:
        yield from logs


def make_failure(rollup: RollupId, position: int, problem: Problem) -> LegFailure:
    """Return the failure of the leg at `position`."""
    return LegFailure(rollup, problem[0], f"legs[{position}]", "success", problem[1])


def make_receipt(
    item_id: Digest, transaction: Transaction, execution: Execution | None, is_committed: bool, gas: int
) -> IncludedTransaction:
    """Return a leg's entry in its block. `execution` is None if the leg did not run."""
    logs = execution.logs if execution and is_committed else ()
    if execution and execution.error == REVERTED:
        revert_data = execution.output[:MAX_REVERT_DATA_BYTES]
    else:
        revert_data = b""
    return IncludedTransaction(
        raw=transaction.raw,
        sender=transaction.sender,
        item_id=item_id,
        is_success=is_committed,
        gas_used=gas,
        logs=logs,
        revert_data=revert_data,
    )


def describe_output(output: bytes) -> str:
    """Explain the output of a transaction that reverted."""
    description = describe_revert(output)
    if description == REVERTED and output:
        return _CUSTOM_ERROR + output[:MAX_CUSTOM_ERROR_BYTES].hex()
    return description


def read_custom_error(description: str) -> bytes:
    """Return the custom error in a result of `describe_output`, or no bytes if it has none."""
    match = re.fullmatch(f"{_CUSTOM_ERROR}((?:[0-9a-f]{{2}})+)", description)
    return bytes.fromhex(match[1]) if match else b""
