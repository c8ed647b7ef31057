"""Run nodes from homes that a test edits, or starts one at a time. Other tests use `Devnet`."""

import hashlib
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import trio

from p2p.addresses import HostPort, Scope
from sequencer.node.genesis.files import get_public_addresses, write_homes
from sequencer.node.home.config import NodeConfig, P2pConfig
from sequencer.node.home.config_file import override
from sequencer.node.home.home import VALIDATOR_HOSTS, Home, NodeKeys, change_setting, read_home, write_home
from sequencer.node.home.identity import find_rollup_node_identity
from sequencer.node.node import NodeAddresses, run_node
from sequencer.protocol.errors import InvariantViolation, StoreError, find_cause
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.devnet.virtual.node import VirtualNode
from sequencer.testing.devnet.virtual.world import World

NAMES = ("val0", "val1", "val2", "val3")


def find_validator_address() -> HostPort:
    """Return a loopback address with free ports for the hosts and the RPC server of a validator."""
    return find_free_addresses(1, len(VALIDATOR_HOSTS) + 1)[0]


class LoopbackNode:
    """One run of a node as a task of the test, with real time, threads and sockets. It takes no faults."""

    def __init__(self, nursery: trio.Nursery, home: Home) -> None:
        self.addresses: NodeAddresses | None = None
        self.failure: BaseException | None = None
        self._scope = trio.CancelScope()
        self._startup_ended = trio.Event()
        self._exited = trio.Event()
        nursery.start_soon(self._run, home)

    async def _run(self, home: Home) -> None:
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    self.addresses = await nursery.start(run_node, home)
                    self._startup_ended.set()
        except* (StoreError, InvariantViolation) as failures:  # Any other error ends the test.
            self.failure = find_cause(failures)
        finally:
            self._startup_ended.set()
            self._exited.set()

    async def read_startup_report(self) -> None:
        """Wait until the node has started or has failed to."""
        await self._startup_ended.wait()

    def kill(self) -> None:
        """Cancel the node. Unlike a killed process, it still runs its cleanup."""
        self._scope.cancel()

    async def wait(self) -> None:
        """Wait until the node has exited."""
        await self._exited.wait()


class Homes:
    """The homes of one network, and the latest run of each. Methods without names apply to all validators."""

    def __init__(
        self,
        directory: Path,
        host: World | trio.Nursery,
        names: tuple[str, ...] = NAMES,
        *,
        retain_heights: int | None = None,
        rollups: str = "alpha,beta",
        behaviours: Mapping[str, str] | None = None,
        epoch_ms: int | None = None,
        parameters: Mapping[str, Any] | None = None,
        retain_empty_heights: int = 0,
        is_development: bool = False,
    ) -> None:
        """Create the homes.

        Args:
            host: The `world` fixture. A test that needs an outside program, real threads or real CPU time passes a
                nursery instead, and its nodes run on loopback.
            behaviours: The behaviour of each Byzantine executor, which needs a world.
            retain_empty_heights: By default, empty blocks count towards `retain_heights`, so an idle network prunes.
        """
        assert isinstance(host, World) or not behaviours
        network = generate_network(
            DevnetConfig(len(names), rollups, 7, profile="development" if is_development else "public")
        )
        timing: dict[str, Any] = {
            "idle_ms": 200 if isinstance(host, World) else 60,
            "pace_ms": 10,
            "epoch_ms": epoch_ms or network.genesis.parameters.epoch_ms,
        }
        changed = replace(network.genesis.parameters, **{**timing, **(parameters or {})})
        network = replace(network, genesis=replace(network.genesis, parameters=changed))
        storage = {
            "storage.retain_heights": retain_heights,
            "storage.retain_empty_heights": retain_empty_heights,
            "storage.retain_seconds": 0,
            "storage.archive": is_development,
        }
        faulty = {name: (behaviour,) for name, behaviour in (behaviours or {}).items()}
        configs = [
            override(config, {**storage, "devnet.behaviours": faulty.get(config.name)})
            for config in make_configs(network)
        ]
        write_homes(network, directory, configs)
        self.genesis = network.genesis
        self.names = names
        self.executor_names = tuple(executor.config.name for executor in network.executors)
        self.accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
        self.stake_seeds = {name: account.seed for name, account in zip(names, network.stake_accounts, strict=True)}
        self.stake_accounts = {name: Account(seed) for name, seed in self.stake_seeds.items()}
        self.nodes: dict[str, VirtualNode | LoopbackNode] = {}
        self.loaded: dict[str, Home] = {}
        """The keys, settings and genesis with which each node last started."""
        self._full_node = NodeConfig(
            "full", P2pConfig(peers=get_public_addresses(self.genesis, configs)), storage=configs[0].storage
        )
        self._directory = directory
        self._host = host

    def get_home(self, name: str) -> Path:
        """Return the directory of a node."""
        return self._directory / name

    def get_url(self, name: str) -> str:
        """Return the URL of a node's RPC server, which changes at each start."""
        addresses = self.nodes[name].addresses
        assert addresses is not None
        return addresses.rpc

    def get_virtual_node(self, name: str) -> VirtualNode:
        """Return the handle through which a node in a world takes the faults of a devnet."""
        node = self.nodes[name]
        assert isinstance(node, VirtualNode)
        return node

    def client(self, name: str) -> Client:
        """Return a new client of a node, which trusts the genesis with which that node started."""
        return Client(self.get_url(name), self.loaded[name].genesis)

    async def start(self, *names: str) -> None:
        """Start nodes one after the other, and raise the error of one that cannot start."""
        for name in names or self.names:
            self.loaded[name] = read_home(self.get_home(name))
            node: VirtualNode | LoopbackNode
            if isinstance(self._host, World):
                node = VirtualNode(self._host, name, self.get_home(name), NodeFaults())
                listen = self.loaded[name].config.p2p.listen
                if listen.scope is Scope.PUBLIC:
                    node.machine.host = listen.host
                self._host.scheduler.nursery.start_soon(_raise_crash, node)
            else:
                node = LoopbackNode(self._host, self.loaded[name])
            self.nodes[name] = node
            await node.read_startup_report()
            if node.failure is not None:
                raise node.failure

    async def start_in(self, directory: Path, *names: str) -> None:
        """Use the homes that `sequencer init` has created from now on, and start some of them."""
        self._directory = directory
        self.genesis = read_home(directory / names[0]).genesis
        for name in names:
            change_setting(directory / name, "rpc.listen", "127.0.0.1:0")
            if not read_home(directory / name).keys.is_validator:
                change_setting(directory / name, "p2p.listen", "127.0.0.1:0")
        await self.start(*names)

    async def start_full_node(self, name: str, settings: Mapping[str, object] | None = None) -> None:
        """Create and start a full node that follows all validators, with changed settings by dotted path."""
        config = override(replace(self._full_node, name=name), settings or {})
        seed = hashlib.sha256(name.encode()).digest()
        write_home(self.get_home(name), config, NodeKeys((), None, None, seed), self.genesis)
        await self.start(name)

    async def kill(self, *names: str) -> None:
        """Kill nodes at the same moment, and wait until their homes are free."""
        nodes = [self.nodes[name] for name in names or self.names]
        for node in nodes:
            node.kill()
        for node in nodes:
            await node.wait()


async def _raise_crash(node: VirtualNode) -> None:
    """End the world, and with it the test, if a running node stops for another reason than its disk."""
    await node.wait()
    if node.addresses is not None and node.failure is not None and not isinstance(node.failure, StoreError):
        raise node.failure


def find_seat_of_home(home: Home) -> tuple[int, int] | None:
    """Return the rollup and the position of the seat that a home has in its genesis, if any."""
    identity = find_rollup_node_identity(home)
    if identity is None or (seat := identity.find_seat(home.genesis)) is None:
        return None
    return identity.rollup, seat.position
