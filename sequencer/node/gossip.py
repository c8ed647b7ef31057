"""Pack items, or votes of executors, into envelopes for gossip, and unpack those of others within limits.

An envelope is a canonical array of a time and entries, all given as bytes, at most 64 KiB. One leaves when it
is full or 250 ms after its first item (20 ms after its first vote), never one message per entry; the
network paces them to 4 (20) a second. What does not fit is dropped and counted: items have a second
way, and votes are said again.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from secrets import choice
from typing import Annotated, TypeAlias

import trio
from msgspec import Meta

from p2p.network import Network
from p2p.protocols import MAX_GOSSIP_BYTES, TopicName
from sequencer.codec import decode, encode
from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import DecodeError
from sequencer.types.genesis import ItemRules
from sequencer.types.item import check_item
from sequencer.types.outcome import Rejection
from sequencer.types.parameters import MAX_ITEM_BYTES

ITEM_LINGER_SECONDS = 0.25
"""Longest time that an item waits for its envelope to fill."""
VERDICT_LINGER_SECONDS = 0.02
"""The same for a vote of an executor: bundles wait for it, and one block's votes come at once."""
MAX_ENVELOPE_ITEMS = 4_096
ITEM_OVERHEAD_BYTES = 5
"""Most that the encoding adds to one item, and to the envelope."""
TIME_BYTES = 8
MAX_HEADER_BYTES = 16
"""What stands before the entries, encoded."""
MAX_ENTRIES_BYTES = MAX_GOSSIP_BYTES - ITEM_OVERHEAD_BYTES - MAX_HEADER_BYTES
"""Entries of one envelope, encoded."""
MAX_WAITING_BYTES = 1 << 20
"""Items that wait for an envelope; a further one is dropped and counted."""


class GossipBatcher:
    """The node's side of one gossip topic."""

    def __init__(
        self,
        network: Network,
        topic: TopicName = "items",
        linger_seconds: float = ITEM_LINGER_SECONDS,
        get_time: Callable[[], int] = lambda: int(time.time()),
        is_sound: Callable[[bytes], bool] | None = None,
    ) -> None:
        """`get_time` gives what tells envelopes of the same entries apart, for the network carries no content twice.

        In whole seconds items that are said again go out again, and those that several nodes say at once go once.
        `is_sound` tells whether an honest node could have published an item; None takes everything.
        """
        self.counters: Counter[str] = Counter()
        self._network = network
        self._topic = topic
        self._linger_seconds = linger_seconds
        self._get_time = get_time
        self._is_sound = is_sound
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._filled = trio.lowlevel.ParkingLot()

    def publish(self, items: Sequence[bytes]) -> None:
        """Take items for the next envelopes; never blocks."""
        for item in items:
            size = len(item) + ITEM_OVERHEAD_BYTES
            if size > MAX_ENTRIES_BYTES or self._waiting_bytes + size > MAX_WAITING_BYTES:
                self.counters[f"gossip_{self._topic}_dropped"] += 1
                continue
            self._waiting.append(item)
            self._waiting_bytes += size
        if self._waiting:
            self._filled.unpark()

    async def run(self) -> None:
        """Send envelopes until cancelled."""
        while True:
            while not self._waiting:
                await self._filled.park()
            if self._waiting_bytes < MAX_GOSSIP_BYTES:
                await trio.sleep(self._linger_seconds)
            self._send_envelope()
            await trio.lowlevel.checkpoint()

    def _send_envelope(self) -> None:
        items = self._pop_entries()
        if self._network.publish(encode((self._get_time().to_bytes(TIME_BYTES, "big"), *items)), self._topic):
            self.counters[f"gossip_{self._topic}_published"] += len(items)
            self.counters["gossip_envelopes_published"] += 1
        else:
            self.counters[f"gossip_{self._topic}_refused"] += len(items)

    def _pop_entries(self) -> tuple[bytes, ...]:
        """Take as many of the oldest items as one envelope holds."""
        size, count = 0, 0
        for item in self._waiting[: MAX_ENVELOPE_ITEMS - 1]:
            if size + len(item) + ITEM_OVERHEAD_BYTES > MAX_ENTRIES_BYTES:
                break
            size += len(item) + ITEM_OVERHEAD_BYTES
            count += 1
        items, self._waiting = tuple(self._waiting[:count]), self._waiting[count:]
        self._waiting_bytes -= size
        return items

    def unpack(self, peer_id: str, data: bytes) -> tuple[bytes, ...]:
        """Return the items of an envelope; none, and a bad mark for its origin, if it is not one.

        One item is drawn and judged too: whoever makes up signatures would else have all of them checked, and no mark.
        """
        try:
            items = decode_envelope(data)
            if self._is_sound is not None and not self._is_sound(choice(items)):
                raise DecodeError("envelope", "holds an item that nobody takes in")
        except DecodeError:
            self.counters["gossip_envelopes_bad"] += 1
            self._network.report_misbehaviour(peer_id)
            return ()
        self.counters[f"gossip_{self._topic}_received"] += len(items)
        return items


def make_item_validator(rules: ItemRules) -> Callable[[bytes], bool]:
    """Return what tells whether an item passes every check that needs no state, as all do that honest nodes publish."""
    return lambda item: not isinstance(check_item(item, rules, verify_ed25519), Rejection)


_Entry: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=MAX_ITEM_BYTES)]
_Envelope: TypeAlias = Annotated[tuple[_Entry, ...], Meta(min_length=1, max_length=MAX_ENVELOPE_ITEMS)]


def decode_envelope(data: bytes) -> tuple[bytes, ...]:
    """Return the entries of an envelope, one at least; raises `DecodeError`."""
    if len(data) > MAX_GOSSIP_BYTES:
        raise DecodeError("envelope", f"has {len(data)} bytes, at most {MAX_GOSSIP_BYTES} are allowed")
    said, *entries = decode(data, _Envelope, "envelope")
    if len(said) != TIME_BYTES or not entries:
        raise DecodeError("envelope", f"must be a time of {TIME_BYTES} bytes and at least one entry")
    return tuple(entries)
