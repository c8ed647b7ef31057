"""Derive the settings of a new network's nodes from its validators' addresses, and write its directory."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from p2p.addresses import HostPort, format_peer_address
from sequencer.api.keys import write_key
from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.home.config import ExecutorSettings, NodeConfig, P2pConfig
from sequencer.node.home.home import (
    GENESIS_FILE,
    HomeError,
    get_validator_hosts,
    write_home,
)
from sequencer.node.home.member import ExecutorMember
from sequencer.protocol.chain.genesis import Genesis

PEERS_FILE = "peers.txt"
ACCOUNTS_DIRECTORY = "accounts"


def make_member_configs(
    genesis: Genesis, addresses: Mapping[str, HostPort], executors: Sequence[ExecutorMember]
) -> list[NodeConfig]:
    """Return the settings of the validators with these addresses, followed by those of the executors."""
    allowed = tuple(executor.hosts[0] for executor in executors)
    public = _format_addresses(genesis, addresses)
    configs = []
    for name, address in addresses.items():
        peers = tuple(other for peer, other in public.items() if peer != name)
        p2p = P2pConfig(choose_listen_address(address), address, allowed_peer_ids=allowed, peers=peers)
        configs.append(NodeConfig(name, p2p))
    for executor in executors:
        p2p = P2pConfig(HostPort.parse(executor.address), peers=tuple(public.values()))
        configs.append(NodeConfig(executor.name, p2p, executor=ExecutorSettings(executor.rollup)))
    return configs


def choose_listen_address(advertised: HostPort) -> HostPort:
    """Return the address on which a node listens, given the one that it advertises.

    A node listens on all interfaces, because behind NAT none of them has the advertised address. A node that advertises
    a loopback address listens only there.
    """
    if advertised.is_loopback:
        return advertised
    return HostPort("0.0.0.0" if advertised.ip and advertised.ip.version == 4 else "::", advertised.port)


def get_public_addresses(genesis: Genesis, configs: Sequence[NodeConfig]) -> tuple[str, ...]:
    """Return the entries of `p2p.peers` for the genesis validators among `configs`."""
    addresses = {config.name: config.p2p.advertise for config in configs if config.p2p.advertise}
    return tuple(_format_addresses(genesis, addresses).values())


def _format_addresses(genesis: Genesis, first_ports: Mapping[str, HostPort]) -> dict[str, str]:
    return {
        founder.name: format_peer_address(founder.open, get_validator_hosts(first_ports[founder.name])["open"])
        for founder in genesis.validators
        if founder.name in first_ports
    }


def write_homes(
    network: NetworkSpec,
    directory: Path,
    configs: Sequence[NodeConfig],
    is_devnet: bool = True,
    passphrase: bytes | None = None,
) -> None:
    """Write the homes of the validators and executors.

    Devnet homes also contain the account keys, which the nodes serve over RPC. A passphrase encrypts the node keys.
    """
    accounts = network.accounts if is_devnet else None
    all_keys = (*network.keys, *(executor.keys for executor in network.executors))
    for keys, config in zip(all_keys, configs, strict=True):
        path = directory / config.name
        write_home(path, config, keys, network.genesis, accounts, passphrase=passphrase)


def prepare_directory(directory: Path) -> None:
    """Create the directory of a new network. Raise `HomeError` if it exists and is not empty."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise HomeError(directory, "is not empty; choose a new or empty directory", "directory_not_empty")


def write_network(
    directory: Path,
    network: NetworkSpec,
    configs: Sequence[NodeConfig],
    is_devnet: bool = True,
    passphrase: bytes | None = None,
) -> None:
    """Write the homes, genesis and account keys. Raise `HomeError` unless the directory is new or empty."""
    prepare_directory(directory)
    write_homes(network, directory, configs, is_devnet, passphrase)
    write_public_files(directory, network, configs)
    (directory / ACCOUNTS_DIRECTORY).mkdir(mode=0o700)
    for account in (*network.accounts, *network.stake_accounts, *(executor.owner for executor in network.executors)):
        write_key(directory / ACCOUNTS_DIRECTORY / f"{account.name}.pem", account.seed, passphrase)


def write_public_files(directory: Path, network: NetworkSpec, configs: Sequence[NodeConfig]) -> None:
    """Write what a new node needs: the genesis and the validators' addresses."""
    peers = get_public_addresses(network.genesis, configs)
    (directory / PEERS_FILE).write_text("".join(f"{address}\n" for address in peers))
    (directory / GENESIS_FILE).write_bytes(network.genesis.to_bytes())
