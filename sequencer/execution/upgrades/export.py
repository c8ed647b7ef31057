"""The format of an export, and its verification against the genesis of the exported network (U2)."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Annotated

from msgspec import Meta

from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.snapshot import SNAPSHOT_FORMAT, EngineSnapshot, read_snapshot, remove_external_states
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CertifiedChain, Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import (
    CHUNK_LENGTH,
    WireStruct,
    decode,
    encode,
    join_chunks,
    peek_first_field,
    split_chunks,
)
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import DamagedStateError, DecodeError, PeerError, StoreError, VerificationError
from sequencer.protocol.light.follower import CommitteeFollower
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.state_tree import StateTree, iterate_new_nodes
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES, StateStorage

EXPORT_FORMAT = "ssq-export-2"


class Export(WireStruct, frozen=True, tag=EXPORT_FORMAT, tag_field="format"):
    """The state after one block, with all that a verifier needs besides the genesis."""

    epoch_changes: tuple[Annotated[tuple[EpochChange, ...], Meta(min_length=1, max_length=CHUNK_LENGTH)], ...]
    """The ends of all epochs from the genesis up to the block, in chunks."""
    header: BlockHeader
    commitment: Commitment
    certificate: CommitmentCertificate
    snapshot: bytes
    """The encoded snapshot. It has only the roots of large states, whose tree nodes accompany the export."""

    def to_bytes(self) -> bytes:
        """Return the canonical encoding."""
        return encode(self)

    @classmethod
    def from_bytes(cls, data: bytes) -> Export:
        """Decode an export, or raise `VerificationError`."""
        try:
            _check_format(data, EXPORT_FORMAT, "export")
            export = decode(data, cls, "export")
            _check_format(export.snapshot, SNAPSHOT_FORMAT, "export.snapshot")
        except DecodeError as error:
            raise VerificationError(str(error), check="export.format") from None
        return export


def _check_format(data: bytes, expected: str, path: str) -> None:
    """Raise `DecodeError` if the data begins with the name of another release's format."""
    found = peek_first_field(data)
    if isinstance(found, str) and found != expected:
        problem = f"has the format {found!r}, but this program reads {expected!r}"
        raise DecodeError(path, f"{problem}; use the release that wrote it")


@dataclass(frozen=True, slots=True)
class VerifiedExport:
    """The certified state of a network."""

    genesis: Genesis
    commitment: Commitment
    epoch_changes: tuple[EpochChange, ...]
    committee: Committee
    """The last committee, which follows the last of the epoch changes."""
    snapshot: EngineSnapshot
    """The decoded snapshot.

    No certificate covers its `external_states`, so only the executor that wrote the export may use them.
    """

    @property
    def system(self) -> StateTree:
        """The system state."""
        state = self.snapshot.namespaces[0].state
        assert state is not None
        return state


def make_export(
    executed: ExecutedState,
    certificate: CommitmentCertificate,
    epoch_changes: Sequence[EpochChange],
    *,
    keep_external_states: bool = False,
) -> Export:
    """Export the latest executed block, which `certificate` must certify.

    With `keep_external_states`, an executor's export also holds the state of its own rollup.
    """
    snapshot = capture_snapshot(executed)
    if not keep_external_states:
        snapshot = replace(snapshot, external_states=())
    data = snapshot.split(MAX_INLINE_STATE_BYTES).data
    return Export(split_chunks(epoch_changes), executed.header, executed.commitment, certificate, data)


def verify_export(
    export: Export,
    genesis: Genesis,
    trust: TrustedEpoch | None,
    verifier: Verifier,
    storage: StateStorage | None = None,
) -> VerifiedExport:
    """Raise `VerificationError` unless the export is certified under `genesis`, and its history includes `trust`."""
    genesis = genesis.original
    changes = join_chunks(export.epoch_changes)
    commitment = export.commitment
    follower = CommitteeFollower(genesis, verifier, trust=trust)
    try:
        for change in changes:
            follower.apply(change)
    except PeerError as error:
        raise VerificationError(f"export.epoch_changes: {error}", check=error.check) from None
    if follower.is_before_trust:
        raise VerificationError(f"export: ends before the trusted epoch {trust}", check="export.trust")
    if follower.epoch != commitment.epoch and (not changes or changes[-1].commitment != commitment):
        raise VerificationError("export.epoch_changes: do not lead to the exported block", check="export.epoch")
    committee = follower.get_committee(commitment.epoch)
    CertifiedChain((commitment,), export.certificate).verify(genesis.hash, committee, verifier)
    try:
        verify_snapshot(remove_external_states(export.snapshot), commitment)
        snapshot = read_snapshot(export.snapshot, export.header, genesis, storage)
        verified: dict[RollupId, StateTree] = {}
        for key, state in snapshot.find_large_states(MAX_INLINE_STATE_BYTES):
            deque(iterate_new_nodes(verified.get(key, StateTree()), state), maxlen=0)  # Loading a node verifies it.
            verified[key] = state
    except DamagedStateError:
        message = "export: a large state is incomplete or altered; copy the file again, or use another node's"
        raise VerificationError(message, check="export.snapshot") from None
    except StoreError as error:
        raise VerificationError(f"export: {error}", check="export.snapshot") from None
    return VerifiedExport(genesis, commitment, changes, follower.committee, snapshot)
