"""Draw the certificates of executors, who may be late, speculate on undecided bundles, or lie."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from sequencer_spec.draws.logs.log import Log
from sequencer_spec.encoding import U64_MAX
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.execution.legs import get_inputs, get_outputs, select_outputs
from sequencer_spec.execution.verdicts import run_on_rollup
from sequencer_spec.generators.case import to_hex
from sequencer_spec.types.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    HeartbeatAttestation,
    Verdict,
    compute_assumption,
    compute_attestation_signing_bytes,
)
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, RollupId


def add_certificate(log: Log, attestation: Attestation, text: str) -> None:
    """Add the attestation with the signatures of some of its rollup's executors."""
    rollup = log.state.genesis.get_rollup(attestation.rollup)
    seats = range(len(rollup.executors))
    count = rollup.executor_threshold - 1 if log.errs() else log.rng.randint(rollup.executor_threshold, len(seats))
    signers = tuple(sorted(log.rng.sample(seats, count)))
    message = compute_attestation_signing_bytes(log.genesis.hash, attestation)
    signatures = tuple(log.sign(rollup.executors[seat].public_key, message) for seat in signers)
    log.add(ExecutorCertificate(attestation, signers, signatures).item_bytes, f"executors of {rollup.id}: {text}")


def add_verdicts(log: Log) -> None:
    """Certify most of the verdicts whose premises are final, in any order."""
    due = [(entry, rollup) for entry in log.state.undecided for rollup in entry.ready if rollup not in entry.verdicts]
    for entry, rollup in log.rng.shuffled(log.rng.subset(due, 0.8)):
        _add_verdict(log, entry, rollup, entry.compute_assumption(rollup))


def add_speculative_verdicts(log: Log) -> None:
    """Certify verdicts on one bundle, each of which guesses the outcomes of its ancestors."""
    rng = log.rng
    waiting = [entry for entry in log.state.undecided if entry.needs_executors]
    if not waiting:
        return
    entry = rng.choice(waiting)
    rollup = rng.choice([rollup for rollup in entry.rollups if rollup in log.state.rollups.external])
    for index in rng.parts(rng.choice((1, 1, 1, 2, 2, 11))):
        aborted = [other for other in log.state.entries if other is not entry and _guess_abort(log, other)]
        assumption = _assume(entry, rollup, aborted, {}) if index < 2 else rng.randbytes(32)
        _add_verdict(log, entry, rollup, assumption)


def _guess_abort(log: Log, entry: LogEntry) -> bool:
    return log.rng.chance(0.25) if entry.is_undecided else entry.status is Status.ABORT


def _assume(entry: LogEntry, rollup: RollupId, aborted: Collection[LogEntry], known: dict[LogEntry, Digest]) -> Digest:
    """Return the assumption that exactly the `aborted` ancestors abort. `known` caches the results."""
    if entry.is_resolved(rollup):
        return entry.compute_own_assumption(rollup)
    if entry not in known:
        links = []
        for parent in entry.parents[rollup]:
            status = Status.ABORT if parent in aborted or parent.status is Status.ABORT else Status.COMMIT
            links.append((parent.item_id, status, _assume(parent, rollup, aborted, known)))
        inputs = get_inputs(entry.bundle, rollup) if entry.bundle and entry not in aborted else []
        known[entry] = compute_assumption(links, select_outputs(inputs, entry.outputs))
    return known[entry]


def _add_verdict(log: Log, entry: LogEntry, rollup: RollupId, assumption: Digest) -> None:
    assert entry.bundle is not None
    if rollup in log.silent_rollups:
        return
    run = run_on_rollup(log.state, entry, entry.bundle, rollup)
    reason = "" if entry.item_id in log.overdrafts else run.rejection
    outputs = get_outputs(entry.bundle, rollup, run.outputs)
    if log.errs() or (reason and log.rng.chance(0.1)):
        reason = "" if reason else "REVERT@legs[0]"
    if log.errs():
        outputs = tuple((leg, name, log.rng.integer(0, U64_MAX)) for leg, name, _ in outputs or [(0, "value", 0)])
    verdict = Verdict.NO if reason else Verdict.YES
    attestation = BundleVerdict(rollup, entry.item_id, verdict, reason, () if reason else outputs, assumption)
    add_certificate(log, attestation, f"{verdict.name} on {to_hex(entry.item_id[:4])}")


def add_heartbeats(log: Log) -> None:
    """Certify that the executors of suspended rollups have caught up."""
    for rollup, since in log.rng.subset(sorted(log.state.suspended.items()), 0.8):
        height = log.rng.near(log.rng.choice((since + 1, log.state.height - 1)))
        add_certificate(log, HeartbeatAttestation(rollup, height), f"heartbeat at height {height}")


def add_roots(log: Log) -> None:
    """Certify the roots of the block that has just ended, for inclusion in the next listed one."""
    for rollup in log.rng.subset(sorted(log.state.rollups.external), 0.1):
        roots = make_root_attestation(log.state, rollup)
        if log.errs():
            roots = replace(roots, state_root=log.rng.randbytes(32))
        if log.errs():
            roots = replace(roots, height=log.rng.near(roots.height))
        add_certificate(log, roots, f"roots of height {roots.height}")
