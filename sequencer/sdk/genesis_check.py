"""Detect nodes on the other side of an upgrade, which accept a client's transactions but can prove nothing to it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

import anyio

from sequencer.api import methods
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.sdk.errors import OutdatedGenesisError, ResponseError, UnreachableError
from sequencer.sdk.transport import Endpoint

STATUS_SECONDS = 3.0


async def check_genesis(genesis: Genesis, endpoints: Sequence[Endpoint]) -> None:
    """Raise `OutdatedGenesisError` if a node reports another genesis of this network, and none reports this one."""
    hashes: set[bytes] = set()

    async def ask(endpoint: Endpoint) -> None:
        with suppress(UnreachableError, ResponseError, DecodeError):
            status = await endpoint.request(methods.STATUS, methods.NoParams())
            if status.network_id == genesis.network_id:
                hashes.add(status.genesis_hash)
            if genesis.hash in hashes:
                scope.cancel()

    with anyio.move_on_after(STATUS_SECONDS) as scope:
        async with anyio.create_task_group() as group:
            for endpoint in endpoints:
                group.start_soon(ask, endpoint)
    if hashes and genesis.hash not in hashes:
        raise OutdatedGenesisError(
            f"genesis: the node follows another genesis of this network, 0x{min(hashes).hex()}, as after an upgrade; "
            "copy genesis.bin from the home of a node that you trust, or confirm that hash with the operators and "
            "pass it to fetch_genesis(); if the node is the outdated one, use another",
            check="genesis.outdated",
        )


@asynccontextmanager
async def detect_upgrade(genesis: Genesis, endpoints: Sequence[Endpoint]) -> AsyncIterator[None]:
    """Replace a `VerificationError` with `OutdatedGenesisError` if an upgrade explains it."""
    try:
        yield
    except VerificationError:
        await check_genesis(genesis, endpoints)
        raise
