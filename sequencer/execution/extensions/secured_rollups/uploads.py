"""Receive uploads in parts against a deposit, and queue the complete ones (W8, W16).

Each account has at most one upload. Besides its `upload/` keys, the system state holds:

    upload_deposits     the total of the deposits
    started/...         a queue of the account, height and time of each first part, from which uploads expire
    completed/...       a queue of the accounts whose uploads await verification, and of the reserved places
    announced/<digest>  the position after a reserved place

Uploads do not count towards the quota of the system state, so a full state protects no fraud. Their price (A54) and
their expiry bound them instead. All times are those of the window clock, so no price makes an upload miss a deadline.
"""

from collections.abc import Iterator
from dataclasses import replace
from struct import Struct

from sequencer.protocol.codec import encode
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Address, Digest
from sequencer.protocol.secured_rollups.records import Upload, make_upload_key, read_upload
from sequencer.protocol.secured_rollups.uploads import hash_upload
from sequencer.protocol.secured_rollups.window_clock import read_window_clock
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.queue import StateQueue
from sequencer.vm.extensions.ethereum.execution import Sliced
from sequencer.vm.interface import BlockContext

UPLOAD_HEIGHTS = 256
UPLOAD_MS = 300_000
"""An upload that is incomplete `UPLOAD_HEIGHTS` and this time after its first part loses its deposit."""
ANNOUNCEMENT_HEIGHTS = 16
ANNOUNCEMENT_MS = 10_000
"""A reserved place lapses after `ANNOUNCEMENT_HEIGHTS` and this time, so announcements delay no upload for longer."""
_DATED = Struct(">32sQQ")
DEPOSITS_KEY = "upload_deposits"


class Uploads:
    """The uploads in the system state of one block."""

    def __init__(self, system: Journal, block: BlockContext, deposit: int) -> None:
        self._system = system
        self._block = block
        self._deposit = deposit
        self._started = StateQueue(system, "started")
        self._completed = StateQueue(system, "completed")

    @property
    def _now(self) -> BlockContext:
        return BlockContext(self._block.height, read_window_clock(self._system.get).get_time(self._block.time_ms))

    def add_part(self, account: Address, size: int, offset: int, part: bytes) -> str | None:
        """Store a part, or change nothing and return the reason for which its bundle aborts.

        A part at offset 0 replaces the account's incomplete upload, whose deposit it takes over.
        """
        system = self._system
        upload = read_upload(self._system.get, account)
        if upload is not None and upload.is_complete:
            return "UPLOAD_QUEUED"
        if offset == 0:
            if upload is not None:
                self._remove(account, upload)
            elif system.get_amount(make_fee_balance_key(account)) < self._deposit:
                return "DEPOSIT_UNFUNDED"
            else:
                system.add(make_fee_balance_key(account), -self._deposit)
                system.add(DEPOSITS_KEY, self._deposit)
            upload = Upload(size, 0, self._block.height, self._deposit if upload is None else upload.deposit)
            self._started.push(_DATED.pack(account, *self._now))
        elif upload is None or (upload.size, upload.received) != (size, offset):
            return "UPLOAD_GAP"
        for start in range(0, len(part), MAX_VALUE_BYTES):
            system.set(_make_chunk_key(account, offset + start), part[start : start + MAX_VALUE_BYTES])
        system.set(make_upload_key(account), encode(replace(upload, received=offset + len(part))))
        return None

    def read(self, account: Address) -> bytes:
        """Return the bytes that the account has uploaded so far."""
        offsets = range(0, self._get(account).received, MAX_VALUE_BYTES)
        chunks = (self._system.get(_make_chunk_key(account, offset)) for offset in offsets)
        return b"".join(chunk for chunk in chunks if isinstance(chunk, bytes))

    @property
    def queue_head(self) -> int:
        """The number of places that have left the queue of uploads that await verification."""
        return self._completed.head

    def announce(self, digest: Digest) -> None:
        """Reserve the last place in the verification queue for the upload with this digest, unless it has one."""
        if not self._system.get(key := _make_announcement_key(digest)):
            self._completed.push(_DATED.pack(digest, *self._now))
            self._system.set(key, self._completed.tail)

    def take_place(self, account: Address) -> int | None:
        """Return the place that an announcement has reserved for the account's complete upload, or None (W16).

        The place is a position in the queue of uploads that await verification. This call ends the reservation.
        """
        end = self._system.get_amount(key := _make_announcement_key(hash_upload(account, self.read(account))))
        self._system.set(key, None)
        return end - 1 if end else None

    def enqueue(self, account: Address, place: int | None) -> int:
        """Queue a complete upload for verification, at its reserved place or else last, and return that place."""
        if place is None:
            self._completed.push(account)
            return self._completed.tail - 1
        self._completed.set(place, account)
        return place

    def dequeue(self) -> Address | None:
        """Remove the first upload from the queue and return its account, which the caller must then `settle`.

        Return None if the queue is empty, or its first place is still reserved for an announced upload.
        """
        while (entry := self._completed.peek()) is not None and len(entry) == _DATED.size:
            key = _make_announcement_key(entry[:32])
            if self._system.get(key) == self._completed.head + 1:
                if not self._has_age(entry, ANNOUNCEMENT_HEIGHTS, ANNOUNCEMENT_MS):
                    return None
                self._system.set(key, None)
            self._completed.pop()
        if entry is not None:
            self._completed.pop()
        return entry

    def iterate_queued(self) -> Iterator[tuple[int, Address]]:
        """Yield the position and the account of each upload that awaits verification."""
        for position, entry in enumerate(self._completed.iterate(), self._completed.head):
            if len(entry) != _DATED.size:
                yield position, entry

    def cancel(self, position: int, account: Address) -> None:
        """Refund an upload that awaits verification, and leave its place in the queue empty."""
        self._completed.set(position, bytes(_DATED.size))
        self.settle(account, is_refunded=True)

    def settle(self, account: Address, is_refunded: bool) -> None:
        """Remove an upload, and return or burn its deposit."""
        upload = self._get(account)
        self._remove(account, upload)
        self._system.add(DEPOSITS_KEY, -upload.deposit)
        self._system.add(make_fee_balance_key(account) if is_refunded else BURNED_KEY, upload.deposit)

    def expire(self) -> Sliced[None]:
        """Burn the deposits of the uploads that have been incomplete for too long."""
        while (entry := self._started.peek()) and self._has_age(entry, UPLOAD_HEIGHTS, UPLOAD_MS):
            self._started.pop()
            account, height, _ = _DATED.unpack(entry)
            upload = read_upload(self._system.get, account)
            if upload is not None and upload.height == height and not upload.is_complete:
                self.settle(account, is_refunded=False)
                yield None

    def _has_age(self, entry: bytes, heights: int, duration_ms: int) -> bool:
        start = BlockContext(*_DATED.unpack(entry)[1:])
        return self._block.height >= start.height + heights and self._now.time_ms >= start.time_ms + duration_ms

    def _get(self, account: Address) -> Upload:
        upload = read_upload(self._system.get, account)
        assert upload is not None
        return upload

    def _remove(self, account: Address, upload: Upload) -> None:
        for offset in range(0, upload.received, MAX_VALUE_BYTES):
            self._system.set(_make_chunk_key(account, offset), None)
        self._system.set(make_upload_key(account), None)


def _make_chunk_key(account: Address, offset: int) -> str:
    return f"{make_upload_key(account)}/{offset // MAX_VALUE_BYTES}"


def _make_announcement_key(digest: Digest) -> str:
    return f"announced/{digest.hex()}"
