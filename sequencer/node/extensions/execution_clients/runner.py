"""Run an executor's execution client: its process if the operator has none, its stored blocks and its calls."""

import shlex
import shutil
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.file_lookups import exists
from sequencer.api.methods import GET_CLIENT_BLOCKS, ClientBlocksParams
from sequencer.api.user_files import FileError, read_hex_secret
from sequencer.node.extensions.execution_clients.adapter import Adapter
from sequencer.node.extensions.execution_clients.block_store import BLOCKS_FILE, MAX_PAGE_BYTES, RollupBlockStore
from sequencer.node.extensions.execution_clients.block_transfer import PAGE_TIMEOUT_SECONDS
from sequencer.node.extensions.execution_clients.execution_client import ExecutionClient
from sequencer.node.extensions.execution_clients.geth.adapter import GethAdapter
from sequencer.node.extensions.execution_clients.geth.connection import GETH_NAME, GETH_VERSION, Geth
from sequencer.node.extensions.execution_clients.geth.genesis import (
    compute_first_block_hash,
    get_block_gas_limit,
    make_geth_genesis,
)
from sequencer.node.extensions.execution_clients.geth.process import GETH_DIRECTORY, GethProcess, find_geth
from sequencer.node.extensions.execution_clients.remote.adapter import RemoteAdapter
from sequencer.node.extensions.execution_clients.remote.connection import RemoteClient
from sequencer.node.extensions.execution_clients.remote.process import CLIENT_DIRECTORY, RemoteProcess
from sequencer.node.home.config import ExecutorSettings
from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import Home
from sequencer.protocol.chain.genesis import ItemRules, Rollup
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.sdk.connection.transport import Endpoint
from sequencer.vm.extensions.execution_clients.blocks import get_block_capacity

_REMOTE_ENDPOINT = "rpc_url", "jwt_secret_file"
_GETH_ENDPOINT = (*_REMOTE_ENDPOINT, "engine_url")


class RunningClient(NamedTuple):
    """An executor's execution client, with the adapter for its kind of rollup."""

    rollup: Rollup
    client: ExecutionClient
    adapter: Adapter


def get_client_directory(home: Path) -> Path:
    """Return the directory of the client that a home's executor starts. It exists once that client has run."""
    return home / (GETH_DIRECTORY if exists(home / GETH_DIRECTORY) else CLIENT_DIRECTORY)


def check_client(home: Home) -> Rollup | None:
    """Return the node's rollup if a client runs it. Raise `LocalError` if the settings do not suit that rollup."""
    settings = home.config.executor
    rollup = home.rollup
    _check_settings(settings, rollup)
    if rollup is None or not rollup.has_client:
        return None
    if settings.rpc_url:
        _read_secret(home)
    elif rollup.is_geth:
        find_geth(settings.geth_version or GETH_VERSION)
    elif shutil.which(program := shlex.split(settings.command)[0]) is None:
        remedy = "install it, make it executable or give its path"
        raise ConfigError("executor.command", f"cannot run the program {program}; {remedy}")
    return rollup


def _check_settings(settings: ExecutorSettings, rollup: Rollup | None) -> None:
    """Raise `ConfigError` unless the settings describe exactly one way to reach the rollup's client, if it has one."""
    given = [name for name in (*_GETH_ENDPOINT, "command") if getattr(settings, name)]
    needed: tuple[str, ...] = ()
    if rollup is not None and rollup.is_geth:
        needed = _GETH_ENDPOINT if given else ()
    elif rollup is not None and rollup.has_client:
        if not given:
            remedy = f"give a devnet --client {rollup.name}=COMMAND, and a node executor.command or executor.rpc_url"
            raise ConfigError("executor.command", f"must start the client of {rollup.name}; {remedy}")
        needed = ("command",) if settings.command else _REMOTE_ENDPOINT
    for name in given:
        if name not in needed:
            raise ConfigError(f"executor.{name}", "does not apply to this node's rollup and other settings; remove it")
    for name in needed:
        if name not in given:
            raise ConfigError(f"executor.{name}", f"is required with {given[0]}; set it, or remove both")


def _read_secret(home: Home) -> bytes:
    path = home.path / home.config.executor.jwt_secret_file
    try:
        return read_hex_secret(path)
    except OSError, FileError:
        problem = f"{path} is missing or does not hold 64 hex digits; name the client's JWT secret"
        raise ConfigError("executor.jwt_secret_file", problem) from None


async def _request_page(url: str, capacity: int, first: int, last: int) -> Sequence[bytes]:
    async with Endpoint(url, 4 * MAX_PAGE_BYTES + 2 * capacity, timeout_seconds=PAGE_TIMEOUT_SECONDS) as endpoint:
        return (await endpoint.request(GET_CLIENT_BLOCKS, ClientBlocksParams(first, last))).blocks


@asynccontextmanager
async def _open_geth(home: Home, rollup: Rollup, get_rules: Callable[[], ItemRules]) -> AsyncIterator[Adapter]:
    genesis = make_geth_genesis(home.genesis, rollup)
    settings = home.config.executor
    geth = Geth(get_block_gas_limit(rollup), settings.geth_version or GETH_VERSION, settings.client_name or GETH_NAME)
    async with geth, trio.open_nursery() as nursery:
        process = None
        if settings.rpc_url:
            await geth.connect(settings.rpc_url, settings.engine_url, partial(_read_secret, home))
        else:
            process = GethProcess(
                nursery, home.path / GETH_DIRECTORY, genesis, geth, is_archive=home.config.storage.archive
            )
        first_hash = compute_first_block_hash(genesis)
        yield GethAdapter(geth=geth, rollup=rollup, first_hash=first_hash, get_rules=get_rules, process=process)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def _open_remote(home: Home, rollup: Rollup) -> AsyncIterator[Adapter]:
    settings = home.config.executor
    async with RemoteClient() as client, trio.open_nursery() as nursery:
        process = None
        if settings.rpc_url:
            await client.connect(settings.rpc_url, partial(_read_secret, home))
        else:
            process = RemoteProcess(nursery, home.path / CLIENT_DIRECTORY, settings.command, client)
        yield RemoteAdapter(rollup.id, client, process)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def run_client(
    home: Home,
    *,
    respond: Callable[[ExecutionClientResponded], None],
    get_rules: Callable[[], ItemRules],
    log: FilteringBoundLogger,
) -> AsyncIterator[RunningClient | None]:
    """Run the node's execution client, and pass the results of its calls to `respond`. Yield None if it has none."""
    rollup = check_client(home)
    if rollup is None:
        yield None
        return
    sources = {url: partial(_request_page, url, get_block_capacity(rollup)) for url in home.config.executor.peers}
    async with _open_geth(home, rollup, get_rules) if rollup.is_geth else _open_remote(home, rollup) as adapter:
        with closing(RollupBlockStore(home.path / BLOCKS_FILE, adapter.first_hash)) as store:
            client = ExecutionClient(adapter, store, sources, log)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(client.run, respond)
                yield RunningClient(rollup, client, adapter)
                nursery.cancel_scope.cancel()
