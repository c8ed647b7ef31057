"""Verify that the blocks in an untrusted peer's sync response are final (R2).

The safety of block sync rests on this module alone. `block_sync` only decides when to ask which peer.

A response is accepted or rejected as a whole. Its headers must extend the *head*, which is the last block delivered to
execution. Its last header must be proven final, by a finalization or by the proof of its epoch's end. It must contain
either no batches or exactly those that the blocks order.

For example, a node at height 100 receives the blocks 101 to 132. Block 132 comes with a finalization, and the parent
digests lead from there down to the node's own block 100, which proves all 32 final.
"""

import enum

from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, SyncResponse
from sequencer.protocol.primitives import Digest, Height
from sequencer.replica.sync.backward_sync import BackwardSync


class BackwardStep(enum.Enum):
    """What a valid response has achieved in a backward sync whose proof has not reached the head yet (R2d)."""

    CLOSER = enum.auto()
    """The proof now reaches further down than before."""
    NO_PROGRESS = enum.auto()
    """An earlier response has led at least as close to the head."""


class BlockVerifier:
    """Verifies synced blocks against the committee of their epoch."""

    def __init__(self, genesis_hash: Digest, committee: Committee, verifier: Verifier, l1: L1Config | None) -> None:
        self._genesis_hash = genesis_hash
        self._committee = committee
        self._verifier = verifier
        self._l1 = l1
        self.backward_sync = BackwardSync()
        self.proven_height: Height = 0
        """The highest block that backward sync has shown to be final, long before it is passed on (A13e)."""

    def rebind(self, committee: Committee) -> None:
        """Continue from a snapshot or in a new epoch, discarding what was proven about the previous head's chain."""
        self._committee = committee
        self.backward_sync.clear()

    def leaves_gap(self, response: SyncResponse, head: BlockHeader) -> bool:
        """Return whether a response begins too far above `head` to be verified. It must have a block above `head`."""
        first = list_blocks_above(response, head)[0]
        return first.header.height > head.height + 1 and not self._is_backward(response, first, head)

    def verify(self, response: SyncResponse, head: BlockHeader) -> tuple[FinalizedBlock, ...] | BackwardStep:
        """Return the final blocks with which a response extends `head`. It must have a block above `head`.

        During a backward sync (R2d), the result is a `BackwardStep` until the proof has reached `head`.

        Raises:
            PeerError: The response has a broken header chain, an invalid finalization or incorrect batches.
        """
        blocks = list_blocks_above(response, head)
        if self._is_backward(response, blocks[0], head):
            proven = self._prove_backwards(blocks, head, response.epoch_change)
            if isinstance(proven, BackwardStep):
                return proven
            blocks = proven
            self._verify_links(blocks, head)
        else:
            self._verify_links(blocks, head)
            self._verify_finalization(blocks[-1], response.epoch_change)
        _verify_batches(blocks, head)
        for block in blocks:
            self._verify_batch_signatures(block)
        return blocks

    def _is_backward(self, response: SyncResponse, first: FinalizedBlock, head: BlockHeader) -> bool:
        """Return whether a response, whose first block above `head` is `first`, belongs to a backward sync."""
        return self.backward_sync.applies_to(response.blocks) and first.header.epoch <= head.epoch

    def _prove_backwards(
        self, blocks: tuple[FinalizedBlock, ...], head: BlockHeader, change: EpochChange | None
    ) -> tuple[FinalizedBlock, ...] | BackwardStep:
        """Return the proven blocks if they reach down to `head`. Otherwise record where to continue.

        The response is a consecutive run, optionally followed by one distant block that carries the finalization.
        """
        is_consecutive = blocks[-1].header.height - blocks[0].header.height == len(blocks) - 1
        run = blocks if is_consecutive else blocks[:-1]
        proven = run[: self.backward_sync.count_proven(run)]
        if not proven or (is_consecutive and len(proven) < len(run)):
            proven = run if is_consecutive else blocks[-1:]
            self._verify_finalization(proven[-1], change)
        elif proven[-1].finalization is not None:  # Verify it anyway, because this node will store and serve it.
            self._verify_finalization(proven[-1], change)
        if not proven[-1].header.is_suffix:
            self.proven_height = max(self.proven_height, proven[-1].header.height)
        lowest = proven[0].header
        if lowest.height == head.height + 1:
            return proven
        self._verify_links(proven[1:], lowest)
        is_progress = self.backward_sync.add(lowest.height - 1, lowest.parent_digest)
        return BackwardStep.CLOSER if is_progress else BackwardStep.NO_PROGRESS

    def _verify_links(self, blocks: tuple[FinalizedBlock, ...], head: BlockHeader) -> None:
        parent = head
        for block in blocks:
            header = block.header
            if header.height != parent.height + 1 or header.parent_digest != parent.digest:
                raise PeerError(
                    f"synced block {header.height} does not link to block {parent.height}", check="sync.parent"
                )
            if header.epoch != self._committee.epoch or len(header.cut) != self._committee.size:
                raise PeerError(
                    f"synced block {header.height} has the wrong epoch or number of lanes", check="sync.committee"
                )
            if header.is_suffix:
                raise PeerError(f"synced block {header.height} follows the closing block", check="sync.suffix")
            parent = header

    def _verify_batch_signatures(self, block: FinalizedBlock) -> None:
        """Verify each batch's signature, because peers would ban this node for serving an invalid one (L6c)."""
        for batch in block.batches:
            key = self._committee.validators[batch.header.lane].public_key
            if not self._verifier(key, batch.header.compute_signing_bytes(self._genesis_hash), batch.signature):
                raise PeerError(
                    f"synced block {block.header.height} carries a batch with an invalid signature",
                    check="sync.batch_signature",
                )

    def _verify_finalization(self, last: FinalizedBlock, change: EpochChange | None) -> None:
        certificate = last.finalization
        if certificate is None and change is not None and change.commitment.block_digest == last.header.digest:
            change.verify(self._genesis_hash, self._l1, self._committee, self._verifier)
            return
        if certificate is None or certificate.kind is not VoteKind.FINALIZE:
            raise PeerError(f"synced block {last.header.height} carries no finalization", check="sync.no_finalization")
        if certificate.digest != last.header.digest or certificate.view != last.header.view:
            raise PeerError(
                f"the finalization of synced block {last.header.height} refers to a different block",
                check="sync.finalized_block",
            )
        certificate.verify(self._genesis_hash, self._committee, self._verifier)


def list_blocks_above(response: SyncResponse, head: BlockHeader) -> tuple[FinalizedBlock, ...]:
    """Return the blocks of a response that are higher than `head`, without verifying them."""
    return tuple(block for block in response.blocks if block.header.height > head.height)


def _verify_batches(blocks: tuple[FinalizedBlock, ...], head: BlockHeader) -> None:
    """Verify that each block contains exactly the batches between its parent's lane tips and its own (O2).

    A header-only response is valid. The node then fetches the batches separately.
    """
    if not any(block.batches for block in blocks):
        return
    if len(blocks) > MAX_SYNC_BLOCKS:
        raise PeerError(
            f"sync response has too many blocks with batches: {len(blocks)} > {MAX_SYNC_BLOCKS}", check="sync.length"
        )
    parent_cut = head.cut
    for block in blocks:
        batches = {batch.digest: batch for batch in block.batches if batch.is_payload_intact}
        expected = 0
        for lane, (tip, floor) in enumerate(zip(block.header.cut, parent_cut, strict=True)):
            digest = tip.digest
            for position in range(tip.position, floor.position, -1):
                batch = batches.get(digest)
                if batch is None or (batch.header.lane, batch.header.position) != (lane, position):
                    raise PeerError(
                        f"synced block {block.header.height} lacks batch {position} of lane {lane}",
                        check="sync.missing_batch",
                    )
                expected += 1
                digest = batch.header.parent
        if expected != len(block.batches):
            raise PeerError(
                f"synced block {block.header.height} carries batches that its cut does not add",
                check="sync.extra_batch",
            )
        parent_cut = block.header.cut
