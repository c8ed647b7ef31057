"""Run a rollup on a program that serves the execution protocol (A59)."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import sha256
from typing import TypeAlias

from sequencer.api import execution
from sequencer.api.execution import (
    ExecutionBlock,
    ExecutionBundle,
    ExecutionFailure,
    ExecutionHead,
    ExecutionLeg,
    describe_block,
)
from sequencer.node.extensions.execution_clients.adapter import BlockHashes, CommittedBlock, clean_message
from sequencer.node.extensions.execution_clients.remote.connection import RemoteClient, check_head
from sequencer.node.extensions.execution_clients.remote.process import RemoteProcess
from sequencer.protocol.codec import U64, WireStruct, decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.execution_api import ClientBlock, Failure, Trial
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.sdk.errors import UnreachableError

_Leg: TypeAlias = tuple[U64, U64, str | None, tuple[bytes, ...]]


class ClientBlockRecord(WireStruct, frozen=True):
    """A final block of a client rollup. Executors certify the SHA-256 hash of its encoding (A58)."""

    parent: Digest
    """The hash of the previous record, or zeros for block 1."""
    number: U64
    time_ms: U64
    bundles: tuple[tuple[Digest, bool, tuple[_Leg, ...]], ...]
    """The fields of each `ExecutionBundle` and `ExecutionLeg`, in order."""
    client_hash: Digest

    @staticmethod
    def from_block(parent: Digest, block: ExecutionBlock, client_hash: Digest) -> ClientBlockRecord:
        """Return the record of a block to which the client has given this hash."""
        bundles = []
        for bundle in block.bundles:
            legs = tuple((leg.index, leg.gas, leg.binding, leg.transactions) for leg in bundle.legs)
            bundles.append((bundle.id, bundle.plain, legs))
        return ClientBlockRecord(parent, block.number, block.time_ms, tuple(bundles), client_hash)

    def to_block(self, client_parent: Digest) -> ExecutionBlock:
        """Return the block as a client with this head receives it."""
        bundles = tuple(
            ExecutionBundle(bundle_id, is_plain, tuple(ExecutionLeg(*leg) for leg in legs))
            for bundle_id, is_plain, legs in self.bundles
        )
        return ExecutionBlock(self.number, client_parent, self.time_ms, bundles)

    def compute_hash(self) -> Digest:
        """Return the hash that executors certify."""
        return sha256(encode(self)).digest()


def read_trial(results: Sequence[ExecutionFailure | None], first: int) -> Trial:
    """Convert a client's results from the index `first` on. Raise `LocalError` if an earlier bundle has failed."""
    for index, earlier in enumerate(results[:first]):
        if earlier is not None:
            problem = f"bundle {index} of the open block has had a YES, but now fails with {earlier.code}"
            raise LocalError(f"{problem}; check the client with `sequencer conformance --client`")
    return Trial(tuple(None if result is None else _convert_failure(result) for result in results[first:]))


def _convert_failure(failure: ExecutionFailure) -> Failure:
    return Failure(failure.code, f"legs[{failure.leg}]", "", clean_message(failure.message or ""))


class RemoteAdapter:
    """Implements `Adapter`. Without a `process`, the operator runs the program and `client` must be connected."""

    first_hash = ZERO_DIGEST
    reset_remedy = "start it from the rollup's genesis with an empty data directory"

    def __init__(self, rollup: RollupId, client: RemoteClient, process: RemoteProcess | None) -> None:
        self._rollup = rollup
        self.client = client
        self._process = process
        self._head = ExecutionHead(number=0, hash=ZERO_DIGEST, failed=None)
        """The client's latest answer about its head."""

    @contextmanager
    def _stop_if_silent(self) -> Iterator[None]:
        """Stop a program that hangs or no longer listens, so that `open` starts it again."""
        try:
            yield
        except UnreachableError as error:
            if self._process is not None and error.check in ("connect", "timeout"):
                self._process.stop()
            raise

    async def open(self) -> None:
        if self._process is not None:
            await self._process.start()

    async def read_head(self) -> tuple[int, Digest]:
        with self._stop_if_silent():
            self._head = await self.client.get_head()
        return self._head.number, self._head.hash

    def read_hashes(self, data: bytes) -> BlockHashes:
        record = decode(data, ClientBlockRecord, "block")
        return BlockHashes(parent=record.parent, own=record.compute_hash(), client=record.client_hash)

    def _check_follows(self, number: int) -> None:
        if number != self._head.number + 1:
            raise LocalError(f"the client is at block {self._head.number}, and cannot run block {number}")

    async def try_block(self, block: ClientBlock, first: int) -> Trial:
        self._check_follows(block.number)
        with self._stop_if_silent():
            results = await self.client.try_block(describe_block(block, self._rollup, self._head.hash))
        return read_trial(results, first)

    async def commit(self, block: ClientBlock) -> CommittedBlock:
        described = describe_block(block, self._rollup, self._head.hash)
        if self._head.number == block.number:
            check_head(self._head, described, execution.HEAD)
        else:
            await self._commit(described)
        record = ClientBlockRecord.from_block(block.parent, described, self._head.hash)
        return CommittedBlock(encode(record), self._head.failed)

    async def replay(self, data: bytes) -> Digest:
        record = decode(data, ClientBlockRecord, "block")
        await self._commit(record.to_block(self._head.hash))
        return self._head.hash

    async def _commit(self, block: ExecutionBlock) -> None:
        self._check_follows(block.number)
        with self._stop_if_silent():
            self._head = await self.client.commit_block(block)
