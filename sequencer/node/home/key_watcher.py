"""Pass the keys that `stake set-keys` and `rollup set-executor` add to a home to its running node."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.keys import KeyFileError, read_key
from sequencer.node.home.home import KEY_DIRECTORY, Home
from sequencer.node.home.key_sets import list_key_sets, read_key_set
from sequencer.node.home.rollup_keys import list_executor_keys
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.host.events import Event, ExecutorKeyAdded, KeysAdded

POLL_SECONDS = 0.5


async def watch_keys(home: Home, deliver: Callable[[Event], None], log: FilteringBoundLogger) -> None:
    """Deliver each new key set or executor key once, until cancelled. An unusable one is logged and tried again."""
    directory = home.path / KEY_DIRECTORY
    if home.keys.rollup is None:
        list_paths = list_key_sets
        known = {keys.public_key for keys in home.keys.key_sets}
    else:
        list_paths = list_executor_keys
        known = {Ed25519Signer(seed).public_key for seed in home.keys.rollup.executor_keys}
    loaded: set[Path] = {directory}
    reported: set[str] = set()

    def report(error: Exception) -> None:
        if str(error) not in reported:
            reported.add(str(error))
            log.error("keys_unusable", reason=str(error))

    while True:
        await trio.sleep(POLL_SECONDS)
        try:
            paths = [path for path in list_paths(directory) if path not in loaded]
        except OSError as error:
            report(error)
            continue
        for path in paths:
            try:
                public_key, event = await trio.to_thread.run_sync(_read_keys, home, path)
            except KeyFileError as error:
                report(error)
                await trio.sleep(10 * POLL_SECONDS)  # A wrong passphrase costs a key derivation each time.
                continue
            loaded.add(path)
            if public_key not in known:
                known.add(public_key)
                deliver(event)
                log.info("keys_added", public_key=public_key.hex())


def _read_keys(home: Home, path: Path) -> tuple[bytes, Event]:
    """Return the public key of a key set or an executor key, and the event that gives it to the replica."""
    if home.keys.rollup is None:
        keys = read_key_set(path, home.passphrase)
        return keys.public_key, KeysAdded(keys.to_private_keys())
    signer = Ed25519Signer(read_key(path, home.passphrase))
    return signer.public_key, ExecutorKeyAdded(signer)
