"""Make the committed items of a secured rollup its steps, and run them as an executor does (W2, W9, W14)."""

from sequencer_spec.encoding import InvalidError
from sequencer_spec.execution.claims import GWEI
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.rollup import add_balance, seal_block
from sequencer_spec.execution.evm.wrappers import load_external_evm, run_external_wrapper
from sequencer_spec.execution.layout import DIGEST_BYTES, get_ethereum_address
from sequencer_spec.execution.legs import find_writes, get_inputs, select_outputs
from sequencer_spec.execution.secured_rollups import steps
from sequencer_spec.execution.secured_rollups.witness import PartialTree
from sequencer_spec.execution.state import ChainState, ExecutedStep
from sequencer_spec.execution.vm import BALANCE_VMS, State, Writes
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import RollupId
from sequencer_spec.types.steps import Step
from sequencer_spec.types.transfer import Transfer


def make_step(entry: LogEntry, rollup: RollupId) -> Step:
    """Return the step that an item becomes on a rollup (W2)."""
    if entry.bundle is None:
        return Step(bundle=None, transfer=entry.transfer)
    inputs = select_outputs(get_inputs(entry.bundle, rollup), entry.outputs)
    return Step(entry.bundle, transfer=None, height=entry.block.height, time_ms=entry.block.time_ms, inputs=inputs)


def record_steps(state: ChainState, entry: LogEntry) -> None:
    """Forget who certified a decided item, and append a committed one to the open segments (W2, W5, W6)."""
    signers = {}
    for (rollup, assumption), verdict in entry.stored_verdicts.items():
        signers[rollup, assumption] = state.signers.pop(verdict.digest, 0)

    for rollup in entry.rollups:
        if rollup in state.secured and entry.status is Status.COMMIT:
            step = make_step(entry, rollup)
            seats = signers.get((rollup, entry.compute_assumption(rollup)), 0)
            if rollup in state.proven:
                state.proven[rollup].add_payment(step, state.rollups)
            state.secured[rollup].add_step(step, seats, state.block)
            count_last_send(state, rollup)


def count_last_send(state: ChainState, rollup: RollupId) -> None:
    """Count the newest step's send as in flight if its destination is a validity rollup or has no balances (A19c)."""
    secured = state.secured[rollup]
    segment = secured.segments[-1]
    step = segment.first_step + len(segment.signers) - 1
    if step not in secured.senders:
        return

    destination = int.from_bytes(secured.senders[step][DIGEST_BYTES:])
    if destination in state.proven or state.rollups.vms.get(destination) not in BALANCE_VMS:
        secured.counted_sends[step] = destination
        state.transfers.in_flight[rollup, destination] += 1


def execute_step(state: ChainState, entry: LogEntry, rollup: RollupId) -> Writes:
    """Run the step of a resolved item, and return its writes. A void step has none, and freezes nothing (W2)."""
    step = make_step(entry, rollup)
    before = state.get_state(rollup, entry)
    run = run_whole_step(state, rollup, before, step)
    state.executed[rollup].append(ExecutedStep(step, before, run.result))
    return run.writes


def run_whole_step(state: ChainState, rollup: RollupId, before: State, step: Step) -> steps.StepRun:
    """Run a step as an executor does, on the whole state instead of a witness (W9)."""
    if rollup not in state.external_evms:
        tree = PartialTree.from_state(before)
        return steps.run_step(tree, step, rollup, state.rollups, is_validity=rollup in state.proven)
    if step.transfer is not None:
        return run_deposit_step(state, rollup, before, step, deposit=step.transfer)
    return run_wrapper_step(state, rollup, before, step)


def run_wrapper_step(state: ChainState, rollup: RollupId, before: State, step: Step) -> steps.StepRun:
    """Run a wrapper as a step of a secured EVM rollup, and find its withdrawal in the logs (W9).

    The step is void if the wrapper fails, includes no transaction, or logs an invalid or a second transfer.
    """
    assert step.bundle is not None
    after, receipts = run_external_wrapper(state, step.bundle, rollup, before, step.time_ms)
    if isinstance(receipts, str):
        return steps.make_void_run(step, rollup, receipts)
    if not receipts:
        return steps.make_void_run(step, rollup, "INVALID_TRANSACTION")

    transfers: list[Transfer] = []
    for index, receipt in zip(steps.list_legs(step, rollup), receipts, strict=True):
        logs = receipt.logs if state.amended_genesis.l1 else ()
        try:
            transfers += steps.list_logged_transfers(step.bundle, index, logs)
        except InvalidError:
            return steps.make_void_run(step, rollup, "VM_ERROR")
        if len(transfers) > 1:
            return steps.make_void_run(step, rollup, f"TOO_MANY_TRANSFERS@legs[{index}]")

    return steps.finish_step(
        step, rollup, root=compute_state_root(after), transfers=transfers, writes=find_writes(before, after)
    )


def run_deposit_step(
    state: ChainState, rollup: RollupId, before: State, step: Step, deposit: Transfer
) -> steps.StepRun:
    """Credit a deposit on a secured EVM rollup, and seal a block with its parent's timestamp (W14)."""
    evm = load_external_evm(state, rollup, before)
    add_balance(evm, get_ethereum_address(deposit.to), deposit.amount * GWEI)
    seal_block(evm, evm.head.timestamp)
    return steps.finish_step(
        step, rollup, root=compute_state_root(evm.state), transfers=(), writes=find_writes(before, evm.state)
    )


def list_executed(state: ChainState, rollup: RollupId, segment: int) -> list[ExecutedStep]:
    """Return the steps of a segment (W6)."""
    found = state.secured[rollup].segments[segment]
    return state.executed[rollup][found.first_step : found.first_step + len(found.signers)]


def make_true_assertion(state: ChainState, rollup: RollupId, segment: int) -> Assertion:
    """Return what a correct executor asserts on a closed segment (W10)."""
    executed = list_executed(state, rollup, segment)
    results = tuple(step.result for step in executed)
    return Assertion(rollup, state.height, segment, start_root=compute_state_root(executed[0].before), results=results)
