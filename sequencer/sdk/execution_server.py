"""Serve the execution protocol for a chain that is written in Python (A59, A60)."""

import json
import os
import threading
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Protocol

from sequencer.api import execution
from sequencer.api.encoding import encode_json, from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.execution import (
    ExecutionBlock,
    ExecutionBundle,
    ExecutionFailure,
    ExecutionHead,
    ExecutionLeg,
    FailureCode,
)
from sequencer.api.user_files import read_hex_secret
from sequencer.protocol.errors import LocalError

__all__ = [
    "Chain",
    "ExecutionBlock",
    "ExecutionBundle",
    "ExecutionFailure",
    "ExecutionHead",
    "ExecutionLeg",
    "FailureCode",
    "get_data_directory",
    "serve",
]

_MAX_RUNNING_QUERIES = 2
"""An executor sends one query at a time, but a thread keeps running after the executor has given up on its answer."""


class Chain(Protocol):
    """A state machine behind the three methods. It gets one call at a time, and only blocks that follow its head."""

    def get_head(self) -> ExecutionHead:
        """Return the last committed block."""

    def try_block(self, block: ExecutionBlock) -> Sequence[ExecutionFailure | None]:
        """Run a block, keep nothing, and return each bundle's failure or None. The list may end after a failure."""

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        """Run a block and keep it."""


def get_data_directory() -> Path:
    """Return the directory in which the chain may keep its state, or raise `LocalError` if none is named."""
    return _read_path(execution.DIRECTORY_VARIABLE)


def _read_path(variable: str) -> Path:
    if variable not in os.environ:
        raise LocalError(f"{variable} is not set; set it to a path, or start this program through executor.command")
    return Path(os.environ[variable])


def serve(chain: Chain, queries: Mapping[str, Callable[..., object]] | None = None, port: int = 0) -> None:
    """Print this server's URL on loopback, and answer authenticated requests until the process ends.

    An exception in any method becomes an error response, from which an executor derives no verdict.

    `queries` are the methods that anybody can call through the executor. Their names start with `query_`, and they get
    their JSON parameters as arguments. Callers see the text of their exceptions. A query must only read, because it
    runs in its own thread and a trial or a commit can overlap it. The executor then discards its answer. It must not
    even write to a cache, so give it its own database connection, or hold a lock for one short read. Python cannot stop
    a query's thread, so limit its work.
    """
    public_methods = queries or {}
    for name in public_methods:
        if not name.startswith(execution.QUERY_PREFIX):
            raise LocalError(f"queries: {name} must start with {execution.QUERY_PREFIX}, which makes it public")
    secret = read_hex_secret(_read_path(execution.SECRET_FILE_VARIABLE))
    lock = threading.Lock()
    query_slots = threading.Semaphore(_MAX_RUNNING_QUERIES)
    methods: dict[str, Callable[..., object]] = {
        execution.HEAD: chain.get_head,
        execution.TRY: lambda block: chain.try_block(_read_block(chain, block)),
        execution.COMMIT: lambda block: chain.commit_block(_read_block(chain, block)),
    }

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            token = self.headers.get("Authorization", "").removeprefix("Bearer ").encode()
            if not execution.is_valid_token(token, secret, time.time()):
                self.send_error(HTTPStatus.UNAUTHORIZED)
                return
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if request["method"].startswith(execution.QUERY_PREFIX):
                answer = _answer_query(public_methods, request, query_slots)
            else:
                with lock:
                    answer = _answer(methods, request)
            body = encode_json({"jsonrpc": "2.0", "id": request.get("id"), **answer}).encode()
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
            """Log nothing, because an executor calls several times per block."""

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
        server.serve_forever()


def _read_block(chain: Chain, value: object) -> ExecutionBlock:
    block = from_json(value, ExecutionBlock, "block")
    head = chain.get_head()
    if (block.number, block.parent) != (head.number + 1, head.hash):
        raise LocalError(f"block {block.number} does not follow the head, which is block {head.number}")
    return block


def _answer_query(
    queries: Mapping[str, Callable[..., object]], request: dict[str, Any], slots: threading.Semaphore
) -> dict[str, object]:
    if not slots.acquire(blocking=False):
        return _make_error(ErrorCode.UNAVAILABLE, "earlier queries are still running; use another executor")
    try:
        return _answer(queries, request)
    finally:
        slots.release()


def _answer(methods: Mapping[str, Callable[..., object]], request: dict[str, Any]) -> dict[str, object]:
    method = methods.get(request["method"])
    if method is None:
        return _make_error(ErrorCode.METHOD_NOT_FOUND, f"unknown method; the client has {', '.join(methods) or 'none'}")
    try:
        return {"result": method(*request.get("params", ()))}
    except Exception as error:  # noqa: BLE001 # The chain is the user's code.
        if not request["method"].startswith(execution.QUERY_PREFIX):  # Strangers must not fill the log.
            traceback.print_exc()
        return _make_error(ErrorCode.SERVER_ERROR, f"{type(error).__name__}: {error}")


def _make_error(code: ErrorCode, message: str) -> dict[str, object]:
    return {"error": {"code": code, "message": message}}
