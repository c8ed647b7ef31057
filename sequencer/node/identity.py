"""Determine a node's role and peers by matching the keys in its home against the genesis.

A validator has a consensus key. An executor has an executor key, with which it attests to one external rollup. A full
node has neither. `run_node` calls these functions at startup, so a mismatched key is reported before a port is opened.
"""

from __future__ import annotations

from p2p.network import LocalHost, NetworkConfig, RemoteHost, RemotePeer
from sequencer.crypto.signatures import Ed25519Signer
from sequencer.interop.attester import ExecutorIdentity
from sequencer.keys import KeyFileError
from sequencer.node.home import (
    VALIDATOR_HOSTS,
    Home,
    compute_peer_ids,
    get_key_path,
    get_p2p_addresses,
    get_validator_hosts,
)
from sequencer.types.genesis import GenesisValidator
from sequencer.types.primitives import ValidatorIndex


def find_validator_index(home: Home) -> ValidatorIndex | None:
    """Return the node's index in the committee, or None if it is not a validator.

    Raises:
        KeyFileError: A validator's key is missing or does not match the genesis.
    """
    if home.keys.consensus is None:
        if any(validator.name == home.config.name for validator in home.genesis.validators):
            raise _key_error(home, "consensus", f"the file is missing, but {home.config.name} is a validator")
        return None
    index = home.genesis.get_committee(home.genesis.header.epoch).get_index(home.config.name)
    validator = home.genesis.validators[index]
    if Ed25519Signer(home.keys.consensus).public_key != validator.public_key:
        raise _key_error(home, "consensus", f"the key is not that of {validator.name}, the `name` in config.toml")
    own_ids = compute_peer_ids(home.keys)
    for role, peer_id in _get_peer_ids(validator).items():
        if own_ids.get(role) != peer_id:
            raise _key_error(home, role, f"expected the key of {peer_id}, this host's peer id in the genesis")
    return index


def find_executor_identity(home: Home) -> ExecutorIdentity | None:
    """Return the node's rollup, executor index and signer, or None if it is not an executor (A9).

    Raises:
        LocalError: The executor key, the `executor.rollup` setting and the genesis do not agree.
    """
    seed = home.keys.executor
    if seed is None:
        return None
    if home.keys.consensus is not None:
        raise _key_error(home, "executor", "a validator cannot also be an executor; run a separate node")
    rollup = home.genesis.get_rollup_by_name(home.config.executor.rollup)
    signer = Ed25519Signer(seed)
    for index, executor in enumerate(rollup.executors):
        if executor.public_key == signer.public_key:
            return ExecutorIdentity(rollup.id, index, signer)
    raise _key_error(home, "executor", f"the key does not match any executor of rollup {rollup.name!r} in the genesis")


def make_network_config(home: Home, index: ValidatorIndex | None) -> NetworkConfig:
    """Return the network configuration for validator `index`, or for a full node if it is None."""
    genesis, config, addresses = home.genesis, home.config, get_peer_addresses(home)
    hosts = {
        role: LocalHost(getattr(home.keys, role), address.multiaddress)
        for role, address in get_p2p_addresses(home).items()
    }
    peers = tuple(
        RemotePeer(peer.name, *(RemoteHost(each, addresses.get(each, "")) for each in _get_peer_ids(peer).values()))
        for position, peer in enumerate(genesis.validators)
        if (peer.name in config.p2p.peers if index is None else position != index)
    )
    return NetworkConfig(
        name=config.name,
        network_id=genesis.chain_id,
        open=hosts["open"],
        votes=hosts.get("votes"),
        data=hosts.get("data"),
        peers=peers,
        allowed_peer_ids=frozenset(config.p2p.allowed_peer_ids),
        is_gossip_enabled=config.p2p.gossip,
        is_verdict_gossip_enabled=any(rollup.executors for rollup in genesis.rollups),
        limits=config.p2p.limits,
    )


def get_peer_addresses(home: Home) -> dict[str, str]:
    """Return the multiaddress of each validator host that the settings locate, including its own, by peer id."""
    known = {**home.config.p2p.peers, home.config.name: home.config.p2p.advertise}
    addresses: dict[str, str] = {}
    for validator in home.genesis.validators:
        if address := known.get(validator.name):
            hosts = {"open": address} if home.keys.consensus is None else get_validator_hosts(address)
            addresses |= {_get_peer_ids(validator)[role]: host.multiaddress for role, host in hosts.items()}
    return addresses


def _key_error(home: Home, role: str, problem: str) -> KeyFileError:
    return KeyFileError(get_key_path(home.path, role), problem, "key_mismatch")


def _get_peer_ids(validator: GenesisValidator) -> dict[str, str]:
    return dict(zip(VALIDATOR_HOSTS, (validator.votes, validator.data, validator.open), strict=True))
