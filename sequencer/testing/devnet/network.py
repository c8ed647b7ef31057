"""Generate the keys and genesis of a new network, for `sequencer devnet` and `sequencer init`.

Keys are random unless a seed is given. A seed also fixes the genesis time, so it reproduces the network id.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any

from sequencer.api.results.state import DevAccount
from sequencer.node.home.home import VALIDATOR_HOSTS, NodeKeys
from sequencer.node.home.key_sets import KeySet
from sequencer.node.home.member import ExecutorMember, Member, ValidatorMember, describe_validator
from sequencer.protocol.chain.directory import DERIVED_CHAIN_IDS
from sequencer.protocol.chain.genesis import DEVELOPMENT_TIME_MS, Genesis, Rollup, RollupKind
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import SCHEME
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.chain_settings import CHAIN_SETTINGS_KEY, ChainSettings
from sequencer.protocol.ethereum.transaction import MAX_CODE_BYTES
from sequencer.protocol.items.control import CONTROLLER
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address
from sequencer.testing.devnet.genesis.accounts import (
    make_accounts,
    make_fee_balances,
    make_rollup_state,
    make_stake_accounts,
)
from sequencer.testing.devnet.genesis.allocations import allocate
from sequencer.testing.devnet.genesis.evm_genesis import FundedAccounts, make_development_contracts, make_evm_state
from sequencer.testing.devnet.genesis.executors import (
    ExecutorConfig,
    ExecutorSpec,
    check_executor_rollups,
    generate_executors,
    list_genesis_executors,
    make_default_executors,
)
from sequencer.testing.devnet.genesis.overrides import group_state_files, override_parameters, override_state
from sequencer.testing.devnet.genesis.rollups import divide_state_quota, parse_rollups
from sequencer.testing.devnet.profile import DEVELOPMENT_PARAMETERS
from sequencer.vm.builtin.assets import verify_genesis_assets
from sequencer.vm.discovery import describe_plugin

MAX_LOCAL_VALIDATORS = 32
GETH_BLOCKING_HEIGHTS = 64
"""An execution client runs queued bundles one by one, so the default limit would time out a short burst (A25)."""
L1_EPOCH_MS = 10_000
"""The default epoch length of a devnet with an L1. A withdrawal waits for the end of its epoch."""
DEVNET_PARAMETERS: dict[str, Any] = {
    "rollup_deposit": 1_000_000,
    "executor_bond": 100_000_000,
    "upload_deposit": 5_000_000,
    "challenge_ms": 20_000,
    "challenge_heights": 30,
}
"""A devnet's user accounts can afford every deposit and bond, and exports leave a secured rollup soon."""
DEVNET_GAS_PER_SECOND = 100_000_000
"""The gas rate and burst of each EVM rollup on a devnet with the public profile."""
TOTAL_GAS_PER_SECOND = 10_000_000
"""The rate that all gas budgets of any other network share. One thread runs the slowest code at about 35 million."""
DEFAULT_TIMING_VALIDATORS = 4
"""The number of validators that can share a small machine with the default timing."""


@dataclass(frozen=True, slots=True)
class DevnetConfig:
    """The options that determine a network's genesis."""

    validators: int
    rollups: str
    """Comma-separated `NAME[:VM][:executors=N]` entries."""
    seed: int | None
    name: str = "devnet"
    allocations: tuple[str, ...] = ()
    """The `--alloc` entries, each starting with a hex address."""
    state_files: tuple[str, ...] = ()
    """The `--genesis-state` entries."""
    parameters: tuple[str, ...] = ()
    """The `--param` entries, each `NAME=VALUE`."""
    has_public_keys: bool = True
    """Whether this is a devnet, which has open staking, well-known accounts and chain ids, and a larger gas budget."""
    l1: str | None = None
    """The `--l1` option. With an L1, all ether on embedded rollups comes from deposits."""
    freeze_delay: int | None = None
    """The `--freeze-delay` option."""
    is_development: bool = False
    """Whether the genesis admits test controls (A43), and the nodes have the development profile."""
    accounts: FundedAccounts = field(default_factory=FundedAccounts)
    """The Ethereum accounts of a devnet."""
    base_fee: int | None = None
    """The `--base-fee` option, in wei."""
    code_size_limit: int | None = None
    """The `--code-size-limit` option, in bytes."""


@dataclass(frozen=True, slots=True)
class NetworkSpec:
    """A generated genesis and all private keys that belong to it."""

    genesis: Genesis
    keys: tuple[NodeKeys, ...]
    """Validator keys, in genesis order."""
    accounts: tuple[DevAccount, ...]
    executors: tuple[ExecutorSpec, ...] = ()
    """Executors of all external rollups, sorted by name."""
    stake_accounts: tuple[DevAccount, ...] = ()
    """The account that owns each validator's stake, in genesis order."""
    inherited_state: bytes | None = None
    """The initial state of a continuation."""


def generate_network(
    config: DevnetConfig,
    names: Sequence[str] | None = None,
    executor_configs: Sequence[ExecutorConfig] | None = None,
    funded: Sequence[Address] = (),
) -> NetworkSpec:
    """Generate a network in memory. Raise `LocalError` if the configuration is invalid.

    By default, validators are named `val0`, `val1`, ... and executors are named after their rollups. The genesis
    gives balances to the `funded` addresses as well as to the named accounts.
    """
    if not 1 <= config.validators <= MAX_LOCAL_VALIDATORS:
        raise LocalError(f"--validators: expected 1..{MAX_LOCAL_VALIDATORS}, got {config.validators}")
    root = secrets.token_bytes(32) if config.seed is None else derive_secret(b"", f"seed {config.seed}")
    names = names or [f"val{index}" for index in range(config.validators)]
    keys = tuple(make_validator_keys(root, name) for name in names)
    accounts = make_accounts(lambda label: derive_secret(root, label))
    owners = make_stake_accounts(names, lambda label: derive_secret(root, label))
    if executor_configs is None:
        executor_configs = [
            entry for rollup in parse_rollups(config.rollups) for entry in make_default_executors(rollup)
        ]
    executors = generate_executors(executor_configs, lambda label: derive_secret(root, label))
    members: list[Member] = [
        describe_validator(name, None, each, owner.address)
        for name, each, owner in zip(names, keys, owners, strict=True)
    ]
    genesis = make_genesis(config, [*members, *(each.member for each in executors)], root, accounts, funded)
    return NetworkSpec(genesis, keys, accounts, executors, owners)


def make_genesis(
    config: DevnetConfig,
    members: Sequence[Member],
    root: bytes,
    accounts: Sequence[DevAccount] = (),
    funded: Sequence[Address] = (),
) -> Genesis:
    """Assemble a genesis from public keys. `root` seeds its EVM chain ids. Raise `LocalError` if it is invalid."""
    validators = [each for each in members if isinstance(each, ValidatorMember)]
    clients = {rollup.name for rollup in parse_rollups(config.rollups) if rollup.supports.engine_api}
    chains = {rollup.name for rollup in parse_rollups(config.rollups) if rollup.chain_id}
    watched = {rollup.name for rollup in parse_rollups(config.rollups) if rollup.supports.fraud_proofs}
    executors = [each for each in members if isinstance(each, ExecutorMember)]
    payers = [each.account for each in executors if each.rollup in chains]
    payers += [each.public_key for each in executors if each.rollup in watched]
    seat_owners = [each.stake_account for each in executors if each.stake_account]
    controllers = [CONTROLLER.public_key] if config.is_development else []
    parameters = _scale_timing(config.validators) if config.has_public_keys else Parameters()
    if clients:
        parameters = replace(parameters, max_blocking_heights=GETH_BLOCKING_HEIGHTS)
    if config.is_development:
        parameters = replace(parameters, **DEVELOPMENT_PARAMETERS)
    elif config.has_public_keys:
        parameters = replace(parameters, evm_gas_per_second=DEVNET_GAS_PER_SECOND, evm_gas_burst=DEVNET_GAS_PER_SECOND)
    else:
        # Encrypted bundles have a budget besides those of the rollups (A34).
        budgets = 1 + sum(rollup.supports.evm_bundles for rollup in parse_rollups(config.rollups))
        parameters = replace(parameters, evm_gas_per_second=TOTAL_GAS_PER_SECOND // budgets)
    if config.has_public_keys:
        parameters = replace(parameters, **DEVNET_PARAMETERS)
    if config.l1 and config.has_public_keys:
        parameters = replace(parameters, epoch_ms=L1_EPOCH_MS)
    parameters = override_parameters(parameters, config.parameters)
    extra_contracts = make_development_contracts() if config.is_development else {}
    genesis = Genesis(
        name=config.name,
        time_ms=DEVELOPMENT_TIME_MS if config.seed is not None else time.time_ns() // 1_000_000,
        scheme=SCHEME,
        validators=tuple(each.to_genesis() for each in validators),
        rollups=_make_rollups(config, root, parameters, accounts, funded, members),
        fee_balances=make_fee_balances(
            accounts, [*funded, *payers, *controllers], [*(each.account for each in validators), *seat_owners]
        ),
        allowed_validators=None if config.has_public_keys else (),
        parameters=parameters,
        is_development=config.is_development,
        ethereum_state=tuple(sorted((make_evm_state(has_public_keys=False) | extra_contracts).items())),
    )
    if config.allocations:
        genesis = allocate(genesis, config.allocations)
    genesis.verify()
    verify_genesis_assets(genesis)
    return genesis


def derive_secret(root: bytes, label: str) -> bytes:
    """Derive a 32-byte secret from a root secret and a label."""
    return hashlib.sha256(b"sequencer devnet\0" + root + label.encode()).digest()


def make_full_node_keys(seed: int | None, name: str) -> NodeKeys:
    """Generate a full node's only key, its libp2p identity."""
    root = secrets.token_bytes(32) if seed is None else derive_secret(b"", f"seed {seed}")
    return NodeKeys((), None, None, derive_secret(root, f"{name} open"))


def make_validator_keys(root: bytes, name: str) -> NodeKeys:
    """Derive a validator's first key set and its host keys from a root secret."""
    key_set = KeySet.generate(lambda role: derive_secret(root, f"{name} {role}"))
    votes, data, public = (derive_secret(root, f"{name} {role}") for role in VALIDATOR_HOSTS)
    return NodeKeys((key_set,), votes, data, public)


def _draw_chain_ids(root: bytes) -> Iterator[int]:
    """Yield chain ids that no other network has, so that Ethereum transactions cannot be replayed between them."""
    for index in count():
        yield DERIVED_CHAIN_IDS[int.from_bytes(derive_secret(root, f"chain id {index}")) % len(DERIVED_CHAIN_IDS)]


def _make_rollups(
    network: DevnetConfig,
    root: bytes,
    parameters: Parameters,
    accounts: Sequence[DevAccount],
    funded: Sequence[Address],
    members: Sequence[Member],
) -> tuple[Rollup, ...]:
    configs = parse_rollups(network.rollups, None if network.has_public_keys else _draw_chain_ids(root))
    quotas = divide_state_quota(configs, parameters.system_state_quota)
    files = group_state_files(network.state_files, [config.name for config in configs])
    check_executor_rollups(members, [config.name for config in configs])
    rollups = []
    for number, (config, quota) in enumerate(zip(configs, quotas, strict=True), 1):
        executors = list_genesis_executors(members, config.name)
        if len(executors) != config.executors:
            raise LocalError(
                f"--executors: rollup {config.name!r} needs {config.executors} executors, got {len(executors)}"
            )
        kind = RollupKind.EXTERNAL if executors else RollupKind.EMBEDDED
        has_bridge = network.l1 and config.supports.bridge
        has_ether = network.has_public_keys and not has_bridge
        entries = dict(make_rollup_state(config, accounts, funded, network.accounts if has_ether else None))
        if network.is_development and config.chain_id:
            entries |= make_development_contracts()
        entries = override_state(entries, files[config.name], is_ethereum=bool(config.chain_id))
        if config.supports.controls and (network.base_fee, network.code_size_limit) != (None, None):
            base_fee = None if network.base_fee is None else (1, network.base_fee)
            settings = ChainSettings(base_fee=base_fee, max_code_bytes=network.code_size_limit or MAX_CODE_BYTES)
            entries[CHAIN_SETTINGS_KEY] = encode(settings)
        state = tuple(sorted((key, value) for key, value in entries.items() if value))
        plugin = describe_plugin(config.vm)
        fields = config.chain_id, plugin, b"", quota, config.call_group, config.gas_per_second, config.security
        rollups.append(Rollup(number, config.name, config.vm, kind, state, executors, *fields))
    return tuple(rollups)


def _scale_timing(validators: int) -> Parameters:
    """Return longer intervals for a larger devnet, in which each validator has less CPU and more messages."""
    defaults, scale = Parameters(), max(1, validators / DEFAULT_TIMING_VALIDATORS)
    names = (
        "view_timeout_base_ms",
        "max_view_timeout_ms",
        "pace_ms",
        "batch_interval_ms",
        "have_interval_ms",
        "fetch_retry_ms",
    )
    scaled: dict[str, Any] = {name: int(getattr(defaults, name) * scale) for name in names}
    return replace(defaults, **scaled)
