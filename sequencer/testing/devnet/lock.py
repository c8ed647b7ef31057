"""Keep a second devnet out of the directory of one that is starting or running."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from sequencer.api.file_lookups import exists
from sequencer.testing.devnet.errors import DevnetError


@contextmanager
def lock_directory(directory: Path) -> Iterator[None]:
    """Lock a devnet's directory until the block or the process ends. A missing directory is created.

    Raises:
        DevnetError: A devnet or a node holds the lock.
    """
    is_new = not exists(directory)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with ExitStack() as stack:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise _make_running_error(directory) from None
        if is_new:
            stack.callback(_remove_if_empty, directory)  # A refused option must leave nothing behind.
        yield


def _make_running_error(directory: Path) -> DevnetError:
    from sequencer.node.home.config_file import CONFIG_FILE  # This import is slow.

    owner = "node" if exists(directory / CONFIG_FILE) else "devnet"
    remedy = "stop it first with Ctrl-C, or choose another --home"
    return DevnetError(f"a {owner} is already running in {directory}; {remedy}", "already_running")


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()
