"""Derive a node's peers from the validators of the neighbouring epochs and from its settings (E6).

The replica identifies a peer by its `ValidatorId`, and the network by a name. A genesis validator has its name from the
genesis. A later one is called NAME#ID, because a validator that moves to other hosts is two peers for a while.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from p2p.addresses import HostPort, is_peer_id
from p2p.errors import ConfigurationError
from p2p.network import RemoteHost, RemotePeer
from sequencer.node.home.home import VALIDATOR_HOSTS, Home, compute_peer_ids, get_validator_hosts
from sequencer.protocol.committee import Validator
from sequencer.protocol.primitives import ValidatorId

FIRST_SEED_ID: Final = 2**31
"""Seed peers are numbered from here, above the ids that the chain assigns."""


class PeerDirectory:
    """Names and locates validators and seed peers."""

    def __init__(self, home: Home) -> None:
        self._config = home.config.p2p
        self._genesis_names = {validator.id: validator.name for validator in home.genesis.founders.validators}
        self._own_ids = compute_peer_ids(home.keys)
        self._is_validator = home.keys.is_validator

    def select_peers(self, validators: Sequence[Validator]) -> dict[ValidatorId, RemotePeer]:
        """Return the peers to connect to while `validators` is the membership.

        A node whose hosts are among the validators joins the mesh with all others. Any other node connects to the
        `open` hosts whose address it knows.
        """
        is_in_mesh = any(get_peer_ids(validator) == self._own_ids for validator in validators)
        peers: dict[ValidatorId, RemotePeer] = {}
        used = set(self._own_ids.values())
        for validator in validators:
            peer_ids = get_peer_ids(validator)
            addresses = self.locate(validator)
            # A connection must identify one peer, and libp2p cannot dial a malformed id.
            if not used.isdisjoint(peer_ids.values()) or not all(map(is_peer_id, peer_ids.values())):
                continue
            votes, data, public = (RemoteHost(peer_id, addresses.get(peer_id, "")) for peer_id in peer_ids.values())
            if is_in_mesh or public.address:
                name = self._get_name(validator)
                mesh = (votes, data) if is_in_mesh else (None, None)
                peers[validator.id] = RemotePeer(name, mesh[0], mesh[1], public)
                used.update(peer_ids.values())
        for number, (peer_id, address) in enumerate(self._config.seeds.items()):
            if peer_id not in used:
                host = RemoteHost(peer_id, address.multiaddress)
                peers[FIRST_SEED_ID + number] = RemotePeer(f"seed:{address}#{number}", None, None, host)
        return peers

    def locate(self, validator: Validator) -> dict[str, str]:
        """Return the known multiaddresses of a validator's hosts, by peer id. The settings override the chain."""
        hosts = _parse_hosts(validator.address) | self._get_configured_hosts(validator)
        return {get_peer_ids(validator)[role]: host.multiaddress for role, host in hosts.items()}

    def _get_configured_hosts(self, validator: Validator) -> dict[str, HostPort]:
        config = self._config
        if validator.open == self._own_ids["open"]:
            if config.advertise:
                return get_validator_hosts(config.advertise)
            return {}
        if address := config.peers.get(self._get_name(validator)):
            if self._is_validator:
                return get_validator_hosts(address)
            return {"open": address}
        if public := config.seeds.get(validator.open):
            return _parse_hosts(str(HostPort(public.host, max(0, public.port - 2)))) | {"open": public}
        return {}

    def _get_name(self, validator: Validator) -> str:
        return self._genesis_names.get(validator.id, f"{validator.name}#{validator.id}")


def get_peer_ids(validator: Validator) -> dict[str, str]:
    """Return the peer id of each of a validator's hosts, by role."""
    return dict(zip(VALIDATOR_HOSTS, (validator.votes, validator.data, validator.open), strict=True))


def _parse_hosts(address: str) -> dict[str, HostPort]:
    """Return the hosts at an address that a validator has registered, or none if it cannot be dialed."""
    try:
        first = HostPort.parse(address)
        first.check(len(VALIDATOR_HOSTS), is_dialed=True)
    except ConfigurationError:
        return {}
    return get_validator_hosts(first)
