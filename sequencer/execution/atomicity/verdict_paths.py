"""Say whether early verdicts have decided a bundle, and if not, why (A9f). Traces and a metric report this.

No node knows why an executor did not sign, so a reason is always a fact about the bundle or the log.
"""

from collections.abc import Collection, Iterable, Mapping

from sequencer.execution.atomicity.origin import Origin
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.versions import MAX_EARLY_WORK, has_versions
from sequencer.protocol.chain.kinds import Kind
from sequencer.protocol.items.bundle import Bundle, HeightWindow, TimeWindow
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.results.executed import RollupVerdict, VerdictPath, VerdictSource
from sequencer.vm.builtin.conditions import holds_in_every_block


def list_certified_rollups(status: Status, reason: str, verdicts: Iterable[RollupVerdict]) -> list[RollupId]:
    """Return the external rollups whose verdicts have counted, or none if something else has aborted the bundle."""
    if status is not Status.COMMIT and not reason.startswith("NO:"):
        return []
    return [verdict.rollup for verdict in verdicts if verdict.source is VerdictSource.CERTIFICATE]


def find_verdict_path(
    item: PendingItem, kinds: Mapping[RollupId, Kind], certified: Collection[RollupId]
) -> VerdictPath | None:
    """Return the path of an item that the verdicts of the `certified` rollups have just decided, if there are any."""
    if item.bundle is None or not certified:
        return None
    ordinary = [item.participants[rollup] for rollup in certified if not item.participants[rollup].has_early_verdict]
    if not ordinary:
        return VerdictPath.EARLY
    return explain_ordinary_path(
        item.bundle,
        kinds,
        is_decrypted=item.origin is Origin.DECRYPTED,
        has_conflict=any(participant.ancestors for participant in ordinary),
        is_stale=any(participant.has_seen_early_verdict for participant in ordinary),
    )


def explain_ordinary_path(
    bundle: Bundle,
    kinds: Mapping[RollupId, Kind],
    *,
    is_decrypted: bool,
    has_conflict: bool,
    is_stale: bool,
) -> VerdictPath:
    """Return the first reason for which a bundle has needed an ordinary verdict.

    Args:
        kinds: The kinds of at least the bundle's rollups.
        has_conflict: Whether it is known to have waited for an earlier item on a rollup whose verdict was ordinary.
        is_stale: Whether the log has skipped an early verdict in a block before that of the ordinary one.
    """
    external = {rollup for rollup in bundle.rollups if kinds[rollup].is_external}
    reasons = {
        VerdictPath.ROLLUP_KIND: not all(has_versions(kinds[rollup]) for rollup in external),
        VerdictPath.ENCRYPTED: is_decrypted,
        VerdictPath.INPUT: bundle.has_references and any(bundle.inputs.get(rollup) for rollup in external),
        VerdictPath.READS_BLOCK: _reads_block(bundle, external),
        VerdictPath.LARGE: bundle.work > MAX_EARLY_WORK,
        VerdictPath.CONFLICT: has_conflict,
        VerdictPath.STALE: is_stale,
    }
    return next((path for path, applies in reasons.items() if applies), VerdictPath.MISSING)


def _reads_block(bundle: Bundle, rollups: Collection[RollupId]) -> bool:
    """Return whether a leg on one of the rollups has a send or a window. A plug-in may also read its block."""
    return any(source in rollups for source, _ in bundle.sends) or any(
        isinstance(condition, HeightWindow | TimeWindow) and not holds_in_every_block(condition)
        for leg in bundle.legs
        if leg.rollup in rollups
        for condition in leg.conditions
    )
