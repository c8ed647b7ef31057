"""Sign verdicts on bundles that have no block yet, and certify them as a leader (A14n, A14p).

Both are optional. This model leaves out only the verdicts that would probably be stale.
"""

from collections.abc import Container, Iterable, Iterator

from sequencer_spec.execution.access import Access, read_access
from sequencer_spec.execution.legs import get_inputs, list_verdict_outputs, run_legs
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.versions import compute_version, has_versions
from sequencer_spec.types.attestation import (
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    Verdict,
    VerdictList,
    combine_votes,
    compute_early_assumption,
)
from sequencer_spec.types.bundle import Bundle, HeightWindow, Leg, TimeWindow
from sequencer_spec.types.primitives import Digest, RollupId

UNREACHABLE_HEIGHT = 2**52


def find_assumption(state: ChainState, bundle: Bundle, rollup: RollupId) -> Digest:
    """Return the assumption of an early verdict at the bundle's version after the latest block (A49e, A9f)."""
    access = read_access(bundle, state.rollups)[rollup]
    return compute_early_assumption(compute_version(state, rollup, access))


def uses_only_keys(leg: Leg) -> bool:
    """Return whether a leg of built-in operations reads neither its block nor the destinations of transfers (A14n)."""
    for condition in leg.conditions:
        if isinstance(condition, TimeWindow):
            return False
        if isinstance(condition, HeightWindow) and (condition.low > 0 or condition.high < UNREACHABLE_HEIGHT):
            return False
    return all(operation.name != "send" for operation in leg.operations)


def compute_early_verdict(state: ChainState, bundle: Bundle, rollup: RollupId) -> BundleVerdict | None:
    """Run a bundle's legs on the rollup's latest state, and return the verdict if it may be signed early (A14n)."""
    if bundle.no_verdict or rollup not in bundle.rollups or not has_versions(state, rollup):
        return None
    if rollup in state.rollups.plugins:  # The model cannot see what an operation of a plug-in uses.
        return None
    if get_inputs(bundle, rollup) or not all(uses_only_keys(leg) for leg in bundle.legs if leg.rollup == rollup):
        return None

    before = state.get_state(rollup, before=None)
    run = run_legs(bundle, rollup, state=before, foreign={}, rollups=state.rollups, block=state.block)
    return BundleVerdict(
        rollup=rollup,
        bundle_id=bundle.id,
        verdict=Verdict.NO if run.rejection else Verdict.YES,
        reason=run.rejection,
        outputs=() if run.rejection else list_verdict_outputs(bundle, rollup, run.outputs),
        assumption=find_assumption(state, bundle, rollup),
    )


def make_early_lists(state: ChainState, bundles: Iterable[Bundle], rollup: RollupId) -> list[VerdictList]:
    """Return the list of the early verdicts on bundles that have just passed by gossip, if there are any (A14n)."""
    verdicts = []
    rivals: list[Access] = []
    for bundle in bundles:
        if (verdict := compute_early_verdict(state, bundle, rollup)) is None:
            continue
        access = read_access(bundle, state.rollups)[rollup]
        if not any(_overlaps(access, rival) for rival in rivals):
            verdicts.append(verdict)
            rivals.append(access)
    return [VerdictList(rollup, height=0, group=0, revision=0, verdicts=tuple(verdicts))] if verdicts else []


def certify_early(
    state: ChainState, votes: Iterable[ExecutorVote], bundle: Bundle, carried: Container[tuple[Digest, RollupId]]
) -> Iterator[ExecutorCertificate]:
    """Yield a certificate for each external rollup of an unexecuted bundle, or none unless all have one (A14p).

    `votes` are the valid early lists. `carried` has the bundles and rollups whose verdicts the chain already carries.
    """
    certificates = []
    for rollup in bundle.rollups:
        if rollup not in state.rollups.external or (bundle.id, rollup) in carried:
            continue
        certificate = _find_certificate(state, votes, bundle, rollup)
        if certificate is None or _has_conflict(state, bundle, rollup):
            return
        certificates.append(certificate)
    yield from certificates


def _find_certificate(
    state: ChainState, votes: Iterable[ExecutorVote], bundle: Bundle, rollup: RollupId
) -> ExecutorCertificate | None:
    """Return the certificate of the lowest seats that have listed one verdict at the current version (A14p)."""
    assumption = find_assumption(state, bundle, rollup)
    threshold = state.amended_genesis.get_rollup(rollup).executor_threshold

    supporters: dict[BundleVerdict, dict[int, ExecutorVote]] = {}
    for vote in sorted(votes, key=lambda vote: vote.executor):
        assert isinstance(vote.attestation, VerdictList)
        if vote.attestation.group != 0:
            continue
        for verdict in vote.attestation.verdicts:
            if (verdict.rollup, verdict.bundle_id, verdict.assumption) != (rollup, bundle.id, assumption):
                continue
            seats = supporters.setdefault(verdict, {})
            seats.setdefault(vote.executor, vote)
            if len(seats) == threshold:
                return combine_votes(list(seats.values())).select([bundle.id])
    return None


def _has_conflict(state: ChainState, bundle: Bundle, rollup: RollupId) -> bool:
    """Return whether an undecided item conflicts with a bundle on a rollup, and may still raise its version (A14p)."""
    own = read_access(bundle, state.rollups)[rollup]
    return any(_overlaps(own, entry.access[rollup]) for entry in state.undecided if rollup in entry.access)


def _overlaps(first: Access, second: Access) -> bool:
    """Return whether one of two access sets writes a key that the other has (A7c)."""
    if first is None or second is None:
        return True
    return any(first[key] or second[key] for key in first.keys() & second.keys())
