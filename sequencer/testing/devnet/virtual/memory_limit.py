"""End a run in virtual time before its files fill the memory."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.simulated_disk import MEMORY_DIRECTORY, MIN_FREE_BYTES

MAX_BYTES = MIN_FREE_BYTES
POLL_SECONDS = 2.0


@contextmanager
def limit_files_in_memory(directory: Path, fail: Callable[[Exception], None]) -> Iterator[None]:
    """Call `fail` from another thread if a directory in `MEMORY_DIRECTORY` grows beyond `MAX_BYTES`.

    Enter this outside a world. The thread then runs in real time, and has no effect on the run below that limit.
    """
    if directory.parent != MEMORY_DIRECTORY:
        yield
        return
    stopped = threading.Event()

    def watch() -> None:
        limit = MAX_BYTES
        while not stopped.wait(POLL_SECONDS):
            if (size := _measure(directory)) > limit:
                problem = f"the devnet has {size >> 20} MiB of files in memory, which is too much"
                fail(DevnetError(f"{problem}; set TMPDIR to a directory on a disk", "memory_full"))
                limit = size + MAX_BYTES // 8  # The script may catch the error, but its report needs some room too.

    thread = threading.Thread(target=watch, name="memory-limit", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def _measure(directory: Path) -> int:
    """Return the bytes that the files in a directory occupy. A file with several links counts once."""
    sizes = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = os.lstat(os.path.join(parent, name))
                sizes[status.st_ino] = 512 * status.st_blocks
    return sum(sizes.values())
