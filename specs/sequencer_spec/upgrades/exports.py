"""The verification of exports (U2). Every function raises `InvalidError` to refuse them."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from sequencer_spec.encoding import require
from sequencer_spec.execution.vm import State
from sequencer_spec.snapshots import join_chunks, verify_snapshot
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Digest, Epoch


@dataclass(frozen=True)
class Export:
    """The state after one block, with the proof that a quorum has certified it (U2)."""

    KIND: ClassVar = "ssq-export-2"
    epoch_changes: tuple[tuple[EpochChange, ...], ...]
    header: BlockHeader
    commitment: Commitment
    certificate: CommitmentCertificate
    snapshot: bytes


@dataclass(frozen=True)
class VerifiedExport:
    """What a verifier learns from a valid export (U2)."""

    genesis: Genesis
    commitment: Commitment
    last_epoch: Epoch
    """The epoch of the last committee."""
    system: State


def verify_export(genesis: Genesis, export: Export, trust: tuple[Epoch, Digest] | None) -> VerifiedExport:
    """Verify an export against the genesis under which it was made (U2)."""
    commitment = export.commitment
    certificate = export.certificate
    changes = join_chunks(export.epoch_changes)

    committees = follow_changes(genesis, changes, trust)
    last_epoch = genesis.first_epoch + len(changes)
    ends_with_commitment = len(changes) > 0 and changes[-1].commitment == commitment
    require(last_epoch == commitment.epoch or ends_with_commitment, "wrong last change")

    require(commitment.genesis_hash == genesis.hash, "another genesis")
    require((certificate.height, certificate.digest) == (commitment.height, commitment.digest), "another certificate")
    certificate.verify(genesis.hash, committees[commitment.epoch - genesis.first_epoch])
    require(export.header.digest == commitment.block_digest, "wrong header")

    snapshot = verify_snapshot(export.snapshot, commitment)
    return VerifiedExport(genesis, commitment, last_epoch, system=snapshot.states[SYSTEM_NAMESPACE])


def follow_changes(
    genesis: Genesis, changes: Sequence[EpochChange], trust: tuple[Epoch, Digest] | None
) -> list[Committee]:
    """Verify an export's epoch changes, which must include any trusted epoch, and return all committees (U2)."""
    committees = [genesis.committee]
    for change in changes:
        committees.append(change.verify(genesis.hash, genesis.l1, committees[-1]))
    ends = [(change.commitment.epoch, change.commitment.digest) for change in changes]
    require(trust is None or trust in ends, "no trusted epoch")
    return committees
