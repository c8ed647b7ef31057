"""Make the committed items of a secured rollup its steps, and run them as an executor does (W2, W9, W14)."""

from __future__ import annotations

from sequencer_spec.encoding import InvalidError
from sequencer_spec.execution.claims import GWEI
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.rollup import add_balance, seal_block
from sequencer_spec.execution.evm.wrappers import load_external_evm, run_external_wrapper
from sequencer_spec.execution.legs import find_writes, get_inputs, select_outputs
from sequencer_spec.execution.security import steps
from sequencer_spec.execution.security.witness import PartialTree
from sequencer_spec.execution.state import ChainState, ExecutedStep
from sequencer_spec.execution.vm import BALANCE_VMS, State
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import RollupId
from sequencer_spec.types.steps import Step
from sequencer_spec.types.transfer import Transfer


def make_step(entry: LogEntry, rollup: RollupId) -> Step:
    """Return the step that an item becomes on a rollup (W2)."""
    if entry.bundle is None:
        return Step(None, entry.transfer)
    inputs = select_outputs(get_inputs(entry.bundle, rollup), entry.outputs)
    return Step(entry.bundle, None, entry.block.height, entry.block.time_ms, inputs)


def record_steps(state: ChainState, entry: LogEntry) -> None:
    """Forget who certified a decided item, and append a committed one to the open segments (W2, W5, W6)."""
    signers = {key: state.signers.pop(verdict.digest, 0) for key, verdict in entry.certificates.items()}
    for rollup in entry.rollups:
        if rollup in state.secured and entry.status is Status.COMMIT:
            step, seats = make_step(entry, rollup), signers.get((rollup, entry.compute_assumption(rollup)), 0)
            if rollup in state.proven:
                state.proven[rollup].add_payment(step, state.rollups)
            state.secured[rollup].add_step(step, seats, state.block)
            count_last_send(state, rollup)


def count_last_send(state: ChainState, rollup: RollupId) -> None:
    """Count the newest step's send as in flight if its destination is a validity rollup or has no balances (A19)."""
    secured = state.secured[rollup]
    step = secured.segments[-1].first_step + len(secured.segments[-1].signers) - 1
    if step not in secured.senders:
        return
    destination = int.from_bytes(secured.senders[step][32:])
    if destination in state.proven or state.rollups.vms.get(destination) not in BALANCE_VMS:
        secured.counted_sends[step] = destination
        state.transfers.in_flight[rollup, destination] += 1


def execute_step(state: ChainState, entry: LogEntry, rollup: RollupId) -> State:
    """Run the step of a resolved item, and return its writes. A void step has none, and freezes nothing (W2)."""
    step, before = make_step(entry, rollup), state.get_state(rollup, entry)
    run = run_whole_step(state, rollup, before, step)
    state.executed[rollup].append(ExecutedStep(step, before, run.result))
    return run.writes


def run_whole_step(state: ChainState, rollup: RollupId, before: State, step: Step) -> steps.StepRun:
    """Run a step on a whole state (W9)."""
    if rollup not in state.external_evms:
        return steps.run_step(PartialTree.from_state(before), step, rollup, state.rollups, rollup in state.proven)
    if step.transfer is not None:
        return run_deposit_step(state, rollup, before, step, step.transfer)
    assert step.bundle is not None
    after, receipts = run_external_wrapper(state, step.bundle, rollup, before, step.time_ms)
    if isinstance(receipts, str):
        return steps.make_void(step, rollup, receipts)
    if not receipts:
        return steps.make_void(step, rollup, "INVALID_TRANSACTION")
    transfers: list[Transfer] = []
    for index, receipt in zip(steps.list_legs(step, rollup), receipts, strict=True):
        try:
            transfers += steps.list_logged_transfers(step.bundle, index, receipt.logs if state.genesis.l1 else ())
        except InvalidError:
            return steps.make_void(step, rollup, "VM_ERROR")
        if len(transfers) > 1:
            return steps.make_void(step, rollup, f"TOO_MANY_TRANSFERS@legs[{index}]")
    return steps.make_applied(step, rollup, compute_state_root(after), transfers, find_writes(before, after))


def run_deposit_step(
    state: ChainState, rollup: RollupId, before: State, step: Step, deposit: Transfer
) -> steps.StepRun:
    """Credit ether on an EVM rollup, and seal a block with its parent's timestamp (W14)."""
    evm = load_external_evm(state, rollup, before)
    add_balance(evm, deposit.to[12:], deposit.amount * GWEI)
    seal_block(evm, evm.head.timestamp)
    return steps.make_applied(step, rollup, compute_state_root(evm.state), (), find_writes(before, evm.state))


def list_executed(state: ChainState, rollup: RollupId, segment: int) -> list[ExecutedStep]:
    """Return the steps of a segment (W6)."""
    found = state.secured[rollup].segments[segment]
    return state.executed[rollup][found.first_step : found.first_step + len(found.signers)]


def make_true_assertion(state: ChainState, rollup: RollupId, segment: int) -> Assertion:
    """Return what a correct executor asserts on a closed segment (W10)."""
    executed = list_executed(state, rollup, segment)
    results = tuple(each.result for each in executed)
    return Assertion(rollup, state.height, segment, compute_state_root(executed[0].before), results)
