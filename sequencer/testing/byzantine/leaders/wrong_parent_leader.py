"""A leader that builds on the grandparent block, which would revert the notarized parent if peers accepted it (V3).

Sometimes it uses the correct parent and sets a wrong height or an unknown flag instead (V4, V9).
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.block import BlockHeader
from sequencer.testing.byzantine.behaviour import RewritingLeader

INVALID_HEADER_SHARE = 0.2
"""The probability of a wrong height or an unknown flag."""


class WrongParentLeader(RewritingLeader):
    """Skips the parent's view although that view has not been nullified."""

    name = "wrong_parent_leader"

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        grandparent = None if parent is None else self.get_header(parent.parent_digest)
        if self.rng.random() < INVALID_HEADER_SHARE:
            return self.rng.choice((replace(header, height=header.height + 1), replace(header, flags=1)))
        if grandparent is None:
            return header
        return replace(
            header,
            height=grandparent.height + 1,
            parent_view=grandparent.view,
            parent_digest=grandparent.digest,
            cut=grandparent.cut,
            time_ms=max(grandparent.time_ms + 1, self.now.wall_ms),
        )
