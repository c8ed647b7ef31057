"""Find out what a new node needs to know about a running network, from its files or from its nodes."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from sequencer.cli.common import CommandError, connect, include_earlier_commands, read_file, resolve_node
from sequencer.cli.light import make_client
from sequencer.cli.output import print_diagnostic

if TYPE_CHECKING:
    from sequencer.node.home.home import RollupFile
    from sequencer.protocol.chain.genesis import Genesis, Rollup
    from sequencer.sdk.client import Client

MAX_PEERS_FILE_BYTES = 1 << 20


class RunningNetwork(NamedTuple):
    """The network that a node joins, and the external rollup that it is to execute there."""

    genesis: Genesis
    peers: tuple[str, ...]
    """The multiaddresses that the node dials first."""
    rollup: Rollup | None = None
    registered: RollupFile | None = None
    """Set if the genesis does not list that rollup."""
    rollup_urls: tuple[str, ...] = ()
    """The RPC URLs of other nodes of that rollup."""


def read_network(genesis_file: Path, *, peers: str | None, rollup: str | None) -> RunningNetwork:
    """Describe a network from its genesis file. Raise `CommandError` unless that lists `rollup` as external."""
    from sequencer.api.genesis_file import read_genesis

    genesis = read_genesis(genesis_file)
    addresses = select_peers(peers, genesis_file, genesis)
    if rollup is None:
        return RunningNetwork(genesis, addresses)
    if not _lists_rollup(genesis, rollup):
        raise CommandError(f"--executes {rollup}: the genesis has no such rollup; if it has registered, add --from URL")
    return RunningNetwork(genesis, addresses, _get_external_rollup(genesis, rollup))


def fetch_network(
    sources: Sequence[str], *, genesis_file: Path | None, trust: str | None, peers: str | None, rollup: str | None
) -> RunningNetwork:
    """Describe the network of some running nodes, each of which is a URL or the name of a devnet's node.

    The first node must prove its genesis and the rollup's listing from `genesis_file` or `trust`. Without either, its
    genesis is believed.
    """
    import trio

    from sequencer.sdk.client import Client

    urls = list(dict.fromkeys(map(resolve_node, sources)))
    trusted = make_client(urls[0], genesis_file, trust)

    async def fetch() -> RunningNetwork:
        async with trusted or Client(urls[0]) as client:
            if trusted is None:
                await client.fetch_genesis()
            genesis = client.genesis.original
            if peers is None:
                addresses = await _fetch_peers(client)
            else:
                addresses = _parse_peers(peers.split(","), "--peers", genesis)
            if rollup is None:
                return RunningNetwork(genesis, addresses)
            if _lists_rollup(genesis, rollup):
                return RunningNetwork(genesis, addresses, _get_external_rollup(genesis, rollup))
            registered = await _prove_rollup(client, rollup)
            described = _get_external_rollup(registered.add_rollup(genesis), rollup)
            return RunningNetwork(genesis, addresses, described, registered)

    network = trio.run(fetch)
    if network.rollup is None:
        return network
    return network._replace(rollup_urls=_select_rollup_nodes(urls, network.genesis, network.rollup))


def _lists_rollup(genesis: Genesis, name: str) -> bool:
    return any(rollup.name == name for rollup in genesis.rollups)


def _get_external_rollup(genesis: Genesis, name: str) -> Rollup:
    rollup = genesis.get_rollup_by_name(name)
    if not rollup.is_external:
        raise CommandError(f"--executes {name}: every node executes this embedded rollup; omit the option")
    return rollup


async def _prove_rollup(client: Client, name: str) -> RollupFile:
    """Return a rollup with its proven listing, so that the node that is asked cannot choose its VM or first state."""
    from sequencer.node.home.home import RollupFile

    names = [rollup.name for rollup in (await client.get_directory()).rollups]
    if name not in names:
        raise CommandError(
            f"--executes {name}: there is no such rollup; register it, or choose from {', '.join(names)}"
        )
    await include_earlier_commands(client)
    return RollupFile(*await client.prove_listing(name))


async def _fetch_peers(client: Client) -> tuple[str, ...]:
    """Return the multiaddresses of the current validators."""
    from sequencer.api import methods

    validators = (await client.request(methods.VALIDATORS, methods.EpochParams())).validators
    hosts = [validator.open for validator in validators]
    peers = tuple(f"{host.address}/p2p/{host.peer_id}" for host in hosts if host.address is not None)
    if not peers:
        raise CommandError("--from: this node knows no validator's address; name a validator first, or pass --peers")
    return peers


def _select_rollup_nodes(urls: Sequence[str], genesis: Genesis, rollup: Rollup) -> tuple[str, ...]:
    """Return the URLs of the nodes that execute a rollup, and warn if they cannot vouch for its state (A49)."""
    seats = {}
    for url in urls:
        with connect(url) as client:
            status = client.get_status()
        if status.network_id != genesis.network_id:
            raise CommandError(f"--from {url}: this node belongs to another network; omit it")
        if status.executes == rollup.name:
            seats[url] = status.seat
    if seats and len(set(seats.values()) - {None}) < rollup.executor_threshold:
        print_diagnostic(
            f"these nodes are not a majority of the executors of {rollup.name}, so they cannot vouch for its state; "
            "if the validators have pruned, name such a majority, or believe these with "
            "`sequencer node config set --home DIR executor.trust_peers true`"
        )
    return tuple(seats)


def select_peers(requested: str | None, genesis_file: Path, genesis: Genesis) -> tuple[str, ...]:
    """Return the multiaddresses in `--peers`, or else those in the list that `init` wrote beside the genesis."""
    from sequencer.node.genesis.files import PEERS_FILE

    if requested is not None:
        return _parse_peers(requested.split(","), "--peers", genesis)
    path = genesis_file.with_name(PEERS_FILE)
    if not path.is_file():
        raise CommandError(f"--peers: no address is known; pass /dns/HOST/tcp/PORT/p2p/PEER_ID or provide {path}")
    entries = read_file(path, MAX_PEERS_FILE_BYTES).decode(errors="replace").split()
    return _parse_peers(entries, str(path), genesis)


def _parse_peers(entries: Sequence[str], source: str, genesis: Genesis) -> tuple[str, ...]:
    from p2p.addresses import HostPort, format_peer_address, parse_peer_address

    founders = {founder.name: founder.open for founder in genesis.validators}
    peers = []
    for entry in entries:
        name, _, address = entry.partition("=")
        try:
            # The networks of release 0.3 have published their lists as NAME=HOST:PORT.
            peer = (
                format_peer_address(founders[name], HostPort.parse(address)) if name in founders and address else entry
            )
            parse_peer_address(peer)
        except ValueError as error:
            raise CommandError(f"{source}: {error}") from None
        peers.append(peer)
    return tuple(peers)
