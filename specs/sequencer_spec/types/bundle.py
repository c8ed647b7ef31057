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
MAX_OPERATIONS_PER_LEG = 64
MAX_REFERENCES_PER_LEG = 32

Counter: TypeAlias = Annotated[int, Range(0, U64_MAX - 1)]
"""A sequence number or nonce, whose successor must also fit in a u64."""
NonceKey: TypeAlias = Annotated[int, Range(0, 15)]
Deps: TypeAlias = Annotated[tuple[Digest, ...], Range(0, 16)]


@dataclass(frozen=True)
class Equals:
    """The key holds exactly `value`, or is absent if `value` is None ("Condition")."""

    KIND: ClassVar = 1
    key: StateKey
    value: StoredValue | None


@dataclass(frozen=True)
class AtLeast:
    """The key holds an amount of at least `low` ("Condition")."""

    KIND: ClassVar = 2
    key: StateKey
    low: U64


@dataclass(frozen=True)
class InRange:
    """The key holds an amount in `low`..`high` ("Condition")."""

    KIND: ClassVar = 3
    key: StateKey
    low: U64
    high: U64


@dataclass(frozen=True)
class NonceIs:
    """The account's nonce on this rollup equals `nonce` ("Condition")."""

    KIND: ClassVar = 4
    account: Address
    nonce: Counter


@dataclass(frozen=True)
class HeightWindow:
    """The height of the including block is in `low`..`high` ("Condition")."""

    KIND: ClassVar = 5
    low: Height
    high: Height


@dataclass(frozen=True)
class TimeWindow:
    """The timestamp of the including block is in `low_ms`..`high_ms` ("Condition")."""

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
    """A call to a rollup's VM ("Operation")."""

    name: Identifier
    arguments: Annotated[tuple[Argument, ...], Range(0, 8)]


class AccessMode(enum.IntEnum):
    """The access that a leg declares for a key (A7)."""

    READ = 0
    WRITE = 1


@dataclass(frozen=True)
class Leg:
    """The part of a bundle that runs on one rollup ("Leg")."""

    rollup: RollupId
    signer: Address
    conditions: Annotated[tuple[Condition, ...], Range(0, 64)]
    operations: Annotated[tuple[Operation, ...], Range(0, MAX_OPERATIONS_PER_LEG)]
    access: Annotated[tuple[tuple[StateKey, AccessMode], ...], Range(0, 256)] | None
    entries: Annotated[tuple[Annotated[bytes, Range(1, U64_MAX)], ...], Range(0, 1_024)] = ()

    def validate(self) -> None:
        """Check the order of the access set and the number of output references ("Leg")."""
        require(is_ascending(key for key, _ in self.access or ()), "access keys must be strictly ascending")
        require(len(self.references) <= MAX_REFERENCES_PER_LEG, "too many output references")

    @property
    def gas(self) -> int:
        """The declared gas of an Ethereum leg, and 0 for any other leg (A36)."""
        return self._read_gas("transact")

    @property
    def client_gas(self) -> int:
        """The declared gas of a client leg, and 0 for any other leg (A58)."""
        return self._read_gas("execute")

    @property
    def declared_gas(self) -> int:
        """The declared gas of an Ethereum leg or a client leg (A36, A58)."""
        return self.gas + self.client_gas

    def _read_gas(self, operation_name: str) -> int:
        """Return the declared gas if the leg has entries and only this operation, and otherwise 0 (A36, A58)."""
        if not self.entries or len(self.operations) != 1:
            return 0

        operation = self.operations[0]
        if operation.name != operation_name or len(operation.arguments) != 1:
            return 0
        gas = operation.arguments[0]
        return gas if isinstance(gas, int) else 0

    @property
    def references(self) -> list[OutputReference]:
        """The arguments that refer to outputs of other legs, in order (A15)."""
        references = []
        for operation in self.operations:
            for argument in operation.arguments:
                if isinstance(argument, OutputReference):
                    references.append(argument)
        return references

    @property
    def digest(self) -> Digest:
        """The leg digest, through which the bundle id covers this leg (A1)."""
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
    deps: Deps
    legs: Annotated[tuple[Leg, ...], Range(1, MAX_LEGS)]
    no_wait: bool = False
    no_verdict: bool = False
    max_price: Annotated[int, Range(1, 2**32 - 1)] = 100

    @cached_property
    def id(self) -> Digest:
        """The bundle id, which covers the network, the terms and the digests of all legs (A1)."""
        terms = (self.payer, self.nonce_key, self.sequence, self.valid_from, self.valid_until, self.deps)
        legs = [leg.digest for leg in self.legs]
        options = (self.no_wait, self.no_verdict, self.max_price)
        return hash_tagged(Tag.BUNDLE, self.network_id, encode((*terms, legs, *options)))

    @property
    def signing_bytes(self) -> bytes:
        """The bytes that the payer and the signer of each leg sign (A1)."""
        return compute_client_signing_bytes(self.id)

    @property
    def signers(self) -> tuple[Address, ...]:
        """The distinct accounts that must sign: the payer, then the legs' signers in order ("Item")."""
        return tuple(dict.fromkeys([self.payer, *(leg.signer for leg in self.legs)]))

    @property
    def rollups(self) -> tuple[RollupId, ...]:
        """The distinct rollups of the legs in ascending order ("Bundle")."""
        return tuple(sorted({leg.rollup for leg in self.legs}))

    @property
    def is_system(self) -> bool:
        """Whether this is a system item (A27)."""
        return SYSTEM_NAMESPACE in self.rollups

    @property
    def is_encrypted(self) -> bool:
        """Whether this is an encrypted bundle (H4)."""
        return self.system_operation == "decrypt"

    @property
    def is_control(self) -> bool:
        """Whether this is a test control (A44)."""
        return self.system_operation == "control"

    @property
    def is_upload(self) -> bool:
        """Whether this is a part of an upload (W8)."""
        return self.system_operation == "upload"

    @property
    def system_operation(self) -> str | None:
        """The name of the first leg's first operation, if that leg is on namespace 0 (A27)."""
        leg = self.legs[0]
        if leg.rollup != SYSTEM_NAMESPACE or not leg.operations:
            return None
        return leg.operations[0].name
