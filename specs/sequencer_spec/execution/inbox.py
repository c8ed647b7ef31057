"""What the system state records about the L1 inbox (settlement.md, B3-B5)."""

from __future__ import annotations

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.execution.vm import State
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.inbox import CHECKPOINT, DEPOSIT, InboxBody, ListedEntry

WITHDRAWN_BYTES = 82


class Inbox:
    """The executed prefix of the inbox, and what its entries have reported."""

    def __init__(self) -> None:
        self.count, self.hash, self.deposited = 0, ZERO_DIGEST, 0
        self._height = 0
        """The height of the latest block that admitted a range."""
        self.reported: dict[str, int] = {}

    @property
    def entries(self) -> State:
        """The keys of the system state, where zero stands for an absent key."""
        position: State = {"inbox_count": self.count, "inbox_hash": self.hash if self.count else 0}
        return {**position, "ether_deposited": self.deposited, **self.reported}

    def admit(self, body: InboxBody, committee: Committee, height: int) -> str:
        """Advance by a range, or return why its item is inadmissible (B4)."""
        if height == self._height or body.epoch != committee.epoch:
            return "STALE"
        signers = [index for index, each in enumerate(committee.validators) if each.public_key in body.signers]
        keys = tuple(committee.validators[index].public_key for index in signers)
        if keys != body.signers or not committee.is_quorum(signers):
            return "BAD_SIGNATURE"
        if (body.first_index, body.previous_hash) != (self.count, self.hash):
            return "STALE"
        deposited = self.deposited + sum(int.from_bytes(entry[57:]) for entry in body.entries if entry[0] == DEPOSIT)
        if deposited > U64_MAX:
            return "RESERVE"
        self.count, self.hash, self.deposited = self.count + len(body.entries), body.inbox_hash, deposited
        self._height = height
        return ""

    def record(self, listed: ListedEntry) -> int:
        """Apply a checkpoint, the freeze, or a deposit with a bad destination. Return the growth of the state."""
        entry = listed.entry
        if entry[0] == DEPOSIT:
            return self.withdraw(entry[1:21], listed.transfer.amount)
        if entry[0] == CHECKPOINT:
            self.reported["anchored_epochs"] = min(int.from_bytes(entry[1:9]) + 1, U64_MAX)
            self.reported["anchored_height"] = int.from_bytes(entry[9:])
        else:
            self.reported["bridge_frozen"] = 1
        return 0

    def withdraw(self, payee: bytes, gwei: int) -> int:
        """Add to what the system state owes an L1 address, and return the growth of the state (B5, W7)."""
        before = self.reported.get(key := f"withdrawn/{payee.hex()}", 0)
        self.reported[key] = before + gwei
        return WITHDRAWN_BYTES if gwei and not before else 0
