"""Derive the initial settings of a new network's nodes from the addresses of its validators, and write their homes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from p2p.addresses import HostPort
from sequencer.node.home.config import ExecutionConfig, NodeConfig, P2pConfig
from sequencer.node.home.home import VALIDATOR_HOSTS, get_validator_hosts, write_home
from sequencer.node.home.member import ExecutorMember
from sequencer.testing.devnet.network import NetworkSpec
from sequencer.testing.devnet.ports import find_free_addresses


def make_configs(network: NetworkSpec, addresses: Mapping[str, HostPort] | None = None) -> list[NodeConfig]:
    """Return the settings of the validators, followed by the executors. Their RPC servers pick free ports.

    `addresses` holds the advertised address of each validator. It defaults to free loopback ports.
    """
    if addresses is None:
        names = [validator.name for validator in network.genesis.validators]
        addresses = dict(zip(names, find_free_addresses(len(names), len(VALIDATOR_HOSTS)), strict=True))
    return make_member_configs(addresses, [executor.member for executor in network.executors])


def make_member_configs(addresses: Mapping[str, HostPort], executors: Sequence[ExecutorMember]) -> list[NodeConfig]:
    """Do the work of `make_configs`, which needs no private keys."""
    allowed = tuple(executor.hosts[0] for executor in executors)
    configs = []
    for name, address in addresses.items():
        peers = {peer: other for peer, other in addresses.items() if peer != name}
        p2p = P2pConfig(choose_listen_address(address), address, allowed_peer_ids=allowed, peers=peers)
        configs.append(NodeConfig(name, p2p))
    public = get_public_addresses(configs)
    for executor in executors:
        p2p = P2pConfig(HostPort.parse(executor.address), peers=public)
        configs.append(NodeConfig(executor.name, p2p, executor=ExecutionConfig(executor.rollup)))
    return configs


def choose_listen_address(advertised: HostPort) -> HostPort:
    """Bind all interfaces, because behind NAT none has the advertised address. A loopback network stays private."""
    if advertised.is_loopback:
        return advertised
    return HostPort("0.0.0.0" if advertised.ip and advertised.ip.version == 4 else "::", advertised.port)


def get_public_addresses(configs: Sequence[NodeConfig]) -> dict[str, HostPort]:
    """Return the addresses at which full nodes and executors reach the validators among `configs`."""
    return {each.name: get_validator_hosts(each.p2p.advertise)["open"] for each in configs if each.p2p.advertise}


def write_homes(
    network: NetworkSpec,
    directory: Path,
    configs: Sequence[NodeConfig] | None = None,
    is_devnet: bool = True,
    passphrase: bytes | None = None,
) -> None:
    """Write the homes of the validators and executors. `configs` defaults to `make_configs(network)`.

    Devnet homes also contain the account keys, which the nodes serve over RPC. A passphrase encrypts the node keys.
    """
    accounts = network.accounts if is_devnet else None
    all_keys = (*network.keys, *(executor.keys for executor in network.executors))
    for keys, config in zip(all_keys, configs or make_configs(network), strict=True):
        path, state = directory / config.name, network.inherited_state
        write_home(path, config, keys, network.genesis, accounts, passphrase=passphrase, inherited_state=state)
