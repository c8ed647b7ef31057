"""Bundles and their parts (objects.md, "Bundles and items")."""

import enum
from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import U64, U64_MAX, Range, encode, is_ascending, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import compute_client_signing_bytes
from sequencer_spec.types.primitives import (
    MAX_KEY_BYTES,
    MAX_LEGS,
    MAX_VALUE_BYTES,
    SYSTEM_NAMESPACE,
    Address,
    Digest,
    Height,
    Identifier,
    LegIndex,
    RollupId,
    StateKey,
    StoredValue,
)

MAX_BLOCKS_PER_TICK = 250
MAX_DECIDE_WITHIN = 256
MAX_OPERATIONS_PER_LEG = 64
MAX_REFERENCES_PER_LEG = 32

Counter: TypeAlias = Annotated[int, Range(0, U64_MAX - 1)]
"""A sequence number or nonce, whose successor must also fit in a u64."""
NonceKey: TypeAlias = Annotated[int, Range(0, 15)]
DecideWithin: TypeAlias = Annotated[int, Range(0, MAX_DECIDE_WITHIN)]
Deps: TypeAlias = Annotated[tuple[Digest, ...], Range(0, 16)]


@dataclass(frozen=True)
class Equals:
    """The key holds exactly `value`, or is absent if `value` is None."""

    KIND: ClassVar = 1
    key: StateKey
    value: StoredValue | None


@dataclass(frozen=True)
class AtLeast:
    """The key holds an amount of at least `low`."""

    KIND: ClassVar = 2
    key: StateKey
    low: U64


@dataclass(frozen=True)
class InRange:
    """The key holds an amount in `low`..`high`."""

    KIND: ClassVar = 3
    key: StateKey
    low: U64
    high: U64


@dataclass(frozen=True)
class NonceIs:
    """The account's nonce on this rollup equals `nonce`."""

    KIND: ClassVar = 4
    account: Address
    nonce: Counter


@dataclass(frozen=True)
class HeightWindow:
    """The height of the including block is in `low`..`high`."""

    KIND: ClassVar = 5
    low: Height
    high: Height


@dataclass(frozen=True)
class TimeWindow:
    """The timestamp of the including block is in `low_ms`..`high_ms`."""

    KIND: ClassVar = 6
    low_ms: U64
    high_ms: U64


Condition: TypeAlias = Equals | AtLeast | InRange | NonceIs | HeightWindow | TimeWindow


@dataclass(frozen=True)
class OutputReference:
    """An argument whose value is an output of an earlier leg (A15)."""

    leg: LegIndex
    name: Identifier


Argument: TypeAlias = (
    U64 | Annotated[str, Range(0, MAX_KEY_BYTES)] | Annotated[bytes, Range(0, MAX_VALUE_BYTES)] | OutputReference
)


@dataclass(frozen=True)
class Operation:
    """A call to a rollup's VM."""

    name: Identifier
    arguments: Annotated[tuple[Argument, ...], Range(0, 8)]


class AccessMode(enum.IntEnum):
    """The access that a leg declares for a key (A7)."""

    READ = 0
    WRITE = 1


@dataclass(frozen=True)
class Leg:
    """The part of a bundle that runs on one rollup."""

    rollup: RollupId
    signer: Address
    conditions: Annotated[tuple[Condition, ...], Range(0, 64)]
    operations: Annotated[tuple[Operation, ...], Range(0, MAX_OPERATIONS_PER_LEG)]
    access: Annotated[tuple[tuple[StateKey, AccessMode], ...], Range(0, 256)] | None
    entries: Annotated[tuple[Annotated[bytes, Range(1, U64_MAX)], ...], Range(0, 1_024)] = ()

    def validate(self) -> None:
        require(is_ascending(key for key, _ in self.access or ()), "access keys must be strictly ascending")
        require(len(self.references) <= MAX_REFERENCES_PER_LEG, "too many output references")

    @property
    def gas(self) -> int:
        """The declared gas of an Ethereum leg, and 0 for any other leg (A36)."""
        match self.entries, [(each.name, *each.arguments) for each in self.operations]:
            case [_, *_], [("transact", int(gas))]:
                return gas
            case _:
                return 0

    @property
    def references(self) -> list[OutputReference]:
        """The output references among the arguments, in order."""
        return [value for each in self.operations for value in each.arguments if isinstance(value, OutputReference)]

    @property
    def digest(self) -> Digest:
        return hash_tagged(Tag.LEG, encode(self))


@dataclass(frozen=True)
class Bundle:
    """An atomic transaction (A1)."""

    network_id: Digest
    payer: Address
    nonce_key: NonceKey
    sequence: Counter
    valid_from: Height
    valid_until: U64
    decide_within: DecideWithin
    deps: Deps
    legs: Annotated[tuple[Leg, ...], Range(1, MAX_LEGS)]
    no_wait: bool = False
    max_price: Annotated[int, Range(1, 2**32 - 1)] = 100

    @cached_property
    def id(self) -> Digest:
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.decide_within)
        legs = [leg.digest for leg in self.legs]
        return hash_tagged(Tag.BUNDLE, self.network_id, encode((*terms, self.deps, legs, self.no_wait, self.max_price)))

    @property
    def signing_bytes(self) -> bytes:
        return compute_client_signing_bytes(self.id)

    @property
    def signers(self) -> tuple[Address, ...]:
        """The distinct accounts that must sign: the payer, then the legs' signers in order of first appearance."""
        return tuple(dict.fromkeys([self.payer, *(leg.signer for leg in self.legs)]))

    @property
    def rollups(self) -> tuple[RollupId, ...]:
        """The distinct rollups of the legs in ascending order."""
        return tuple(sorted({leg.rollup for leg in self.legs}))

    @property
    def is_system(self) -> bool:
        """Whether this is a system item (A27)."""
        return SYSTEM_NAMESPACE in self.rollups

    @property
    def is_encrypted(self) -> bool:
        """Whether this is an encrypted bundle (H4)."""
        leg = self.legs[0]
        return leg.rollup == SYSTEM_NAMESPACE and any(each.name == "decrypt" for each in leg.operations[:1])

    @property
    def is_control(self) -> bool:
        """Whether this is a test control (A44)."""
        leg = self.legs[0]
        return leg.rollup == SYSTEM_NAMESPACE and any(each.name == "control" for each in leg.operations[:1])

    @property
    def is_upload(self) -> bool:
        """Whether this is a part of an upload (W8)."""
        leg = self.legs[0]
        return leg.rollup == SYSTEM_NAMESPACE and any(each.name == "upload" for each in leg.operations[:1])
