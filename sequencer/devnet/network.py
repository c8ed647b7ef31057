"""Draw one network on paper: keys from a seed, ports, genesis, and the home of every node.

With a seed all keys follow from it, the genesis time is fixed and the search for ports starts
at a fixed place: the chain id is the same again as long as the same ports are free. Without
a seed everything is fresh.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from sequencer.api.results import DevAccount
from sequencer.crypto.signatures import SCHEME, Ed25519Signer
from sequencer.devnet.accounts import make_accounts, make_fee_balances, make_rollup_state
from sequencer.devnet.executors import ExecutorConfig, ExecutorSpec, generate_executors, make_default_executors
from sequencer.devnet.ports import HOST, find_free_ports
from sequencer.devnet.rollups import parse_rollups
from sequencer.errors import LocalError
from sequencer.node.home import NodeKeys, NodeSettings, compute_peer_ids, write_home
from sequencer.types.genesis import Genesis, GenesisValidator, HostAddress, Rollup, RollupKind
from sequencer.types.parameters import Parameters

MAX_LOCAL_VALIDATORS = 32
"""Processes that one machine is asked to run."""
SEEDED_GENESIS_TIME_MS = 1_767_225_600_000
"""Genesis time of a seeded network: 2026-01-01, 00:00 UTC."""
SNAPSHOTS_PER_RETAIN = 2
"""Snapshots in the heights that `--retain` keeps: blocks go only when a snapshot stands above them."""
HOST_ROLES = ("votes", "data", "open")
DEVNET_PARAMETERS = Parameters(
    view_timeout_base_ms=200,
    pace_ms=80,
    max_batch_delay_ms=50,
    have_interval_ms=25,
)
"""Times for several validators on one machine: they share its cores, so fewer and fuller messages
are quicker. Measured at 200 tx/s with four validators on two cores: a sixth less CPU time and
a shorter median latency than with the protocol's defaults, which suit one machine each."""


@dataclass(frozen=True, slots=True)
class DevnetConfig:
    """What the user asked for."""

    validators: int
    rollups: str
    """`name[:machine][:split=N]`, separated by commas."""
    seed: int | None
    retain_heights: int | None
    name: str = "devnet"


@dataclass(frozen=True, slots=True)
class Endpoints:
    """Where one validator listens."""

    name: str
    host: str
    """IPv4 address."""
    ports: tuple[int, int, int]
    """Of the hosts votes, data and open."""


@dataclass(frozen=True, slots=True)
class NetworkSpec:
    """A network that exists on paper only."""

    genesis: Genesis
    keys: tuple[NodeKeys, ...]
    """By validator index."""
    accounts: tuple[DevAccount, ...]
    executors: tuple[ExecutorSpec, ...] = ()
    """Of all split rollups, ascending by name."""


def generate_network(
    wish: DevnetConfig, seats: Sequence[Endpoints] | None = None, executor_seats: Sequence[ExecutorConfig] | None = None
) -> NetworkSpec:
    """Return the network that the user wished for; without `seats`, on loopback ports that are free now."""
    if not 1 <= wish.validators <= MAX_LOCAL_VALIDATORS:
        raise LocalError(f"--validators must be 1..{MAX_LOCAL_VALIDATORS}, is {wish.validators}")
    root = secrets.token_bytes(32) if wish.seed is None else derive_secret(b"", f"seed {wish.seed}")
    seats = choose_endpoints(wish.validators, root) if seats is None else seats
    keys = tuple(_make_keys(root, seat.name) for seat in seats)
    accounts = make_accounts(lambda label: derive_secret(root, label))
    if executor_seats is None:
        executor_seats = [seat for rollup in parse_rollups(wish.rollups) for seat in make_default_executors(rollup)]
    executors = generate_executors(executor_seats, lambda label: derive_secret(root, label))
    genesis = Genesis(
        name=wish.name,
        time_ms=SEEDED_GENESIS_TIME_MS if wish.seed is not None else time.time_ns() // 1_000_000,
        scheme=SCHEME,
        validators=tuple(_make_validator(seat, key) for seat, key in zip(seats, keys, strict=True)),
        rollups=_make_rollups(wish.rollups, accounts, executors),
        fee_balances=make_fee_balances(accounts),
        parameters=_make_parameters(wish.retain_heights),
    )
    genesis.verify()
    return NetworkSpec(genesis, keys, accounts, executors)


def choose_endpoints(count: int, root: bytes) -> tuple[Endpoints, ...]:
    """Return seats `val0`… on free loopback ports; where the search starts depends on `root`."""
    ports = find_free_ports(3 * count, int.from_bytes(derive_secret(root, "ports")[:4], "big"))
    return tuple(
        Endpoints(f"val{index}", HOST, (ports[3 * index], ports[3 * index + 1], ports[3 * index + 2]))
        for index in range(count)
    )


def derive_secret(root: bytes, label: str) -> bytes:
    """Return the 32 bytes that belong to `label` under `root`."""
    return hashlib.sha256(b"sequencer devnet\0" + root + label.encode()).digest()


def write_homes(
    blueprint: NetworkSpec, directory: Path, settings: Sequence[NodeSettings], is_devnet: bool = True
) -> None:
    """Write a home per setting below `directory`: validators, then executors; only a devnet's know the accounts."""
    accounts = blueprint.accounts if is_devnet else None
    all_keys = (*blueprint.keys, *(executor.keys for executor in blueprint.executors))
    for keys, setting in zip(all_keys, settings, strict=True):
        write_home(directory / setting.name, setting, keys, blueprint.genesis, accounts)


def make_full_node_keys(seed: int | None, name: str) -> NodeKeys:
    """Return the only key of a full node: the identity of its open host."""
    root = secrets.token_bytes(32) if seed is None else derive_secret(b"", f"seed {seed}")
    return NodeKeys(None, None, None, derive_secret(root, f"{name} open"))


def _make_keys(root: bytes, name: str) -> NodeKeys:
    return NodeKeys(*(derive_secret(root, f"{name} {role}") for role in ("vote", *HOST_ROLES)))


def _make_validator(seat: Endpoints, keys: NodeKeys) -> GenesisValidator:
    assert keys.consensus is not None
    peer_ids = compute_peer_ids(keys)
    hosts = [
        HostAddress(peer_ids[role], f"/ip4/{seat.host}/tcp/{port}")
        for role, port in zip(HOST_ROLES, seat.ports, strict=True)
    ]
    return GenesisValidator(seat.name, Ed25519Signer(keys.consensus).public_key, 1, *hosts)


def _make_rollups(text: str, accounts: Sequence[DevAccount], executors: Sequence[ExecutorSpec]) -> tuple[Rollup, ...]:
    rollups = []
    for number, wish in enumerate(parse_rollups(text), 1):
        members = tuple(executor.genesis_entry for executor in executors if executor.config.rollup == wish.name)
        if len(members) != wish.executors:
            raise LocalError(f"--executors: {wish.name} has {wish.executors} executors, {len(members)} are named")
        kind = RollupKind.EXTERNAL if members else RollupKind.EMBEDDED
        state = make_rollup_state(wish.vm, accounts)
        rollups.append(Rollup(number, wish.name, wish.vm, kind, state, members))
    return tuple(rollups)


def _make_parameters(retain_heights: int | None) -> Parameters:
    if retain_heights is None:
        return DEVNET_PARAMETERS
    interval = min(DEVNET_PARAMETERS.snapshot_interval_heights, max(1, retain_heights // SNAPSHOTS_PER_RETAIN))
    parameters = replace(DEVNET_PARAMETERS, retain_heights=retain_heights, snapshot_interval_heights=interval)
    parameters.verify()
    return parameters
