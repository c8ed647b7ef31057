"""Refuse a geth with the wrong version, genesis or flags before the executor signs anything (A37)."""

from contextlib import suppress
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode
from sequencer.node.extensions.execution_clients.geth.connection import NAMESPACES, Geth, make_install_command
from sequencer.protocol.errors import LocalError
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import ResponseError, UnreachableError

RESET_REMEDY = "empty geth's data directory and run `geth init` on the output of `sequencer rollup genesis`"


async def check_version(geth: Geth) -> None:
    """Raise `LocalError` unless the Engine API accepts our secret and belongs to the expected version of geth."""
    identity = {"code": "SS", "name": "sequencer", "version": "", "commit": "0x00000000"}
    try:
        (client,) = await geth.engine.call("engine_getClientVersionV1", [identity])
    except UnreachableError as error:
        if error.check != "http.401":
            raise
        geth.reload_secret()  # geth may have restarted with a new one, which the next attempt then uses.
        remedy = "put the secret with which geth has started into executor.jwt_secret_file, and compare the clocks"
        raise LocalError(f"geth refuses the JWT secret; {remedy}") from None
    except ResponseError:
        remedy = "set it to geth's --authrpc.port and restart the node"
        raise LocalError(f"executor.engine_url has no Engine API; {remedy}") from None
    if client["name"] != geth.name:
        remedy = f"run geth, or set executor.client_name to {client['name']} to try it"
        raise LocalError(f"executor.engine_url leads to {client['name']}, not to {geth.name}; {remedy}")
    version = client["version"].partition("-")[0]
    if version != geth.version:
        remedy = f"run `{make_install_command(geth.version)}`, or set executor.geth_version to {version}"
        raise LocalError(f"geth has the version {version}, not {geth.version}; {remedy}, and restart geth and the node")


async def check_genesis(geth: Geth, chain_id: int, expected: Digest) -> None:
    """Raise `LocalError` unless both of geth's ports serve the rollup's chain under the Osaka rules."""
    for endpoint in (geth.engine, geth.rpc):
        calls = [("eth_getBlockByNumber", ["0x0", False]), ("eth_config", list[Any]())]
        block, forks = await endpoint.call_batch(calls)
        is_osaka = not forks["next"] and not forks["current"]["activationTime"]
        if block["hash"] != to_hex(expected) or int(forks["current"]["chainId"], 16) != chain_id:
            raise LocalError(f"geth has another genesis than the rollup; {RESET_REMEDY}")
        if not is_osaka:
            raise LocalError(f"geth's genesis schedules a fork after Osaka; {RESET_REMEDY}")


async def check_port(geth: Geth) -> None:
    """Raise `LocalError` unless geth's ordinary port has all methods that the executor needs and takes a full block."""
    for method in ("testing_buildBlockV1", "debug_traceCall"):
        try:
            await geth.rpc.call(method, [])
        except ResponseError as error:
            if error.code == ErrorCode.METHOD_NOT_FOUND:
                raise LocalError(f"geth does not serve {method}; restart it with --http.api {NAMESPACES}") from None
    try:
        with suppress(ResponseError):  # A byte of calldata costs at least 4 gas, and takes two digits.
            await geth.rpc.call("eth_chainId", [" " * (geth.gas_limit * 6 // 10)])
    except UnreachableError as error:
        if error.check in ("connect", "timeout"):
            raise  # geth is down or slow, which no flag cures.
        raise LocalError("geth refuses large requests; restart it with --rpc.http-body-limit 128") from None
