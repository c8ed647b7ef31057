"""Find the builds of wasmd that `.ci/release` puts on PATH."""

import shutil
from pathlib import Path

import pytest

STOCK = "wasmd"
WRAPPED = "rewinding-wasmd"


def find_wasmd(name: str = WRAPPED) -> Path:
    """Return the path of the stock or the wrapped binary. Without it, skip the test, which fails in CI."""
    path = shutil.which(name)
    if path is None:
        pytest.skip(f"needs {name} on PATH; see docs/guides/cosmos.md")
    return Path(path)
