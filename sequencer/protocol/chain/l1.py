"""The checkpoints that validators sign for the settlement contract on the L1, an Ethereum base chain (B1).

The contract cannot afford to verify Ed25519 signatures, so each validator also has a secp256k1 key, its L1 key.
"""

from collections.abc import Sequence
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.committee import Validator
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import SIGNATURE_BYTES
from sequencer.protocol.primitives import Digest, Epoch

L1Address: TypeAlias = Annotated[bytes, Meta(min_length=20, max_length=20)]
L1Signature: TypeAlias = Annotated[bytes, Meta(min_length=SIGNATURE_BYTES, max_length=SIGNATURE_BYTES)]


class L1Config(WireStruct, frozen=True):
    """The settlement contract of a network, as named in its genesis."""

    chain_id: U64
    """The EIP-155 chain id of the L1."""
    contract: L1Address


class BridgeState(WireStruct, frozen=True):
    """What the contract learns about the execution state after an epoch's closing block."""

    ether_root: Digest
    """The root of the Merkle sum tree of all claims on the contract's ether."""
    ether_total: U64
    """The sum of those claims in gwei."""
    inbox_count: U64
    """The number of entries of the contract's inbox that have been executed."""
    inbox_hash: Digest
    """The hash chain over those entries."""


class L1Vote(WireStruct, frozen=True):
    """One validator's signature on the L1 checkpoint of an epoch. The signer is the peer that sent it."""

    epoch: Epoch
    signature: L1Signature


def encode_l1_committee(validators: Sequence[Validator]) -> list[bytes]:
    """Return a committee as the contract takes it: one 32-byte word `address ‖ uint96 power` for each validator."""
    return [validator.l1_address + validator.power.to_bytes(12) for validator in validators]


def compute_l1_committee_hash(validators: Sequence[Validator]) -> Digest:
    """Return the hash by which the contract knows a committee."""
    return keccak(b"".join(encode_l1_committee(validators)))


def encode_l1_checkpoint(
    l1: L1Config, commitment: Commitment, bridge: BridgeState, next_validators: Sequence[Validator]
) -> bytes:
    """Return the ABI encoding of a checkpoint, ten 32-byte words. Validators sign its Keccak hash (B1)."""
    fields: tuple[int | bytes, ...] = (
        l1.chain_id,
        l1.contract,
        commitment.epoch,
        commitment.height,
        commitment.digest,
        bridge.ether_root,
        bridge.ether_total,
        bridge.inbox_count,
        bridge.inbox_hash,
        compute_l1_committee_hash(next_validators),
    )
    return b"".join(field.to_bytes(32) if isinstance(field, int) else field.rjust(32, b"\0") for field in fields)
