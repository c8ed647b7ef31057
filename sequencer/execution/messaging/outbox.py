"""An index of undelivered cross-rollup messages, used to compute outbox roots and build deliveries (A19).

A message stays in its source rollup's state from its `send` until its delivery commits. The outbox root is the Merkle
root of those messages, sorted by id. The engine passes all flushed writes to `OutboxTracker`, and the message relay
queries it for deliveries to submit.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pyrsistent import PMap, pmap

from sequencer.execution.messaging.deliveries import (
    check_delivery,
    get_in_flight,
    get_latest_root_height,
    get_outbox_root,
    make_delivered_key,
    record_outbox_root,
)
from sequencer.execution.messaging.reserves import make_reserve_key
from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.merkle import MerkleTree, compute_root
from sequencer.protocol.items.assets import OUTBOX_PREFIX, make_outbox_key
from sequencer.protocol.items.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.protocol.items.leaves import MerklePath
from sequencer.protocol.items.outcome import Rejection
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Height, ReadState, RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, Writes

MAX_OUTBOX_VERSIONS = 256
"""The number of recent versions of each outbox against which this node can build proofs."""


class _OutboxVersion(NamedTuple):
    root: Digest
    messages: PMap[Digest, bytes]


class Outbox:
    """One rollup's undelivered messages and their recent versions."""

    def __init__(self, messages: Iterable[tuple[Digest, bytes]]) -> None:
        """Start from (id, encoded message) pairs."""
        initial = dict(messages)
        self._messages = pmap(initial)
        self._arrival_order = dict.fromkeys(initial)
        self._versions: deque[_OutboxVersion] = deque(maxlen=MAX_OUTBOX_VERSIONS)
        self._proof_cache: tuple[Digest, list[Digest], MerkleTree] | None = None
        """The root, sorted ids and tree of the version that was last used for a proof."""
        self._is_changed = False
        self._add_version()

    @property
    def root(self) -> Digest:
        """The root as of the last `close`."""
        return self._versions[-1].root

    @property
    def message_ids(self) -> tuple[Digest, ...]:
        """The message ids in the order in which this process first saw them."""
        return tuple(self._arrival_order)

    def put(self, message_id: Digest, message: bytes | None) -> None:
        """Add an encoded message, or remove it if `message` is None."""
        if message is None:
            self._messages = self._messages.discard(message_id)
            self._arrival_order.pop(message_id, None)
        else:
            self._messages = self._messages.set(message_id, message)
            self._arrival_order[message_id] = None
        self._is_changed = True

    def close(self) -> bool:
        """End a height and return whether the root changed."""
        if not self._is_changed:
            return False
        previous_root, self._is_changed = self.root, False
        self._add_version()
        return self.root != previous_root

    def _add_version(self) -> None:
        self._versions.append(_OutboxVersion(compute_root(_get_leaves(self._messages)), self._messages))

    def prove(self, message_id: Digest, root: Digest) -> tuple[CrossRollupMessage, MerklePath] | None:
        """Return a message and its path to `root`, or None unless a retained version with that root contains it."""
        messages = next((version.messages for version in reversed(self._versions) if version.root == root), None)
        if messages is None or message_id not in messages:
            return None
        if self._proof_cache is None or self._proof_cache[0] != root:
            self._proof_cache = (root, sorted(messages), MerkleTree(_get_leaves(messages)))
        _, ids, tree = self._proof_cache
        index = bisect_left(ids, message_id)
        path = MerklePath(index, len(ids), tree.get_path(index))
        return decode(messages[message_id], CrossRollupMessage, "message"), path


def _get_leaves(messages: Mapping[Digest, bytes]) -> list[bytes]:
    return [message for _, message in sorted(messages.items())]


def _find_messages(state: StateTree) -> Iterable[tuple[Digest, bytes]]:
    for key, value in state.get_entries():
        if key.startswith(OUTBOX_PREFIX) and isinstance(value, bytes):
            yield _read_id(key), value


def _read_id(key: str) -> Digest:
    return bytes.fromhex(key[len(OUTBOX_PREFIX) :])


class OutboxTracker:
    """The outboxes of all rollups that this node executes."""

    def __init__(
        self,
        states: Mapping[RollupId, StateTree],
        is_external: Mapping[RollupId, bool],
        height: Height,
        read_system: ReadState,
        has_exports: bool = False,
    ) -> None:
        """Scan the `states` after `height` for messages. `read_system` must always read the latest finished block.

        `has_exports` says that the network has a secured rollup, whose messages wait in the system state (W7).
        """
        self._has_exports = has_exports
        self._exports: defaultdict[RollupId, dict[Digest, None]] = defaultdict(dict)
        """The ids of the released exports by source."""
        for message_id, message in _find_messages(states[SYSTEM_NAMESPACE]) if has_exports else ():
            self._put_export(message_id, message)
        self._outboxes = {
            rollup: Outbox(_find_messages(states[rollup])) for rollup in sorted(states) if rollup != SYSTEM_NAMESPACE
        }
        self._is_external = is_external
        self._read = read_system
        self.height = height
        """The latest finished height."""

    def add_rollups(self, states: Mapping[RollupId, StateTree], is_external: Mapping[RollupId, bool]) -> None:
        """Track the rollups among `states` that have just started, and so have sent nothing (A53)."""
        self._is_external = is_external
        for rollup in sorted(states.keys() - self._outboxes.keys() - {SYSTEM_NAMESPACE}):
            self._outboxes[rollup] = Outbox(())

    def apply_writes(self, rollup: RollupId, writes: Writes) -> None:
        """Update a namespace's outbox from its committed writes."""
        if rollup == SYSTEM_NAMESPACE and not self._has_exports:
            return
        put = self._put_export if rollup == SYSTEM_NAMESPACE else self._outboxes[rollup].put
        for key, value in writes.items():
            if key.startswith(OUTBOX_PREFIX):
                put(_read_id(key), value if isinstance(value, bytes) else None)

    def _put_export(self, message_id: Digest, message: bytes | None) -> None:
        if message is None:
            for ids in self._exports.values():
                ids.pop(message_id, None)
        else:
            self._exports[decode(message, CrossRollupMessage, "export").source][message_id] = None

    def close_height(self, height: Height, system: Journal) -> None:
        """End a block and record the changed roots. Those of external rollups are recorded by certificates instead."""
        self.height = height
        for rollup, outbox in self._outboxes.items():
            if outbox.close() and not self._is_external[rollup]:
                record_outbox_root(system, rollup, height, outbox.root)

    def get_root(self, rollup: RollupId) -> Digest:
        """Return a locally executed rollup's outbox root as of the last closed height."""
        return self._outboxes[rollup].root

    def get_undelivered(self) -> Mapping[RollupId, Sequence[Digest]]:
        """Return the ids of the messages that need a delivery, by source and oldest first.

        A message whose delivery is admitted but still pending is omitted, although it is still in the outbox.
        """
        undelivered = {
            source: ids
            for source, outbox in self._outboxes.items()
            if (ids := list(filter(self._needs_delivery, outbox.message_ids)))
        }
        return undelivered | {source: list(ids) for source, ids in self._exports.items() if ids}

    def get_in_flight(self, source: RollupId) -> int:
        """Return the number of messages from `source` that are reserved or sent but not yet delivered."""
        return get_in_flight(self._read, source)

    def get_reserve(self, source: RollupId, asset: str) -> int:
        """Return the most of an asset that deliveries can take from `source` (A24)."""
        return int(self._read(make_reserve_key(source, asset)) or 0)

    def _needs_delivery(self, message_id: Digest) -> bool:
        return self._read(make_delivered_key(message_id)) is None

    def prove_message(self, source: RollupId, message_id: Digest) -> MessageDelivery | None:
        """Build a delivery against the latest recorded root, or return None if that is impossible or unnecessary."""
        if not self._needs_delivery(message_id):
            return None
        if isinstance(export := self._read(make_outbox_key(message_id)), bytes):
            return MessageDelivery(decode(export, CrossRollupMessage, "export"), 0, MerklePath(0, 0, ()))
        height = get_latest_root_height(self._read, source)
        root = None if height is None else get_outbox_root(self._read, source, height)
        if height is None or root is None:
            return None
        return self.prove_against_root(source, message_id, height, root)

    def prove_against_root(
        self, source: RollupId, message_id: Digest, height: Height, root: Digest
    ) -> MessageDelivery | None:
        """Build a delivery against the outbox `root` of `height`, or return None if the root or message is unknown."""
        proven = self._outboxes[source].prove(message_id, root) if source in self._outboxes else None
        return None if proven is None else MessageDelivery(proven[0], height, proven[1])

    def check_delivery(self, delivery: MessageDelivery) -> Rejection | None:
        """Return a rejection if the message was already delivered or its proof is invalid."""
        return check_delivery(self._read, delivery)
