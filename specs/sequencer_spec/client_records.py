"""What the client of a client rollup receives, and the hash that its executors certify (execution-clients.md, A58)."""

from hashlib import sha256
from typing import NamedTuple

from sequencer_spec.encoding import U64, encode
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.primitives import Digest, RollupId


class ClientLeg(NamedTuple):
    """A leg as its rollup's client sees it (A58). `position` counts the bundle's legs on all rollups."""

    position: U64
    gas: U64
    binding: str | None
    transactions: tuple[bytes, ...]


class ClientBundle(NamedTuple):
    """A bundle's legs on one rollup (A58)."""

    id: Digest
    is_plain: bool
    legs: tuple[ClientLeg, ...]


class BlockRecord(NamedTuple):
    """A sealed block, with the hash of the previous record and the hash that the client has given the block (A58)."""

    parent: Digest
    number: U64
    time_ms: U64
    bundles: tuple[ClientBundle, ...]
    client_hash: Digest


def describe_bundle(bundle: Bundle, rollup: RollupId) -> ClientBundle:
    """Return what the client of a rollup learns about a bundle (A58)."""
    is_plain = bundle.no_verdict
    legs = []
    for position, leg in enumerate(bundle.legs):
        if leg.rollup == rollup:
            binding = None if is_plain else f"sequencer:{leg.signer.hex()}"
            legs.append(ClientLeg(position, leg.client_gas, binding, leg.entries))
    return ClientBundle(bundle.id, is_plain, tuple(legs))


def compute_block_hash(record: BlockRecord) -> Digest:
    """Return the hash of a client rollup's block record, which executors certify as the receipt root (A58)."""
    return sha256(encode(record)).digest()
