"""The verdict of each rollup on a bundle (A8c, A9c, A12, A15)."""

from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.wrappers import run_external_wrapper
from sequencer_spec.execution.legs import LegsResult, find_writes, get_inputs, list_verdict_outputs, run_legs
from sequencer_spec.execution.secured_rollups.execution import make_step, run_whole_step
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import Outputs, Writes
from sequencer_spec.types.attestation import BundleVerdict, Verdict
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.genesis import VMS_WITH_CLIENTS
from sequencer_spec.types.outcome import NO_FAILURE
from sequencer_spec.types.primitives import RollupId


def collect_verdicts(state: ChainState, entry: LogEntry) -> None:
    """Collect verdicts up to a fixed point, since one rollup's outputs can be another's inputs (A8c, A15)."""
    rollups = [rollup for rollup in entry.rollups if entry.has_resolved_ancestors(rollup)]
    is_plain_or_escape = entry.rollups[0] in state.rollups.external and not entry.needs_executors
    if entry.bundle is None or is_plain_or_escape:
        # A delivery, a plain wrapper and an escape wait only for their ancestors (A19d, A36d, W3).
        entry.verdicts = dict.fromkeys(rollups, NO_FAILURE)
        return

    progress = None
    while progress != (len(entry.verdicts), len(entry.outputs)):
        progress = len(entry.verdicts), len(entry.outputs)
        for rollup in rollups:
            if rollup in entry.verdicts or rollup in entry.evm_rollups:
                continue
            if rollup in state.rollups.external:
                collect_external_verdict(state, entry, entry.bundle, rollup)
            else:
                collect_embedded_verdict(state, entry, entry.bundle, rollup)


def collect_embedded_verdict(state: ChainState, entry: LogEntry, bundle: Bundle, rollup: RollupId) -> None:
    """Run a bundle on an embedded rollup, which gives NO as soon as a leg fails and YES once all have run (A8c)."""
    run = run_on_rollup(state, entry, bundle, rollup)
    entry.outputs.update(run.outputs)
    if run.rejection or run.is_complete:
        entry.verdicts[rollup] = run.rejection
        entry.embedded_writes[rollup] = run.writes


def collect_external_verdict(state: ChainState, entry: LogEntry, bundle: Bundle, rollup: RollupId) -> None:
    """Take the verdict of the certificate that carries the final assumption (A9c).

    It also records since when that assumption is known (A13), and compares the verdict with the executor's own (A12b).
    """
    if any(leg not in entry.outputs for leg, _ in get_inputs(bundle, rollup)):
        return

    entry.assumption_known_since.setdefault(rollup, state.tick)
    certified = entry.stored_verdicts.get((rollup, entry.compute_assumption(rollup)))
    if certified is None:
        return

    entry.verdicts[rollup] = certified.reason
    if certified.verdict is Verdict.YES:
        entry.outputs.update(group_outputs(bundle, certified))

    audit_verdict(state, entry, bundle, certified)


def group_outputs(bundle: Bundle, verdict: BundleVerdict) -> dict[int, Outputs]:
    """Return the outputs that a YES states for each leg on its rollup, for later legs to reference (A15)."""
    outputs = {}
    for index, leg in enumerate(bundle.legs):
        if leg.rollup == verdict.rollup:
            outputs[index] = {name: amount for leg_index, name, amount in verdict.outputs if leg_index == index}
    return outputs


def run_on_rollup(state: ChainState, entry: LogEntry, bundle: Bundle, rollup: RollupId) -> LegsResult:
    """Run the bundle's legs on one rollup against the resolved state at its position (A8b, A47, W2).

    On a rollup with an execution client, nothing runs, and the result is complete with an unchanged state.
    """
    before = state.get_state(rollup, entry)
    if rollup in state.secured:
        step = run_whole_step(state, rollup, before, make_step(entry, rollup))
        return LegsResult(before, rejection=step.reason, is_complete=not step.reason, writes=step.writes)

    if rollup in state.external_evms:
        after, receipts = run_external_wrapper(state, bundle, rollup, before, entry.block.time_ms)
        if isinstance(receipts, str):
            return LegsResult(before, rejection=receipts)
        return LegsResult(after, is_complete=True, writes=find_writes(before, after))

    if state.rollups.vms[rollup] in VMS_WITH_CLIENTS:  # Only its execution client has its Ethereum state.
        return LegsResult(before, is_complete=True)

    foreign = {index: outputs for index, outputs in entry.outputs.items() if bundle.legs[index].rollup != rollup}
    return run_legs(bundle, rollup, state=before, foreign=foreign, rollups=state.rollups, block=entry.block)


def audit_verdict(state: ChainState, entry: LogEntry, bundle: Bundle, certified: BundleVerdict) -> None:
    """Record a certified verdict that differs from the executor's own, so that it can be disputed (A12b)."""
    rollup = certified.rollup
    if state.rollups.vms[rollup] in VMS_WITH_CLIENTS:  # Only its execution client can tell.
        return

    run = run_on_rollup(state, entry, bundle, rollup)
    outputs = () if run.rejection else list_verdict_outputs(bundle, rollup, run.outputs)
    if rollup not in state.frozen and (certified.reason, certified.outputs) != (run.rejection, outputs):
        state.false_verdicts.append((entry.item_id, rollup))


def run_certified_legs(state: ChainState, entry: LogEntry, bundle: Bundle, rollup: RollupId) -> Writes:
    """Return a committed bundle's writes on an external rollup, which freezes if its YES was false (A12)."""
    run = run_on_rollup(state, entry, bundle, rollup)
    entry.local_outputs.update(run.outputs)
    own_outputs = list_verdict_outputs(bundle, rollup, run.outputs)
    certified_outputs = list_verdict_outputs(bundle, rollup, entry.outputs)
    if not run.is_complete or own_outputs != certified_outputs:
        state.frozen.setdefault(rollup, entry.item_id)
    return run.writes
