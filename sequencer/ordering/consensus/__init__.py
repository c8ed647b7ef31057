"""Simplex consensus, by which the validators agree on a chain of blocks (specs/core/ordering.md).

Consensus proceeds in numbered *views*. The leader of a view proposes a block with a *cut*, which names the newest batch
of each lane that the block orders. Validators vote to *notarize* the block, or to *nullify* the view on a timeout. A
quorum of either vote ends the view. Validators that see the notarization before they time out also vote to *finalize*
the block.

A *quorum* holds more than two thirds of the voting power. A *weak quorum* holds more power than the faulty validators
can have, so it includes a correct one. A *certificate* consists of a quorum's votes of one kind, and is called a
notarization, a nullification or a finalization. A proposal's *justification* is the certificate of its parent and the
nullification of each view in between.

A validator that does not vote to notarize a block in a view *abstains*. If it has checked the proposal, its reason is
an *objection*. `explanations` puts these reasons into words.

An epoch ends with its *closing block*. Until that block is final, leaders extend it with empty *suffix* blocks, which
are never executed.

Start with `core.Consensus`, which the replica drives. It delegates to `leader`, `voter` and `view_change`, which share
one `state`. The safety rules are isolated in `voting_rules`.
"""
