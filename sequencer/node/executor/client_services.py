"""Assemble the parts of an executor that depend on an execution client."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.node.executor.client_endpoint import ClientEndpoint, make_referral_handlers
from sequencer.node.executor.client_reader import ClientReader
from sequencer.node.executor.client_runner import check_client, run_client
from sequencer.node.executor.gateway import Gateway
from sequencer.node.executor.wrapper_index import WrapperIndex
from sequencer.node.home.home import Home, make_gateway_signer
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.dispatch import Handlers
from sequencer.node.runtime.driver import Driver
from sequencer.replica.replica import Replica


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
    signer = make_gateway_signer(home.keys)
    async with run_client(home, rollup, driver, log) as client, trio.open_nursery() as nursery:
        reader = ClientReader(rollup, replica, client.geth)
        gateway = Gateway(rollup, signer, replica, backend, reader)
        wrappers = WrapperIndex(rollup.id, replica, backend)
        nursery.start_soon(wrappers.run)
        nursery.start_soon(gateway.run)
        log.info("gateway_started", payer="0x" + signer.public_key.hex())
        yield handlers | {rollup.name: ClientEndpoint(rollup, backend, reader, gateway, wrappers).handlers}
        nursery.cancel_scope.cancel()
