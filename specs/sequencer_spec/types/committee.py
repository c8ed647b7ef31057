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

SLOTS_PER_VALIDATOR = 16


@dataclass(frozen=True)
class Validator:
    """A member of the committee ("Validator")."""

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
    """The validators of one epoch in index order (E1)."""

    epoch: Epoch
    validators: tuple[Validator, ...]
    seed: Digest

    @property
    def size(self) -> int:
        """The number n of validators, which is also that of the lanes ("Validator")."""
        return len(self.validators)

    @property
    def digest(self) -> Digest:
        """The validators hash, by which a commitment names this committee (E1b)."""
        return hash_tagged(Tag.VALIDATORS, encode((self.epoch, self.validators)))

    @cached_property
    def total_power(self) -> int:
        """The total voting power W (G1)."""
        return self.get_power(range(self.size))

    @property
    def fault_power(self) -> int:
        """The largest tolerated Byzantine power F, which is below one third of W (G1)."""
        return (self.total_power - 1) // 3

    def get_power(self, signers: Iterable[ValidatorIndex]) -> int:
        """Return the voting power of these validators, counting each once (G1)."""
        return sum(self.validators[signer].power for signer in set(signers))

    def is_quorum(self, signers: Iterable[ValidatorIndex]) -> bool:
        """Return whether these validators have a power of at least W − F (G1)."""
        return self.get_power(signers) >= self.total_power - self.fault_power

    def is_weak_quorum(self, signers: Iterable[ValidatorIndex]) -> bool:
        """Return whether these validators have a power of at least F + 1, and so include a correct one (G1)."""
        return self.get_power(signers) > self.fault_power

    def verify_quorum(
        self, epoch: Epoch, signers: Sequence[ValidatorIndex], signatures: Sequence[Signature], message: bytes
    ) -> None:
        """Raise `InvalidError` unless a certificate's signers are a quorum and all their signatures are valid (C2)."""
        require(epoch == self.epoch, "the certificate must have the committee's epoch")
        require(all(signer < self.size for signer in signers), "every signer must be in the committee")
        require(self.is_quorum(signers), "the signers must be a quorum")
        for signer, signature in zip(signers, signatures, strict=True):
            require(verify(self.validators[signer].public_key, message, signature), "every signature must be valid")

    @cached_property
    def schedule(self) -> tuple[ValidatorIndex, ...]:
        """One cycle of leaders, chosen by weighted round robin (E7)."""
        order = sorted(range(self.size), key=lambda index: hash_tagged(Tag.SCHEDULE, self.seed, index))
        credit = dict.fromkeys(order, 0)

        leaders = []
        for _ in range(SLOTS_PER_VALIDATOR * self.size):
            for index in order:
                credit[index] += self.validators[index].power
            leader = max(order, key=lambda index: credit[index])
            credit[leader] -= self.total_power
            leaders.append(leader)
        return tuple(leaders)

    def get_leader(self, view: View) -> ValidatorIndex:
        """Return the validator whose slot in the schedule makes it the leader of a view (E7)."""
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
    """Return the committee of an epoch, with the seed that the genesis hash and the epoch determine (E5c)."""
    return Committee(epoch, tuple(validators), hash_tagged(Tag.EPOCH_SEED, genesis_hash, epoch))
