"""Pass the keys that `stake set-keys` and `rollup set-executor` add to a home to its running node."""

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


class KeyWatcher:
    """Finds the key sets or executor keys that a home gains, and reports those that the node cannot read."""

    def __init__(self, home: Home, log: FilteringBoundLogger) -> None:
        self._home = home
        self._log = log
        self._directory = home.path / KEY_DIRECTORY
        self._loaded = {self._directory}
        self._errors: list[str] = []
        if home.keys.rollup is None:
            self._list_paths = list_key_sets
            self._known = {keys.public_key for keys in home.keys.key_sets}
        else:
            self._list_paths = list_executor_keys
            self._known = {Ed25519Signer(seed).public_key for seed in home.keys.rollup.executor_keys}

    def find_warnings(self) -> dict[str, str]:
        """Return a description by its code if a key is unusable, and otherwise nothing."""
        if not self._errors:
            return {}
        return {"keys_unusable": f"{'; '.join(self._errors)}; the node can neither use that key nor restart with it"}

    async def run(self, deliver: Callable[[Event], None]) -> None:
        """Deliver each new key once, until cancelled. An unusable one is tried again."""
        while True:
            # A wrong passphrase costs a key derivation each time.
            await trio.sleep(10 * POLL_SECONDS if self._errors else POLL_SECONDS)
            self._errors = await self._load_new_keys(deliver)

    async def _load_new_keys(self, deliver: Callable[[Event], None]) -> list[str]:
        """Deliver the readable keys that are new, and return the errors of the others."""
        try:
            paths = [path for path in self._list_paths(self._directory) if path not in self._loaded]
        except OSError as error:
            return [str(error)]
        errors = []
        for path in paths:
            try:
                public_key, event = await trio.to_thread.run_sync(_read_keys, self._home, path)
            except KeyFileError as error:
                errors.append(str(error))
                continue
            self._loaded.add(path)
            if public_key not in self._known:
                self._known.add(public_key)
                deliver(event)
                self._log.info("keys_added", public_key=public_key.hex())
        return errors


def _read_keys(home: Home, path: Path) -> tuple[bytes, Event]:
    """Return the public key of a key set or an executor key, and the event that gives it to the replica."""
    if home.keys.rollup is None:
        keys = read_key_set(path, home.passphrase)
        return keys.public_key, KeysAdded(keys.to_private_keys())
    signer = Ed25519Signer(read_key(path, home.passphrase))
    return signer.public_key, ExecutorKeyAdded(signer)
