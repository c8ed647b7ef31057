"""The checkpoint that validators sign for the settlement contract on the L1 (objects.md, "L1 checkpoint")."""

from collections.abc import Sequence
from dataclasses import dataclass

import eth_abi.abi
from eth_hash.auto import keccak
from eth_keys.constants import SECPK1_N
from eth_keys.datatypes import PrivateKey, Signature
from eth_keys.exceptions import BadSignature

from sequencer_spec.encoding import U64, InvalidError, require
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.committee import Validator
from sequencer_spec.types.primitives import Digest, Epoch, L1Address, L1Signature


@dataclass(frozen=True)
class L1Config:
    """The settlement contract of a network."""

    chain_id: U64
    contract: L1Address


@dataclass(frozen=True)
class BridgeState:
    """What the contract learns about the state after a closing block."""

    ether_root: Digest
    ether_total: U64
    inbox_count: U64
    inbox_hash: Digest


@dataclass(frozen=True)
class L1Vote:
    """The sending peer's signature on the L1 checkpoint of an epoch."""

    epoch: Epoch
    signature: L1Signature


def compute_l1_committee_hash(validators: Sequence[Validator]) -> Digest:
    """Return the hash by which the contract knows a committee."""
    return keccak(b"".join(each.l1_address + each.power.to_bytes(12) for each in validators))


def compute_l1_checkpoint_digest(
    l1: L1Config, commitment: Commitment, bridge: BridgeState, next_validators: Sequence[Validator]
) -> Digest:
    """Return the hash that validators sign with their L1 keys."""
    fields = [
        ("uint256", l1.chain_id),
        ("address", l1.contract),
        ("uint256", commitment.epoch),
        ("uint64", commitment.height),
        ("bytes32", commitment.digest),
        ("bytes32", bridge.ether_root),
        ("uint64", bridge.ether_total),
        ("uint64", bridge.inbox_count),
        ("bytes32", bridge.inbox_hash),
        ("bytes32", compute_l1_committee_hash(next_validators)),
    ]
    return keccak(eth_abi.abi.encode([kind for kind, _ in fields], [value for _, value in fields]))


def sign_l1_digest(private_key: bytes, digest: Digest) -> L1Signature:
    """Return r ‖ s ‖ v, where v is 27 or 28."""
    signature = PrivateKey(private_key).sign_msg_hash(digest)
    return bytes(signature.r.to_bytes(32) + signature.s.to_bytes(32) + (signature.v + 27).to_bytes(1))


def recover_l1_signer(digest: Digest, signature: L1Signature) -> L1Address:
    """Return the address that signed the digest, or raise `InvalidError`."""
    r, s, v = int.from_bytes(signature[:32]), int.from_bytes(signature[32:64]), signature[64]
    require(v in (27, 28), "v must be 27 or 28")
    require(0 < r < SECPK1_N and 0 < s <= SECPK1_N // 2, "r must be a scalar, and s one in the lower half")
    try:
        return Signature(vrs=(v - 27, r, s)).recover_public_key_from_msg_hash(digest).to_canonical_address()
    except BadSignature as error:
        raise InvalidError("no public key matches the signature") from error
