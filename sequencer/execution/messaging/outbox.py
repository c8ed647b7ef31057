"""Know which messages are under way from the rollups executed here, and prove them. # A19

Follows the writes of the block that is being executed; answers as of the newest finished one.

Follow the outboxes of the rollups that this node runs, and prove what stands in them. # A19

A message stands in its source's state from the bundle that sent it to the delivery that takes effect, so every root in
between proves it. An outbox root is over those messages, ascending by id.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from sequencer.codec import decode_untyped
from sequencer.crypto.merkle import MerkleTree, compute_root
from sequencer.execution.messaging.deliveries import (
    SystemReader,
    check_delivery,
    get_in_flight,
    get_latest_root_height,
    get_outbox_root,
    make_inbox_key,
    record_outbox_root,
)
from sequencer.execution.vm.builtin.context import OUTBOX_PREFIX
from sequencer.state.journal import Journal
from sequencer.state.state_tree import StateTree
from sequencer.types.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.types.outcome import Rejection
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId, StateValue
from sequencer.types.receipt import MerklePath

MAX_OUTBOX_VERSIONS = 256
"""Newest contents of each outbox against which messages can be proven here."""


class _OutboxVersion(NamedTuple):
    """What an outbox held while its root was `root`."""

    root: Digest
    ids: tuple[Digest, ...]
    """Ascending."""
    messages: tuple[bytes, ...]
    """In the order of their ids."""

    def find(self, message_id: Digest) -> int | None:
        """Return the index of a message, or None if it is not there."""
        index = bisect_left(self.ids, message_id)
        return index if index < len(self.ids) and self.ids[index] == message_id else None


class Outbox:
    """The messages of one rollup that are not delivered yet."""

    def __init__(self, messages: Iterable[tuple[Digest, bytes]]) -> None:
        """Begin with what the rollup's state holds."""
        self._messages = dict(messages)
        self._history: deque[_OutboxVersion] = deque(maxlen=MAX_OUTBOX_VERSIONS)
        self._tree: tuple[Digest, MerkleTree] | None = None
        self._is_changed = False
        self._remember()

    @property
    def root(self) -> Digest:
        """The root as of the last closed height."""
        return self._history[-1].root

    @property
    def message_ids(self) -> tuple[Digest, ...]:
        """Ids of the messages, the oldest first as far as this process knows."""
        return tuple(self._messages)

    def put(self, message_id: Digest, message: bytes | None) -> None:
        """Add a message, or take it out."""
        if message is None:
            self._messages.pop(message_id, None)
        else:
            self._messages[message_id] = message
        self._is_changed = True

    def close(self) -> bool:
        """End a height; returns whether the root is a new one."""
        if not self._is_changed:
            return False
        before, self._is_changed = self.root, False
        self._remember()
        return self.root != before

    def _remember(self) -> None:
        ids = tuple(sorted(self._messages))
        messages = tuple([self._messages[message_id] for message_id in ids])
        self._history.append(_OutboxVersion(compute_root(messages), ids, messages))

    def prove(self, message_id: Digest, root: Digest) -> tuple[CrossRollupMessage, MerklePath] | None:
        """Return the message with its path to `root`, delivered since or not; None if that root is not known here."""
        contents = next((entry for entry in reversed(self._history) if entry.root == root), None)
        index = None if contents is None else contents.find(message_id)
        if contents is None or index is None:
            return None
        if self._tree is None or self._tree[0] != root:
            self._tree = (root, MerkleTree(contents.messages))
        path = MerklePath(index, len(contents.messages), self._tree[1].get_path(index))
        return CrossRollupMessage.from_value(decode_untyped(contents.messages[index], "message"), "message"), path


class OutboxBook:
    """One outbox per rollup that this node runs; says which roots are new at the end of a height."""

    def __init__(self, states: Mapping[RollupId, StateTree]) -> None:
        """Read the outboxes from whole states: once, when execution starts."""
        self._outboxes = {rollup: Outbox(_find_messages(state)) for rollup, state in sorted(states.items())}

    def apply_writes(self, rollup: RollupId, writes: Mapping[str, StateValue | None]) -> None:
        """Follow writes that take effect on the rollup."""
        for key, value in writes.items():
            if key.startswith(OUTBOX_PREFIX):
                self._outboxes[rollup].put(_read_id(key), value if isinstance(value, bytes) else None)

    def close_height(self) -> tuple[RollupId, ...]:
        """End a height; returns the rollups whose outbox root is a new one, ascending."""
        return tuple(rollup for rollup, outbox in self._outboxes.items() if outbox.close())

    def get_root(self, rollup: RollupId) -> Digest:
        """Return the root as of the last closed height."""
        return self._outboxes[rollup].root

    @property
    def message_ids(self) -> Mapping[RollupId, tuple[Digest, ...]]:
        """The messages that are not delivered yet, by source; sources without any are left out."""
        return {rollup: outbox.message_ids for rollup, outbox in self._outboxes.items() if outbox.message_ids}

    def prove(self, rollup: RollupId, message_id: Digest, root: Digest) -> tuple[CrossRollupMessage, MerklePath] | None:
        """Return a message with its path to the rollup's outbox root, or None if it cannot be proven here."""
        outbox = self._outboxes.get(rollup)
        return None if outbox is None else outbox.prove(message_id, root)


def _find_messages(state: StateTree) -> Iterable[tuple[Digest, bytes]]:
    for key, value in state.get_entries():
        if key.startswith(OUTBOX_PREFIX) and isinstance(value, bytes):
            yield _read_id(key), value


def _read_id(key: str) -> Digest:
    return bytes.fromhex(key[len(OUTBOX_PREFIX) :])


class OutboxTracker:
    """Outboxes and remembered roots, seen from one node."""

    def __init__(
        self,
        states: Mapping[RollupId, StateTree],
        is_external: Mapping[RollupId, bool],
        height: Height,
        read_system: SystemReader,
    ) -> None:
        """`states` are those after `height`; `read_system` reads the newest finished system state."""
        rollups = {rollup: state for rollup, state in states.items() if rollup != SYSTEM_NAMESPACE}
        self._book = OutboxBook(rollups)
        self._is_split = is_external
        self._read = read_system
        self.height = height
        """Newest finished height."""

    # --- while a block is executed --------------------------------------------------------

    def apply_writes(self, namespace: RollupId, writes: Mapping[str, StateValue | None]) -> None:
        """Follow writes that take effect."""
        if namespace != SYSTEM_NAMESPACE:
            self._book.apply_writes(namespace, writes)

    def close_height(self, height: Height, system: Journal) -> None:
        """End a block: remember the outbox roots of native rollups that are new."""
        self.height = height
        for rollup in self._book.close_height():
            if not self._is_split[rollup]:
                record_outbox_root(system, rollup, height, self._book.get_root(rollup))

    def get_root(self, rollup: RollupId) -> Digest:
        """Return the outbox root of a rollup that is executed here, as of the last closed height."""
        return self._book.get_root(rollup)

    # --- as of the newest finished block --------------------------------------------------

    def get_undelivered(self) -> Mapping[RollupId, Sequence[Digest]]:
        """Return the ids of messages that no delivery brings yet, by source, the oldest first as far as is known here.

        A delivery that waits for its balance is not brought again, though its message still stands in the outbox.
        """
        found = {
            source: [one for one in ids if self._is_awaited(one)] for source, ids in self._book.message_ids.items()
        }
        return {source: ids for source, ids in found.items() if ids}

    def get_in_flight(self, source: RollupId) -> int:
        """Return how many messages of the source may still take effect."""
        return get_in_flight(self._read, source)

    def _is_awaited(self, message_id: Digest) -> bool:
        return self._read(make_inbox_key(message_id)) is None

    def prove_message(self, source: RollupId, message_id: Digest) -> MessageDelivery | None:
        """Return the delivery by the newest remembered root; None if that does not prove it, or it was taken in."""
        if not self._is_awaited(message_id):
            return None
        height = get_latest_root_height(self._read, source)
        root = None if height is None else get_outbox_root(self._read, source, height)
        if height is None or root is None:
            return None
        return self.prove_against_root(source, message_id, height, root)

    def prove_against_root(
        self, source: RollupId, message_id: Digest, height: Height, root: Digest
    ) -> MessageDelivery | None:
        """Return the delivery by the outbox root of a height; None if the root or the message is not known here."""
        proven = self._book.prove(source, message_id, root)
        return None if proven is None else MessageDelivery(proven[0], height, proven[1])

    def check_delivery(self, delivery: MessageDelivery) -> Rejection | None:
        """Return why the delivery would have no effect as the next item, or None."""
        return check_delivery(self._read, delivery)
