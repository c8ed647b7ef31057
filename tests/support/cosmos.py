"""Find the small Cosmos SDK application that `.ci/release` builds."""

from __future__ import annotations

import os
from pathlib import Path

import pytest


def find_bank() -> Path:
    """Return the application's path. Without one, skip the test, or fail it in CI."""
    path = os.environ.get("SEQUENCER_COSMOS_BANK")
    if not path:
        reason = "run `go build -C examples/clients/cosmos/go -o PATH ./bank`, and set SEQUENCER_COSMOS_BANK to PATH"
        if os.environ.get("CI"):
            pytest.fail(reason)
        pytest.skip(reason)
    return Path(path)
