"""The genesis, which defines a network (objects.md, "Genesis")."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated, NamedTuple, TypeAlias

from sequencer_spec.encoding import U32, U32_MAX, U64, Pattern, Range, decode, encode, is_ascending, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.signatures import SCHEME, is_valid_public_key
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.bundle import MAX_DECIDE_WITHIN
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.committee import Committee, Validator, make_committee
from sequencer_spec.types.l1 import L1Config
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import (
    MAX_COMMITTEE_SIZE,
    MAX_EXECUTORS,
    SYSTEM_NAME,
    Address,
    Digest,
    EncryptionKey,
    Epoch,
    OptionalL1Address,
    PeerId,
    PublicKey,
    RollupId,
    StateKey,
    StoredValue,
)

PROTOCOL_VERSION = 19
MAX_GENESIS_ENTRIES = 120_000
DATA_VM = "data"
EVM_VM = "evm"
GETH_VM = "geth"

Members: TypeAlias = Annotated[tuple[Validator, ...], Range(1, MAX_COMMITTEE_SIZE)]
Name: TypeAlias = Annotated[str, Pattern(r"[a-z][a-z0-9-]{0,31}")]


@dataclass(frozen=True)
class GenesisValidator:
    """A validator and the peer ids of its three hosts."""

    name: Name
    public_key: PublicKey
    power: Annotated[int, Range(1, U32_MAX)]
    votes: PeerId
    data: PeerId
    open: PeerId
    account: Address | None = None
    l1_address: OptionalL1Address = b""
    encryption_key: EncryptionKey = b""

    def to_validator(self, index: int) -> Validator:
        """Return the member of the first two committees (E1)."""
        keys = (self.account or self.public_key, self.l1_address, self.encryption_key)
        return Validator(self.name, self.public_key, self.power, index, *keys, self.votes, self.data, self.open)


@dataclass(frozen=True)
class GenesisExecutor:
    """An executor of an external rollup."""

    name: Name
    public_key: PublicKey
    account: Address | None = None


class RollupKind(enum.StrEnum):
    """Whether every node executes a rollup, or only its executors."""

    EMBEDDED = "embedded"
    EXTERNAL = "external"


class Security(enum.StrEnum):
    """What stops the executors of an external rollup from taking what it holds (W1)."""

    ATTESTED = "attested"
    OPTIMISTIC = "optimistic"
    VALIDITY = "validity"


@dataclass(frozen=True)
class Plugin:
    """A VM that is not built in (A40)."""

    version: Annotated[str, Pattern(r"[A-Za-z0-9.+_-]{1,32}")]
    has_balances: bool


@dataclass(frozen=True)
class Rollup:
    """A rollup and its initial state."""

    id: Annotated[int, Range(1, U32_MAX)]
    name: Name
    vm: Annotated[str, Range(0, 32)]
    kind: RollupKind
    state: Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(0, MAX_GENESIS_ENTRIES)]
    executors: Annotated[tuple[GenesisExecutor, ...], Range(0, MAX_EXECUTORS)] = ()
    chain_id: Annotated[int, Range(0, 2**53 - 1)] = 0
    plugin: Plugin | None = None
    recovery_address: OptionalL1Address = b""
    state_quota: Annotated[int, Range(0, 1 << 40)] = 32 << 20
    call_group: Annotated[int, Range(0, 255)] = 0
    gas_per_second: Annotated[int, Range(0, 50_000_000)] = 0
    security: Security = Security.ATTESTED

    def validate(self) -> None:
        is_external = self.kind == RollupKind.EXTERNAL
        require(self.name != SYSTEM_NAME, "the name of namespace 0 is reserved")
        require(is_ascending(key for key, _ in self.state), "state entries must be strictly ascending")
        require(is_ascending(executor.name for executor in self.executors), "executors must be strictly ascending")
        require(bool(self.executors) == is_external, "exactly the external rollups have executors")
        require(self.vm != (DATA_VM if is_external else GETH_VM), "the VM requires the other kind")
        require(bool(self.chain_id) == (self.vm in (EVM_VM, GETH_VM)), "exactly the Ethereum rollups have a chain id")
        require(not self.call_group or (self.vm == EVM_VM and not is_external), "only embedded EVMs have a call group")
        has_rate = self.is_secured or (self.chain_id and is_external)
        is_rated = self.gas_per_second >= 4_000_000 if has_rate else self.gas_per_second == 0
        require(is_rated, "exactly the external Ethereum rollups and the secured rollups have a gas rate")
        require(not self.is_secured or (is_external and self.vm != GETH_VM), "validators can run a secured rollup")
        is_payment = self.vm == "transfer" and self.plugin is None
        require(self.security != Security.VALIDITY or is_payment, "a validity rollup has the VM transfer")

    @property
    def is_secured(self) -> bool:
        return self.security != Security.ATTESTED

    @property
    def seat_accounts(self) -> list[Address]:
        """The account that owns each executor's seat (A52)."""
        return [each.account or each.public_key for each in self.executors]

    @property
    def executor_threshold(self) -> int:
        """f + 1, the fewest signatures in an executor certificate (A9)."""
        return (len(self.executors) - 1) // 2 + 1


@dataclass(frozen=True)
class RegistrationRules:
    """Who may register a rollup, and what all such rollups may use together (A51)."""

    accounts: Annotated[tuple[Address, ...], Range(0, 1_024)] | None = ()
    call_groups: Annotated[tuple[Annotated[int, Range(1, 255)], ...], Range(0, 255)] = ()
    gas_per_second: U64 = 10_000_000
    state_bytes: U64 = 64 << 30
    places: U32 = 256

    def validate(self) -> None:
        require(is_ascending(self.accounts or ()), "allowed registrants must be strictly ascending")
        require(is_ascending(self.call_groups), "open call groups must be strictly ascending")


class Pin(NamedTuple):
    """The block of another chain from which a rollup is forked (A56)."""

    chain_id: U64
    number: Annotated[int, Range(0, 2**53)]
    hash: Digest
    timestamp: Annotated[int, Range(0, 2**40)]
    gas_limit: Annotated[int, Range(5_000, 2**63 - 1)]
    gas_used: U64
    base_fee: Annotated[int, Range(0, 2**63 - 1)]
    coinbase: Annotated[bytes, Range(20, 20)]
    prev_randao: Digest


@dataclass(frozen=True)
class Predecessor:
    """The block after which a continuation resumes (U3)."""

    commitment: Commitment
    committees: tuple[Members, Members]
    """The two committees that the state has elected to serve next."""
    first_founder_id: Annotated[int, Range(0, 2**31 - 1)]
    network_id: Digest
    first_time_ms: U64
    first_parameters: Parameters
    is_recovery: bool

    def validate(self) -> None:
        require(self.is_recovery or self.commitment.is_closing, "an upgrade follows a closing block")


@dataclass(frozen=True)
class Genesis:
    """A network's configuration and its state at height 0."""

    protocol_version: Annotated[int, Range(PROTOCOL_VERSION, PROTOCOL_VERSION)]
    name: Annotated[str, Range(0, 64)]
    time_ms: U64
    scheme: str
    validators: Annotated[tuple[GenesisValidator, ...], Range(1, MAX_COMMITTEE_SIZE)]
    rollups: Annotated[tuple[Rollup, ...], Range(1, 256)]
    fee_balances: Annotated[tuple[tuple[Address, U64], ...], Range(0, MAX_GENESIS_ENTRIES)]
    parameters: Parameters
    l1: L1Config | None = None
    allowed_validators: Annotated[tuple[Address, ...], Range(0, 1_024)] | None = ()
    predecessor: Predecessor | None = None
    is_development: bool = False
    ethereum_state: Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(0, 256)] = ()
    registration: RegistrationRules = RegistrationRules()

    def validate(self) -> None:
        keys = [validator.public_key for validator in self.validators]
        keys += [executor.public_key for rollup in self.rollups for executor in rollup.executors]
        require(self.scheme == SCHEME, "the signature scheme is unknown")
        require(is_ascending(rollup.id for rollup in self.rollups), "rollups must be strictly ascending")
        require(is_ascending(account for account, _ in self.fee_balances), "fee balances must be strictly ascending")
        require(is_ascending(self.allowed_validators or ()), "allowed validators must be strictly ascending")
        require(is_ascending(key for key, _ in self.ethereum_state), "the standard state must be strictly ascending")
        for key, value in self.ethereum_state:
            require(key[:2] in ("a/", "c/", "s/") and isinstance(value, bytes), "the standard state is an EVM's")
        require(_are_distinct(keys), "public keys must be distinct")
        require(all(map(is_valid_public_key, keys)), "public keys must have prime order")
        require(_are_distinct([validator.name for validator in self.validators]), "validator names must be distinct")
        require(_are_distinct([rollup.name for rollup in self.rollups]), "rollup names must be distinct")
        require(_are_distinct([each.chain_id for each in self.rollups if each.chain_id]), "chain ids must be distinct")
        accounts = [validator.account or validator.public_key for validator in self.validators]
        require(_are_distinct(accounts), "the validators' stake accounts must be distinct")
        require(self.bonded_accounts.isdisjoint(accounts), "no validator's account owns a seat of a secured rollup")
        kept = self.predecessor.committees if self.predecessor and self.is_upgrade else ()
        lane_share = (64 << 20) // max(map(len, (self.validators, *kept)))
        require(self.parameters.max_batch_bytes + 1_024 <= lane_share, "a batch must fit in its lane's memory (L3)")
        if self.predecessor is not None:
            require(self.time_ms >= self.predecessor.commitment.time_ms, "a continuation follows its predecessor")
        if self.l1 is not None:
            addresses = [validator.l1_address for validator in self.validators]
            require(all(len(address) == 20 for address in addresses), "every validator needs an L1 address")
            require(_are_distinct(addresses), "L1 addresses must be distinct")
        require(not self.pins or (self.l1 is None and self.predecessor is None), "a fork has no L1 or predecessor")

    @property
    def pins(self) -> dict[RollupId, Pin]:
        """The pin of each forked rollup (A56)."""
        evms = [each for each in self.rollups if self.is_development and each.vm == EVM_VM and not each.executors]
        values = {each.id: dict(each.state).get("pin") for each in evms}
        return {rollup: decode(value, Pin) for rollup, value in values.items() if isinstance(value, bytes)}

    @cached_property
    def hash(self) -> Digest:
        """The genesis hash, which the signatures of validators and executors cover."""
        return hash_tagged(Tag.GENESIS, encode(self))

    @property
    def network_id(self) -> Digest:
        """The hash of the network's first genesis, which the signatures of clients cover."""
        return self.hash if self.predecessor is None else self.predecessor.network_id

    @property
    def first_time_ms(self) -> int:
        """The time of the network's first genesis."""
        return self.time_ms if self.predecessor is None else self.predecessor.first_time_ms

    @property
    def first_parameters(self) -> Parameters:
        """The parameters of the network's first genesis."""
        return self.parameters if self.predecessor is None else self.predecessor.first_parameters

    @property
    def first_epoch(self) -> Epoch:
        """The epoch of the block that follows the genesis block (U3)."""
        if self.predecessor is None:
            return 0
        last = self.predecessor.commitment
        return last.epoch + 1 if last.is_closing else last.epoch

    @property
    def is_upgrade(self) -> bool:
        """Whether this is a continuation that keeps the elected committees (U3)."""
        return self.predecessor is not None and not self.predecessor.is_recovery

    @cached_property
    def founders(self) -> Committee:
        """The validators that started the network or its latest recovery."""
        first_id = 0 if self.predecessor is None else self.predecessor.first_founder_id
        validators = [each.to_validator(i) for i, each in enumerate(self.validators, first_id)]
        return make_committee(self.hash, self.first_epoch, validators)

    @property
    def founding_time_ms(self) -> int:
        """The time that tells whether the keys derive from a seed (E9)."""
        has_first_founders = self.is_upgrade and self.founders.validators[0].id == 0
        return self.first_time_ms if has_first_founders else self.time_ms

    @cached_property
    def committee(self) -> Committee:
        """The validators of the first epoch."""
        return self.committees[self.first_epoch] if self.is_upgrade else self.founders

    @property
    def committees(self) -> dict[Epoch, Committee]:
        """The committees of the first two epochs (E1)."""
        both = (self.founders.validators, self.founders.validators)
        if self.predecessor is not None and self.is_upgrade:
            both = self.predecessor.committees
        numbered = enumerate(both, self.first_epoch)
        return {epoch: make_committee(self.hash, epoch, members) for epoch, members in numbered}

    @cached_property
    def secured_rollups(self) -> frozenset[RollupId]:
        return frozenset(rollup.id for rollup in self.rollups if rollup.is_secured)

    @property
    def bonded_accounts(self) -> set[Address]:
        """The accounts that start with the executor bond (W5)."""
        return {account for rollup in self.rollups if rollup.is_secured for account in rollup.seat_accounts}

    @property
    def header(self) -> BlockHeader:
        """The genesis block."""
        cut = (Tip(0, ZERO_DIGEST),) * self.committee.size
        header = BlockHeader(0, 0, 0, 0, hash_tagged(Tag.GENESIS_BLOCK, self.hash), self.time_ms, 0, cut)
        height = 0 if self.predecessor is None else self.predecessor.commitment.height
        return replace(header, epoch=self.first_epoch, height=height)

    @property
    def min_decide_within(self) -> int:
        """The shortest timeout of a bundle that touches an external rollup (A21)."""
        return min(MAX_DECIDE_WITHIN, self.founders.max_faulty_leader_run + self.catch_up_ticks + 2)

    @property
    def catch_up_ticks(self) -> int:
        """The most uncounted time that the deadline clock remembers (A55)."""
        return min(2 * self.founders.max_faulty_leader_run + 1, 7)

    @property
    def state_quotas(self) -> dict[RollupId, int]:
        """The quota of the system state and of each embedded rollup (A28)."""
        rollups = {each.id: each.state_quota for each in self.rollups if not each.executors}
        return {0: self.parameters.system_state_quota, **rollups}

    @property
    def blocking_ticks(self) -> int:
        """The number of heights for which a pending bundle may delay another item (A25)."""
        return max(self.parameters.max_blocking_ticks, self.min_decide_within)

    def may_validate(self, account: Address) -> bool:
        """Return whether the account may bond stake and register keys (K1)."""
        founders = [] if self.is_upgrade else [validator.account for validator in self.founders.validators]
        return self.allowed_validators is None or account in (*founders, *self.allowed_validators)

    def get_rollup(self, rollup: RollupId) -> Rollup:
        """Return the rollup with this id, or raise `KeyError`."""
        return {each.id: each for each in self.rollups}[rollup]


def _are_distinct(values: Sequence[object]) -> bool:
    return len(set(values)) == len(values)
