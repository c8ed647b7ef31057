"""A blocking JSON-RPC client. It uses only the standard library, so that a bug in the SDK cannot hide one in a node."""

import http.client
import json
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import Any
from urllib.parse import urlsplit, urlunsplit

from sequencer.api.l1_urls import hide_secrets

MAX_RESPONSE_BYTES = 64 << 20
CALL_SECONDS = 3.0
TOOL_NAME = "sequencer-testing"
"""The user agent of these requests, by which the nodes of a devnet exempt them from `rpc_loss`."""
_HEADERS = {"content-type": "application/json", "user-agent": TOOL_NAME}


class CallError(OSError):
    """A server did not answer in time, or answered with an error. Both are normal while faults are active."""


def send(
    url: str, body: str, max_seconds: float, headers: Mapping[str, str] | None = None, method: str = "POST"
) -> tuple[int, bytes]:
    """Make one HTTP request, without a proxy, and return the status and the body of the response.

    Raises:
        TimeoutError: The response did not end within `max_seconds` and `MAX_RESPONSE_BYTES`.
        OSError: The URL is invalid, or the connection failed.
    """
    deadline = time.monotonic() + max_seconds
    data = bytearray()
    try:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError("expected a URL such as http://127.0.0.1:8545")
        connect = http.client.HTTPSConnection if parts.scheme == "https" else http.client.HTTPConnection
        target = urlunsplit(("", "", parts.path or "/", parts.query, ""))
        with closing(connect(parts.netloc, timeout=max_seconds)) as connection:
            connection.connect()
            with suppress(ConnectionError):  # A server may answer and close before it has read the body.
                connection.request(method, target, body.encode(), {**_HEADERS, **(headers or {})})
            with connection.getresponse() as response:
                while chunk := response.read1(1 << 16):
                    data += chunk
                    if len(data) > MAX_RESPONSE_BYTES or time.monotonic() > deadline:
                        raise TimeoutError("the response does not end")
                return response.status, bytes(data)
    except (http.client.HTTPException, ValueError) as error:
        raise ConnectionError(str(error)) from error


def call_batch(url: str, method: str, parameters: Sequence[object], max_seconds: float) -> list[dict[str, Any]]:
    """Call a method once for each entry of `parameters`, and return the responses in order, which may be errors.

    Raises:
        CallError: The server did not answer with JSON in time.
    """
    calls = [
        {"jsonrpc": "2.0", "id": index, "method": method, "params": parameter}
        for index, parameter in enumerate(parameters)
    ]
    try:
        responses = json.loads(send(url, json.dumps(calls[0] if len(calls) == 1 else calls), max_seconds)[1])
    except (OSError, ValueError) as error:
        raise CallError(f"{method} at {hide_secrets(url)}: {error}") from error
    if isinstance(responses, list):
        return sorted(responses, key=lambda response: response["id"] or 0)
    return [responses]


def call(url: str, method: str, *positional: object, max_seconds: float = CALL_SECONDS, **named: object) -> Any:
    """Return the result of one call, or raise `CallError`."""
    (response,) = call_batch(url, method, [named or positional], max_seconds)
    if "error" in response:
        raise CallError(f"{method} at {hide_secrets(url)}: {response['error']}")
    return response["result"]
