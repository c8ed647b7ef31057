"""Uploads, their deposits and their queues (W8)."""

from __future__ import annotations

from dataclasses import dataclass

from sequencer_spec.encoding import encode
from sequencer_spec.execution.fees import FeeAccounts
from sequencer_spec.execution.queue import Queue
from sequencer_spec.execution.vm import State
from sequencer_spec.types.primitives import MAX_VALUE_BYTES, Address, Height, RollupId

UPLOAD_HEIGHTS = 1_024


@dataclass
class Upload:
    """What one account has sent so far."""

    size: int
    height: Height
    """The block of the first part."""
    data: bytes = b""
    challenged: RollupId = 0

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

    @property
    def entries(self) -> State:
        """The keys of the system state, where zero stands for an absent key."""
        state = self.started.entries | self.completed.entries | {"upload_deposits": self.deposit * len(self.open)}
        for account, upload in self.open.items():
            key = f"upload/{account.hex()}"
            state[key] = encode((upload.size, len(upload.data), upload.height, upload.challenged))
            for index, start in enumerate(range(0, len(upload.data), MAX_VALUE_BYTES)):
                state[f"{key}/{index}"] = upload.data[start : start + MAX_VALUE_BYTES]
        return state

    def add_part(self, account: Address, size: int, offset: int, part: bytes, height: Height) -> str:
        """Store a part, or return why its bundle aborts."""
        upload, balances = self.open.get(account), self._accounts.fee_balances
        if upload is not None and upload.is_complete:
            return "UPLOAD_QUEUED"
        if offset == 0:
            if upload is None and balances[account] < self.deposit:
                return "DEPOSIT_UNFUNDED"
            balances[account] -= self.deposit if upload is None else 0
            upload = self.open[account] = Upload(size, height)
            self.started.values.append(account + height.to_bytes(8))
        elif upload is None or (upload.size, len(upload.data)) != (size, offset):
            return "UPLOAD_GAP"
        upload.data += part
        return ""

    def enqueue(self, account: Address, challenged: RollupId) -> None:
        """Queue a complete upload for verification."""
        self.open[account].challenged = challenged
        self.completed.values.append(account)

    def settle(self, account: Address, is_refunded: bool) -> None:
        """Remove an upload, and return or burn its deposit."""
        del self.open[account]
        if is_refunded:
            self._accounts.fee_balances[account] += self.deposit
        else:
            self._accounts.burned += self.deposit
            self.forfeited += self.deposit

    def expire(self, height: Height) -> None:
        """Burn the deposits of the uploads that have been incomplete for too long."""
        while self.started.values and int.from_bytes(self.started.values[0][32:]) + UPLOAD_HEIGHTS <= height:
            entry = self.started.pop()
            upload = self.open.get(entry[:32])
            if upload is not None and upload.height == int.from_bytes(entry[32:]) and not upload.is_complete:
                self.settle(entry[:32], is_refunded=False)
