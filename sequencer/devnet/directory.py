"""Create or resume a devnet's directory, and assign its nodes' ports and settings.

Each node has a home, the subdirectory that holds its keys, settings and data:

    devnet.json         the configuration that the network was created with
    genesis.bin         the genesis, for `sequencer verify --genesis`
    accounts/NAME.pem   keys of the funded accounts
    val0/, val1/, ...   validator homes
    gamma-0/, ...       executor homes, here for an external rollup named gamma
    full0/, ...         full node homes
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import msgspec

from p2p.addresses import is_peer_id
from sequencer.api.results import DevAccount
from sequencer.devnet.errors import DevnetError
from sequencer.devnet.executors import get_executor_rollups, parse_behaviours
from sequencer.devnet.network import DevnetConfig, NetworkSpec, generate_network, make_full_node_keys, write_homes
from sequencer.devnet.ports import HOST, describe_owner, find_free_ports, is_port_free
from sequencer.devnet.rollups import parse_rollups
from sequencer.keys import write_key
from sequencer.node.home import (
    MAX_PORT,
    Home,
    NodeKeys,
    NodeSettings,
    compute_peer_ids,
    get_p2p_addresses,
    read_home,
    write_home,
    write_settings,
)
from sequencer.store.node_store import DEFAULT_RETAIN_BYTES
from sequencer.types.genesis import Genesis
from sequencer.types.primitives import Address

CONFIG_FILE = "devnet.json"
GENESIS_FILE = "genesis.bin"
ACCOUNTS_DIRECTORY = "accounts"
DEFAULT_RPC_PORT = 8_600
FULL_NODE_PREFIX = "full"
VALIDATOR_NAME = re.compile(r"val\d+")
MAX_FULL_NODES = 16


@dataclass(frozen=True, slots=True)
class RunOptions:
    """Options that are not part of the genesis and can change each time a devnet starts."""

    port: int | None
    """First of the consecutive RPC ports. 0 picks free ports; None prefers the previous or default ports."""
    durability: str
    is_gossip_enabled: bool
    disabled_lanes: tuple[str, ...]
    """Names of validators that must not batch transactions themselves."""
    allowed_peer_ids: tuple[str, ...]
    full_nodes: int = 0
    """Minimum number of full nodes. Resuming a devnet never removes any."""
    behaviours: tuple[str, ...] = ()
    """`NAME=BEHAVIOUR` entries for executors that misbehave deliberately."""
    retain_bytes: int | None = None
    """None selects the default, or the previous setting of a resumed node."""


def is_devnet(directory: Path) -> bool:
    """Return whether the directory contains a devnet."""
    return (directory / CONFIG_FILE).is_file()


def create(
    directory: Path, config: DevnetConfig, options: RunOptions, funded: Sequence[Address] = ()
) -> tuple[Home, ...]:
    """Create a devnet and return the homes of its validators, executors and full nodes, in that order.

    `devnet.json` is written last, so that an incomplete directory is never resumed.
    """
    network = generate_network(config, funded=funded)
    genesis, executors = network.genesis, network.executors
    names = [validator.name for validator in genesis.validators] + [executor.config.name for executor in executors]
    base_settings = make_settings([*names, *name_full_nodes(options.full_nodes)], options)
    settings = assign_executors(base_settings, genesis, [executor.keys for executor in executors], options)
    executor_addresses = {
        executor.config.name: f"{HOST}:{port}"
        for executor, port in zip(executors, _choose_any_ports(len(executors)), strict=True)
    }
    settings = [replace(setting, open=executor_addresses.get(setting.name, setting.open)) for setting in settings]
    write_network(directory, network, settings[: len(names)])
    for setting in settings[len(names) :]:
        _write_full_node(directory, setting, config.seed, network.genesis, network.accounts)
    (directory / CONFIG_FILE).write_text(json.dumps(asdict(config)) + "\n")
    return tuple(read_home(directory / setting.name) for setting in settings)


def write_network(
    directory: Path,
    network: NetworkSpec,
    settings: Sequence[NodeSettings],
    is_devnet: bool = True,
    passphrase: bytes | None = None,
) -> None:
    """Write the homes, genesis and account keys. Raise `DevnetError` unless the directory is new or empty."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise DevnetError(f"{directory} is not empty; choose a new or empty directory", "directory_not_empty")
    write_homes(network, directory, settings, is_devnet, passphrase)
    (directory / GENESIS_FILE).write_bytes(network.genesis.to_bytes())
    (directory / ACCOUNTS_DIRECTORY).mkdir(mode=0o700)
    for account in network.accounts:
        write_key(directory / ACCOUNTS_DIRECTORY / f"{account.name}.pem", account.seed, passphrase)


def check_genesis_options(
    directory: Path, validators: int | None, rollups: str | None, seed: int | None, retain: int | None
) -> None:
    """Raise `DevnetError` if an option is set and differs from the value that the devnet was created with."""
    _read_homes(directory, "val")  # An incompatible home is the more useful error.
    path = directory / CONFIG_FILE
    try:
        config = msgspec.json.decode(path.read_bytes(), type=DevnetConfig)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise DevnetError(f"{path} is invalid: {error}", "invalid_directory") from None
    for option, original, matches in (
        ("--validators", config.validators, validators in (None, config.validators)),
        ("--rollups", config.rollups, rollups is None or parse_rollups(rollups) == parse_rollups(config.rollups)),
        ("--seed", config.seed, seed in (None, config.seed)),
        ("--retain", config.retain_heights, retain in (None, config.retain_heights)),
    ):
        if not matches:
            created = f"without {option}" if original is None else f"with {option} {original}"
            raise DevnetError(
                f"{directory} was created {created}; omit {option} to resume it, or choose another --home",
                "conflicting_option",
            )


def resume(directory: Path, options: RunOptions) -> tuple[Home, ...]:
    """Apply `options` to an existing devnet and return its homes in the same order as `create`.

    RPC ports are reused when possible. P2P ports cannot change, so a busy one raises `DevnetError`.
    """
    validators = _read_homes(directory, "val")
    if not validators:
        raise DevnetError(f"{directory} contains {CONFIG_FILE} but no validator homes", "invalid_directory")
    _add_full_nodes(directory, validators[0], options)
    genesis = validators[0].genesis
    executors = [read_home(directory / name) for name in sorted(get_executor_rollups(genesis))]
    homes = [*validators, *executors, *_read_homes(directory, FULL_NODE_PREFIX)]
    for home in homes:
        _require_p2p_ports(home)
    previous_ports = [int(home.settings.rpc.rpartition(":")[2]) for home in homes]
    reuse_ports = options.port is None and all(previous_ports)
    base_settings = make_settings(
        [home.settings.name for home in homes], options, previous_ports if reuse_ports else None
    )
    settings = assign_executors(base_settings, genesis, [home.keys for home in executors], options)
    resumed = [
        replace(
            home,
            settings=replace(
                new, open=home.settings.open, retain_bytes=options.retain_bytes or home.settings.retain_bytes
            ),
        )
        for home, new in zip(homes, settings, strict=True)
    ]
    for home in resumed:
        write_settings(home.path, home.settings)
    return tuple(resumed)


def name_full_nodes(count: int) -> list[str]:
    """Return the names `full0`, `full1`, ... Raise `DevnetError` if `count` is out of range."""
    if not 0 <= count <= MAX_FULL_NODES:
        raise DevnetError(f"--full-nodes: expected 0..{MAX_FULL_NODES}, got {count}", "usage")
    return [f"{FULL_NODE_PREFIX}{number}" for number in range(count)]


def _add_full_nodes(directory: Path, validator: Home, options: RunOptions) -> None:
    """Create any missing full node homes. The caller assigns their RPC ports afterwards."""
    for name in name_full_nodes(options.full_nodes):
        if not (directory / name).exists():
            settings = NodeSettings(name, f"{HOST}:0")
            _write_full_node(directory, settings, None, validator.genesis, validator.accounts)


def _write_full_node(
    directory: Path,
    settings: NodeSettings,
    seed: int | None,
    genesis: Genesis,
    accounts: Sequence[DevAccount] | None,
) -> None:
    settings = replace(settings, open=f"{HOST}:{_choose_any_ports(1)[0]}")
    write_home(directory / settings.name, settings, make_full_node_keys(seed, settings.name), genesis, accounts)


def make_settings(
    names: Sequence[str], options: RunOptions, previous_ports: Sequence[int] | None = None
) -> list[NodeSettings]:
    """Return each node's settings, reusing the previous RPC ports if all of them are free."""
    validators = [name for name in names if VALIDATOR_NAME.fullmatch(name)]
    unknown = sorted(set(options.disabled_lanes) - set(validators))
    if unknown:
        raise DevnetError(
            f"--disable-lane {unknown[0]}: unknown validator; choose from {', '.join(validators)}", "usage"
        )
    for peer_id in options.allowed_peer_ids:
        if not is_peer_id(peer_id):
            raise DevnetError(f"--allow-peer {peer_id}: expected a libp2p peer id (12D3Koo... or Qm...)", "usage")
    ports = (
        previous_ports
        if previous_ports is not None and all(map(is_port_free, previous_ports))
        else choose_rpc_ports(len(names), options.port)
    )
    return [
        NodeSettings(
            name,
            f"{HOST}:{port}",
            options.durability,
            options.is_gossip_enabled,
            name not in options.disabled_lanes,
            options.allowed_peer_ids,
            retain_bytes=options.retain_bytes or DEFAULT_RETAIN_BYTES,
        )
        for name, port in zip(names, ports, strict=True)
    ]


def assign_executors(
    settings: Sequence[NodeSettings], genesis: Genesis, executor_keys: Sequence[NodeKeys], options: RunOptions
) -> list[NodeSettings]:
    """Set each executor's rollup and behaviour, and add the executors to the other nodes' peer allowlists."""
    rollups = get_executor_rollups(genesis)
    behaviours = parse_behaviours(options.behaviours, tuple(rollups))
    peer_ids = tuple(compute_peer_ids(node_keys)["open"] for node_keys in executor_keys)
    return [
        replace(
            setting,
            executes=rollups.get(setting.name, ""),
            behaviour=behaviours.get(setting.name, ""),
            allowed_peer_ids=(*setting.allowed_peer_ids, *(() if setting.name in rollups else peer_ids)),
        )
        for setting in settings
    ]


def _choose_any_ports(count: int) -> tuple[int, ...]:
    return find_free_ports(count, int.from_bytes(os.urandom(4), "big"))  # A random start avoids other devnets.


def choose_rpc_ports(count: int, base: int | None) -> tuple[int, ...]:
    """Return `count` consecutive RPC ports starting at `base`, or raise `DevnetError` if they are unavailable.

    A `base` of 0 picks any free ports. None tries the default ports and falls back to free ones.
    """
    first = DEFAULT_RPC_PORT if base is None else base
    if not 0 <= first <= MAX_PORT + 1 - count:
        raise DevnetError(f"--port: expected 0..{MAX_PORT + 1 - count} for {count} nodes, got {first}", "usage")
    ports = tuple(range(first, first + count))
    busy = [port for port in ports if not is_port_free(port)] if base != 0 else list(ports)
    if not busy:
        return ports
    if base:
        raise DevnetError(f"port {busy[0]} is in use{describe_owner(busy[0])}; try --port 0", "port_busy")
    return _choose_any_ports(count)


def _require_p2p_ports(home: Home) -> None:
    for role, address in get_p2p_addresses(home).items():
        port = int(address.rpartition("/")[2])
        if port and not is_port_free(port):
            raise DevnetError(
                f"{home.settings.name}: {role} port {port} is in use{describe_owner(port)}; free it to resume",
                "port_busy",
            )


def _read_homes(directory: Path, prefix: str) -> list[Home]:
    """Read the homes named `prefix` plus a number, in numeric order."""
    paths = [path.parent for path in directory.glob(f"{prefix}*/node.json")]
    numbers = {int(path.name.removeprefix(prefix)): path for path in paths if path.name[len(prefix) :].isdecimal()}
    return [read_home(numbers[number]) for number in sorted(numbers)]
