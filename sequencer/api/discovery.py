"""Find the description of the user's latest devnet, from which commands take their default RPC URL."""

from __future__ import annotations

import json
import os
import tempfile
from pathlib import Path


def get_discovery_path() -> Path:
    """Return the path that describes the current user's most recently started devnet."""
    runtime = os.environ.get("XDG_RUNTIME_DIR")
    directory = Path(runtime) / "sequencer" if runtime else Path(tempfile.gettempdir()) / f"sequencer-{os.getuid()}"
    return directory / "devnet.json"


def read_published() -> dict[str, object] | None:
    """Read the discovery file. Return None if it is missing, invalid or owned by another user."""
    path = get_discovery_path()
    try:
        if path.stat().st_uid != os.getuid():
            return None
        ready = json.loads(path.read_text())
    except (OSError, ValueError):
        return None
    return ready if isinstance(ready, dict) else None
