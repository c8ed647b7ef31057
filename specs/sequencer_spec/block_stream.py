"""A client's checks of the block stream (rpc.md, "Block stream" and "Verifying finality"; A23b)."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, NamedTuple

from sequencer_spec.encoding import U32, decode, encode, require
from sequencer_spec.light_client import LightClient
from sequencer_spec.merkle import compute_root
from sequencer_spec.proofs import DataProof, PublishedLeg
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, NamespaceEntry, list_namespace_entries
from sequencer_spec.types.directory import DirectoryEntry
from sequencer_spec.types.genesis import DATA_VM
from sequencer_spec.types.outcome import OutcomeLeaf, Status
from sequencer_spec.types.primitives import Digest, Height, RollupId


@dataclass(frozen=True)
class BlockMessage:
    """One height of the stream, reduced to the namespace that the client follows ("Block stream")."""

    KIND: ClassVar = 2
    commitment: Commitment
    certificate: CommitmentCertificate | None
    entries: tuple[bytes, ...]
    leaves: tuple[bytes, ...]
    outcomes: tuple[OutcomeLeaf, ...]
    undecided: tuple[tuple[U32, Status, str], ...] = ()
    data: DataProof | None = None


class VerifiedBlock(NamedTuple):
    """A message that matches its commitment, and the legs that published entries at its height (A23b)."""

    message: BlockMessage
    published: list[PublishedLeg]


def list_final_blocks(
    light: LightClient,
    namespace: RollupId,
    first_height: Height,
    messages: Sequence[BlockMessage],
    directory: Sequence[DirectoryEntry] = (),
) -> list[VerifiedBlock]:
    """Verify streamed blocks, and return those up to the last certificate ("Verifying finality").

    Raise `InvalidError` if any message is false.

    `directory` is one that the client has verified (A50). The default stands for that of the genesis.
    """
    directory = directory or [DirectoryEntry(rollup) for rollup in light.genesis.rollups]
    blocks: list[VerifiedBlock] = []
    final_count = 0
    for height, message in enumerate(messages, first_height):
        commitment = message.commitment
        certificate = message.certificate
        require(commitment.genesis_hash == light.genesis.hash, "the commitment must belong to this network")
        require(commitment.validators_hash == light.get_committee(commitment.epoch).digest, "the committee is wrong")
        require(commitment.height == height, "the commitment must have the next height")
        if blocks:
            require(commitment.parent == blocks[-1].message.commitment.digest, "the parent is wrong")

        _verify_roots(message, namespace)
        published = _list_published(directory, message, namespace, light.genesis.network_id)
        blocks.append(VerifiedBlock(message, published))

        if certificate is not None:
            subject = (certificate.epoch, certificate.height, certificate.digest)
            require(subject == (commitment.epoch, height, commitment.digest), "the certificate names another block")
            light.accept(certificate)
            final_count = len(blocks)
    return blocks[:final_count]


def _verify_roots(message: BlockMessage, namespace: RollupId) -> None:
    """Check a streamed block's leaves and outcomes against the roots of its commitment ("Verifying finality")."""
    require(compute_root(message.entries) == message.commitment.batch_root, "the entries have another root")
    entries = [decode(entry, NamespaceEntry) for entry in message.entries]
    own = [entry for entry in entries if entry.namespace == namespace]
    require(own == list_namespace_entries({namespace: message.leaves}), "the leaves do not match their entry")

    outcomes = [encode(outcome) for outcome in message.outcomes]
    require(compute_root(outcomes) == message.commitment.outcome_root, "the outcomes have another root")


def _list_published(
    directory: Sequence[DirectoryEntry], message: BlockMessage, namespace: RollupId, network_id: Digest
) -> list[PublishedLeg]:
    """Verify the data proof in the stream of a data rollup, and return the legs that published entries (A23b)."""
    started = (entry.rollup for entry in directory if entry.first_height <= message.commitment.height)
    if not any(rollup.id == namespace and rollup.vm == DATA_VM for rollup in started):
        return []
    require(message.data is not None, "every height of a data rollup needs a data proof")
    assert message.data is not None
    return message.data.verify(namespace, message.commitment, network_id)
