"""Simplex consensus on one cut per view (specs/ordering.md).

The leader of a view proposes a block with a cut. Validators vote to notarize it, or to nullify the view on a timeout. A
quorum of either vote ends the view. Validators that see the notarization before they time out also vote to finalize the
block.

Start with `core.Consensus`, which the replica drives. It delegates to `leader`, `voter` and `view_change`, which share
one `state`. The safety rules are isolated in `voting_rules`.
"""
