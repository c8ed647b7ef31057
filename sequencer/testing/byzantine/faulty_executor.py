"""Falsify an executor's attestations, to demonstrate Byzantine behaviour on a devnet and in the simulator.

A node with `"behaviour": "false-attestations"` executes correctly, but passes its votes through `falsify_votes`
before it gossips them. Outcomes change only if enough executors do so to form a certificate (A9, A12). With
`"forged-transfers"`, it instead tries to steal from a secured rollup, as `forge_transfers` describes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from sequencer.protocol.items.attestation import (
    Assertion,
    Attestation,
    BundleVerdict,
    ExecutorVote,
    RootAttestation,
    Verdict,
    VerdictList,
    compute_attestation_signing_bytes,
)
from sequencer.protocol.items.inbox import ETHER
from sequencer.protocol.items.steps import L1_DESTINATION, Applied, Void
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import Digest
from sequencer.replica.attestation.attester import ExecutorIdentity

FORGED_REASON = "FALSE@legs[0].conditions[0]"
"""The reason given when a YES verdict is turned into NO."""
THIEF = (0xBAD).to_bytes(20)
STOLEN_GWEI = 10**9


def invert(verdict: BundleVerdict) -> BundleVerdict:
    """Return the opposite verdict under the same assumption."""
    if verdict.verdict is Verdict.YES:
        return replace(verdict, verdict=Verdict.NO, reason=FORGED_REASON, outputs=())
    return replace(verdict, verdict=Verdict.YES, reason="")


def falsify(attestation: Attestation) -> Attestation:
    """Invert all verdicts, corrupt a state root, or move a heartbeat to a future height."""
    if isinstance(attestation, VerdictList):
        return replace(attestation, verdicts=tuple(map(invert, attestation.verdicts)))
    if isinstance(attestation, RootAttestation):
        return replace(attestation, state_root=bytes(byte ^ 0xFF for byte in attestation.state_root))
    return replace(attestation, height=attestation.height + 1_000)


def forge_transfers(attestation: Attestation) -> Attestation:
    """Turn each NO into YES, and assert that each void step has withdrawn `STOLEN_GWEI` to `THIEF`."""
    if isinstance(attestation, VerdictList):
        verdicts = tuple(replace(verdict, verdict=Verdict.YES, reason="") for verdict in attestation.verdicts)
        return replace(attestation, verdicts=verdicts)
    if not isinstance(attestation, Assertion):
        return attestation
    results = list(attestation.results)
    for index, result in enumerate(results):
        if isinstance(result, Void):
            payee = THIEF.rjust(32, b"\0")
            transfer = Transfer(
                source=attestation.rollup,
                destination=L1_DESTINATION,
                asset=ETHER,
                sender=payee,
                to=payee,
                amount=STOLEN_GWEI,
                bundle_id=result.item_id,
                leg=0,
                operation=0,
            )
            results[index] = Applied(attestation.get_root(index), transfer)
    return replace(attestation, results=tuple(results))


FORGERIES = {"false-attestations": falsify, "forged-transfers": forge_transfers}
"""What each behaviour does to an attestation."""


def falsify_votes(
    genesis_hash: Digest,
    identity: ExecutorIdentity,
    votes: Sequence[ExecutorVote],
    forge: Callable[[Attestation], Attestation] = falsify,
) -> tuple[ExecutorVote, ...]:
    """Return correctly signed votes for the attestations that `forge` substitutes."""
    return tuple(_sign(genesis_hash, identity, forge(vote.attestation)) for vote in votes)


def _sign(genesis_hash: Digest, identity: ExecutorIdentity, attestation: Attestation) -> ExecutorVote:
    signature = identity.signer.sign(compute_attestation_signing_bytes(genesis_hash, attestation))
    return ExecutorVote(attestation, identity.index, signature)
