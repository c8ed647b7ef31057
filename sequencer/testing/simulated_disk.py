"""Choose where the simulator and a devnet in virtual time keep their files."""

import os
import shutil
import tempfile
from pathlib import Path

MEMORY_DIRECTORY = Path("/dev/shm")
MIN_FREE_BYTES = 1 << 30
"""The free space without which `MEMORY_DIRECTORY` is not used. A container's 64 MB are too little."""


def choose_simulated_disk() -> Path:
    """Return the place for files whose durability is simulated. It is in memory, unless `$TMPDIR` names another."""
    has_room = os.access(MEMORY_DIRECTORY, os.W_OK) and shutil.disk_usage(MEMORY_DIRECTORY).free >= MIN_FREE_BYTES
    return MEMORY_DIRECTORY if has_room and not os.environ.get("TMPDIR") else Path(tempfile.gettempdir())
