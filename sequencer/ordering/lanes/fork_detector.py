"""Detection of lane owners that sign conflicting or invalid batches (X5, X7).

The lanes record every verified batch here. The first signed header at each position is retained even after the batch is
pruned. Findings are queued for the evidence pool, which verifies them.

A lane forks if its owner signs two batches for one position.
"""

from collections import OrderedDict

from sequencer.protocol.chain.batch import Batch, compute_payload_hash
from sequencer.protocol.chain.evidence import (
    Equivocation,
    InvalidBatch,
    SignedDigest,
    find_equivocation,
    make_signed_batch_digest,
)
from sequencer.protocol.host.effects import OutputQueue
from sequencer.protocol.primitives import Digest, Position, ValidatorIndex

MAX_TRACKED_POSITIONS = 256
"""Limit per lane. The oldest position is evicted first."""


class ForkDetector:
    """Detects lane forks by remembering the first signed batch header at each recent position of each lane."""

    def __init__(self, lanes: int) -> None:
        self._signed: list[OrderedDict[Position, SignedDigest]] = [OrderedDict() for _ in range(lanes)]
        self.evidence: OutputQueue[Equivocation | InvalidBatch | SignedDigest] = OutputQueue()

    @property
    def largest_size(self) -> int:
        """The largest number of positions tracked for any lane."""
        return max(map(len, self._signed))

    def record(self, batch: Batch) -> None:
        """Record a batch with a verified signature, and report it if its position already has another digest (X5)."""
        header = batch.header
        signed = self._signed[batch.header.lane]
        first = signed.get(header.position)
        if first is None:
            signed[header.position] = make_signed_batch_digest(header, batch.signature)
            if len(signed) > MAX_TRACKED_POSITIONS:
                signed.popitem(last=False)
        elif first.digest != batch.digest:
            found = find_equivocation(first, make_signed_batch_digest(header, batch.signature))
            if found is not None:
                self.evidence.append(found)

    def report_invalid(self, batch: Batch, max_bytes: int) -> None:
        """Report a batch that exceeds `max_bytes` or contradicts its header. Its signature is unverified (X7).

        A payload with the wrong hash proves nothing, because the owner did not sign it.
        """
        if batch.header.payload_bytes > max_bytes:
            self.evidence.append(InvalidBatch(batch.header, batch.signature, b""))
        elif compute_payload_hash(batch.payload) == batch.header.payload_hash:
            self.evidence.append(InvalidBatch(batch.header, batch.signature, batch.payload))

    def inspect_have(self, lane: ValidatorIndex, position: Position, digest: Digest) -> None:
        """Queue the known batch header as possible evidence if a peer announces another batch at its position (X5).

        That peer can then prove the lane fork.
        """
        first = self._signed[lane].get(position)
        if first is not None and first.digest != digest:
            self.evidence.append(first)

    def find_conflicts(self, signed: SignedDigest) -> list[SignedDigest]:
        """Return the header recorded at the lane and position of `signed`, if any."""
        if signed.signer >= len(self._signed):
            return []
        first = self._signed[signed.signer].get(signed.number)
        return [] if first is None else [first]

    @property
    def has_evidence(self) -> bool:
        """Whether any possible evidence of misbehaviour waits for the evidence pool."""
        return bool(self.evidence)
