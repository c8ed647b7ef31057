"""Check consensus safety: certificates do not conflict, and all validators deliver the same log.

A block's cut gives the tip of each lane (a validator's chain of batches). The block delivers the batches between its
parent's cut and its own. The simulator attaches these checkers to every run.
"""

from typing import TYPE_CHECKING

from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.primitives import Digest, Height, Tip, View
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer
from sequencer_spec.consensus.ordering import order_positions

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode
    from sequencer.testing.simulation.runtime.store import StoreRecord


class CertificateChecker(Observer):
    """Checks that certificates do not conflict and that finalized blocks form one chain (I1, I2, I3, I4, I6, I7)."""

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        self._finalized: dict[Height, Digest] = {history.base.height: history.base.digest}
        history.listen(self._on_certificate)

    def _on_certificate(self, kind: VoteKind, view: View, digest: Digest, node: int) -> None:
        if kind is VoteKind.NOTARIZE:
            self._check_notarization(view, digest, node)
        elif kind is VoteKind.FINALIZE:
            self._check_finalization(view, digest, node)
        elif self._history.has_certificate(VoteKind.FINALIZE, view):
            self._history.report("I4", view, node, "nullification of a finalized view")

    def _check_notarization(self, view: View, digest: Digest, node: int) -> None:
        certificates = self._history.certificates
        if len(certificates[VoteKind.NOTARIZE, view]) > 1:
            self._history.report("I2", view, node, "two notarizations in one view")
        if any(other != digest for other in certificates.get((VoteKind.FINALIZE, view), ())):
            self._history.report("I3", view, node, "notarization conflicts with the view's finalization")

    def _check_finalization(self, view: View, digest: Digest, node: int) -> None:
        history = self._history
        if len(history.certificates[VoteKind.FINALIZE, view]) > 1:
            history.report("I1", view, node, "two finalizations in one view")
        if any(other != digest for other in history.certificates.get((VoteKind.NOTARIZE, view), ())):
            history.report("I3", view, node, "finalization conflicts with the view's notarization")
        if history.has_certificate(VoteKind.NULLIFY, view):
            history.report("I4", view, node, "finalization of a nullified view")
        if not history.has_certificate(VoteKind.NOTARIZE, view, digest):
            history.report("I7", view, node, "finalization without a notarization")
        self._check_chain(digest, node)

    def _check_chain(self, digest: Digest, node: int) -> None:
        """Walk back from a newly finalized block until it joins the finalized chain (I1, I6)."""
        header = self._history.headers.get(digest)
        while header is not None:
            known = self._finalized.get(header.height)
            if known == header.digest:
                return
            if known is not None:
                self._history.report("I1", header.height, node, "two finalized blocks at one height", "height")
                return
            self._finalized[header.height] = header.digest
            self._check_skipped(header, node)
            header = self._history.headers.get(header.parent_digest)
        self._history.report("I6", 0, node, "an ancestor of a finalized block was never proposed")

    def _check_skipped(self, header: BlockHeader, node: int) -> None:
        for view in range(header.parent_view + 1, header.view):
            if not self._history.has_certificate(VoteKind.NULLIFY, view):
                self._history.report("I6", view, node, f"view skipped by height {header.height} is not nullified")

    def check_end(self) -> None:
        """Check that every delivered block was finalized (I1, I7)."""
        for height, block in sorted(self._history.log.items()):
            if block.header.epoch != self._history.number:
                continue
            known = self._finalized.get(height)
            if known is not None and known != block.header.digest:
                self._history.report("I1", height, -1, "a delivered block is not the finalized one", "height")
            if known is None:
                self._history.report("I7", height, -1, "a delivered block was never finalized", "height")


class OrderChecker(Observer):
    """Checks that a block delivers exactly the batches that its cut adds, in round-robin lane order (O1-O3)."""

    stored_types = (FinalizedBlock,)

    def __init__(self, history: RunHistory) -> None:
        self._history = history

    def on_stored(self, node: SimulatedNode, record: StoreRecord) -> None:
        if isinstance(record, FinalizedBlock) and not self._is_seen(record):
            self._check(node, record)

    def _is_seen(self, block: FinalizedBlock) -> bool:
        """Return whether another node has already delivered the same batches in the same order."""
        first = self._history.log[block.header.height]
        return first is not block and [batch.digest for batch in first.batches] == [
            batch.digest for batch in block.batches
        ]

    def _check(self, node: SimulatedNode, block: FinalizedBlock) -> None:
        parent = self._history.headers.get(block.header.parent_digest)
        if parent is None:
            return  # CertificateChecker reports an unknown parent (I6).
        expected = order_positions(self._history.epochs[block.header.epoch].committee.seed, block.header, parent)
        actual = [(batch.header.lane, batch.header.position) for batch in block.batches]
        if sorted(actual) != sorted(expected):
            held = node.store.durable.batches
            has_all_tips = all(new.digest in held for new, old in _pair_tips(block.header, parent) if new != old)
            rule, detail = ("O2", "not those between the cuts") if has_all_tips else ("O1", "incomplete")
            self._history.report_shared(rule, block.header.height, f"the batches of a delivered block are {detail}")
        elif actual != expected:
            self._history.report_shared("O3", block.header.height, "the batches are not in round-robin lane order")


def _pair_tips(header: BlockHeader, parent: BlockHeader) -> list[tuple[Tip, Tip]]:
    return list(zip(header.cut, parent.cut, strict=True))


class PrefixChecker(Observer):
    """Checks that all delivered logs are prefixes of one log, and that views, times and cuts advance (I1, I5, I10)."""

    stored_types = (FinalizedBlock,)

    def __init__(self, history: RunHistory, validators: int) -> None:
        self._history = history
        self._newest: list[BlockHeader] = [history.genesis.header] * validators
        self._wall_base_ms = history.genesis.time_ms
        self._drift_ms = history.genesis.parameters.max_clock_drift_ms

    def on_boot(self, node: SimulatedNode) -> None:
        """Rewind to the stored chain, because a node redelivers the blocks that it lost in a crash."""
        self._newest[node.index] = node.store.durable.header or self._history.genesis.header

    def on_stored(self, node: SimulatedNode, record: StoreRecord) -> None:
        if isinstance(record, FinalizedBlock):
            self._check_log(node.index, record)
            self._check_monotone(node.index, record.header)

    def on_installed(self, node: SimulatedNode, header: BlockHeader, commitment: Commitment) -> None:
        """Check that an installed snapshot belongs to the common log and is ahead of the node (R2g)."""
        delivered = self._history.log.get(header.height)
        if delivered is None or delivered.header.digest != header.digest:
            self._history.report("R2", header.height, node.index, "installed a snapshot of an unknown block")
        if header.height <= self._newest[node.index].height:
            self._history.report("R2", header.height, node.index, "installed a snapshot that is not newer")
        self._newest[node.index] = header

    def _check_log(self, node: int, block: FinalizedBlock) -> None:
        first = self._history.log[block.header.height]
        if first is block:
            return
        if first.header.digest != block.header.digest:
            self._history.report("I1", block.header.height, node, "delivered a conflicting block")
        elif [batch.digest for batch in first.batches] != [batch.digest for batch in block.batches]:
            self._history.report("I5", block.header.height, node, "delivered a different batch sequence")

    def _check_monotone(self, node: int, header: BlockHeader) -> None:
        before = self._newest[node].get_base(len(header.cut))
        if header.height != before.height + 1 or header.parent_digest != before.digest:
            self._history.report("I5", header.height, node, f"delivered after height {before.height}")
        if header.view <= before.view or header.time_ms <= before.time_ms:
            self._history.report("I10", header.height, node, "view or block time did not increase")
        if any(new.position < old.position for new, old in zip(header.cut, before.cut, strict=True)):
            self._history.report("I10", header.height, node, "a lane position in the cut decreased")
        if header.time_ms > self._wall_base_ms + self._history.now_us // 1_000 + 2 * self._drift_ms:
            self._history.report("I10", header.height, node, "block time is ahead of every honest clock")
        self._newest[node] = header
