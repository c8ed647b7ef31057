"""Uploads, their deposits and their queues (W8). Blocks have the time of the window clock here (W11)."""

from __future__ import annotations

from dataclasses import dataclass

from sequencer_spec.encoding import encode
from sequencer_spec.execution.fees import FeeAccounts
from sequencer_spec.execution.queue import Queue
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.types.primitives import MAX_VALUE_BYTES, Address, Digest, Height

UPLOAD_HEIGHTS, UPLOAD_MS = 256, 300_000
ANNOUNCEMENT_HEIGHTS, ANNOUNCEMENT_MS = 16, 10_000


@dataclass
class Upload:
    """What one account has sent so far."""

    size: int
    height: Height
    """The block of the first part."""
    deposit: int
    data: bytes = b""

    @property
    def is_complete(self) -> bool:
        return len(self.data) == self.size


class Uploads:
    """The uploads by account. Each holds one deposit."""

    def __init__(self, accounts: FeeAccounts, deposit: int) -> None:
        self._accounts, self.deposit = accounts, deposit
        self.open: dict[Address, Upload] = {}
        self.forfeited = 0
        """The total of the deposits that were burned."""
        self.started, self.completed = Queue("started"), Queue("completed")
        self.announced: dict[Digest, int] = {}
        """The position of each reserved place in `completed`."""

    @property
    def entries(self) -> State:
        """The keys of the system state, where zero stands for an absent key."""
        deposits = sum(upload.deposit for upload in self.open.values())
        state = self.started.entries | self.completed.entries | {"upload_deposits": deposits}
        for account, upload in self.open.items():
            key = f"upload/{account.hex()}"
            state[key] = encode((upload.size, len(upload.data), upload.height, upload.deposit))
            for index, start in enumerate(range(0, len(upload.data), MAX_VALUE_BYTES)):
                state[f"{key}/{index}"] = upload.data[start : start + MAX_VALUE_BYTES]
        return state | {f"announced/{digest.hex()}": place + 1 for digest, place in self.announced.items()}

    def add_part(self, account: Address, size: int, offset: int, part: bytes, block: BlockPosition) -> str:
        """Store a part, or return why its bundle aborts."""
        upload, balances = self.open.get(account), self._accounts.fee_balances
        if upload is not None and upload.is_complete:
            return "UPLOAD_QUEUED"
        if offset == 0:
            if upload is None and balances[account] < self.deposit:
                return "DEPOSIT_UNFUNDED"
            balances[account] -= self.deposit if upload is None else 0
            upload = self.open[account] = Upload(size, block.height, self.deposit if upload is None else upload.deposit)
            self.started.values.append(_add_date(account, block))
        elif upload is None or (upload.size, len(upload.data)) != (size, offset):
            return "UPLOAD_GAP"
        upload.data += part
        return ""

    def announce(self, digest: Digest, block: BlockPosition) -> None:
        """Reserve a place in the queue."""
        if digest not in self.announced:
            self.announced[digest] = self.enqueue(_add_date(digest, block), None)

    def enqueue(self, entry: bytes, place: int | None) -> int:
        """Put an entry at a reserved place of the queue or else last, and return its position."""
        if place is None:
            self.completed.values.append(entry)
            return self.completed.head + len(self.completed.values) - 1
        self.completed.values[place - self.completed.head] = entry
        return place

    def dequeue(self, block: BlockPosition) -> Address | None:
        """Remove and return the first account in the queue, unless a place before it is still reserved."""
        while self.completed.values:
            if len(entry := self.completed.values[0]) == 32:
                return self.completed.pop()
            if self.announced.get(entry[:32]) == self.completed.head:
                if not _has_age(entry, block, ANNOUNCEMENT_HEIGHTS, ANNOUNCEMENT_MS):
                    break
                del self.announced[entry[:32]]
            self.completed.pop()
        return None

    def settle(self, account: Address, is_refunded: bool) -> None:
        """Remove an upload, and return or burn its deposit."""
        deposit = self.open.pop(account).deposit
        if is_refunded:
            self._accounts.fee_balances[account] += deposit
        else:
            self._accounts.burned += deposit
            self.forfeited += deposit

    def expire(self, block: BlockPosition) -> None:
        """Burn the deposits of the uploads that have been incomplete for too long."""
        while self.started.values and _has_age(self.started.values[0], block, UPLOAD_HEIGHTS, UPLOAD_MS):
            entry = self.started.pop()
            upload = self.open.get(entry[:32])
            if upload is not None and upload.height == int.from_bytes(entry[32:40]) and not upload.is_complete:
                self.settle(entry[:32], is_refunded=False)


def _add_date(subject: bytes, block: BlockPosition) -> bytes:
    return subject + block.height.to_bytes(8) + block.time_ms.to_bytes(8)


def _has_age(entry: bytes, block: BlockPosition, heights: int, duration_ms: int) -> bool:
    height, time_ms = int.from_bytes(entry[32:40]), int.from_bytes(entry[40:])
    return block.height >= height + heights and block.time_ms >= time_ms + duration_ms
