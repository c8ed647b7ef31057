"""The dashboard as the control server serves it: with buttons, and with reads that go to whichever node is running."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Literal

import httpx
import trio
from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.routing import BaseRoute, Route

from sequencer.api import methods
from sequencer.api.encoding import StrictStruct, from_json
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.guard import EVM_PATH_PREFIX
from sequencer.node.http.jsonrpc import Invoke, Params
from sequencer.node.rpc.dashboard import DASHBOARD_PATH, StaticFile, load_static_files
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import DecodeError, SequencerError
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.transport import RESPONSE_TIMEOUT_SECONDS, Endpoint
from sequencer.testing.devnet.process import NodeProcess
from sequencer.testing.devnet.supervision.samples import SampleSender

NODE_TIMEOUT_SECONDS = 5.0
_READS = (
    methods.STATUS,
    methods.VALIDATORS,
    methods.VOTES,
    methods.BRIDGE_STATUS,
    methods.GET_EPOCH_CHANGES,
    methods.GET_STAKES,
    methods.GET_SLASHINGS,
    methods.GET_BLOCK,
    methods.GET_BLOCKS,
    methods.GET_BUNDLE_RECEIPT,
    methods.GET_RAW_BUNDLE,
)
_EVM_READS = (
    "debug_traceTransaction",
    "eth_getBalance",
    "eth_getCode",
    "eth_getTransactionByHash",
    "eth_getTransactionCount",
    "eth_getTransactionReceipt",
    "ots_getBlockTransactions",
    "ots_getContractCreator",
    "ots_searchTransactionsBefore",
)


class _SampleParams(StrictStruct, frozen=True):
    outcome: Literal["commit", "abort"]


class Dashboard:
    """Answers the requests of the dashboard page, apart from its fault commands."""

    def __init__(self, genesis: Genesis, children: Sequence[NodeProcess]) -> None:
        """`children` must always hold the latest process of each node."""
        self._children = children
        self._evm_paths = [EVM_PATH_PREFIX + each.name for each in genesis.rollups if each.is_embedded_evm]
        self._samples = SampleSender(genesis)
        self._preferred = 0
        """The index of the node that answered last. Staying with it keeps the heights on the page from going back."""

    def make_routes(self) -> list[BaseRoute]:
        """Return the GET routes."""
        files = load_static_files(has_controls=True)
        return [
            Route("/", RedirectResponse(DASHBOARD_PATH), methods=["GET"]),
            Route("/metrics", self._forward_metrics),
            *(Route(path, partial(_serve_file, file)) for path, file in files.items() if path != "/"),
        ]

    def make_endpoints(self) -> dict[str, Invoke]:
        """Return the JSON-RPC endpoints by their paths, which are those of a node."""
        return {path: partial(self._invoke, path) for path in ("/", *self._evm_paths)}

    async def _invoke(self, path: str, method: str, params: Params) -> object:
        """Run `sample_send` or one of the page's reads, or raise `RpcError`."""
        try:
            if method == "sample_send":
                should_commit = from_json(params, _SampleParams, "params").outcome == "commit"
                return await self._samples.send([child.rpc for child in self._list_running()], should_commit)
            if any(method == read.name for read in _READS):
                return await self._forward(method, params, path, NODE_TIMEOUT_SECONDS)
            if method in _EVM_READS:  # These can replay many blocks.
                return await self._forward(method, params, path, RESPONSE_TIMEOUT_SECONDS)
        except DecodeError as error:
            raise RpcError(ErrorCode.INVALID_PARAMS, str(error), {"path": error.path}) from error
        except RpcError:
            raise
        except ResponseError as error:
            raise RpcError(ErrorCode(error.code), error.message) from error
        except SequencerError as error:
            raise RpcError(ErrorCode.UNAVAILABLE, str(error)) from error
        raise RpcError(ErrorCode.METHOD_NOT_FOUND, "method: the control server lacks it; call a node instead")

    def _list_running(self) -> list[NodeProcess]:
        """Return the running nodes with the preferred one first, or raise `RpcError` if there is none."""
        rotated = [*self._children[self._preferred :], *self._children[: self._preferred]]
        if running := [child for child in rotated if child.state == "running"]:
            return running
        raise RpcError(ErrorCode.UNAVAILABLE, "no node is running; restart one or heal the devnet")

    async def _forward(self, method: str, params: Params, path: str, seconds: float) -> object:
        for child in self._list_running():
            with suppress(UnreachableError), trio.move_on_after(seconds):
                async with Endpoint(child.rpc) as endpoint:
                    result = await endpoint.call(method, params, path)
                self._preferred = [each.name for each in self._children].index(child.name)
                return result
        raise RpcError(ErrorCode.UNAVAILABLE, "no running node responds")

    async def _forward_metrics(self, request: Request) -> Response:
        """Return a node's metrics, or none. A devnet without nodes is an expected state, which the page reports."""
        with suppress(RpcError, httpx.HTTPError):
            # Nodes speak plain HTTP, so loading the trusted certificates would only waste time.
            async with httpx.AsyncClient(trust_env=False, verify=False, timeout=NODE_TIMEOUT_SECONDS) as http:
                return PlainTextResponse((await http.get(f"{self._list_running()[0].rpc}/metrics")).text)
        return PlainTextResponse("")


async def _serve_file(file: StaticFile, request: Request) -> Response:
    return file.to_response()
