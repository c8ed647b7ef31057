"""Draw the certificates of executors, who may be late, speculate on undecided bundles, or lie."""

from collections.abc import Collection
from dataclasses import replace

from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import Feature
from sequencer_spec.draws.logs.oracle import VerdictOracle
from sequencer_spec.encoding import U64_MAX
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.execution.legs import LegsResult, get_inputs, list_verdict_outputs, select_outputs
from sequencer_spec.execution.verdicts import run_on_rollup
from sequencer_spec.generators.case import to_hex
from sequencer_spec.types.attestation import (
    MAX_LISTED_VERDICTS,
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    HeartbeatAttestation,
    ListDifference,
    Verdict,
    VerdictList,
    compute_assumption,
)
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, RollupId


def add_certificate(log: Log, attestation: Attestation, text: str) -> None:
    """Add the attestation with the signatures of some of its rollup's executors."""
    rollup = log.state.amended_genesis.get_rollup(attestation.rollup)
    seats = range(len(rollup.executors))
    count = rollup.executor_threshold - 1 if log.errs() else log.rng.randint(rollup.executor_threshold, len(seats))
    signers = tuple(sorted(log.rng.sample(seats, count)))
    certificate = ExecutorCertificate(attestation, signers, ())
    if isinstance(attestation, VerdictList) and attestation.revision == 0 and log.rng.chance(0.5):
        certificate = replace(certificate, differences=tuple(_draw_difference(log) for _ in signers))
    messages = zip(signers, certificate.list_signing_bytes(log.genesis.hash), strict=True)
    signatures = tuple(log.sign(rollup.executors[seat].public_key, message) for seat, message in messages)
    if certificate.differences and log.errs():
        certificate = replace(certificate, differences=certificate.differences[1:])
    if signatures and log.errs():
        signatures = (*signatures[:-1], log.sign(rollup.executors[signers[-1]].public_key, b"another message"))
    log.add(replace(certificate, signatures=signatures).item_bytes, f"executors of {rollup.id}: {text}")


def _draw_difference(log: Log) -> ListDifference:
    omitted = tuple(log.rng.randbytes(32) for _ in range(log.rng.randint(0, 2)))
    return ListDifference(log.rng.randint(0, 3), omitted)


def _add_list(log: Log, verdicts: list[BundleVerdict]) -> None:
    """Certify verdicts of one rollup. The group is arbitrary, and so is the height as long as it is not 0."""
    if not verdicts or verdicts[0].rollup in log.silent_rollups:
        return
    signed = VerdictList(
        rollup=verdicts[0].rollup,
        height=log.rng.randint(1, log.state.height + 2),
        group=log.rng.randint(0, 2),
        revision=log.rng.choice((0, 0, 1)),
        verdicts=tuple(verdicts[:MAX_LISTED_VERDICTS]),
    )
    text = ", ".join(f"{verdict.verdict.name} on {to_hex(verdict.bundle_id[:4])}" for verdict in signed.verdicts)
    add_certificate(log, signed, text)


def add_verdicts(log: Log) -> None:
    """Certify most of the verdicts whose premises are final, in any order and with some that are already stored."""
    for rollup in log.rng.shuffled(sorted(log.state.rollups.external)):
        ready = [entry for entry in log.state.undecided if rollup in entry.assumption_known_since]
        chosen = [entry for entry in ready if log.rng.chance(0.1 if rollup in entry.verdicts else 0.8)]
        verdicts = [draw_verdict(log, entry, rollup, entry.compute_assumption(rollup)) for entry in chosen]
        _add_list(log, log.rng.shuffled(verdicts))


def add_predicted_list(log: Log) -> None:
    """Certify verdicts on a rollup's whole queue under one guess of the outcomes. Some are reversed later (A25e)."""
    if Feature.HONEST_EXECUTORS in log.features:
        _add_true_lists(log, VerdictOracle(log.state))
        return
    for rollup in log.rng.subset(sorted(log.state.rollups.external), 0.6):
        aborted = [entry for entry in log.state.entries if _guess_abort(log, entry)]
        verdicts = []
        for entry in log.state.undecided:
            if entry.needs_executors and rollup in entry.access:
                others = [other for other in aborted if other is not entry]
                verdict = draw_verdict(log, entry, rollup, _assume(entry, rollup, others, {}))
                verdicts.append(_reverse(log, verdict) if log.rng.chance(0.6) else verdict)
        _add_list(log, verdicts)


def _add_true_lists(log: Log, oracle: VerdictOracle) -> None:
    """Certify the oracle's verdicts for some rollups. Each is true under its assumption."""
    verdicts = list(oracle.walk())
    for rollup in log.rng.subset(sorted(log.state.rollups.external), 0.6):
        _add_list(log, [verdict for verdict in verdicts if verdict.rollup == rollup])


def _reverse(log: Log, verdict: BundleVerdict) -> BundleVerdict:
    """Return the opposite verdict under an assumption that never comes true."""
    verdict = replace(verdict, outputs=(), assumption=log.rng.randbytes(32))
    if verdict.verdict is Verdict.NO:
        return replace(verdict, verdict=Verdict.YES, reason="")
    return replace(verdict, verdict=Verdict.NO, reason="REVERT@legs[0]")


def add_speculative_verdicts(log: Log) -> None:
    """Certify verdicts on one bundle, each of which guesses the outcomes of its ancestors."""
    rng = log.rng
    if Feature.HONEST_EXECUTORS in log.features:
        _add_true_lists(log, VerdictOracle(log.state, lambda _: rng.choice((None, None, False, True))))
        return
    waiting = [entry for entry in log.state.undecided if entry.needs_executors]
    if not waiting:
        return
    entry = rng.choice(waiting)
    rollup = rng.choice([rollup for rollup in entry.rollups if rollup in log.state.rollups.external])
    for index in rng.parts(rng.choice((1, 1, 1, 2, 2, 11))):
        aborted = [other for other in log.state.entries if other is not entry and _guess_abort(log, other)]
        assumption = _assume(entry, rollup, aborted, {}) if index < 2 else rng.randbytes(32)
        _add_list(log, [draw_verdict(log, entry, rollup, assumption)])


def _guess_abort(log: Log, entry: LogEntry) -> bool:
    return log.rng.chance(0.25) if entry.is_undecided else entry.status is Status.ABORT


def _assume(entry: LogEntry, rollup: RollupId, aborted: Collection[LogEntry], known: dict[LogEntry, Digest]) -> Digest:
    """Return the assumption that exactly the `aborted` ancestors abort. `known` caches the results."""
    if entry.is_resolved(rollup):
        return entry.compute_own_assumption(rollup)
    if entry not in known:
        links = []
        for ancestor in entry.direct_ancestors[rollup]:
            status = Status.ABORT if ancestor in aborted or ancestor.status is Status.ABORT else Status.COMMIT
            links.append((ancestor.item_id, status, _assume(ancestor, rollup, aborted, known)))
        inputs = get_inputs(entry.bundle, rollup) if entry.bundle and entry not in aborted else []
        known[entry] = compute_assumption(links, select_outputs(inputs, entry.outputs))
    return known[entry]


def draw_verdict(log: Log, entry: LogEntry, rollup: RollupId, assumption: Digest) -> BundleVerdict:
    """Return a verdict on an undecided bundle, from running it at its position."""
    assert entry.bundle is not None
    return make_verdict(log, entry.bundle, rollup, run_on_rollup(log.state, entry, entry.bundle, rollup), assumption)


def make_verdict(log: Log, bundle: Bundle, rollup: RollupId, run: LegsResult, assumption: Digest) -> BundleVerdict:
    """Return the verdict of a run, which dishonest executors occasionally falsify."""
    reason = run.rejection
    outputs = list_verdict_outputs(bundle, rollup, run.outputs)
    if Feature.HONEST_EXECUTORS not in log.features:
        if bundle.id in log.overdrafts:
            reason = ""
        if log.errs() or (reason and log.rng.chance(0.1)):
            reason = "" if reason else "REVERT@legs[0]"
        if log.errs():
            outputs = tuple((leg, name, log.rng.integer(0, U64_MAX)) for leg, name, _ in outputs or [(0, "value", 0)])
    verdict = Verdict.NO if reason else Verdict.YES
    return BundleVerdict(rollup, bundle.id, verdict, reason, () if reason else outputs, assumption)


def add_heartbeats(log: Log) -> None:
    """Certify that the executors of suspended rollups have caught up."""
    for rollup, since in log.rng.subset(sorted(log.state.suspended.items()), 0.8):
        height = log.rng.near(log.rng.choice((since + 1, log.state.height - 1)))
        add_certificate(log, HeartbeatAttestation(rollup, height), f"heartbeat at height {height}")


def add_roots(log: Log) -> None:
    """Certify the roots of the block that has just ended, for inclusion in the next listed one."""
    may_lie = Feature.HONEST_EXECUTORS not in log.features
    rollups = set(log.rng.subset(sorted(log.state.rollups.external), 0.1))
    rollups.update(log.rng.subset(sorted(log.state.awaiting_roots), 0.5))
    for rollup in sorted(rollups):
        roots = make_root_attestation(log.state, rollup)
        if may_lie and log.errs():
            roots = replace(roots, state_root=log.rng.randbytes(32))
        if may_lie and log.errs():
            roots = replace(roots, height=log.rng.near(roots.height))
        add_certificate(log, roots, f"roots of height {roots.height}")
