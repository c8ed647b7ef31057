"""Upgrade and recover the networks of tests with the commands that operators use."""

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
from tests.support.addresses import make_address
from tests.support.cli import JsonCli
from tests.support.homes import Homes, find_validator_address
from tests.support.node_calls import get_height, send_transfer, wait_for_height
from tests.support.waiting import sleep_between_polls

WAIT_SECONDS = 120


class Operators:
    """Runs commands on the homes of a network, in a thread so that its nodes keep running."""

    def __init__(self, homes: Homes, capture: pytest.CaptureFixture[str]) -> None:
        self._homes = homes
        self._cli = JsonCli(capture)
        self._file_count = 0

    async def run(self, *arguments: object, code: int = 0) -> Any:
        """Run a command, check its exit code, and return its JSON result."""
        return await trio.to_thread.run_sync(partial(self._cli, *arguments, code=code))

    async def upgrade(self, name: str, *options: object, code: int = 0) -> Any:
        """Run `node upgrade` on one home."""
        return await self.run("node", "upgrade", "--home", self._homes.get_home(name), *options, code=code)

    def make_path(self) -> Path:
        """Return an unused path beside the homes."""
        self._file_count += 1
        return self._homes.get_home(f"file-{self._file_count}")

    async def plan(self, last_epoch: int, *options: object) -> Path:
        """Write a plan for the network's current genesis."""
        genesis = self.make_path()
        genesis.write_bytes(self._homes.genesis.to_bytes())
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
        paths = map(self._homes.get_home, names)
        return max((int(proof.stem) for home in paths for proof in home.glob("epochs/*.proof")), default=-1) + 2

    async def upgrade_all(self, names: tuple[str, ...], *options: object) -> None:
        """Upgrade running nodes. They pause for the plan, because a short epoch could otherwise end before it."""
        await self._homes.kill(*names)
        await self.schedule(await self.plan(self.find_next_epoch(*names), *options), *names)
        await self._homes.start(*names)
        await self.wait_for_upgrade(*names)

    async def wait_for_status(self, name: str, condition: Callable[[StatusResponse], object]) -> StatusResponse:
        """Wait until a node's status meets a condition. The node may restart its services meanwhile."""
        with trio.fail_after(WAIT_SECONDS):
            while True:
                assert self._homes.nodes[name].failure is None
                with suppress(UnreachableError):
                    async with self._homes.client(name) as client:
                        status = await client.get_status()
                    if condition(status):
                        return status
                await sleep_between_polls()

    async def wait_for_problem(self, problem: str, *names: str) -> str:
        """Wait until all these nodes report a health problem, and return the last one's description."""
        for name in names:
            status = await self.wait_for_status(name, lambda status: problem in status.problems)
        return status.problems[problem]

    async def wait_for_upgrade(self, *names: str) -> None:
        """Wait until these nodes run another genesis than that of their start, and let clients use it."""
        for name in names:
            home = self._homes.loaded[name]
            await self.wait_for_status(name, partial(_has_left, home.genesis.hash))
            self._homes.loaded[name] = read_home(home.path)
            self._homes.genesis = self._homes.loaded[name].genesis.original

    async def assemble_recovery(self, export: Path, validators: Sequence[str], *options: object) -> Path:
        """Give some stopped validators new keys, and return the genesis with which they resume from an export."""
        members: list[object] = []
        for index, name in enumerate(validators):
            home = self._homes.get_home(name)
            founders = self._homes.genesis.founders.validators
            account = next((founder.account for founder in founders if founder.name == name), make_address(index))
            previous = self._homes.loaded.get(name)
            address = find_validator_address() if previous is None else previous.config.p2p.advertise
            keys = f"{name}={address}"
            await self.run("init", "--home", home, "--keys", keys, "--stake-account", "0x" + account.hex())
            members += ["--member", home / "member.json"]
        directory = self.make_path()
        predecessor = self._homes.get_home(validators[0]) / "genesis.bin"
        await self.run(
            "init", "--home", directory, *members, "--export", export, "--predecessor", predecessor, *options
        )
        self._homes.genesis = read_genesis(directory / "genesis.bin")
        return directory / "genesis.bin"

    async def export(self, name: str, *options: object) -> Path:
        """Export the state of a stopped node."""
        path = self.make_path()
        await self.run("node", "export", "--home", self._homes.get_home(name), "--output", path, *options)
        return path


def _has_left(genesis_hash: bytes, status: StatusResponse) -> bool:
    return status.genesis_hash != genesis_hash


async def commit_transfer(homes: Homes, amount: int) -> None:
    """Repeat a transfer until it commits, because an executor on a busy machine can miss the deadline."""
    while (await send_transfer(homes, "val0", amount)).status is not Status.COMMIT:
        await wait_for_height(homes, await get_height(homes, "val0") + 5, "alpha-0")
    await wait_for_height(homes, await get_height(homes, "val0"), "alpha-0")
