"""Run several nodes in one trio program, with real stores and RPC servers and an in-memory network."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import trio

from sequencer.node.genesis.files import get_public_addresses, write_homes
from sequencer.node.home.config import NodeConfig, P2pConfig
from sequencer.node.home.config_file import override
from sequencer.node.home.home import Home, NodeKeys, change_setting, read_home, write_home
from sequencer.node.logs import EVENT_LOG_FILE
from sequencer.node.node import NetworkFactory, NodeAddresses, NodeHooks, run_node
from sequencer.node.stop_record import unwrap_exception_group
from sequencer.node.store.disk import SyncFile, sync_data
from sequencer.node.store.vote_log import read_records
from sequencer.protocol.errors import InvariantViolation, StoreError
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.light import VerifiedReceipt
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.testing.byzantine.node_hooks import add_behaviours
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.memory_network import MemoryHub

NAMES = ("val0", "val1", "val2", "val3")


class RunningNode:
    """A handle to a running node. Cancelling it simulates a crash, because a node flushes nothing on shutdown."""

    def __init__(self, home: Home) -> None:
        self.home = home
        self.scope = trio.CancelScope()
        self.ended = trio.Event()
        self.failure: BaseException | None = None
        self.addresses: NodeAddresses | None = None

    @property
    def client(self) -> Client:
        assert self.addresses is not None
        return Client(self.addresses.rpc, self.home.genesis)

    async def kill(self) -> None:
        self.scope.cancel()
        await self.ended.wait()


class NodeCluster:
    """The homes and running nodes of one test network."""

    def __init__(
        self,
        directory: Path,
        nursery: trio.Nursery,
        names: tuple[str, ...] = NAMES,
        make_network: NetworkFactory | None = None,
        retain_heights: int | None = None,
        rollups: str = "alpha,beta",
        behaviours: Mapping[str, str] | None = None,
        epoch_ms: int | None = None,
        parameters: Mapping[str, Any] | None = None,
        retain_empty_heights: int = 0,
        is_development: bool = False,
    ) -> None:
        """Create the homes. `behaviours` maps the names of Byzantine executors to their behaviour.

        Empty blocks count towards `retain_heights` by default, so that an idle cluster prunes.
        """
        network = generate_network(DevnetConfig(len(names), rollups, 7, is_development=is_development))
        changed = replace(network.genesis.parameters, idle_ms=60, pace_ms=10, **parameters or {})
        changed = replace(changed, epoch_ms=epoch_ms or changed.epoch_ms)
        network = replace(network, genesis=replace(network.genesis, parameters=changed))
        self.executor_names = tuple(executor.config.name for executor in network.executors)
        faults = behaviours or {}
        storage = {
            "storage.retain_heights": retain_heights,
            "storage.retain_empty_heights": retain_empty_heights,
            "storage.retain_seconds": 0,
        }
        storage["storage.archive"] = is_development
        configs = [
            override(config, {**storage, "executor.behaviour": faults.get(config.name)})
            for config in make_configs(network)
        ]
        write_homes(network, directory, configs)
        self._full_node = NodeConfig("full", P2pConfig(peers=get_public_addresses(configs)), storage=configs[0].storage)
        self.genesis = network.genesis
        self.accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
        self.stake_seeds = {name: each.seed for name, each in zip(names, network.stake_accounts, strict=True)}
        self.stake_accounts = {name: Account(seed) for name, seed in self.stake_seeds.items()}
        self.names = names
        self.hub = MemoryHub()
        self._make_network = make_network or self.hub.create
        self.nodes: dict[str, RunningNode] = {}
        self._directory = directory
        self._nursery = nursery

    def get_home(self, name: str) -> Path:
        return self._directory / name

    def move(self, directory: Path, member: str) -> None:
        """Use the homes of another network from now on. `member` names one of them."""
        self._directory, self.genesis = directory, read_home(directory / member).genesis
        self.hub = MemoryHub()
        self._make_network = self.hub.create

    async def start_in(self, directory: Path, *names: str) -> None:
        """Use the homes that `sequencer init` has created from now on, and start some of them on free ports."""
        self.move(directory, names[0])
        for name in names:
            change_setting(directory / name, "rpc.listen", "127.0.0.1:0")
        await self.start(*names)

    async def start_full_node(self, name: str, settings: Mapping[str, object] | None = None) -> None:
        """Create and start a full node that follows all validators, with changed settings by dotted path."""
        config = override(replace(self._full_node, name=name), settings or {})
        seed = hashlib.sha256(name.encode()).digest()
        write_home(self.get_home(name), config, NodeKeys((), None, None, seed), self.genesis)
        await self.start(name)

    async def start(self, *names: str, sync_file: SyncFile = sync_data) -> None:
        for name in names or self.names:
            node = self.nodes[name] = RunningNode(read_home(self.get_home(name)))
            node.addresses = await self._nursery.start(partial(self._run, node, sync_file))

    async def _run(
        self,
        node: RunningNode,
        sync_file: SyncFile,
        task_status: trio.TaskStatus = trio.TASK_STATUS_IGNORED,  # type: ignore[name-defined]  # libp2p installs outdated trio stubs.
    ) -> None:
        try:
            with node.scope:
                hooks = add_behaviours(NodeHooks(self._make_network, sync_file), node.home)
                await run_node(node.home, hooks, task_status=task_status)
        except* (StoreError, InvariantViolation) as failures:
            node.failure = unwrap_exception_group(failures)  # any other error ends the test
        finally:
            node.ended.set()

    async def kill(self, *names: str) -> None:
        async with trio.open_nursery() as nursery:
            for name in names or self.names:
                nursery.start_soon(self.nodes[name].kill)

    async def get_height(self, name: str) -> int:
        if self.nodes[name].failure is not None:
            raise AssertionError(f"{name} stopped") from self.nodes[name].failure
        async with self.nodes[name].client as client:
            return (await client.get_status()).height

    async def wait_for_height(self, height: int, *names: str, seconds: float = 60) -> None:
        with trio.fail_after(seconds):
            for name in names or self.names:
                while await self.get_height(name) < height:
                    await trio.lowlevel.checkpoint()

    async def transfer(self, name: str, amount: int, nonce_key: int = 0) -> VerifiedReceipt:
        """Submit the result of `sign_transfer` through one node, and return the verified receipt."""
        async with self.nodes[name].client as client:
            return await client.send_and_wait(await self.sign_transfer(name, amount, nonce_key), seconds=90)

    async def sign_transfer(self, name: str, amount: int, nonce_key: int = 0) -> SignedBundle:
        """Return a transfer from alice to bob on alpha, with the next sequence number that one node reports."""
        alice, bob = self.accounts["alice"], self.accounts["bob"]
        async with self.nodes[name].client as client:
            account = await client.get_account(alice.address)
        builder = BundleBuilder(self.genesis).add_leg(
            "alpha", alice, [operation("transfer", "gold", bob.address, amount)]
        )
        return sign_bundle(
            builder.build(alice, account.sequences[nonce_key], account.height, nonce_key=nonce_key), [alice]
        )

    async def get_gold(self, name: str, account: str) -> int:
        key = make_balance_key("gold", self.accounts[account].address)
        async with self.nodes[name].client as client:
            return int((await client.call("seq_getState", {"rollup": "alpha", "key": key}))["value"])

    async def get_commitments(self, name: str, until: int) -> list[str]:
        """Return the commitment digests of heights 1..until as this node computed them."""
        found: list[str] = []
        async with self.nodes[name].client as client:
            while len(found) < until:
                blocks = (await client.call("seq_getBlocks", {"from": len(found) + 1, "until": until + 1}))["blocks"]
                found.extend(block["commitment"]["digest"] for block in blocks)
        return found

    async def get_metrics(self, name: str, text: str) -> list[float]:
        """Return the values of a node's metric samples whose line contains `text`."""
        addresses = self.nodes[name].addresses
        assert addresses is not None
        async with httpx.AsyncClient(verify=False) as client:
            lines = (await client.get(f"{addresses.rpc}/metrics")).raise_for_status().text.splitlines()
        return [float(line.rpartition(" ")[2]) for line in lines if text in line and not line.startswith("#")]

    def read_log(self, name: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in (self.get_home(name) / EVENT_LOG_FILE).read_text().splitlines()]

    def read_votes(self, name: str) -> set[VoteRecord]:
        return set(read_records(self.get_home(name) / "votes")[1])


def find_equivocations(records: set[VoteRecord]) -> list[tuple[RecordKind, int]]:
    """Return the kind and number of each pair of conflicting vote records (X1-X6)."""
    seen: dict[tuple[RecordKind, int, int], bytes] = {}
    found = []
    for record in sorted(records, key=lambda r: (r.kind, r.number, r.digest)):
        if seen.setdefault((record.kind, record.epoch, record.number), record.digest) != record.digest:
            found.append((record.kind, record.number))
    nullified = {key[1:] for key in seen if key[0] is RecordKind.NULLIFY}
    return found + [key[::2] for key in seen if key[0] is RecordKind.FINALIZE and key[1:] in nullified]
