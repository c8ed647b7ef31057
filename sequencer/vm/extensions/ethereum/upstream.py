"""The state of a forked rollup, whose tree holds only what was written since its pin (A56).

Every other key has its value in the *upstream*, the immutable state after the pinned block. A read never writes, so no
root depends on which values a node has loaded.
"""

from collections.abc import Callable

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree

_TOMBSTONES = {"a/": bytes(40) + EMPTY_CODE_HASH, "s/": b"\0"}
"""The stored forms of an empty account and of a zero slot, by the start of the key."""


def encode_write(key: str, value: bytes) -> bytes:
    """Return the form in which a forked rollup stores a value, so that even an empty value hides the upstream's."""
    return value or _TOMBSTONES.get(key[:2], b"")


class NotLoadedError(SequencerError):
    """A value of the upstream is not at hand. The caller can undo its writes, load the value and start again."""

    def __init__(self, upstream: Upstream, key: str) -> None:
        super().__init__(f"{upstream.rollup.name}: {key} has not been loaded from the forked chain")
        self.upstream = upstream
        self.key = key


class Upstream:
    """The part of a rollup's upstream that has been loaded."""

    def __init__(self, rollup: Rollup, look_up: Callable[[str], bytes | None] = lambda key: None) -> None:
        """Create a view of the upstream state that reads through `look_up`.

        `look_up` returns empty bytes for an absent key, and None for one that is not loaded.

        It must give the same value on all nodes, and must have an account's code as soon as it has the account.
        """
        self.rollup = rollup
        self._look_up = look_up

    @staticmethod
    def covers(key: str) -> bool:
        """Return whether a key that is absent from the tree has the upstream's value."""
        return key.startswith(("a/", "s/", "c/", "h/"))

    def read(self, key: str) -> bytes | None:
        """Return a key's value, or None if it is absent or not covered. Raise `NotLoadedError` if that is unknown."""
        if not self.covers(key):
            return None
        if (value := self._look_up(key)) is None and not key.startswith("c/"):
            raise NotLoadedError(self, key)
        return value or None


class ForkedJournal(Journal):
    """A journal whose reads fall through to an upstream, and may therefore raise `NotLoadedError`."""

    __slots__ = ("_upstream",)

    def __init__(self, base: StateTree, upstream: Upstream) -> None:
        super().__init__(base)
        self._upstream = upstream

    def get(self, key: str) -> StateValue | None:
        if (value := super().get(key)) is None:
            return self._upstream.read(key)
        return None if value == _TOMBSTONES.get(key[:2]) else value

    def set(self, key: str, value: StateValue | None) -> None:
        """Write a key. Empty bytes hide the upstream's value, while None restores it, as `evm_revert` must."""
        super().set(key, encode_write(key, value) if isinstance(value, bytes) else value)
