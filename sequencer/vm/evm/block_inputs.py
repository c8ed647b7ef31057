"""What a block's execution depended on, beyond the block and its parent's state."""

from __future__ import annotations

from dataclasses import dataclass, field

from sequencer.vm.evm.mailbox import Messages

ENTRY_BYTES = 256
"""About the memory of one entry in `BlockInputs`, without a message's payload."""


@dataclass(slots=True)
class BlockInputs:
    """The node records these while it executes a block, so that it can replay the block. They are not stored."""

    deposits: dict[int, list[tuple[bytes, int]]] = field(default_factory=dict)
    """The recipient and the wei of each L1 deposit, by the number of transactions that preceded it (B5)."""
    messages: dict[bytes, Messages] = field(default_factory=dict)
    """The messages that a leg could take, by its hash (A35)."""
    aborted: dict[bytes, bool] = field(default_factory=dict)
    """For each transaction that was only charged, by its hash, whether it had run before that (A32)."""

    def measure(self) -> int:
        """Return an upper estimate of the memory in bytes."""
        entries = sum(map(len, self.deposits.values())) + len(self.messages) + len(self.aborted)
        payloads = (payload for messages in self.messages.values() for _, payload in messages.values())
        return ENTRY_BYTES * entries + sum(ENTRY_BYTES + len(payload) for payload in payloads)
