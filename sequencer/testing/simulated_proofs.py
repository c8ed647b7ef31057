"""A fast replacement for validity proofs in simulations and conformance vectors.

A simulated proof is a marker followed by the public inputs. It proves nothing, so only an honest prover may make one. A
dishonest prover can still attach it to a false statement, or send other bytes.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from sequencer.protocol import native
from sequencer.protocol.crypto.hashing import DIGEST_BYTES
from sequencer.protocol.validity_proofs.keys import FOLD_KEY_DIGEST
from sequencer.protocol.validity_proofs.proofs import fill_slots

MARKER = b"simulated"
_TRANSITION_BYTES = 2 * DIGEST_BYTES


class SimulatedCircuits:
    """A substitute for `ProverProgram` whose proofs merely state their transitions, without any cryptography."""

    def __init__(self) -> None:
        self.batches = 0

    def prove_batch(self, inputs: bytes) -> bytes:
        self.batches += 1
        return inputs[:_TRANSITION_BYTES]

    def fold(self, batch: bytes, previous: bytes | None) -> bytes:
        earlier = batch if previous is None else previous.removeprefix(MARKER)
        if previous is not None and earlier[DIGEST_BYTES:_TRANSITION_BYTES] != batch[:DIGEST_BYTES]:
            raise ValueError("the batch does not start where the previous fold ends")
        return MARKER + earlier[:DIGEST_BYTES] + batch[DIGEST_BYTES:] + FOLD_KEY_DIGEST

    def aggregate(self, folds: Sequence[bytes]) -> bytes:
        return MARKER + b"".join(fold.removeprefix(MARKER)[:_TRANSITION_BYTES] for fold in fill_slots(folds))


def _verify(key: bytes, proof: bytes) -> bytes | None:
    return proof.removeprefix(MARKER) if proof.startswith(MARKER) else None


@contextmanager
def accept_simulated_proofs() -> Iterator[None]:
    """Replace the library's verifier in this whole process."""
    original = native.extension.verify_proof
    native.extension.verify_proof = _verify
    try:
        yield
    finally:
        native.extension.verify_proof = original
