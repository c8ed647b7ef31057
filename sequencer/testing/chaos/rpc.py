"""The checker's JSON-RPC client. It uses the standard library, so that a bug in the SDK cannot hide one in the node."""

from __future__ import annotations

import http.client
import json
import urllib.request
from typing import Any

TIMEOUT_SECONDS = 3.0


class CallError(OSError):
    """A node did not answer in time, or answered with an error. Both are normal while faults are active."""


def call(url: str, method: str, *positional: object, **named: object) -> Any:
    """Return the result of one call, or raise `CallError`."""
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": positional or named}).encode()
    request = urllib.request.Request(url, body, {"content-type": "application/json"})
    opener = urllib.request.OpenerDirector()  # The default opener would send loopback requests to $http_proxy.
    opener.add_handler(urllib.request.HTTPHandler())
    try:
        with opener.open(request, timeout=TIMEOUT_SECONDS) as response:
            reply = json.load(response)
    except (OSError, http.client.HTTPException, ValueError) as error:
        raise CallError(f"{method} at {url}: {error}") from error
    if "error" in reply:
        raise CallError(f"{method} at {url}: {reply['error']}")
    return reply["result"]
