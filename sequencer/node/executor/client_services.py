"""Assemble the parts of an executor that depend on an execution client."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.execution import make_client_genesis
from sequencer.node.executor.adapter.anvil import AnvilAdapter
from sequencer.node.executor.adapter.process import find_anvil
from sequencer.node.executor.client_endpoint import ClientEndpoint, make_referral_handlers
from sequencer.node.executor.client_reader import ClientReader
from sequencer.node.executor.execution_client import ExecutionClient
from sequencer.node.executor.gateway import Gateway
from sequencer.node.executor.wrapper_index import WrapperIndex
from sequencer.node.home.home import Home, make_gateway_signer
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.dispatch import Handlers
from sequencer.node.runtime.driver import Driver
from sequencer.protocol.chain.genesis import Rollup
from sequencer.replica.replica import Replica
from sequencer.sdk.transport import Endpoint


def check_client(home: Home) -> Rollup | None:
    """Return the node's rollup if a client runs it. Raise `LocalError` if that needs anvil and it is missing."""
    settings = home.config.executor
    rollup = home.genesis.get_rollup_by_name(settings.rollup) if home.keys.executor else None
    if rollup is None or not rollup.has_execution_client:
        return None
    if not settings.adapter_url:
        find_anvil()
    return rollup


@asynccontextmanager
async def run_client_services(
    home: Home, replica: Replica, driver: Driver, backend: RpcBackend, log: FilteringBoundLogger
) -> AsyncIterator[dict[str, Handlers]]:
    """Run the client and the gateway, if the node has them. Yield the RPC methods of each client rollup by name."""
    rollups = [each for each in home.genesis.rollups if each.has_execution_client]
    handlers = {each.name: make_referral_handlers(each) for each in rollups}
    if (rollup := check_client(home)) is None:
        yield handlers
        return
    url, signer = home.config.executor.adapter_url, make_gateway_signer(home.keys)
    async with trio.open_nursery() as nursery, Endpoint(url) if url else AnvilAdapter(nursery) as adapter:
        client = ExecutionClient(adapter, make_client_genesis(home.genesis, rollup), log)
        driver.call_client = client.submit
        reader = ClientReader(rollup, replica, client)
        gateway = Gateway(rollup, signer, replica, backend, reader)
        wrappers = WrapperIndex(rollup.id, replica, backend)
        nursery.start_soon(wrappers.run)
        nursery.start_soon(client.run, driver.event_queue.put_nowait)
        nursery.start_soon(gateway.run)
        log.info("gateway_started", payer="0x" + signer.public_key.hex())
        yield handlers | {rollup.name: ClientEndpoint(rollup, backend, reader, gateway, wrappers).handlers}
        nursery.cancel_scope.cancel()
