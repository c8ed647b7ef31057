"""A validator that returns invalid data to peers that fetch batches, headers, blocks or snapshots (L6c, R2).

It overstates its finalized height in the HELLO handshake, so that peers choose it as their sync source.
"""

from dataclasses import replace

from sequencer.protocol.chain.batch import Batch, encode_payload
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.snapshot import compute_chunk_digests
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import (
    Batches,
    BlockHeaders,
    Hello,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncResponse,
)
from sequencer.protocol.signing import SignatureKind, encode_signers
from sequencer.testing.byzantine.behaviour import Behaviour, make_child_header
from sequencer.testing.byzantine.host import Effect

HEIGHT_OFFSET = 50
"""The amount by which heights are overstated."""


class ForgingServer(Behaviour):
    """Corrupts the replica's responses."""

    name = "forging_server"

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Send):
            return (effect,)
        message = effect.message
        if isinstance(message, Hello):
            return (Send(effect.peer, replace(message, finalized_height=message.finalized_height + HEIGHT_OFFSET)),)
        if isinstance(message, SnapshotOffer | SnapshotChunk):
            return (Send(effect.peer, self.track(self._corrupt_snapshot(message))),)
        if isinstance(message, StateNodes):
            preimages = self.rng.choice(((), message.preimages[1:], (*message.preimages[:-1], b"?")))
            return (Send(effect.peer, self.track(replace(message, preimages=preimages))),)
        if isinstance(message, Batches | BlockHeaders | SyncResponse):
            return (Send(effect.peer, self.track(self._corrupt(message))),)
        return (effect,)

    def _corrupt(self, message: Batches | BlockHeaders | SyncResponse) -> PeerMessage:
        if isinstance(message, Batches):
            return Batches(message.lane, tuple(self._corrupt_batch(batch) for batch in message.batches))
        if isinstance(message, BlockHeaders):
            headers = tuple(replace(header, time_ms=header.time_ms + 1) for header in message.headers)
            return BlockHeaders(self.rng.choice((headers, (), message.headers[:1] * 8)))
        oldest = self.rng.choice((0, message.newest + HEIGHT_OFFSET))
        return replace(message, blocks=self._corrupt_blocks(message.blocks), oldest=oldest)

    def _corrupt_snapshot(self, message: SnapshotOffer | SnapshotChunk) -> PeerMessage:
        """Corrupt a chunk, or the chunk digests, certificate or height in a manifest. Some offers stay valid."""
        if isinstance(message, SnapshotChunk):
            return replace(message, data=self.rng.choice((b"", message.data[:-1] + b"?", message.data[1:])))
        manifest = message.manifest
        if manifest is None:
            return message
        certificate = manifest.chain.certificate
        below_quorum = replace(
            certificate, signer_bitmap=encode_signers(certificate.signers[:1]), signatures=certificate.signatures[:1]
        )
        corrupted = self.rng.choice(
            (
                manifest,  # The manifest stays valid, so that the peer requests the corrupt chunks.
                replace(manifest, chunks=compute_chunk_digests(bytes(manifest.size))),
                replace(manifest, chain=replace(manifest.chain, certificate=below_quorum)),
                replace(manifest, header=replace(manifest.header, height=manifest.height + HEIGHT_OFFSET)),
            )
        )
        return replace(message, manifest=corrupted)

    def _corrupt_batch(self, batch: Batch) -> Batch:
        other = self.make_batch(batch.header.position, batch.header.parent, encode_payload(()), 0)
        return self.rng.choice(
            (other, replace(batch, payload=batch.payload + b"\x00"), replace(batch, signature=bytes(64)))
        )

    def _corrupt_blocks(self, blocks: tuple[FinalizedBlock, ...]) -> tuple[FinalizedBlock, ...]:
        """Corrupt the last block's header, batches or finalization, or return a fabricated block."""
        if not blocks or self.rng.random() < 0.3:
            return (self._fabricate_block(blocks[0].header if blocks else self.node.config.genesis.header),)
        last = blocks[-1]
        corrupted = self.rng.choice(
            (
                replace(last, batches=last.batches[1:] or tuple(batch for other in blocks for batch in other.batches)),
                replace(last, finalization=None),
                replace(last, header=replace(last.header, time_ms=last.header.time_ms + 1)),
                replace(last, batches=tuple(self._corrupt_batch(batch) for batch in last.batches)),
            )
        )
        return (*blocks[:-1], corrupted)

    def _fabricate_block(self, parent: BlockHeader) -> FinalizedBlock:
        """Return a child of `parent` whose finalization repeats this validator's signature for every signer."""
        header = make_child_header(parent)
        own = self.sign(SignatureKind.FINALIZE, header.view, header.digest)
        signers = tuple(range(self.committee.size))
        proof = Certificate(
            kind=VoteKind.FINALIZE,
            epoch=header.epoch,
            view=header.view,
            digest=header.digest,
            signer_bitmap=encode_signers(signers),
            signatures=(own,) * len(signers),
        )
        return FinalizedBlock(header, proof, ())
