"""An executor's client with a real geth, without a node."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import trio

from sequencer.node.extensions.execution_clients.block_store import RollupBlockStore, read_page
from sequencer.node.extensions.execution_clients.block_transfer import PageSource
from sequencer.node.extensions.execution_clients.execution_client import ExecutionClient
from sequencer.node.extensions.execution_clients.geth.adapter import GethAdapter
from sequencer.node.extensions.execution_clients.geth.connection import Geth
from sequencer.node.extensions.execution_clients.geth.genesis import (
    compute_first_block_hash,
    get_block_gas_limit,
    make_geth_genesis,
)
from sequencer.node.extensions.execution_clients.geth.payload import Payload
from sequencer.node.extensions.execution_clients.geth.process import GethProcess
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.client_reads import ClientReads
from sequencer.node.rpc.eth.sources.geth.port import GethPort
from sequencer.node.rpc.eth.sources.geth.source import GethSource
from sequencer.node.rpc.shared_results import SharedResults
from sequencer.protocol import codec
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.primitives import RollupId
from tests.support.core.executors import GAMMA
from tests.support.core.geth_rollup import GENESIS


class Client:
    """The host's side of an executor."""

    def __init__(
        self,
        nursery: trio.Nursery,
        path: Path,
        rollup: Rollup,
        geth: Geth,
        store: RollupBlockStore,
        *,
        is_archive: bool,
    ):
        self.path = path
        self.geth = geth
        self.store = store
        self.log = Mock()
        self.sources: dict[str, PageSource] = {}
        genesis = make_geth_genesis(GENESIS, rollup)
        self.adapter = GethAdapter(
            geth=geth,
            rollup=rollup,
            first_hash=compute_first_block_hash(genesis),
            get_rules=lambda: GENESIS.item_rules,
            process=GethProcess(nursery, path, genesis, geth, is_archive=is_archive),
        )
        client = ExecutionClient(self.adapter, store, self.sources, self.log)
        self.perform = client.perform
        self.port = GethPort(
            geth, ClientReads(rollup, client, lambda: Mock(latest=Mock(local_rollups=())), AsyncMock())
        )

    def get_payload(self, number: int) -> Payload:
        """Return the payload of a block that must be in the store."""
        stored = self.store.get(number)
        assert stored is not None
        return codec.decode(stored.data, Payload, "block")

    async def ask(self, call: api.ExecutionCall) -> Any:
        """Return the result of a call that must succeed."""
        result = await self.perform(call)
        assert not isinstance(result, api.ExecutionCallError), result
        return result

    async def perform_patiently(self, call: api.ExecutionCall | None) -> api.ExecutionCallResult | None:
        """Let no heights pass while geth restarts, which takes longer on a busy machine."""
        while True:
            result = await self.perform(call)
            if not isinstance(result, api.ExecutionCallError) or not isinstance(call, api.OpenClient):
                return result
            await trio.lowlevel.checkpoint()

    async def get_error(self, call: api.ExecutionCall) -> str:
        """Return the message of a call that must fail."""
        result = await self.perform(call)
        assert isinstance(result, api.ExecutionCallError)
        return result.message

    async def read_page(self, first: int, last: int) -> list[bytes]:
        """Return a page of stored blocks, as another executor would download it."""
        return read_page(self.path.with_suffix(".sqlite"), first, last)


@asynccontextmanager
async def run_geth(
    path: Path, rollup_id: RollupId = GAMMA, *, is_archive: bool = False, **changes: Any
) -> AsyncIterator[Client]:
    """Run geth for a rollup of `GENESIS`, with these changes to its fields."""
    rollup = replace(GENESIS.get_rollup(rollup_id), **changes)
    genesis = make_geth_genesis(GENESIS, rollup)
    with closing(RollupBlockStore(path.with_suffix(".sqlite"), compute_first_block_hash(genesis))) as store:
        async with Geth(get_block_gas_limit(rollup)) as geth, trio.open_nursery() as nursery:
            yield Client(nursery, path, rollup, geth, store, is_archive=is_archive)
            nursery.cancel_scope.cancel()


def make_source(node: Mock, answer: Callable[[str, list[Any]], Awaitable[object]], limits: RpcLimits) -> GethSource:
    """Return the source of a rollup at block 1, with a function in place of geth."""

    async def read(calls: list[tuple[str, list[Any]]]) -> tuple[int, list[object]]:
        return 1, [await answer(method, params) for method, params in calls]

    return GethSource(
        node=node,
        backend=Mock(shared=SharedResults()),
        rollup=Mock(),
        adapter=Mock(geth=Mock(read=read)),
        reads=Mock(wait_until_current=AsyncMock(return_value=1)),
        pool=Mock(),
        limits=limits,
    )
