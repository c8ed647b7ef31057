"""Verify folds and aggregates with the proof library's own verifier (Z5, Z7)."""

from collections.abc import Sequence
from typing import NamedTuple

from sequencer.protocol import native
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.primitives import Digest
from sequencer.protocol.validity_proofs.keys import AGGREGATE_KEY, FOLD_KEY, FOLD_KEY_DIGEST

AGGREGATE_SLOTS = 4
"""The greatest number of rollups that one proof covers."""


class Transition(NamedTuple):
    """The digests of a rollup's state before and after some steps."""

    first: Digest
    last: Digest


def fill_slots(items: Sequence[bytes]) -> list[bytes]:
    """Repeat the last item until there is one for each slot of an aggregate."""
    return [*items, *[items[-1]] * (AGGREGATE_SLOTS - len(items))]


def verify_transitions(proof: bytes, transitions: Sequence[Transition]) -> None:
    """Verify the proof of one rollup's state transition (a fold), or of two to four in this order (an aggregate).

    Raises:
        VerificationError: `check` is "validity.count" for another number of transitions, "validity.statement" if the
            proof is about something else, and "validity.proof" if it is invalid or not canonical.
    """
    if not 1 <= len(transitions) <= AGGREGATE_SLOTS:
        raise VerificationError(f"a proof covers 1 to {AGGREGATE_SLOTS} rollups", check="validity.count")
    statements = [first + last for first, last in transitions]
    if len(statements) == 1:
        # Without the key's digest, the fold could continue a proof of any other circuit.
        key = FOLD_KEY
        inputs = statements[0] + FOLD_KEY_DIGEST
    else:
        key = AGGREGATE_KEY
        inputs = b"".join(fill_slots(statements))
    if not proof.endswith(inputs):  # A proof ends with its public inputs, so most wrong proofs cost nothing.
        raise VerificationError("the proof is about other states or steps", check="validity.statement")
    if native.extension.verify_proof(key, proof) != inputs:
        raise VerificationError("the proof is invalid", check="validity.proof")
