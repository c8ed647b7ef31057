"""The node's implementation of `EvmBackend`. It reads recent states from the engine, and the rest from the store."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.node.http.cpu_budget import run_metered_thread
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.node_backend import READ_THREADS
from sequencer.node.runtime.publisher import Publisher
from sequencer.node.store.archive import Archive
from sequencer.node.store.block_reader import BlockReader
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.block import EvmBlock, Header
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.state import HEAD_KEY
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.evm_bundle import make_evm_account
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.replica.replica import Replica


class NodeEvmBackend:
    """Serves queries about EVM rollups. `sequencer.node.rpc.eth.backend.EvmBackend` documents the methods."""

    def __init__(
        self,
        replica: Replica,
        publisher: Publisher,
        reader: BlockReader,
        archive: Archive | None,
        get_time_ns: Callable[[], int],
    ) -> None:
        self._get_time_ns = get_time_ns
        self._archive = archive
        self._replica = replica
        self._publisher = publisher
        self._reader = reader
        self._limiter = trio.CapacityLimiter(READ_THREADS)

    def get_head(self, rollup: RollupId) -> Header:
        engine = self._replica.engine
        try:
            encoded = engine.read_state(min(self._publisher.height, engine.height), rollup, HEAD_KEY).value
        except LocalError:
            raise UnavailableError("the node's disk is far behind its execution; retry later") from None
        assert isinstance(encoded, bytes)
        return Header.from_bytes(encoded)

    def get_recent_header(self, rollup: RollupId, number: int) -> Header | None:
        return self._replica.engine.evm_histories[rollup].get_header(number)

    async def read_state(self, rollup: RollupId, number: int) -> StateTree | None:
        state = self._replica.engine.evm_histories[rollup].get(number)
        if state is not None or self._archive is None:
            return state
        return await run_metered_thread(partial(self._archive.get_evm_state, rollup, number), self._limiter)

    async def read_inputs(self, rollup: RollupId, number: int) -> BlockInputs | None:
        inputs = self._replica.engine.evm_histories[rollup].get_inputs(number)
        if inputs is not None or self._archive is None:
            return inputs
        return await run_metered_thread(partial(self._archive.get_evm_inputs, rollup, number), self._limiter)

    async def count_blocks_with_logs(self, rollup: RollupId, numbers: range, limit: int) -> int:
        count = partial(self._reader.count_evm_blocks_with_logs, rollup, numbers, limit)
        return await run_metered_thread(count, self._limiter)

    async def read_blocks(
        self, rollup: RollupId, numbers: range, is_wanted: Callable[[int], bool]
    ) -> tuple[list[EvmBlock], int]:
        return await run_metered_thread(partial(self._reader.get_evm_blocks, rollup, numbers, is_wanted), self._limiter)

    async def find_block(self, rollup: RollupId, digest: Digest) -> EvmBlock | None:
        return await run_metered_thread(partial(self._reader.find_evm_block, rollup, digest), self._limiter)

    async def wait_until_stored(self) -> None:
        height = self._replica.engine.height
        while self._publisher.height < height:
            await self._publisher.wait_for_update(self._publisher.update_count)

    def get_pending_nonce(self, rollup: RollupId, address: bytes) -> int:
        return self._replica.get_pending_sequence(make_evm_account(rollup, address), 0)

    def get_pending_transaction(self, digest: Digest) -> Transaction | None:
        bundle = self._replica.evm_index.bundles.get(digest)
        return None if bundle is None else next(each for each in bundle.transactions if each.hash == digest)

    def list_pending_transactions(self, rollup: RollupId) -> list[Transaction]:
        return self._replica.evm_index.list_transactions(rollup)

    def list_arrivals(self, rollup: RollupId, seen: int | None) -> tuple[list[Digest], int]:
        index = self._replica.evm_index
        return [] if seen is None else index.list_arrivals(rollup, seen), index.arrivals

    def make_runner(self) -> EvmRunner:
        return self._replica.engine.make_evm_runner(self._get_time_ns() // 1_000_000)

    def is_syncing(self) -> bool:
        return self._replica.get_statistics().is_behind
