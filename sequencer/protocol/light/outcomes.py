"""What a proven outcome shows about an item's effect (A21).

A bundle that commits without a verdict is only published, and its outcome says so. Before protocol version 24 it did
not, so such an old commit is ambiguous unless the item's rollups rule that out.
"""

from collections.abc import Collection

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.items.outcome import FIRST_VERSION_OF_EXACT_REASONS, NO_VERDICT, OutcomeLeaf, Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId


def read_status(leaf: OutcomeLeaf, version: int, genesis: Genesis, candidates: Collection[RollupId] | None) -> Status:
    """Return COMMIT, ABORT, PUBLISHED or AMBIGUOUS for an outcome that was decided under this protocol `version`.

    `candidates` are the rollups of which one may be the only rollup of a bundle with this outcome. None stands for all.
    """
    if leaf.status is Status.ABORT:
        return Status.ABORT
    if leaf.reason == NO_VERDICT:
        return Status.PUBLISHED
    if version >= FIRST_VERSION_OF_EXACT_REASONS or not _may_lack_verdict(genesis, candidates):
        return Status.COMMIT
    return Status.AMBIGUOUS


def _may_lack_verdict(genesis: Genesis, candidates: Collection[RollupId] | None) -> bool:
    """Return whether a candidate takes bundles without a verdict. A rollup that has registered later may do so."""
    strict = {SYSTEM_NAMESPACE} | {rollup.id for rollup in genesis.rollups if not _takes_no_verdict(rollup)}
    if candidates is None:
        return genesis.registration.accounts != () or any(map(_takes_no_verdict, genesis.rollups))
    return not strict.issuperset(candidates)


def _takes_no_verdict(rollup: Rollup) -> bool:
    """Return whether a rollup takes escapes (W3) or plain transactions (A36d)."""
    return rollup.is_external and (rollup.supports.escapes or rollup.supports.is_client or rollup.chain_id != 0)
