"""What the system state records about the L1 inbox (l1-inbox.md, B3-B5)."""

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.execution.vm import State
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.inbox import CHECKPOINT, DEPOSIT, FREEZE, InboxBody, ListedEntry
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason

WITHDRAWN_BYTES = 82
"""The size of the entry `withdrawn/<hex payee>` (A28)."""
# The fields of the entries, which follow the kind byte (B3).
DEPOSIT_SENDER = slice(1, 21)
DEPOSIT_GWEI = slice(57, 65)
CHECKPOINT_EPOCH = slice(1, 9)
CHECKPOINT_HEIGHT = slice(9, 17)


class Inbox:
    """The executed prefix of the inbox, and what its entries have reported (B3)."""

    def __init__(self) -> None:
        """Start with the empty inbox, whose hash is zero (B3)."""
        self.count = 0
        self.hash = ZERO_DIGEST
        self.deposited = 0
        self._height = 0
        """The height of the latest block that admitted a range."""
        self.reported: dict[str, int] = {}

    @property
    def entries(self) -> State:
        """The system keys that describe the executed entries, where zero stands for an absent key (B3)."""
        position: State = {"inbox_count": self.count, "inbox_hash": self.hash if self.count > 0 else 0}
        return {**position, "ether_deposited": self.deposited, **self.reported}

    def admit(self, body: InboxBody, committee: Committee, height: int) -> FailureReason:
        """Advance the inbox by a range that a quorum has signed, or return why its item is inadmissible (B4)."""
        if height == self._height or body.epoch != committee.epoch:
            return "STALE"

        signers = [index for index, member in enumerate(committee.validators) if member.public_key in body.signers]
        ordered_keys = tuple(committee.validators[index].public_key for index in signers)
        if ordered_keys != body.signers or not committee.is_quorum(signers):
            return "BAD_SIGNATURE"

        if body.first_index != self.count or body.previous_hash != self.hash:
            return "STALE"

        deposited = self.deposited
        for entry in body.entries:
            kind = entry[0]
            if kind == DEPOSIT:
                deposited += int.from_bytes(entry[DEPOSIT_GWEI])
        if deposited > U64_MAX:
            return "RESERVE"

        self.count += len(body.entries)
        self.hash = body.inbox_hash
        self.deposited = deposited
        self._height = height
        return NO_FAILURE

    def record(self, listed: ListedEntry) -> int:
        """Record a checkpoint, the freeze or a deposit with a bad destination, and return the growth (B3, B5)."""
        kind = listed.entry[0]
        if kind == DEPOSIT:
            return self.withdraw(listed.entry[DEPOSIT_SENDER], listed.transfer.amount)

        if kind == CHECKPOINT:
            epoch = int.from_bytes(listed.entry[CHECKPOINT_EPOCH])
            self.reported["anchored_epochs"] = min(epoch + 1, U64_MAX)
            self.reported["anchored_height"] = int.from_bytes(listed.entry[CHECKPOINT_HEIGHT])
        else:
            assert kind == FREEZE
            self.reported["bridge_frozen"] = 1
        return 0

    def withdraw(self, payee: bytes, gwei: int) -> int:
        """Add to what the system state owes an L1 address, and return the growth of the state (B5, W7)."""
        key = f"withdrawn/{payee.hex()}"
        before = self.reported.get(key, 0)
        self.reported[key] = before + gwei
        return WITHDRAWN_BYTES if gwei > 0 and before == 0 else 0
