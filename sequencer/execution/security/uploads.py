"""Receive uploads in parts against a deposit, and queue the complete ones (W8).

Each account has at most one upload. Besides its `upload/` keys, the system state holds:

    upload_deposits     the total of the deposits
    started/...         a queue of the account and height of each first part, from which uploads expire
    completed/...       a queue of the accounts whose uploads await verification

Uploads do not count towards the quota of the system state, so a full state protects no fraud.
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.codec import encode
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Address, Height, RollupId
from sequencer.protocol.security.records import Upload, make_upload_key, read_upload
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.queue import StateQueue
from sequencer.vm.evm.execution import Sliced

UPLOAD_HEIGHTS = 1_024
"""An upload that is incomplete this many blocks after its first part loses its deposit."""
DEPOSITS_KEY = "upload_deposits"


class Uploads:
    """The uploads in the system state of the block at `height`."""

    def __init__(self, system: Journal, height: Height, deposit: int) -> None:
        self._system, self._height, self._deposit = system, height, deposit
        self._started, self._completed = StateQueue(system, "started"), StateQueue(system, "completed")

    def add_part(self, account: Address, size: int, offset: int, part: bytes) -> str | None:
        """Store a part, or change nothing and return the reason for which its bundle aborts.

        A part at offset 0 replaces the account's incomplete upload, whose deposit it takes over.
        """
        system, upload = self._system, read_upload(self._system.get, account)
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
            upload = Upload(size, 0, self._height)
            self._started.push(account + self._height.to_bytes(8))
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

    def enqueue(self, account: Address, challenged: RollupId) -> None:
        """Queue a complete upload. `challenged` is 0 unless it is a challenge."""
        self._system.set(make_upload_key(account), encode(replace(self._get(account), challenged=challenged)))
        self._completed.push(account)

    def dequeue(self) -> Address | None:
        """Return the account of the oldest queued upload, which the caller must `settle`."""
        if (account := self._completed.peek()) is not None:
            self._completed.pop()
        return account

    def settle(self, account: Address, is_refunded: bool) -> None:
        """Remove an upload, and return or burn its deposit."""
        self._remove(account, self._get(account))
        self._system.add(DEPOSITS_KEY, -self._deposit)
        self._system.add(make_fee_balance_key(account) if is_refunded else BURNED_KEY, self._deposit)

    def expire(self) -> Sliced[None]:
        """Burn the deposits of the uploads that have been incomplete for too long."""
        while (entry := self._started.peek()) and (
            height := int.from_bytes(entry[32:])
        ) + UPLOAD_HEIGHTS <= self._height:
            self._started.pop()
            upload = read_upload(self._system.get, entry[:32])
            if upload is not None and upload.height == height and not upload.is_complete:
                self.settle(entry[:32], is_refunded=False)
                yield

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
