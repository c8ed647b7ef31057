"""Pass the key sets that `sequencer stake set-keys` adds to a home to its running node."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.keys import KeyFileError
from sequencer.node.home.home import KEY_DIRECTORY, Home
from sequencer.node.home.key_sets import list_key_sets, read_key_set
from sequencer.protocol.host.events import KeysAdded

POLL_SECONDS = 0.5


async def watch_key_sets(home: Home, deliver: Callable[[KeysAdded], None], log: FilteringBoundLogger) -> None:
    """Deliver each new key set once, until cancelled. An unusable one is logged once and tried again."""
    directory = home.path / KEY_DIRECTORY
    known = set(home.keys.key_sets)
    loaded: set[Path] = {directory}
    reported: set[str] = set()

    def report(error: Exception) -> None:
        if str(error) not in reported:
            reported.add(str(error))
            log.error("keys_unusable", reason=str(error))

    while True:
        await trio.sleep(POLL_SECONDS)
        try:
            paths = [path for path in list_key_sets(directory) if path not in loaded]
        except OSError as error:
            report(error)
            continue
        for path in paths:
            try:
                keys = await trio.to_thread.run_sync(read_key_set, path, home.passphrase)
            except KeyFileError as error:
                report(error)
                await trio.sleep(10 * POLL_SECONDS)  # A wrong passphrase costs a key derivation each time.
                continue
            loaded.add(path)
            if keys not in known:
                known.add(keys)
                deliver(KeysAdded(keys.to_private_keys()))
                log.info("keys_added", public_key=keys.public_key.hex())
