"""Start copies of a client, and send them blocks that are made of named samples."""

import os
import signal
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory

import trio
from msgspec.structs import asdict, replace

from sequencer.api.execution import ExecutionBlock, ExecutionBundle, ExecutionFailure, ExecutionHead, ExecutionLeg
from sequencer.node.extensions.execution_clients.adapter import clean_message
from sequencer.node.extensions.execution_clients.client_process import LOG_FILE, PID_FILE
from sequencer.node.extensions.execution_clients.remote.connection import RemoteClient
from sequencer.node.extensions.execution_clients.remote.process import RemoteProcess
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.testing.conformance.client.samples import BINDING, Samples
from sequencer.testing.conformance.results import AdapterStartError, CaseFailed

SUCCESS = "success"
JUNK = {"junk": b"\xff\xfe\x00junk", "zero": b"\x00", "long_junk": b"\xff" * 60_000}
"""Bytes that no chain should be able to decode."""
_SHOWN_LOG_LINES = 8


@dataclass(frozen=True, slots=True)
class SampleBundle:
    """A bundle that names its transactions, with the result that it must have."""

    names: str
    """The names of samples or of junk, with `|` between legs. Only the last leg may fail."""
    result: str = SUCCESS
    binding: str | None = BINDING
    """The binding of each leg, or None for a plain bundle."""
    missing_gas: int = 0
    """How much less gas the last leg has than its transactions need."""

    def __str__(self) -> str:
        notes = [self.names]
        if self.binding != BINDING:
            notes.append("as a plain bundle" if self.binding is None else "with another binding")
        if self.missing_gas:
            notes.append(f"{self.missing_gas} gas short")
        return f"[{', '.join(notes)}]"

    def build(self, bundle_id: bytes, samples: Samples) -> ExecutionBundle:
        """Return the bundle as a client receives it."""
        known = asdict(samples) | JUNK
        is_plain = self.binding is None
        legs = []
        for position, names in enumerate(self.names.split("|")):
            transactions = tuple(known[name] for name in names.split())
            index = 0 if is_plain else 2 * position + 1  # The legs in between are on other rollups.
            legs.append(ExecutionLeg(index, samples.gas * len(transactions), self.binding, transactions))
        legs[-1] = replace(legs[-1], gas=legs[-1].gas - self.missing_gas)
        return ExecutionBundle(bundle_id, is_plain, tuple(legs))


class Instance:
    """One copy of the client. Its methods raise `CaseFailed` for a wrong answer, and the errors of `RemoteClient`."""

    head: ExecutionHead

    def __init__(self, session: ClientTestSession, nursery: trio.Nursery, directory: Path) -> None:
        self.directory = directory
        self.connection = RemoteClient()
        self._session = session
        self._process = RemoteProcess(nursery, directory, session.command, self.connection)

    async def start(self) -> None:
        """Start the client with the files that it has, stopping it first if it runs."""
        self._process.stop()
        await self._process.start()
        self.head = await self.connection.get_head()

    def kill(self) -> None:
        """Crash the client and the programs that it has started."""
        os.killpg(int((self.directory / PID_FILE).read_text()), signal.SIGKILL)

    def make_block(self, *bundles: SampleBundle) -> ExecutionBlock:
        """Return the next block, which is the same for every copy with this head."""
        number = self.head.number + 1
        built = tuple(
            bundle.build(sha256(f"{number} {position} {bundle}".encode()).digest(), self._session.samples)
            for position, bundle in enumerate(bundles)
        )
        return ExecutionBlock(number, self.head.hash, self._session.start_ms + number, built)

    async def check_trial(self, *bundles: SampleBundle, rule: str) -> None:
        """Try a block, and require each bundle's result. `rule` explains a wrong one."""
        block = self.make_block(*bundles)
        failures = await self._try_all(block)
        for position, bundle in enumerate(bundles):
            failure = failures[position]
            place = f"bundle {position} in a trial of {' '.join(map(str, bundles))} as block {block.number}"
            if bundle.result != (SUCCESS if failure is None else failure.code):
                found = SUCCESS if failure is None else f"{failure.code} ({clean_message(failure.message or '')})"
                raise CaseFailed(f"{rule}\nExpected {bundle.result} for {place}, but got {found}.")
            index = block.bundles[position].legs[-1].index
            if failure is not None and failure.leg != index:
                raise CaseFailed(f"The failing leg of {place} has the index {index}, not {failure.leg}.")

    async def _try_all(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        """Return a result for each bundle. If the list ends early, try again without the failed bundles."""
        failures: dict[bytes, ExecutionFailure] = {}
        while True:
            remaining = tuple(bundle for bundle in block.bundles if bundle.id not in failures)
            results = await self.connection.try_block(replace(block, bundles=remaining))
            failures |= {bundle.id: result for bundle, result in zip(remaining, results, strict=False) if result}
            if len(results) == len(remaining):
                return [failures.get(bundle.id) for bundle in block.bundles]

    async def commit(self, *bundles: SampleBundle) -> ExecutionHead:
        """Commit a block, and require that the head names the first bundle that must fail."""
        block = self.make_block(*bundles)
        self.head = await self.connection.commit_block(block)
        expected = next((position for position, bundle in enumerate(bundles) if bundle.result != SUCCESS), None)
        found = next((position for position, built in enumerate(block.bundles) if built.id == self.head.failed), None)
        if found != expected:
            right, wrong = ("no bundle" if position is None else f"bundle {position}" for position in (expected, found))
            place = f"the commit of {' '.join(map(str, bundles))} as block {block.number}"
            raise CaseFailed(f"After {place}, `failed` must name {right}, but names {wrong}.")
        await self.check_head(self.head, rule="execution_head must return what execution_commit has returned.")
        return self.head

    async def check_head(self, expected: ExecutionHead, *, rule: str) -> None:
        """Require that the client reports this head. `rule` explains another one."""
        found = await self.connection.get_head()
        if found != expected:
            raise CaseFailed(f"{rule}\nExpected {_describe_head(expected)}, but got {_describe_head(found)}.")


def _describe_head(head: ExecutionHead) -> str:
    failed = "" if head.failed is None else f" and the failed bundle 0x{head.failed.hex()}"
    return f"block {head.number} with the hash 0x{head.hash.hex()}{failed}"


class ClientTestSession:
    """Runs checks one after another. Each starts its own copies of the client, so that it fails for its own reason."""

    _nursery: trio.Nursery
    _directory: Path

    def __init__(self, command: str, samples: Samples) -> None:
        self.command = command
        self.samples = samples
        self.start_ms = time.time_ns() // 10**6
        self.recorded_heads: list[ExecutionHead] = []
        """The heads of the copy with which several checks compare theirs."""
        self._started = 0

    def run(self, check: Callable[[ClientTestSession], Awaitable[None]]) -> None:
        """Run a check, and then stop its clients and remove their files."""
        with TemporaryDirectory(prefix="sequencer-client-") as directory:
            self._directory = Path(directory)
            error = trio.run(self._run, check)
            if isinstance(error, SequencerError) and not isinstance(error, AdapterStartError):
                raise CaseFailed(f"{error}\n{self._describe_output()}")
            if error is not None:
                raise error

    async def _run(self, check: Callable[[ClientTestSession], Awaitable[None]]) -> Exception | None:
        async with trio.open_nursery() as self._nursery:
            try:
                await check(self)
            except Exception as error:  # noqa: BLE001 # The nursery would wrap it in a group.
                return error
            finally:
                self._nursery.cancel_scope.cancel()
        return None

    async def start(self) -> Instance:
        """Start a copy of the client with an empty directory."""
        self._started += 1
        client = Instance(self, self._nursery, self._directory / str(self._started))
        try:
            await client.start()
        except LocalError:
            if (client.directory / PID_FILE).exists():
                raise  # It runs, and has refused the call.
            problem = f"did not print `listening on URL`.\n{self._describe_output()}"
            if self._started == 1:
                raise AdapterStartError(f"--client: no case could run, because the client {problem}") from None
            raise CaseFailed(f"The client {problem}") from None
        if client.head.number != 0 or client.head.failed is not None:
            problem = f"With an empty directory, the client starts at {_describe_head(client.head)}."
            raise CaseFailed(f"{problem} It must start at block 0, and keep its state in EXECUTION_DIRECTORY.")
        return client

    def _describe_output(self) -> str:
        path = self._directory / str(self._started) / LOG_FILE
        if not path.exists():
            return "It has printed nothing."
        lines = path.read_text(errors="replace").splitlines()[-_SHOWN_LOG_LINES:]
        return "\n  ".join(["The client's last output was:", *(line[:200] for line in lines)])
