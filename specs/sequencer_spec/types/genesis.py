"""The genesis, which defines a network (genesis.md, "Genesis")."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, NamedTuple, TypeAlias

from sequencer_spec.encoding import U32, U32_MAX, U64, Pattern, Range, decode, encode, is_ascending, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.signatures import SCHEME, is_valid_public_key
from sequencer_spec.types.batch import BATCH_OVERHEAD_BYTES, LANE_MEMORY_BYTES
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.committee import Committee, Validator, make_committee
from sequencer_spec.types.extension import PREREQUISITES, ROLLUP_EXTENSIONS, Extension
from sequencer_spec.types.l1 import L1Config
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import (
    L1_ADDRESS_BYTES,
    MAX_COMMITTEE_SIZE,
    MAX_EXECUTORS,
    SYSTEM_NAME,
    SYSTEM_NAMESPACE,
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

PROTOCOL_VERSION = 24
MAX_GENESIS_ENTRIES = 120_000
MIN_GAS_PER_SECOND = 4_000_000
MAX_GETH_GAS_PER_SECOND = 35_000_000
MAX_WAIT_TICKS = 256
MAX_GRACE_TICKS = 128
MAX_CATCH_UP_TICKS = 7
DATA_VM = "data"
EVM_VM = "evm"
GETH_VM = "geth"
CLIENT_VM = "client"
VMS_WITH_CLIENTS = (GETH_VM, CLIENT_VM)
"""The VMs whose executors drive an execution client (A37)."""

Members: TypeAlias = Annotated[tuple[Validator, ...], Range(1, MAX_COMMITTEE_SIZE)]
Name: TypeAlias = Annotated[str, Pattern(r"[a-z][a-z0-9-]{0,31}")]


@dataclass(frozen=True)
class GenesisValidator:
    """A validator and the peer ids of its three hosts ("Genesis")."""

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
        """Return this validator as a member of the first two committees, with `index` as its id (E1)."""
        return Validator(
            name=self.name,
            public_key=self.public_key,
            power=self.power,
            id=index,
            account=self.account or self.public_key,
            l1_address=self.l1_address,
            encryption_key=self.encryption_key,
            votes=self.votes,
            data=self.data,
            open=self.open,
        )


@dataclass(frozen=True)
class GenesisExecutor:
    """An executor of an external rollup ("Genesis")."""

    name: Name
    public_key: PublicKey
    account: Address | None = None


class RollupKind(enum.StrEnum):
    """Whether every node executes a rollup, or only its executors ("Genesis")."""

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
    """A rollup and its initial state ("Genesis")."""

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
    fee_recipient: OptionalL1Address = b""

    def validate(self) -> None:
        """Check that the rollup's lists ascend, and that its kind, VM and settings fit together ("Genesis")."""
        is_external = self.kind == RollupKind.EXTERNAL
        require(self.name != SYSTEM_NAME, "the name of namespace 0 is reserved")
        require(is_ascending(key for key, _ in self.state), "state entries must be strictly ascending")
        require(is_ascending(executor.name for executor in self.executors), "executors must be strictly ascending")
        require(bool(self.executors) == is_external, "exactly the external rollups have executors")

        has_client = self.vm in VMS_WITH_CLIENTS
        if is_external:
            require(self.vm != DATA_VM, "the VM requires the other kind")
        else:
            require(not has_client, "the VM requires the other kind")

        if self.vm == CLIENT_VM:
            require(not self.state, "a client has its own genesis")

        is_ethereum = self.vm in (EVM_VM, GETH_VM)
        require(bool(self.chain_id) == is_ethereum, "exactly the Ethereum rollups have a chain id")
        if self.fee_recipient:
            require(is_ethereum, "only an Ethereum rollup has a fee recipient")
            require(len(self.fee_recipient) == L1_ADDRESS_BYTES, "an address has 20 bytes")
        require(len(self.recovery_address) in (0, L1_ADDRESS_BYTES), "a recovery address is empty or has 20 bytes")
        if self.call_group != 0:
            require(self.is_embedded_evm, "only embedded EVMs have a call group")
        check_gas_rate(self.gas_per_second, self.vm, is_external=is_external, is_secured=self.is_secured)

        if self.is_secured:
            require(is_external and not has_client, "validators can run a secured rollup")
        if self.security == Security.VALIDITY:
            require(self.vm == "transfer" and self.plugin is None, "a validity rollup has the VM transfer")

    @property
    def is_embedded_evm(self) -> bool:
        """Whether this is an EVM that every node executes, which takes Ethereum transactions as items (A29)."""
        return self.vm == EVM_VM and not self.executors

    @property
    def is_secured(self) -> bool:
        """Whether this is an optimistic or a validity rollup (W1)."""
        return self.security != Security.ATTESTED

    @property
    def extensions(self) -> set[Extension]:
        """The extensions that a genesis has because it lists this rollup (N1)."""
        conditions = {
            Extension.DIRECTORY: any(executor.account is not None for executor in self.executors),
            Extension.PLUGINS: self.plugin is not None,
            Extension.ETHEREUM: self.vm in (EVM_VM, GETH_VM),
            Extension.EXECUTION_CLIENTS: self.vm in VMS_WITH_CLIENTS,
            Extension.SECURED_ROLLUPS: self.is_secured,
            Extension.VALIDITY_PROOFS: self.security == Security.VALIDITY,
        }
        return {extension for extension, holds in conditions.items() if holds}

    @property
    def coinbase(self) -> bytes:
        """The address that receives the priority fees of an Ethereum rollup (A32)."""
        return self.fee_recipient or bytes(L1_ADDRESS_BYTES)

    @property
    def seat_accounts(self) -> list[Address]:
        """The account that owns each executor's seat (A52)."""
        return [executor.account or executor.public_key for executor in self.executors]

    @property
    def executor_threshold(self) -> int:
        """The fewest signatures in an executor certificate, which is f + 1 (A9)."""
        max_faulty = (len(self.executors) - 1) // 2
        return max_faulty + 1


def check_gas_rate(gas_per_second: int, vm: str, is_external: bool, is_secured: bool) -> None:
    """Check that a rollup of the genesis or of a registration has the gas rate that its kind needs ("Genesis", A51)."""
    is_external_ethereum = is_external and vm in (EVM_VM, GETH_VM)
    if is_external_ethereum or vm == CLIENT_VM or is_secured:
        is_valid = gas_per_second >= MIN_GAS_PER_SECOND
    else:
        is_valid = gas_per_second == 0
    require(is_valid, "exactly the external Ethereum, the client and the secured rollups have a gas rate")

    if vm == GETH_VM:
        require(gas_per_second <= MAX_GETH_GAS_PER_SECOND, "a block of geth must fit in 8 MiB")


@dataclass(frozen=True)
class RegistrationRules:
    """Who may register a rollup, and what all such rollups may use together (A51)."""

    accounts: Annotated[tuple[Address, ...], Range(0, 1_024)] | None = ()
    call_groups: Annotated[tuple[Annotated[int, Range(1, 255)], ...], Range(0, 255)] = ()
    gas_per_second: U64 = 10_000_000
    state_bytes: U64 = 64 << 30
    places: U32 = 256

    def validate(self) -> None:
        """Check that the allowed registrants and the open call groups ascend ("Genesis")."""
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
        """Check that a continuation follows a closing block, unless it is a recovery (U3)."""
        require(self.is_recovery or self.commitment.is_closing, "an upgrade follows a closing block")


@dataclass(frozen=True)
class Genesis:
    """A network's configuration and its state at height 0 ("Genesis")."""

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
        """Check the requirements that span several fields of the genesis ("Genesis")."""
        require(self.scheme == SCHEME, "the signature scheme is unknown")
        self._validate_lists()
        self._validate_identities()
        self._validate_batch_size()

        if self.predecessor is not None:
            require(self.time_ms >= self.predecessor.commitment.time_ms, "a continuation follows its predecessor")
        if self.l1 is not None:
            addresses = [validator.l1_address for validator in self.validators]
            require(
                all(len(address) == L1_ADDRESS_BYTES for address in addresses), "every validator needs an L1 address"
            )
            require(_are_distinct(addresses), "L1 addresses must be distinct")

        if self.pins:
            require(self.l1 is None and self.predecessor is None, "a fork has no L1 or predecessor")

    def _validate_lists(self) -> None:
        """Check that the lists of the genesis ascend, and that its Ethereum state has an EVM's entries ("Genesis")."""
        require(is_ascending(rollup.id for rollup in self.rollups), "rollups must be strictly ascending")
        require(is_ascending(account for account, _ in self.fee_balances), "fee balances must be strictly ascending")
        require(is_ascending(self.allowed_validators or ()), "allowed validators must be strictly ascending")
        require(is_ascending(key for key, _ in self.ethereum_state), "the standard state must be strictly ascending")
        for key, value in self.ethereum_state:
            is_evm_entry = key.startswith(("a/", "c/", "s/")) and isinstance(value, bytes)
            require(is_evm_entry, "the standard state is an EVM's")

    def _validate_identities(self) -> None:
        """Check that the keys are valid, and that no key, name, chain id or stake account is shared ("Genesis")."""
        keys = [validator.public_key for validator in self.validators]
        for rollup in self.rollups:
            keys += [executor.public_key for executor in rollup.executors]
        require(_are_distinct(keys), "public keys must be distinct")
        require(all(map(is_valid_public_key, keys)), "public keys must have prime order")

        require(_are_distinct([validator.name for validator in self.validators]), "validator names must be distinct")
        require(_are_distinct([rollup.name for rollup in self.rollups]), "rollup names must be distinct")
        chain_ids = [rollup.chain_id for rollup in self.rollups if rollup.chain_id]
        require(_are_distinct(chain_ids), "chain ids must be distinct")

        accounts = [validator.account or validator.public_key for validator in self.validators]
        require(_are_distinct(accounts), "the validators' stake accounts must be distinct")
        require(self.bonded_accounts.isdisjoint(accounts), "no validator's account owns a seat of a secured rollup")

    def _validate_batch_size(self) -> None:
        """Check that the largest batch fits a lane's share of memory in every committee of the genesis (L3)."""
        sizes = [len(self.validators)]
        if self.predecessor is not None and self.is_upgrade:
            sizes += [len(members) for members in self.predecessor.committees]

        share_bytes = LANE_MEMORY_BYTES // max(sizes)
        batch_bytes = self.parameters.max_batch_bytes + BATCH_OVERHEAD_BYTES
        require(batch_bytes <= share_bytes, "a batch must fit in its lane's memory (L3)")

    @cached_property
    def extensions(self) -> frozenset[Extension]:
        """The extensions that every node of this network must implement (N1)."""
        has_stake_accounts = any(validator.account is not None for validator in self.validators)
        allows_registration = self.registration.accounts != ()
        conditions = {
            Extension.STAKING: has_stake_accounts or self.allowed_validators != (),
            Extension.DIRECTORY: allows_registration,
            Extension.UPGRADES: self.predecessor is not None,
            Extension.ENCRYPTION: any(validator.encryption_key for validator in self.validators),
            Extension.BRIDGE: self.l1 is not None,
            Extension.DEVELOPMENT: self.is_development,
        }
        extensions = {extension for extension, holds in conditions.items() if holds}
        for rollup in self.rollups:
            extensions.update(rollup.extensions)
        if allows_registration:
            extensions.update(ROLLUP_EXTENSIONS)

        for extension, prerequisites in PREREQUISITES.items():
            if extension in extensions:
                extensions.update(prerequisites)
        return frozenset(extensions)

    @property
    def pins(self) -> dict[RollupId, Pin]:
        """The pin of each forked rollup (A56)."""
        pins = {}
        for rollup in self.rollups:
            if self.is_development and rollup.is_embedded_evm:
                value = dict(rollup.state).get("pin")
                if isinstance(value, bytes):
                    pins[rollup.id] = decode(value, Pin)
        return pins

    @cached_property
    def hash(self) -> Digest:
        """The genesis hash, which the signatures of validators and executors cover (G2)."""
        return hash_tagged(Tag.GENESIS, encode(self))

    @property
    def network_id(self) -> Digest:
        """The hash of the network's first genesis, which the signatures of clients cover (U3)."""
        return self.hash if self.predecessor is None else self.predecessor.network_id

    @property
    def first_time_ms(self) -> int:
        """The time of the network's first genesis, which a continuation carries over (U3)."""
        return self.time_ms if self.predecessor is None else self.predecessor.first_time_ms

    @property
    def first_parameters(self) -> Parameters:
        """The parameters of the network's first genesis, which a continuation carries over (U3)."""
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
        """The validators that started the network or its latest recovery (U3)."""
        first_id = 0 if self.predecessor is None else self.predecessor.first_founder_id
        validators = [founder.to_validator(index) for index, founder in enumerate(self.validators, first_id)]
        return make_committee(self.hash, self.first_epoch, validators)

    @property
    def founding_time_ms(self) -> int:
        """The time that tells whether the keys derive from a seed, so that the trusting period is infinite (E9)."""
        has_first_founders = self.is_upgrade and self.founders.validators[0].id == 0
        return self.first_time_ms if has_first_founders else self.time_ms

    @cached_property
    def committee(self) -> Committee:
        """The validators of the first epoch (E1)."""
        return self.committees[self.first_epoch] if self.is_upgrade else self.founders

    @property
    def committees(self) -> dict[Epoch, Committee]:
        """The committees of the first two epochs (E1)."""
        member_lists = (self.founders.validators, self.founders.validators)
        if self.predecessor is not None and self.is_upgrade:
            member_lists = self.predecessor.committees
        numbered = enumerate(member_lists, self.first_epoch)
        return {epoch: make_committee(self.hash, epoch, members) for epoch, members in numbered}

    @cached_property
    def secured_rollups(self) -> frozenset[RollupId]:
        """The ids of the optimistic and the validity rollups (W1)."""
        return frozenset(rollup.id for rollup in self.rollups if rollup.is_secured)

    @property
    def bonded_accounts(self) -> set[Address]:
        """The accounts that start with the executor bond (W5)."""
        accounts = set()
        for rollup in self.rollups:
            if rollup.is_secured:
                accounts.update(rollup.seat_accounts)
        return accounts

    @property
    def header(self) -> BlockHeader:
        """The header of the genesis block, which is the base header of the first epoch ("BlockHeader")."""
        cut = (Tip(0, ZERO_DIGEST),) * self.committee.size
        height = 0 if self.predecessor is None else self.predecessor.commitment.height
        return BlockHeader(
            epoch=self.first_epoch,
            view=0,
            height=height,
            parent_view=0,
            parent_digest=hash_tagged(Tag.GENESIS_BLOCK, self.hash),
            time_ms=self.time_ms,
            flags=0,
            cut=cut,
        )

    @property
    def grace_ticks(self) -> int:
        """The grace period G, which is the interval between timeouts (A8f)."""
        return min(self.founders.max_faulty_leader_run + self.catch_up_ticks + 2, MAX_GRACE_TICKS)

    @property
    def timeout_ticks(self) -> int:
        """The timeout T, which is the number of ticks that a bundle may use (A8e)."""
        return max(self.parameters.timeout_ticks, 2 * self.grace_ticks)

    @property
    def max_wait_ticks(self) -> int:
        """The longest wait W, within which every item is decided (A8e)."""
        return min(2 * (self.timeout_ticks + self.grace_ticks), MAX_WAIT_TICKS)

    @property
    def silence_ticks(self) -> int:
        """The silence limit S, after which a rollup that has certified nothing is silent (A13)."""
        return (self.timeout_ticks + self.grace_ticks) // 3

    @property
    def catch_up_ticks(self) -> int:
        """The most uncounted time that the deadline clock remembers (A55)."""
        return min(2 * self.founders.max_faulty_leader_run + 1, MAX_CATCH_UP_TICKS)

    @property
    def state_quotas(self) -> dict[RollupId, int]:
        """The quota of the system state and of each embedded rollup (A28)."""
        rollups = {rollup.id: rollup.state_quota for rollup in self.rollups if not rollup.executors}
        return {SYSTEM_NAMESPACE: self.parameters.system_state_quota, **rollups}

    def may_validate(self, account: Address) -> bool:
        """Return whether the account may bond stake and register keys (K1b)."""
        founders = [] if self.is_upgrade else [validator.account for validator in self.founders.validators]
        return self.allowed_validators is None or account in (*founders, *self.allowed_validators)

    def get_rollup(self, rollup: RollupId) -> Rollup:
        """Return the rollup with this id, or raise `KeyError` if the genesis lists none ("Genesis")."""
        return {listed.id: listed for listed in self.rollups}[rollup]


def _are_distinct(values: Sequence[object]) -> bool:
    """Return whether no value occurs twice, as the genesis requires of keys, names and addresses ("Genesis")."""
    return len(set(values)) == len(values)
