"""Draw early certificates, which executors sign after one block for a later one (A9f).

A true verdict goes stale by itself if an item writes its keys in between, and a held certificate is replayed after any
number of blocks. Logs with honest executors therefore test that no stale verdict counts.
"""

from dataclasses import replace

from sequencer_spec.draws.logs.bundles import draw_legs, draw_terms
from sequencer_spec.draws.logs.executors import add_certificate, draw_verdict, make_verdict
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import USERS, Feature
from sequencer_spec.execution.access import Access, read_access
from sequencer_spec.execution.legs import get_inputs, run_legs
from sequencer_spec.execution.versions import compute_version, has_versions
from sequencer_spec.generators.case import to_hex
from sequencer_spec.item_checks import check_item
from sequencer_spec.types.attestation import MAX_LISTED_VERDICTS, BundleVerdict, VerdictList, compute_early_assumption
from sequencer_spec.types.bundle import Bundle, HeightWindow, TimeWindow
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.primitives import Digest, RollupId


def add_early_certificates(log: Log) -> None:
    """After a block, add new bundles and early certificates on them and on waiting ones, for the next listed block."""
    rng = log.rng
    rollups = sorted(log.state.rollups.external - log.silent_rollups)
    if not rollups or not rng.option(0.5):
        return

    first = len(log.unapplied)
    bundles = _add_bundles(log)
    for rollup in rng.subset(rollups, 0.9):
        verdicts = [*_sign_new_bundles(log, bundles, rollup), *_sign_waiting_bundles(log, rollup)]
        if verdicts:
            log.early_lists.append(VerdictList(rollup, 0, 0, 0, tuple(rng.shuffled(verdicts)[:MAX_LISTED_VERDICTS])))
            if rng.chance(0.85):
                _add_list(log, log.early_lists[-1])
    for held in rng.subset(log.early_lists[-6:], 0.2):
        _add_list(log, held)

    # The leader's lane can precede that of a bundle.
    if len(log.unapplied) > first and rng.chance(0.5):
        log.unapplied.insert(first, log.unapplied.pop())


def _add_bundles(log: Log) -> list[Bundle]:
    """Add bundles that often have the same keys, and return those that pass the stateless checks."""
    rng = log.rng
    legs = draw_legs(log)
    bundles = []
    for _ in rng.parts(rng.randint(1, 3)):
        if rng.chance(0.5):
            legs = draw_legs(log)
        log.add_bundle(draw_terms(log, log.make_bundle(rng.choice(USERS), legs)))
        item, _ = log.unapplied[-1]
        checked = check_item(item, log.state.amended_genesis)
        if isinstance(checked, SignedBundle):
            bundles.append(checked.bundle)
    return bundles


def _sign_new_bundles(log: Log, bundles: list[Bundle], rollup: RollupId) -> list[BundleVerdict]:
    """Return the verdicts of running the bundles on a rollup's current state (A14n)."""
    state = log.state
    if not has_versions(state, rollup):
        return []

    verdicts = []
    for bundle in bundles:
        is_allowed = Feature.HONEST_EXECUTORS not in log.features or _uses_only_keys(bundle, rollup)
        if rollup in bundle.rollups and is_allowed:
            run = run_legs(bundle, rollup, state.get_state(rollup, before=None), {}, state.rollups, state.block)
            assumption = _draw_assumption(log, rollup, read_access(bundle, state.rollups)[rollup])
            verdicts.append(make_verdict(log, bundle, rollup, run, assumption))
    return verdicts


def _sign_waiting_bundles(log: Log, rollup: RollupId) -> list[BundleVerdict]:
    """Return verdicts on undecided bundles. Dishonest executors also give them on rollups without versions."""
    waiting = [entry for entry in log.state.undecided if entry.needs_executors and rollup in entry.access]
    chosen = log.rng.subset(waiting, 0.3)
    if Feature.HONEST_EXECUTORS in log.features:
        return _sign_new_bundles(log, [entry.bundle for entry in chosen if entry.bundle], rollup)
    return [draw_verdict(log, entry, rollup, _draw_assumption(log, rollup, entry.access[rollup])) for entry in chosen]


def _uses_only_keys(bundle: Bundle, rollup: RollupId) -> bool:
    """Return whether the legs on a rollup read neither an input, nor their block, nor the directory (A14n)."""
    legs = [leg for leg in bundle.legs if leg.rollup == rollup]
    has_window = any(isinstance(condition, HeightWindow | TimeWindow) for leg in legs for condition in leg.conditions)
    has_send = any(operation.name == "send" for leg in legs for operation in leg.operations)
    return not (has_window or has_send or get_inputs(bundle, rollup))


def _draw_assumption(log: Log, rollup: RollupId, access: Access) -> Digest:
    """Return the assumption of the current version, or occasionally a dishonest executor's guess."""
    version = compute_version(log.state, rollup, access)
    if Feature.HONEST_EXECUTORS not in log.features and log.rng.chance(0.15):
        version = log.rng.choice((0, version + 1, log.state.height, log.state.height + 1))
    return compute_early_assumption(version)


def _add_list(log: Log, signed: VerdictList) -> None:
    text = ", ".join(f"early {verdict.verdict.name} on {to_hex(verdict.bundle_id[:4])}" for verdict in signed.verdicts)
    add_certificate(log, replace(signed, group=log.rng.choice((0, 0, 0, 1))), text)
