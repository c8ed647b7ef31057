"""Determine a node's role and peers by matching the keys in its home against the genesis.

A validator has a consensus key. An executor has an executor key, with which it attests to one external rollup. A full
node has neither. `run_node` calls these functions at startup, so a mismatched key is reported before a port is opened.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from p2p.network import LocalHost, NetworkConfig, RemoteHost, RemotePeer
from sequencer.crypto.signatures import Ed25519Signer
from sequencer.interop.attester import ExecutorIdentity
from sequencer.keys import KeyFileError
from sequencer.node.home import Home, SettingsError, compute_peer_ids, get_key_path, to_multiaddress
from sequencer.types.genesis import Genesis, GenesisValidator, HostAddress
from sequencer.types.primitives import ValidatorIndex


def find_validator_index(home: Home) -> ValidatorIndex | None:
    """Return the node's index in the committee, or None if it is not a validator.

    Raises:
        KeyFileError: A validator's key is missing or does not match the genesis.
    """
    if home.keys.consensus is None:
        if any(validator.name == home.settings.name for validator in home.genesis.validators):
            raise _key_error(home, "consensus", f"the file is missing, but {home.settings.name} is a validator")
        return None
    index = home.genesis.get_committee(home.genesis.header.epoch).get_index(home.settings.name)
    validator = home.genesis.validators[index]
    if Ed25519Signer(home.keys.consensus).public_key != validator.public_key:
        raise _key_error(home, "consensus", f"the key does not match validator {validator.name} in the genesis")
    own_ids = compute_peer_ids(home.keys)
    for role, host in (("votes", validator.votes), ("data", validator.data), ("open", validator.open)):
        if own_ids.get(role) != host.peer_id:
            raise _key_error(home, role, f"expected the key of {host.peer_id}, this host's peer id in the genesis")
    return index


def find_executor_identity(home: Home) -> ExecutorIdentity | None:
    """Return the node's rollup, executor index and signer, or None if it is not an executor (A9).

    Raises:
        LocalError: The executor key, the `executes` setting and the genesis do not agree.
    """
    settings, seed = home.settings, home.keys.executor
    if seed is None or not settings.executes:
        if seed is not None or settings.executes:
            raise _key_error(home, "executor", "the file must exist if and only if node.json sets `executes`")
        return None
    if home.keys.consensus is not None:
        raise SettingsError("executes", "a validator cannot also be an executor; run a separate node", home.path)
    rollup = home.genesis.get_rollup_by_name(settings.executes)
    signer = Ed25519Signer(seed)
    for index, executor in enumerate(rollup.executors):
        if executor.public_key == signer.public_key:
            return ExecutorIdentity(rollup.id, index, signer)
    raise _key_error(home, "executor", f"the key does not match any executor of rollup {rollup.name!r} in the genesis")


def make_network_config(
    home: Home, index: ValidatorIndex | None, validate_verdicts: Callable[[bytes], bool] | None = None
) -> NetworkConfig:
    """Return the network configuration for validator `index`, or for a full node if it is None.

    `validate_verdicts` filters executor gossip. That topic is disabled if the network has no external rollup.
    """
    genesis, keys, settings = home.genesis, home.keys, home.settings
    own = None if index is None else genesis.validators[index]
    return NetworkConfig(
        name=settings.name,
        network_id=genesis.chain_id,
        open=LocalHost(keys.open, to_multiaddress(settings.open) if own is None else own.open.address),
        votes=None if own is None or keys.votes is None else LocalHost(keys.votes, own.votes.address),
        data=None if own is None or keys.data is None else LocalHost(keys.data, own.data.address),
        peers=select_peers(genesis, index, settings.peers),
        allowed_peer_ids=frozenset(settings.allowed_peer_ids),
        is_gossip_enabled=settings.is_gossip_enabled,
        validate_verdicts=validate_verdicts if any(rollup.executors for rollup in genesis.rollups) else None,
    )


def select_peers(genesis: Genesis, index: int | None, requested: tuple[str, ...]) -> tuple[RemotePeer, ...]:
    """Return the validators that the node connects to.

    Validator `index` connects to all others. A full node connects to those in `requested` (NAME or NAME=HOST:PORT), or
    to all if `requested` is empty.

    Raises:
        SettingsError: A requested name is not a validator.
    """
    peers = {v.name: _make_peer(v) for position, v in enumerate(genesis.validators) if position != index}
    selected = {}
    for name, _, address in (entry.partition("=") for entry in requested):
        if name not in peers:
            raise SettingsError("peers", f"{name!r} is not a validator; expected one of {', '.join(peers)}")
        host = peers[name].open
        selected[name] = replace(peers[name], open=replace(host, address=to_multiaddress(address)) if address else host)
    return tuple((selected if index is None and selected else peers).values())


def _key_error(home: Home, role: str, problem: str) -> KeyFileError:
    return KeyFileError(get_key_path(home.path, role), problem, "key_mismatch")


def _make_peer(validator: GenesisValidator) -> RemotePeer:
    return RemotePeer(
        validator.name, _make_host(validator.votes), _make_host(validator.data), _make_host(validator.open)
    )


def _make_host(host: HostAddress) -> RemoteHost:
    return RemoteHost(host.peer_id, host.address)
