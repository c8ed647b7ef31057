"""Find a running devnet and call its control server. The `fault` commands need nothing else, so this loads little."""

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any, cast

from sequencer.api.discovery import choose_devnet
from sequencer.api.usage import CommandError
from sequencer.api.user_files import FileError, read_json
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.rpc import call_batch

MAX_READY_FILE_BYTES = 16 << 20
MAX_CONTROL_SECONDS = 130.0


def find_ready(ready_file: Path | None) -> Ready:
    """Return the contents of a ready file, or else of that of the chosen devnet. Raise `DevnetError` without one."""
    try:
        ready = choose_devnet() if ready_file is None else read_json(ready_file, MAX_READY_FILE_BYTES)
    except FileError as error:
        raise DevnetError(f"{error}; name the ready file of a running devnet", "no_devnet") from None
    except CommandError as error:
        raise DevnetError(str(error), error.reason) from None
    if not isinstance(ready, dict) or "control" not in ready:
        problem = "no devnet is running" if ready_file is None else f"{ready_file} is not a ready file"
        raise DevnetError(f"{problem}; start one with `sequencer devnet`", "no_devnet")
    return cast(Ready, ready)


def call_control(ready: Ready, method: str, parameters: Mapping[str, object]) -> Any:
    """Return the result of a call to a devnet's control server, or raise `DevnetError`."""
    for name, value in parameters.items():
        if isinstance(value, float) and not math.isfinite(value):  # JSON cannot represent it.
            raise DevnetError(f"{name}: expected a finite number, got {value}", "usage")
    url = f"{ready['control']}/control"
    try:
        (reply,) = call_batch(url, method, [parameters], MAX_CONTROL_SECONDS)
    except OSError as error:
        message = f"the devnet at {url} does not respond ({error}); start one with `sequencer devnet`"
        raise DevnetError(message, "no_devnet") from error
    if "error" in reply:
        raise DevnetError(reply["error"]["message"], reply["error"].get("data", {}).get("reason", "failed"))
    return reply["result"]
