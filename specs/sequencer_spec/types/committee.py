"""The validators of an epoch, their quorums (G1) and their leader schedule (E7)."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, TypeAlias

from sequencer_spec.encoding import U32_MAX, Range, encode, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import verify
from sequencer_spec.types.primitives import (
    MAX_COMMITTEE_SIZE,
    Address,
    Digest,
    EncryptionKey,
    Epoch,
    OptionalL1Address,
    PeerId,
    PublicKey,
    Signature,
    ValidatorId,
    ValidatorIndex,
    View,
)


@dataclass(frozen=True)
class Validator:
    """A member of the committee."""

    name: Annotated[str, Range(0, 32)]
    public_key: PublicKey
    power: Annotated[int, Range(1, U32_MAX)]
    id: ValidatorId = 0
    account: Address = bytes(32)
    l1_address: OptionalL1Address = b""
    encryption_key: EncryptionKey = b""
    votes: PeerId = ""
    data: PeerId = ""
    open: PeerId = ""
    address: Annotated[str, Range(0, 260)] = ""


Validators: TypeAlias = Annotated[tuple[Validator, ...], Range(1, MAX_COMMITTEE_SIZE)]


@dataclass(frozen=True)
class Committee:
    """The validators of one epoch in index order."""

    epoch: Epoch
    validators: tuple[Validator, ...]
    seed: Digest

    @property
    def size(self) -> int:
        return len(self.validators)

    @property
    def digest(self) -> Digest:
        """The validators hash of a commitment."""
        return hash_tagged(Tag.VALIDATORS, encode((self.epoch, self.validators)))

    @cached_property
    def total_power(self) -> int:
        """W (G1)."""
        return self.get_power(range(self.size))

    @property
    def fault_power(self) -> int:
        """F, the largest power below one third of W (G1)."""
        return (self.total_power - 1) // 3

    def get_power(self, signers: Iterable[ValidatorIndex]) -> int:
        return sum(self.validators[signer].power for signer in set(signers))

    def is_quorum(self, signers: Iterable[ValidatorIndex]) -> bool:
        return self.get_power(signers) >= self.total_power - self.fault_power

    def is_weak_quorum(self, signers: Iterable[ValidatorIndex]) -> bool:
        return self.get_power(signers) > self.fault_power

    def verify_quorum(
        self, epoch: Epoch, signers: Sequence[ValidatorIndex], signatures: Sequence[Signature], message: bytes
    ) -> None:
        """Raise `InvalidError` unless a quorum of this committee signed the message."""
        require(epoch == self.epoch, "the certificate must have the committee's epoch")
        require(all(signer < self.size for signer in signers), "every signer must be in the committee")
        require(self.is_quorum(signers), "the signers must be a quorum")
        for signer, signature in zip(signers, signatures, strict=True):
            require(verify(self.validators[signer].public_key, message, signature), "every signature must be valid")

    @cached_property
    def schedule(self) -> tuple[ValidatorIndex, ...]:
        """One cycle of leaders, chosen by weighted round robin (E7)."""
        order = sorted(range(self.size), key=lambda index: hash_tagged(Tag.SCHEDULE, self.seed, index))
        priority = dict.fromkeys(order, 0)
        leaders = []
        for _ in range(16 * self.size):
            for index in order:
                priority[index] += self.validators[index].power
            leaders.append(max(order, key=priority.__getitem__))
            priority[leaders[-1]] -= self.total_power
        return tuple(leaders)

    def get_leader(self, view: View) -> ValidatorIndex:
        return self.schedule[view % len(self.schedule)]

    @cached_property
    def max_faulty_leader_run(self) -> int:
        """The most consecutive views whose distinct leaders have a power of at most F, but at least 1 (T1)."""
        longest = 1
        for start in range(len(self.schedule)):
            while not self.is_weak_quorum(map(self.get_leader, range(start, start + longest + 1))):
                longest += 1
        return longest


def make_committee(genesis_hash: Digest, epoch: Epoch, validators: Sequence[Validator]) -> Committee:
    """Return the committee of an epoch, with the seed that the network id and the epoch determine (E5)."""
    return Committee(epoch, tuple(validators), hash_tagged(Tag.EPOCH_SEED, genesis_hash, epoch))
