"""Say what the checker's bundles have exercised, and what they have not.

The devnet's summary gets what limits the meaning of a passing run. The rarer cases that the bundles have not reached
say nothing about the scenario's faults, so only the report lists them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from contextlib import suppress
from statistics import median
from typing import get_args

from sequencer.ordering.mempool.window import is_small
from sequencer.protocol.items.bundle import Condition
from sequencer.protocol.results.executed import VerdictPath
from sequencer.testing.checker.dependencies import DependencyState
from sequencer.testing.checker.leaks import read_metric
from sequencer.testing.checker.predictions import find_revising_executors
from sequencer.testing.checker.replay import Coverage
from sequencer.testing.checker.sizes import BOUNDARY_SIZES
from sequencer.testing.checker.workload import ChaosBundle, ChaosWorkload
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.rpc import CallError

_DELIVERY = "was a delivery"
_SEVERAL = "was one of several"
_FOREIGN = "waited for a further rollup"
_CONTENDED = "was undecided under no_wait"


def summarize_atomicity(
    devnet: Devnet, workload: ChaosWorkload, coverage: Coverage, untrusted: Collection[str]
) -> None:
    """Add an exception to the verdict for each rollup without bundles, and if no bundle has tested two rollups."""
    for rollup in workload.skipped_rollups:
        devnet.exceptions.append(
            f"atomicity and progress were not tested on {rollup.name}, which got none of the checker's bundles"
        )
    compared = {rollup.name for rollup in workload.genesis.rollups if not rollup.is_data}.difference(untrusted)
    if not any(len(compared.intersection(bundle.rollups)) > 1 for bundle in coverage.bundles):
        devnet.exceptions.append(
            "atomicity across rollups was not tested, because no bundle ran on two rollups whose state was checked"
        )


def summarize_bundles(devnet: Devnet, workload: ChaosWorkload, coverage: Coverage) -> list[str]:
    """Add the counts of a passing run to the devnet's summary, and return the cases that have not occurred."""
    followers = {node["name"] for node in devnet.control("fault_list")["nodes"] if node["role"] != "validator"}
    external = devnet.list_executors_by_rollup().keys()
    decided = [submission for submission in workload.submissions if submission.decision is not None]
    if latencies := [submission.latency_seconds for submission in decided if submission.latency_seconds is not None]:
        devnet.exercised.append(f"time to a decision: median {median(latencies):.2f} s, maximum {max(latencies):.2f} s")
    gossiped = [submission for submission in decided if followers.issuperset(submission.recipients)]
    counts = {
        "commits": len(coverage.bundles) - coverage.refusals,
        "refusals": coverage.refusals,
        "true conditions": sum(count for (_, holds), count in coverage.conditions.items() if holds),
        "false conditions": sum(count for (_, holds), count in coverage.conditions.items() if not holds),
        "conflicts": coverage.conflicts,
        "passed outputs": coverage.outputs,
        "bundles on several external rollups": sum(len(external & bundle.rollups) > 1 for bundle in coverage.bundles),
        "gossiped bundles": len(gossiped),
        "dependencies": len(coverage.dependencies),
        "large bundles": sum(not is_small(submission.item) for submission in decided),
    }
    if coverage.bundles:
        phrases = [f"{subject} ({count})" for subject, count in counts.items() if count]
        devnet.checked.append(f"atomicity against the model, with {', '.join(phrases)}")
    gaps = [subject for subject, count in counts.items() if not count]
    for holds, adjective in ((True, "true"), (False, "false")):
        kinds = [kind.__name__ for kind in get_args(Condition) if not coverage.conditions[kind.__name__, holds]]
        if kinds and counts[f"{adjective} conditions"]:
            gaps.append(f"a {adjective} {' or '.join(kinds)}")
    if coverage.dependencies and (forms := _list_missing_dependencies(workload, coverage, external)):
        gaps.append(f"a dependency that {_join_alternatives(forms)}")
    if counts["large bundles"]:
        direct = [submission for submission in decided if submission.accepted_by not in followers]
        gaps += _list_missing_sizes("batching", decided, bulk_candidates=direct)
        if gossiped:
            gaps += _list_missing_sizes("gossiping", gossiped, bulk_candidates=gossiped)
    judged = {bundle.id for bundle in coverage.bundles}
    causes = Counter(
        submission.decision.reason.partition(":")[0]
        for submission in decided
        if submission.decision is not None and submission.bundle.id not in judged
    )
    if causes:
        listing = ", ".join(f"{cause} ({count})" for cause, count in sorted(causes.items()))
        devnet.unchecked.append(f"the reasons of some aborts, which the model cannot predict: {listing}")
    return gaps


def summarize_verdict_paths(devnet: Devnet, urls: Iterable[str]) -> list[str]:
    """Say how many bundles of any sender took each path to a verdict, and return the paths that none took."""
    if not devnet.executors:
        return []
    counts: Counter[str] = Counter()
    for url in urls:
        with suppress(CallError):  # A node counts only since its start, so the highest count has missed the least.
            counts = max(counts, Counter(read_metric(url, "sequencer_verdict_paths", "path")), key=Counter.total)
    early = counts.pop(VerdictPath.EARLY.value, 0)
    paths = {"early verdicts": early, "ordinary verdicts": counts.total()}
    if phrases := [f"{path} ({count})" for path, count in paths.items() if count]:
        devnet.exercised.append(f"bundles decided by {' and by '.join(phrases)}")
    return [path for path, count in paths.items() if not count]


def summarize_predictions(devnet: Devnet, workload: ChaosWorkload, executors: Mapping[str, Collection[str]]) -> None:
    """Say on which external rollups one of the honest `executors` has revised a verdict, and name all others."""
    external = [rollup.name for rollup in workload.genesis.rollups if rollup.is_external]
    # Only virtual time records the messages, and only there does the timeout of an outdated verdict fail a run.
    messages = [] if devnet.seed is None else devnet.list_messages("verdicts")
    revising = find_revising_executors(messages)
    revised = [name for name in external if not revising.isdisjoint(executors.get(name, ()))]
    if revised:
        devnet.checked.append(f"new verdicts after a wrong prediction on {', '.join(revised)}")
    paired = {rollup.name for pair in workload.pairs for rollup in pair}
    for name in external:
        if name in revised:
            continue
        if name not in executors or name not in workload.rollups:
            cause = ""  # The verdict says that it was untrusted or got no bundles.
        elif name not in paired:
            cause = ", which needs another external or EVM rollup"
        elif devnet.seed is None:
            cause = ", which the checker sees only in virtual time"
        else:
            cause = ", where none occurred"
        devnet.unchecked.append(f"a wrong prediction on {name}{cause}")


def _list_missing_dependencies(workload: ChaosWorkload, coverage: Coverage, external: Set[str]) -> list[str]:
    """Return the forms of dependency that have determined no outcome, as continuations of "a dependency that"."""
    rollups = {submission.bundle.id: submission.bundle.rollups for submission in workload.submissions}
    deliveries = {delivery for submission in workload.submissions for delivery in submission.deliveries}
    reached: set[str] = set()
    for bundle, dependency, state in coverage.dependencies:
        reached.add(_CONTENDED if state is DependencyState.UNDECIDED else state.value)
        if dependency in deliveries:
            reached.add(_DELIVERY)
        if len(bundle.dependencies) > 1:
            reached.add(_SEVERAL)
        further_rollups = set(rollups.get(dependency, ())).difference(bundle.rollups)
        if state is DependencyState.COMMITTED_LATER and not external.isdisjoint(further_rollups):
            reached.add(_FOREIGN)
    states = [state.value for state in DependencyState if state is not DependencyState.UNDECIDED]
    return [form for form in (*states, _DELIVERY, _SEVERAL, _FOREIGN, _CONTENDED) if form not in reached]


def _list_missing_sizes(
    activity: str, submissions: Sequence[ChaosBundle], *, bulk_candidates: Sequence[ChaosBundle]
) -> list[str]:
    """Return phrases for the sizes that none of the `submissions` had, and for a missing bulk request."""
    phrases = []
    reached = {len(submission.item) for submission in submissions}
    if sizes := [f"{size:,}" for size in BOUNDARY_SIZES if size not in reached]:
        phrases.append(f"{activity} a bundle of {_join_alternatives(sizes)} bytes")
    if not any(submission.is_bulk for submission in bulk_candidates):
        phrases.append(f"{activity} more bytes at once than a batch holds")
    return phrases


def _join_alternatives(phrases: Sequence[str]) -> str:
    *others, last = phrases
    return f"{', '.join(others)} or {last}" if others else last
