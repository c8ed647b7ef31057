"""Run an executor's execution client: its process if the operator has none, its stored blocks and its calls."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from functools import partial
from typing import NamedTuple

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.methods import GET_GETH_BLOCKS, GethBlocksParams
from sequencer.node.executor.execution_client import ExecutionClient
from sequencer.node.executor.geth import GETH_VERSION, Geth
from sequencer.node.executor.geth_genesis import compute_first_block_hash, make_geth_genesis
from sequencer.node.executor.geth_process import GETH_DIRECTORY, GethProcess, find_geth
from sequencer.node.executor.payload_transfer import PAGE_TIMEOUT_SECONDS, download_payloads
from sequencer.node.executor.payloads import MAX_PAGE_BYTES, PAYLOADS_FILE, PayloadStore
from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import Home
from sequencer.node.runtime.driver import Driver
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.chain.kinds import GETH_VM
from sequencer.protocol.primitives import Digest
from sequencer.sdk.transport import Endpoint
from sequencer.vm.geth.vm import get_block_gas_limit

_SETTINGS = "rpc_url", "engine_url", "jwt_secret_file"


class RunningGeth(NamedTuple):
    """The connections to an executor's geth and the store of its blocks, for use by the node's other services."""

    geth: Geth
    payloads: PayloadStore


def check_geth(home: Home) -> Rollup | None:
    """Return the node's rollup if geth runs it. Raise `LocalError` if geth or one of its settings is missing."""
    settings = home.config.executor
    rollup = home.genesis.get_rollup_by_name(settings.rollup) if home.keys.executor else None
    given = [name for name in _SETTINGS if getattr(settings, name)]
    if rollup is None or not rollup.is_geth:
        if given:
            raise ConfigError(f"executor.{given[0]}", f"only an executor of the VM {GETH_VM} has geth; remove it")
        return None
    if not given:
        find_geth(settings.geth_version or GETH_VERSION)
    elif missing := [name for name in _SETTINGS if name not in given]:
        raise ConfigError(f"executor.{missing[0]}", f"is required with {given[0]}; set it, or remove both to run geth")
    else:
        _read_secret(home)
    return rollup


def _read_secret(home: Home) -> bytes:
    path = home.path / home.config.executor.jwt_secret_file
    try:
        if len(secret := bytes.fromhex(path.read_text().strip().removeprefix("0x"))) == 32:
            return secret
    except (OSError, ValueError):
        pass
    raise ConfigError(
        "executor.jwt_secret_file", f"{path} does not hold 64 hex digits; name geth's --authrpc.jwtsecret"
    )


async def _request_page(url: str, gas_limit: int, first: int, last: int) -> Sequence[bytes]:
    async with Endpoint(url, 4 * MAX_PAGE_BYTES + gas_limit, timeout_seconds=PAGE_TIMEOUT_SECONDS) as endpoint:
        return (await endpoint.request(GET_GETH_BLOCKS, GethBlocksParams(first, last))).blocks


@asynccontextmanager
async def run_geth(home: Home, rollup: Rollup, driver: Driver, log: FilteringBoundLogger) -> AsyncIterator[RunningGeth]:
    """Perform the driver's calls to the geth of a rollup that `check_geth` has returned."""
    genesis = make_geth_genesis(home.genesis, rollup)
    settings = home.config.executor
    version = settings.geth_version or GETH_VERSION
    with closing(PayloadStore(home.path / PAYLOADS_FILE, compute_first_block_hash(genesis))) as store:
        async with Geth(get_block_gas_limit(rollup), version) as geth, trio.open_nursery() as nursery:
            process = None
            if settings.rpc_url:
                await geth.connect(settings.rpc_url, settings.engine_url, partial(_read_secret, home))
            else:
                process = GethProcess(nursery, home.path / GETH_DIRECTORY, genesis, geth)

            async def download(number: int, block_hash: Digest) -> None:
                sources = {url: partial(_request_page, url, geth.gas_limit) for url in settings.peers}
                await download_payloads(store, sources, number, block_hash)

            client = ExecutionClient(geth, rollup.chain_id, store, process, download, log)
            driver.call_geth = client.submit
            nursery.start_soon(client.run, driver.event_queue.put_nowait)
            yield RunningGeth(geth, store)
            nursery.cancel_scope.cancel()
