"""Say what the checker's bundles have exercised, and what they have not."""

from __future__ import annotations

from collections import Counter
from typing import get_args

from sequencer.protocol.items.bundle import Condition
from sequencer.testing.chaos.replay import Coverage
from sequencer.testing.chaos.workload import ChaosWorkload
from sequencer.testing.devnet.api import Devnet


def summarize_bundles(devnet: Devnet, workload: ChaosWorkload, coverage: Coverage) -> None:
    """Add the counts of a passing run to the devnet's summary. Whatever has not occurred is listed as not checked."""
    followers = {node["name"] for node in devnet.control("fault_list")["nodes"] if node["role"] != "validator"}
    external = devnet.list_executors_by_rollup().keys()
    decided = [submission for submission in workload.submissions if submission.decision is not None]
    counts = {
        "commits": len(coverage.bundles) - coverage.refusals,
        "refusals": coverage.refusals,
        "true conditions": sum(count for (_, holds), count in coverage.conditions.items() if holds),
        "false conditions": sum(count for (_, holds), count in coverage.conditions.items() if not holds),
        "conflicts": coverage.conflicts,
        "passed outputs": coverage.outputs,
        "bundles on several external rollups": sum(len(external & bundle.rollups) > 1 for bundle in coverage.bundles),
        "gossiped bundles": sum(followers.issuperset(submission.recipients) for submission in decided),
    }
    if coverage.bundles:
        phrases = [f"{subject} ({count})" for subject, count in counts.items() if count]
        devnet.checked.append(f"atomicity against the model, with {', '.join(phrases)}")
    devnet.unchecked += [subject for subject, count in counts.items() if not count]
    for holds, adjective in ((True, "true"), (False, "false")):
        kinds = [kind.__name__ for kind in get_args(Condition) if not coverage.conditions[kind.__name__, holds]]
        if kinds and counts[f"{adjective} conditions"]:
            devnet.unchecked.append(f"a {adjective} {' or '.join(kinds)}")
    judged = {bundle.id for bundle in coverage.bundles}
    causes = Counter(
        submission.decision.reason.partition(":")[0]
        for submission in decided
        if submission.decision is not None and submission.bundle.id not in judged
    )
    if causes:
        listing = ", ".join(f"{cause} ({count})" for cause, count in sorted(causes.items()))
        devnet.unchecked.append(f"the reasons of some aborts, which the model cannot predict: {listing}")
