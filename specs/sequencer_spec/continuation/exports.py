"""The verification of exports (U2). Every function raises `InvalidError` to refuse them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, NamedTuple

from sequencer_spec.continuation.states import States, decode_states, hash_states
from sequencer_spec.encoding import require
from sequencer_spec.signatures import verify
from sequencer_spec.snapshots import PendingRecord, join_chunks, verify_snapshot
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis, Rollup
from sequencer_spec.types.primitives import Digest, Epoch, PublicKey, Signature


class ExecutorState(NamedTuple):
    """The encoded state of an external rollup, which one of its executors has signed."""

    states: bytes
    public_key: PublicKey
    signature: Signature


@dataclass(frozen=True)
class Export:
    """The state after one block, with the proof that a quorum has certified it."""

    KIND: ClassVar = "ssq-export-1"
    epoch_changes: tuple[tuple[EpochChange, ...], ...]
    header: BlockHeader
    commitment: Commitment
    certificate: CommitmentCertificate
    snapshot: bytes
    executor_state: ExecutorState | None


@dataclass(frozen=True)
class VerifiedExport:
    """What a verifier learns."""

    genesis: Genesis
    commitment: Commitment
    last_epoch: Epoch
    """The epoch of the last committee."""
    states: States
    pending: list[PendingRecord]


def verify_exports(genesis: Genesis, exports: Sequence[Export], trust: tuple[Epoch, Digest] | None) -> VerifiedExport:
    """Verify one or more exports of the same commitment."""
    export = max(exports, key=lambda each: len(join_chunks(each.epoch_changes)))
    commitment, certificate, changes = export.commitment, export.certificate, join_chunks(export.epoch_changes)
    require(all(each.commitment == commitment for each in exports), "different commitments")
    committees = follow_changes(genesis, changes, trust)
    ends_with_commitment = len(changes) > 0 and changes[-1].commitment == commitment
    require(len(changes) == commitment.epoch or ends_with_commitment, "wrong last change")
    require((certificate.height, certificate.digest) == (commitment.height, commitment.digest), "another certificate")
    certificate.verify(genesis.network_id, committees[commitment.epoch])
    require(export.header.digest == commitment.block_digest, "wrong header")
    snapshot = verify_snapshot(export.snapshot, commitment)
    states = snapshot.states
    assert "directory" not in states[0], "the model omits changes of the directory"
    for rollup in genesis.rollups:
        if rollup.executors:
            states |= read_external_state(rollup, exports)
    return VerifiedExport(genesis, commitment, len(changes), states, join_chunks(snapshot.pending))


def follow_changes(
    genesis: Genesis, changes: Sequence[EpochChange], trust: tuple[Epoch, Digest] | None
) -> list[Committee]:
    """Return the committees by epoch. The changes must include the trusted one."""
    committees = [genesis.committee]
    for change in changes:
        committees.append(change.verify(genesis.network_id, genesis.l1, committees[-1]))
    ends = [(change.commitment.epoch, change.commitment.digest) for change in changes]
    require(trust is None or trust in ends, "no trusted epoch")
    return committees


def compute_signing_bytes(commitment: Commitment, states: bytes) -> bytes:
    """Return what an executor signs."""
    return b"SSQX" + commitment.digest + hash_states(states)


def read_external_state(rollup: Rollup, exports: Sequence[Export]) -> States:
    """Return the state that a threshold of the rollup's executors has signed."""
    signers: dict[bytes, set[PublicKey]] = {}
    for export in exports:
        signed = export.executor_state
        if signed is not None and signed.public_key in (each.public_key for each in rollup.executors):
            message = compute_signing_bytes(export.commitment, signed.states)
            require(verify(signed.public_key, message, signed.signature), "wrong executor signature")
            signers.setdefault(signed.states, set()).add(signed.public_key)
    agreed = [states for states, keys in signers.items() if len(keys) >= rollup.executor_threshold]
    require(agreed, "too few executors")
    states = decode_states(agreed[0])
    require(list(states) == [rollup.id], "another rollup")
    return states
