"""Query the client that an executor of a client rollup has started."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from sequencer.api.execution import sign_token
from sequencer.node.executor.client_process import SECRET_FILE
from sequencer.node.executor.remote.process import CLIENT_DIRECTORY, URL_FILE
from sequencer.testing.rpc import CallError, call_batch


def call_client(home: Path, method: str, parameters: Sequence[object], max_seconds: float) -> Any:
    """Return the result of an authenticated call, or raise `CallError`."""
    try:
        url = (home / CLIENT_DIRECTORY / URL_FILE).read_text()
        secret = bytes.fromhex((home / CLIENT_DIRECTORY / SECRET_FILE).read_text())
    except FileNotFoundError:
        raise CallError(f"{home.name} has started no client; name an executor of a client rollup") from None
    headers = {"authorization": f"Bearer {sign_token(secret, time.time()).decode()}"}
    (response,) = call_batch(url, method, [parameters], max_seconds, headers)
    if "error" in response:
        raise CallError(f"{method} at {url}: {response['error']}")
    return response["result"]
