"""Upgrade and recover the networks of tests with the commands that operators use."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.api.genesis_file import read_genesis
from sequencer.api.results.status import StatusResponse
from sequencer.node.home.home import read_home
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.errors import UnreachableError
from tests.support.cli import JsonCli
from tests.support.node_cluster import NodeCluster

WAIT_SECONDS = 120


class Operators:
    """Runs commands on the homes of a cluster, in a thread so that its nodes keep running."""

    def __init__(self, cluster: NodeCluster, capture: pytest.CaptureFixture[str]) -> None:
        self._cluster = cluster
        self._cli = JsonCli(capture)
        self._file_count = 0

    async def run(self, *arguments: object, code: int = 0) -> Any:
        """Run a command, check its exit code, and return its JSON result."""
        return await trio.to_thread.run_sync(partial(self._cli, *arguments, code=code))

    async def upgrade(self, name: str, *options: object, code: int = 0) -> Any:
        """Run `node upgrade` on one home."""
        return await self.run("node", "upgrade", "--home", self._cluster.get_home(name), *options, code=code)

    def make_path(self) -> Path:
        """Return an unused path beside the homes."""
        self._file_count += 1
        return self._cluster.get_home(f"file-{self._file_count}")

    async def plan(self, last_epoch: int, *options: object) -> Path:
        """Write a plan for the cluster's current genesis."""
        genesis = self.make_path()
        genesis.write_bytes(self._cluster.genesis.to_bytes())
        plan = self.make_path()
        await self.run(
            "node", "plan-upgrade", "--genesis", genesis, "--last-epoch", last_epoch, "--output", plan, *options
        )
        return plan

    async def schedule(self, plan: Path, *names: str) -> None:
        """Give a plan to some nodes."""
        for name in names:
            await self.upgrade(name, "--plan", plan)

    def find_next_epoch(self, *names: str) -> int:
        """Return an epoch that none of these stopped nodes has entered."""
        homes = map(self._cluster.get_home, names)
        return max((int(proof.stem) for home in homes for proof in home.glob("epochs/*.proof")), default=-1) + 2

    async def upgrade_all(self, names: tuple[str, ...], *options: object) -> None:
        """Upgrade running nodes. They pause for the plan, because a short epoch could otherwise end before it."""
        await self._cluster.kill(*names)
        await self.schedule(await self.plan(self.find_next_epoch(*names), *options), *names)
        await self._cluster.start(*names)
        await self.wait_for_upgrade(*names)

    async def wait_for_status(self, name: str, condition: Callable[[StatusResponse], object]) -> StatusResponse:
        """Wait until a node's status meets a condition. The node may restart its services meanwhile."""
        with trio.fail_after(WAIT_SECONDS):
            while True:
                node = self._cluster.nodes[name]
                assert node.failure is None
                with suppress(UnreachableError):
                    async with node.client as client:
                        status = await client.get_status()
                    if condition(status):
                        return status
                await trio.lowlevel.checkpoint()

    async def wait_for_problem(self, problem: str, *names: str) -> str:
        """Wait until all these nodes report a health problem, and return the last one's description."""
        for name in names:
            status = await self.wait_for_status(name, lambda status: problem in status.problems)
        return status.problems[problem]

    async def wait_for_upgrade(self, *names: str) -> None:
        """Wait until these nodes run another genesis than that of their start, and let clients use it."""
        for name in names:
            node = self._cluster.nodes[name]
            await self.wait_for_status(name, partial(_has_left, node.home.genesis.hash))
            node.home = read_home(node.home.path)
            self._cluster.genesis = node.home.genesis.original

    async def assemble_recovery(self, export: Path, validators: Sequence[str], *options: object) -> Path:
        """Give some stopped validators new keys, and return the genesis with which they resume from an export."""
        members: list[object] = []
        for index, name in enumerate(validators):
            home = self._cluster.get_home(name)
            founders = self._cluster.genesis.founders.validators
            account = next((founder.account for founder in founders if founder.name == name), bytes([index]) * 32)
            keys = f"{name}=127.0.0.1:{21_000 + 10 * index}"
            await self.run("init", "--home", home, "--keys", keys, "--stake-account", "0x" + account.hex())
            members += ["--member", home / "member.json"]
        directory = self.make_path()
        predecessor = self._cluster.get_home(validators[0]) / "genesis.bin"
        await self.run(
            "init", "--home", directory, *members, "--export", export, "--predecessor", predecessor, *options
        )
        self._cluster.genesis = read_genesis(directory / "genesis.bin")
        return directory / "genesis.bin"

    async def export(self, name: str, *options: object) -> Path:
        """Export the state of a stopped node."""
        path = self.make_path()
        await self.run("node", "export", "--home", self._cluster.get_home(name), "--output", path, *options)
        return path


def _has_left(genesis_hash: bytes, status: StatusResponse) -> bool:
    return status.genesis_hash != genesis_hash


async def commit_transfer(cluster: NodeCluster, amount: int) -> None:
    """Repeat a transfer until it commits, because an executor on a busy machine can miss the deadline."""
    while (await cluster.transfer("val0", amount)).status is not Status.COMMIT:
        await cluster.wait_for_height(await cluster.get_height("val0") + 5, "alpha-0")
    await cluster.wait_for_height(await cluster.get_height("val0"), "alpha-0")
