"""Registrations and accusations (staking.md, K2 and K3). Each `verify` method raises `InvalidError`."""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from eth_hash.auto import keccak
from eth_keys.datatypes import PublicKey as Secp256k1PublicKey
from eth_keys.datatypes import Signature as Secp256k1Signature

from sequencer_spec.encoding import U64, Pattern, Range, encode, require
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.signatures import EQUIVOCATIONS, compute_signing_bytes, verify
from sequencer_spec.types.genesis import Name
from sequencer_spec.types.l1 import L1Config, recover_l1_signer
from sequencer_spec.types.primitives import Address, Digest, Epoch, L1Address, L1Signature, PublicKey, Signature

ACCUSATION_KIND = 9
BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"

Checkpoint: TypeAlias = Annotated[bytes, Range(320, 320)]


def compute_peer_id(public_key: PublicKey) -> str:
    """Return the libp2p peer id of an Ed25519 key. The leading 1 stands for the multihash's zero byte."""
    number, digits = int.from_bytes(bytes.fromhex("2408011220") + public_key), ""
    while number:
        number, digit = divmod(number, 58)
        digits = BASE58[digit] + digits
    return "1" + digits


def list_possession_bytes(network_id: Digest, account: Address, keys: tuple[bytes, ...]) -> list[bytes]:
    """Return the message of each key's proof of possession. The keys have the order of `Registration`."""
    return [b"SSQK" + network_id + account + role.to_bytes(1) + key for role, key in enumerate(keys, 1)]


@dataclass(frozen=True)
class Registration:
    """The argument of `set_keys`."""

    name: Name
    public_key: PublicKey
    l1_address: L1Address
    encryption_key: Annotated[bytes, Range(33, 33)]
    hosts: tuple[PublicKey, PublicKey, PublicKey]
    address: Annotated[str, Pattern(r"[A-Za-z0-9._:\[\]-]{0,260}")]
    consensus_proof: Signature
    l1_proof: L1Signature
    encryption_proof: L1Signature
    host_proofs: tuple[Signature, Signature, Signature]

    def validate(self) -> None:
        require(len(set(self.hosts)) == 3, "the host keys must be distinct")

    def verify(self, network_id: Digest, account: Address) -> None:
        keys = (self.public_key, self.l1_address, self.encryption_key, *self.hosts)
        consensus, l1, encryption, *hosts = list_possession_bytes(network_id, account, keys)
        require(verify(self.public_key, consensus, self.consensus_proof), "invalid proof of the consensus key")
        require(recover_l1_signer(keccak(l1), self.l1_proof) == self.l1_address, "invalid proof of the L1 key")
        recover_l1_signer(keccak(encryption), self.encryption_proof)  # This checks the form of the signature.
        signature = Secp256k1Signature(self.encryption_proof[:64] + bytes([self.encryption_proof[64] - 27]))
        key: Secp256k1PublicKey = signature.recover_public_key_from_msg_hash(keccak(encryption))
        require(key.to_compressed_bytes() == self.encryption_key, "invalid proof of the encryption key")
        require(all(map(verify, self.hosts, hosts, self.host_proofs)), "invalid proof of a host key")


@dataclass(frozen=True)
class ConsensusOffence:
    """Two conflicting signatures of a consensus key (X1-X6)."""

    KIND: ClassVar = 1
    key: PublicKey
    rule: Annotated[int, Range(1, 6)]
    epoch: Epoch
    number: U64
    first: tuple[Digest, Signature]
    second: tuple[Digest, Signature]

    def validate(self) -> None:
        if self.rule == 3:
            require(self.first[0] == ZERO_DIGEST, "a nullify vote has the zero digest")
        else:
            require(self.first[0] < self.second[0], "the first digest must be less than the second")

    def verify(self, genesis_hash: Digest) -> None:
        for kind, (digest, signature) in zip(EQUIVOCATIONS[self.rule], (self.first, self.second), strict=True):
            message = compute_signing_bytes(genesis_hash, self.epoch, kind, self.number, digest)
            require(verify(self.key, message, signature), "invalid signature")


@dataclass(frozen=True)
class L1Offence:
    """Two different checkpoints of one epoch, signed by the same L1 key (B1)."""

    KIND: ClassVar = 2
    key: L1Address
    epoch: Epoch
    first: tuple[Checkpoint, L1Signature]
    second: tuple[Checkpoint, L1Signature]

    def validate(self) -> None:
        require(self.first[0] < self.second[0], "the first checkpoint must be less than the second")

    def is_for(self, l1: L1Config | None) -> bool:
        """Return whether both checkpoints begin with the words for this contract and `epoch`."""
        words = None if l1 is None else [l1.chain_id, int.from_bytes(l1.contract), self.epoch]
        checkpoints = (self.first[0], self.second[0])
        return all([int.from_bytes(each[at : at + 32]) for at in (0, 32, 64)] == words for each in checkpoints)

    def verify(self, genesis_hash: Digest) -> None:
        for checkpoint, signature in (self.first, self.second):
            require(recover_l1_signer(keccak(checkpoint), signature) == self.key, "invalid signature")


Offence: TypeAlias = ConsensusOffence | L1Offence


@dataclass(frozen=True)
class Accusation:
    """The body of an unsigned item that has the effect of `accuse`."""

    accuser: Address
    offence: Offence

    @property
    def item_bytes(self) -> bytes:
        return encode((ACCUSATION_KIND, self, ()))
