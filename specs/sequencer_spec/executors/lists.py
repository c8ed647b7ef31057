"""Which list holds a verdict, and when a verdict is final or missing (A14)."""

from collections.abc import Iterable
from typing import NamedTuple

from sequencer_spec.execution.certificates import check_verdict, find_undecided
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.legs import list_verdict_outputs
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.attestation import MAX_LISTED_VERDICTS, BundleVerdict
from sequencer_spec.types.primitives import Height, RollupId

INITIAL_ALLOWANCE = 64
MAX_SHARED_OUTPUTS = 8


class ListId(NamedTuple):
    """What all revisions of a list have in common (A14)."""

    rollup: RollupId
    height: Height
    group: int


def find_list_id(entry: LogEntry, rollup: RollupId) -> ListId:
    """Return the id of the list that holds a rollup's verdict on a bundle (A14)."""
    assert entry.bundle is not None
    referenced: dict[int, dict[str, int]] = {}
    for leg in entry.bundle.legs:
        for reference in leg.references:
            referenced.setdefault(reference.leg, {})[reference.name] = 0

    if len(list_verdict_outputs(entry.bundle, rollup, referenced)) > MAX_SHARED_OUTPUTS:
        return ListId(rollup, entry.block.height, group=2 * entry.index + 1)
    return ListId(rollup, entry.block.height, group=2 * (entry.index // MAX_LISTED_VERDICTS))


def group_undecided(state: ChainState) -> dict[ListId, list[LogEntry]]:
    """Return the undecided bundles of each list that executors owe, in log order (A14)."""
    groups: dict[ListId, list[LogEntry]] = {}
    for entry in state.undecided:
        for rollup in entry.rollups:
            if entry.needs_executors and rollup in state.rollups.external:
                groups.setdefault(find_list_id(entry, rollup), []).append(entry)
    return groups


def compute_allowance(state: ChainState, entry: LogEntry) -> int:
    """Return the number of revisions that each seat may sign of the list which has this bundle (A14d)."""
    return INITIAL_ALLOWANCE + state.tick - entry.tick


def is_missing(state: ChainState, verdict: BundleVerdict) -> bool:
    """Return whether a listed verdict is missing, which means that the log would store it (A14)."""
    return not check_verdict(state, verdict)


def is_final(state: ChainState, verdict: BundleVerdict) -> bool:
    """Return whether a listed verdict is final, which means that it has the final assumption of its bundle (A14)."""
    entry = find_undecided(state, verdict.bundle_id)
    if entry is None or verdict.rollup not in entry.assumption_known_since:
        return False
    return verdict.assumption == entry.compute_assumption(verdict.rollup)


def count_missing_final(state: ChainState, verdicts: Iterable[BundleVerdict]) -> int:
    """Return the number of verdicts that would count as soon as the log had them (A14)."""
    return sum(1 for verdict in verdicts if is_missing(state, verdict) and is_final(state, verdict))
