"""The format of an export, and its verification against the genesis of the exported network (U2)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Annotated

from msgspec import Meta

from sequencer.execution.atomicity.system.directory import read_amended_genesis
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.genesis_state import make_initial_state
from sequencer.execution.engine.snapshot import EngineSnapshot, read_snapshot
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CertifiedChain, Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.chain.inherited_state import States, compute_state_hash, decode_states, encode_states
from sequencer.protocol.codec import CHUNK_LENGTH, WireStruct, decode, encode, join_chunks, split_chunks
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Signer, Verifier
from sequencer.protocol.errors import DecodeError, LocalError, PeerError, StoreError, VerificationError
from sequencer.protocol.light.follower import CommitteeFollower
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import PublicKey, RollupId, Signature
from sequencer.protocol.state.state_tree import StateTree


class ExecutorState(WireStruct, frozen=True):
    """The state of an external rollup. No commitment covers it, so one of its executors signs it."""

    states: bytes
    """A result of `encode_states` for that rollup alone."""
    public_key: PublicKey
    signature: Signature


class Export(WireStruct, frozen=True, tag="ssq-export-1", tag_field="format"):
    """The state after one block, with all that a verifier needs besides the genesis."""

    epoch_changes: tuple[Annotated[tuple[EpochChange, ...], Meta(min_length=1, max_length=CHUNK_LENGTH)], ...]
    """The ends of all epochs up to the block, in chunks."""
    header: BlockHeader
    commitment: Commitment
    certificate: CommitmentCertificate
    snapshot: bytes
    executor_state: ExecutorState | None

    def to_bytes(self) -> bytes:
        """Return the contents of an export file."""
        return encode(self)

    @classmethod
    def from_bytes(cls, data: bytes) -> Export:
        """Decode an export file, or raise `VerificationError`."""
        try:
            return decode(data, cls, "export")
        except DecodeError as error:
            raise VerificationError(str(error), check="export.format") from None


@dataclass(frozen=True, slots=True)
class VerifiedExport:
    """The certified state of a network, including that of its external rollups."""

    genesis: Genesis
    """It lists the rollups that had started, with the executors' keys of that time."""
    commitment: Commitment
    epoch_changes: tuple[EpochChange, ...]
    committee: Committee
    """The last committee, which follows the last of the epoch changes."""
    snapshot: EngineSnapshot
    external_states: States
    restarted: tuple[str, ...] = ()
    """The registered rollups that lack their executors' exports, and so return to their standard state (U2)."""

    @property
    def system(self) -> StateTree:
        """The system state."""
        state = self.snapshot.namespaces[0].state
        assert state is not None
        return state


def make_export(
    engine: ExecutionEngine,
    certificate: CommitmentCertificate,
    epoch_changes: Sequence[EpochChange],
    executor: Signer | None,
) -> Export:
    """Export the engine's latest block, which `certificate` must certify. An executor passes its key.

    Raises:
        LocalError: The executor has frozen its rollup, and so has no state to offer (A12), or the network has a
            rollup in its genesis that cannot be exported.
    """
    for rollup in engine.genesis.original.rollups:
        rollup.require("export")
    snapshot, signed = engine.capture_snapshot(), None
    started = {each.id for each in engine.genesis.rollups}
    for external in (each for each in snapshot.external_states if each.rollup in started):
        if external.state is None or executor is None:
            raise LocalError("this executor has frozen its rollup; export from another one", check="export.frozen")
        states = encode_states({external.rollup: dict(external.state.get_entries())})
        signature = executor.sign(_compute_signing_bytes(engine.commitment, states))
        signed = ExecutorState(states, executor.public_key, signature)
    certified = bytes(replace(snapshot, external_states=()))
    return Export(split_chunks(epoch_changes), engine.header, engine.commitment, certificate, certified, signed)


def verify_exports(
    exports: Sequence[Export], genesis: Genesis, trust: TrustedEpoch | None, verifier: Verifier
) -> VerifiedExport:
    """Verify the exports of one block. Each external rollup needs those of a threshold of its executors.

    Raises:
        VerificationError: An export is not certified by the network of `genesis`, or its history omits `trust`.
        LocalError: The exports are of different blocks, or some executors' exports are missing.
    """
    genesis = genesis.original
    if heights := {each.header.height for each in exports if each.header.height != exports[0].header.height}:
        lowest = min(*heights, exports[0].header.height)
        remedy = f"export all of them with --height {lowest}, or let the others catch up first"
        raise LocalError(f"the exports are of different heights; {remedy}", check="export.height")
    if any(each.commitment != exports[0].commitment for each in exports):
        raise VerificationError("export.commitment: the exports contradict each other", check="export.conflict")
    # The nodes may differ in whether they have formed the epoch change that follows a closing block.
    export = max(exports, key=lambda each: sum(map(len, each.epoch_changes)))
    changes, commitment = join_chunks(export.epoch_changes), export.commitment
    follower = CommitteeFollower(genesis, verifier, trust=trust)
    try:
        for change in changes:
            follower.apply(change)
    except PeerError as error:
        raise VerificationError(f"export.epoch_changes: {error}", check=error.check) from None
    if follower.is_before_trust:
        raise VerificationError(f"export: ends before the trusted epoch {trust}", check="export.trust")
    if len(changes) != commitment.epoch and (not changes or changes[-1].commitment != commitment):
        raise VerificationError("export.epoch_changes: do not lead to the exported block", check="export.epoch")
    committee = follower.get_committee(commitment.epoch)
    CertifiedChain((commitment,), export.certificate).verify(genesis.network_id, committee, verifier)
    try:
        verify_snapshot(export.snapshot, commitment)
        snapshot = read_snapshot(export.snapshot, export.header, genesis)
    except StoreError as error:
        raise VerificationError(f"export: {error}", check="export.snapshot") from None
    external_states: States = {}
    assert snapshot.namespaces[0].state is not None
    genesis, restarted = read_amended_genesis(snapshot.namespaces[0].state.get, genesis), []
    for rollup in (each for each in genesis.rollups if each.supports.attestations):
        try:
            external_states |= _read_external_state(rollup, exports, verifier)
        except LocalError as error:
            # Anyone can register a rollup, so its executors must not be able to prevent an upgrade.
            if error.check != "export.executors" or not genesis.get_first_height(rollup.id):
                raise
            external_states[rollup.id] = dict(make_initial_state(genesis, rollup, dict(rollup.state)).get_entries())
            restarted.append(rollup.name)
    return VerifiedExport(genesis, commitment, changes, follower.committee, snapshot, external_states, tuple(restarted))


def _read_external_state(rollup: Rollup, exports: Sequence[Export], verifier: Verifier) -> States:
    """Return the state that a threshold of the rollup's executors has signed."""
    names = {executor.public_key: executor.name for executor in rollup.executors}
    signers: defaultdict[bytes, set[str]] = defaultdict(set)
    for export in exports:
        if (signed := export.executor_state) is None or signed.public_key not in names:
            continue
        if not verifier(signed.public_key, _compute_signing_bytes(export.commitment, signed.states), signed.signature):
            message = f"export.executor_state: the signature of {names[signed.public_key]} is invalid"
            raise VerificationError(message, check="export.executor_signature")
        signers[signed.states].add(names[signed.public_key])
    states, agreeing = max(signers.items(), key=lambda entry: len(entry[1]), default=(b"", set()))
    if len(agreeing) < rollup.executor_threshold:
        raise LocalError(
            f"the rollup {rollup.name} needs matching exports from {rollup.executor_threshold} of its executors "
            f"({', '.join(names.values())}), but has {len(agreeing)}; pass each of them with --export",
            check="export.executors",
        )
    return _decode_rollup(rollup.id, states)


def _decode_rollup(rollup: RollupId, data: bytes) -> States:
    try:
        states = decode_states(data, "export.executor_state")
    except DecodeError as error:
        raise VerificationError(str(error), check="export.format") from None
    if list(states) != [rollup]:
        raise VerificationError("export.executor_state: is that of another rollup", check="export.format")
    return states


def _compute_signing_bytes(commitment: Commitment, states: bytes) -> bytes:
    return b"SSQX" + commitment.digest + compute_state_hash(states)
