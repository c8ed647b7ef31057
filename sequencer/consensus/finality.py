"""Follow finality: the newest finalized view, and the chain that is handed out because of it. # C4"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.consensus.block_tree import MAX_UNFINALIZED_HEADERS, BlockTree
from sequencer.types.block import BlockHeader
from sequencer.types.effects import OutputQueue
from sequencer.types.primitives import Digest, View
from sequencer.types.vote import Certificate


@dataclass(frozen=True, slots=True)
class Anchor:
    """Where a replica stands when it starts. # R1"""

    head: BlockHeader
    """Newest block that is executed already."""
    finalized: BlockHeader
    """Newest block known to be finalized with its certificate; the head or another."""
    finalization: Certificate | None
    """F of `finalized`; None at genesis."""
    headers: tuple[BlockHeader, ...] = ()
    """Headers of blocks that this validator voted for above the finalized one."""


@dataclass(frozen=True, slots=True)
class FinalizedHeader:
    """A finalized header, with its own F certificate if one is held."""

    header: BlockHeader
    finalization: Certificate | None


class FinalityTracker:
    """What is final. A view's certificate counts at once; headers come out when their chain is held."""

    def __init__(self, anchor: Anchor, retain_heights: int | None = None) -> None:
        self.tree = BlockTree(anchor.head, retain_heights)
        self.tree.add(anchor.finalized)
        for header in anchor.headers:
            self.tree.pin(header.digest)
            self.tree.add(header)
        self.view: View = anchor.finalized.view
        """fin_view: nothing is signed at or below it."""
        self.digest: Digest = anchor.finalized.digest
        self.certificate = anchor.finalization
        self._pending_certificates = {} if anchor.finalization is None else {self.digest: anchor.finalization}
        """Finalizations whose blocks were not handed out yet, by digest; the oldest goes first."""
        self._missing: Digest | None = None
        """Header that the chain was found to lack: until it comes there is no need to walk down to it again."""
        self.output: OutputQueue[FinalizedHeader] = OutputQueue()

    @property
    def is_chain_complete(self) -> bool:
        """Tell whether the newest finalized block and all its ancestors were handed out."""
        return self.digest == self.tree.head.digest or self.tree.head.view > self.view

    @property
    def certificates_waiting(self) -> int:
        """Return how many finalizations are held of blocks that were not handed out yet."""
        return len(self._pending_certificates)

    def advance(self, certificate: Certificate) -> None:
        """Take a verified F certificate; an older one changes nothing."""
        if certificate.digest == self.digest and self.certificate is None:
            self.certificate = certificate  # a snapshot came without it # R2
        if certificate.view <= self.view:
            return
        self.view = certificate.view
        self.digest = certificate.digest
        self.certificate = certificate
        self._pending_certificates[certificate.digest] = certificate
        if len(self._pending_certificates) > MAX_UNFINALIZED_HEADERS:
            del self._pending_certificates[
                next(iter(self._pending_certificates))
            ]  # its block comes by catch-up, which brings proof of its own
        self._missing = None

    def extend_chain(self) -> Digest | None:
        """Hand out the chain up to the finalized block, or return the digest of a header that is missing."""
        if self._missing is None or self.tree.get(self._missing) is not None:
            self._missing = self.tree.find_missing_ancestor(self.digest)
        if self._missing is not None:
            return self._missing
        for header in self.tree.finalize(self.digest):
            self.output.append(FinalizedHeader(header, self._pending_certificates.get(header.digest)))
        self._pending_certificates.clear()
        self.tree.prune(self.view)
        return None

    def extend_chain_to(self, last: FinalizedHeader) -> None:
        """Hand out the chain up to a block below the newest finalized one, if all its headers are held. # R2

        The headers between may not be had from anybody: peers keep only the newest ones in memory.
        What was pushed out meanwhile comes again with the next answer.
        """
        digest = last.header.digest
        if self.tree.get(digest) is None or last.header.height <= self.tree.head.height:
            return
        if self.tree.find_missing_ancestor(digest) is not None:
            return
        self._missing = None
        for header in self.tree.finalize(digest):
            self.output.append(last if header.digest == digest else FinalizedHeader(header, None))
