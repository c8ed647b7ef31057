"""Uploads, their deposits and their queues (W8). Blocks have the time of the window clock here (W11)."""

from dataclasses import dataclass

from sequencer_spec.encoding import encode
from sequencer_spec.execution.fees import FeeAccounts
from sequencer_spec.execution.layout import ADDRESS_BYTES, pack_u64, split_into_chunks
from sequencer_spec.execution.queue import Queue
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Address, Digest, Height

UPLOAD_HEIGHTS = 256
UPLOAD_MS = 300_000
ANNOUNCEMENT_HEIGHTS = 16
ANNOUNCEMENT_MS = 10_000
# The fields of an entry in `started/`, and of a reserved place in `completed/` (W6).
ENTRY_SUBJECT = slice(0, 32)
ENTRY_HEIGHT = slice(32, 40)
ENTRY_TIME = slice(40, 48)


@dataclass
class Upload:
    """The parts that one account has uploaded so far (W8)."""

    size: int
    height: Height
    """The block of the first part."""
    deposit: int
    data: bytes = b""

    @property
    def is_complete(self) -> bool:
        """Whether all parts of the upload have arrived (W8)."""
        return len(self.data) == self.size


class Uploads:
    """The uploads by account. Each holds one deposit (W8)."""

    def __init__(self, accounts: FeeAccounts, deposit: int) -> None:
        """Start without uploads. Each new one takes `deposit` from its account's fee balance (W8)."""
        self._accounts = accounts
        self.deposit = deposit
        self.open: dict[Address, Upload] = {}
        self.forfeited = 0
        """The total of the deposits that were burned."""
        self.started = Queue("started")
        self.completed = Queue("completed")
        self.announced: dict[Digest, int] = {}
        """The position of each reserved place in `completed`."""

    @property
    def entries(self) -> State:
        """The system keys of the uploads and their queues, where zero stands for an absent key (W6)."""
        deposits = sum(upload.deposit for upload in self.open.values())
        state = self.started.entries | self.completed.entries | {"upload_deposits": deposits}
        for account, upload in self.open.items():
            key = f"upload/{account.hex()}"
            state[key] = encode((upload.size, len(upload.data), upload.height, upload.deposit))
            for index, chunk in enumerate(split_into_chunks(upload.data)):
                state[f"{key}/{index}"] = chunk
        return state | {f"announced/{digest.hex()}": place + 1 for digest, place in self.announced.items()}

    def add_part(self, account: Address, size: int, offset: int, part: bytes, block: BlockPosition) -> FailureReason:
        """Start or continue an account's upload with a part, or return why the part aborts (W8).

        A first part takes the deposit from the fee balance, or keeps that of the incomplete upload which it replaces.
        """
        upload = self.open.get(account)
        if upload is not None and upload.is_complete:
            return "UPLOAD_QUEUED"

        if offset > 0:
            if upload is None or upload.size != size or len(upload.data) != offset:
                return "UPLOAD_GAP"
            upload.data += part
            return NO_FAILURE

        if upload is not None:
            deposit = upload.deposit
        else:
            deposit = self.deposit
            if self._accounts.fee_balances[account] < deposit:
                return "DEPOSIT_UNFUNDED"
            self._accounts.fee_balances[account] -= deposit

        self.open[account] = Upload(size=size, height=block.height, deposit=deposit, data=part)
        self.started.values.append(_make_queue_entry(account, block))
        return NO_FAILURE

    def announce(self, digest: Digest, block: BlockPosition) -> None:
        """Reserve the last place in the queue of uploads for an announced digest, unless it has one (W16)."""
        if digest not in self.announced:
            self.announced[digest] = self.enqueue(_make_queue_entry(digest, block), place=None)

    def enqueue(self, entry: bytes, place: int | None) -> int:
        """Queue an upload at the place that its announcement has reserved or else last, and return where (W16)."""
        if place is None:
            self.completed.values.append(entry)
            return self.completed.head + len(self.completed.values) - 1
        self.completed.values[place - self.completed.head] = entry
        return place

    def dequeue(self, block: BlockPosition) -> Address | None:
        """Remove and return the account of the first queued upload, unless a reserved place holds it up (W16)."""
        while self.completed.values:
            entry = self.completed.values[0]
            is_account = len(entry) == ADDRESS_BYTES
            if is_account:
                return self.completed.pop()

            digest = entry[ENTRY_SUBJECT]
            is_reserved = self.announced.get(digest) == self.completed.head
            if is_reserved:
                if not _has_age(entry, block, ANNOUNCEMENT_HEIGHTS, ANNOUNCEMENT_MS):
                    return None
                del self.announced[digest]
            self.completed.pop()
        return None

    def settle(self, account: Address, is_refunded: bool) -> None:
        """Remove an upload, and return or burn its deposit (W8)."""
        deposit = self.open.pop(account).deposit
        if is_refunded:
            self._accounts.fee_balances[account] += deposit
        else:
            self._accounts.burned += deposit
            self.forfeited += deposit

    def expire(self, block: BlockPosition) -> None:
        """Burn the deposits of the uploads that have been incomplete for too long (W8)."""
        while self.started.values and _has_age(self.started.values[0], block, UPLOAD_HEIGHTS, UPLOAD_MS):
            entry = self.started.pop()
            account = entry[ENTRY_SUBJECT]
            upload = self.open.get(account)
            if upload is not None and upload.height == int.from_bytes(entry[ENTRY_HEIGHT]) and not upload.is_complete:
                self.settle(account, is_refunded=False)


def _make_queue_entry(subject: bytes, block: BlockPosition) -> bytes:
    """Return the queue entry of a first part or a reserved place: its account or digest, height and time (W6)."""
    return subject + pack_u64(block.height, block.time_ms)


def _has_age(entry: bytes, block: BlockPosition, heights: int, duration_ms: int) -> bool:
    """Return whether a started upload or a reserved place is old enough, in heights and time, to expire (W8, W16)."""
    height = int.from_bytes(entry[ENTRY_HEIGHT])
    time_ms = int.from_bytes(entry[ENTRY_TIME])
    return block.height >= height + heights and block.time_ms >= time_ms + duration_ms
