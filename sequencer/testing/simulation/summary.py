"""Describe the result of a campaign for a reader. `CampaignResult.to_json` has every count."""

import textwrap
from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations

from sequencer.testing.simulation.behaviour_registry import BEHAVIOURS, get_behaviour
from sequencer.testing.simulation.features import FEATURES
from sequencer.testing.simulation.refusals import list_refusals
from sequencer.testing.simulation.runner import CampaignResult

LINE_WIDTH = 100
LABEL_WIDTH = 14
MAX_NAMES = 6


def summarize(result: CampaignResult) -> str:
    """Return what the seeds exercised and what they missed, followed by the failures and the verdict."""
    lines = [
        textwrap.fill(text, LINE_WIDTH, initial_indent=label.ljust(LABEL_WIDTH), subsequent_indent=" " * LABEL_WIDTH)
        for label, text in _list_rows(result)
        if text
    ]
    lines.append("")
    lines += [f"Seed {failure.seed} broke {failure.violations[0].rule}." for failure in result.failures]
    lines.append(f"{result.seeds - len(result.failures):,} of {result.seeds:,} seeds passed. --json has all counts.")
    return "\n".join(lines)


def _list_rows(result: CampaignResult) -> Iterator[tuple[str, str]]:
    yield "Time", f"{result.simulated_seconds:,.0f} s simulated in {result.cpu_seconds:,.1f} s of CPU time"
    yield "Chain", f"{sum(result.heights):,} blocks, {result.epoch_changes:,} epoch changes"
    bundles = f"{result.bundles_committed:,} bundles committed and {result.bundles_aborted:,} aborted"
    yield "Transactions", f"{result.transactions_final:,} final; {bundles}"
    if result.verdicts:
        share = result.early_verdicts / result.verdicts
        yield "Verdicts", f"{result.verdicts:,} stored, of which {result.early_verdicts:,} ({share:.0%}) were early"
    kinds = f"{len(result.seeds_fired)} of {len(result.seeds_enabled)} enabled kinds had an effect"
    yield "Faults", f"{kinds}; {result.restarts:,} restarts, {result.evidence:,} proven offences"
    own_first = sorted(result.behaviour_actions, key=lambda name: (name in BEHAVIOURS, name))
    yield "Behaviours", _abbreviate(f"{name} ({result.behaviour_actions[name]:,} actions)" for name in own_first)
    yield "No effect", _abbreviate(sorted(result.seeds_enabled.keys() - result.seeds_fired.keys()))
    yield "External", _list_counts(result.external)
    yield "Encrypted", _list_counts(result.encrypted)
    yield "EVM", _list_counts(result.evm)
    yield "Optimistic", _list_counts(result.optimistic)
    yield "Validity", _list_counts(result.validity)
    pairs = f"{len(result.pairs)} of {len(list(combinations(FEATURES, 2)))} pairs of features"
    yield "Reached", f"{pairs}, {len(result.seeds_refusing)} of {len(list_refusals())} reasons to refuse a proposal"
    yield "Not reached", _abbreviate(name for name in FEATURES if name not in result.features)
    unchecked = "libp2p, RPC, the SDK and the journal, which only a devnet runs"
    has_byzantine_validators = any(get_behaviour(name).role == "validator" for name in result.behaviour_actions)
    yield "Not checked", unchecked if has_byzantine_validators else f"Byzantine validators; {unchecked}"
    yield "Trace hash", result.get_trace_hash()


def _list_counts(counts: Mapping[str, int]) -> str:
    names = sorted((name for name in counts if counts[name]), key=lambda name: (-counts[name], name))
    return _abbreviate(f"{name.replace('_', ' ')} ({counts[name]:,})" for name in names)


def _abbreviate(names: Iterable[str]) -> str:
    listed = list(names)
    return ", ".join(listed[:MAX_NAMES]) + (f" and {len(listed) - MAX_NAMES} more" if len(listed) > MAX_NAMES else "")
