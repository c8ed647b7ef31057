"""Falsify an executor's attestations, to demonstrate Byzantine behaviour on a devnet and in the simulator.

A node with `"behaviour": "false-attestations"` executes correctly, but passes its votes through `falsify_votes`
before it gossips them. Outcomes change only if enough executors do so to form a certificate (A9, A12).

An attestation is a result that they sign.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from sequencer.protocol.items.attestation import (
    Attestation,
    ExecutorVote,
    RootAttestation,
    Verdict,
    VerdictAttestation,
    compute_attestation_signing_bytes,
)
from sequencer.protocol.primitives import Digest
from sequencer.replica.attestation.attester import ExecutorIdentity

FORGED_REASON = "FALSE@legs[0].conditions[0]"
"""The reason given when a YES verdict is turned into NO."""


def falsify(attestation: Attestation) -> Attestation:
    """Invert a verdict, corrupt a state root, or move a heartbeat to a future height."""
    if isinstance(attestation, VerdictAttestation):
        if attestation.verdict is Verdict.YES:
            return replace(attestation, verdict=Verdict.NO, reason=FORGED_REASON, outputs=())
        return replace(attestation, verdict=Verdict.YES, reason="")
    if isinstance(attestation, RootAttestation):
        return replace(attestation, state_root=bytes(byte ^ 0xFF for byte in attestation.state_root))
    return replace(attestation, height=attestation.height + 1_000)


def falsify_votes(
    chain_id: Digest,
    identity: ExecutorIdentity,
    votes: Sequence[ExecutorVote],
    forge: Callable[[Attestation], Attestation] = falsify,
) -> tuple[ExecutorVote, ...]:
    """Return correctly signed votes for the attestations that `forge` substitutes."""
    return tuple(_sign(chain_id, identity, forge(vote.attestation)) for vote in votes)


def _sign(chain_id: Digest, identity: ExecutorIdentity, attestation: Attestation) -> ExecutorVote:
    signature = identity.signer.sign(compute_attestation_signing_bytes(chain_id, attestation))
    return ExecutorVote(attestation, identity.index, signature)
