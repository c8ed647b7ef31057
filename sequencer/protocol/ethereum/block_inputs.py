"""What a block's execution depended on, beyond the block and its parent's state."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

import msgspec

Messages: TypeAlias = Mapping[bytes, tuple[int, bytes]]
"""The sending leg and the payload of each mailbox message, by key."""

ENTRY_BYTES = 256
"""About the memory of one entry in `BlockInputs`, without a message's payload."""
STEP_BYTES = 40


class Linkage(NamedTuple):
    """The chains that called each other at one of the sequencer's heights. They can only be replayed together."""

    height: int
    time_ms: int
    """The time that the EVM saw. A chain that was only read may have sealed no block that records it."""
    chain_ids: frozenset[int]


class _Encoded(NamedTuple):
    deposits: dict[int, list[tuple[bytes, bytes]]]
    messages: dict[bytes, Messages]
    aborted: dict[bytes, bool]
    steps: list[int]
    linkage: Linkage | None
    advanced: frozenset[bytes] = frozenset()


@dataclass(slots=True)
class BlockInputs:
    """The data that a replay of an EVM block needs besides the block and its parent's state.

    The node records it while it executes the block. Only archives store it.
    """

    deposits: dict[int, list[tuple[bytes, int]]] = field(default_factory=dict)
    """The address or L1 message slot and the wei of each deposit, by the number of transactions before it (B5)."""
    messages: dict[bytes, Messages] = field(default_factory=dict)
    """The messages that a leg could take, by its hash (A35)."""
    aborted: dict[bytes, bool] = field(default_factory=dict)
    """For each transaction that was only charged, by its hash, whether it had run before that (A32)."""
    steps: list[int] = field(default_factory=list)
    """The position of each deposit and leg among those of all chains at this height. System transactions have none."""
    linkage: Linkage | None = None
    """None unless this chain made or received a cross-chain call."""
    advanced: set[bytes] = field(default_factory=set)
    """The hashes of the legs whose senders got an advance from the vault (A57)."""

    def to_bytes(self) -> bytes:
        """Return a local encoding, which is not canonical."""
        deposits = {index: [(to, wei.to_bytes(32)) for to, wei in deposit] for index, deposit in self.deposits.items()}
        return msgspec.msgpack.encode(
            (deposits, self.messages, self.aborted, self.steps, self.linkage, sorted(self.advanced))
        )

    @classmethod
    def from_bytes(cls, data: bytes) -> BlockInputs:
        """Decode the result of `to_bytes`, or raise `msgspec.DecodeError`."""
        encoded, messages, aborted, steps, linkage, advanced = msgspec.msgpack.decode(data, type=_Encoded)
        deposits = {index: [(to, int.from_bytes(wei)) for to, wei in amounts] for index, amounts in encoded.items()}
        return cls(deposits, messages, aborted, steps, linkage, set(advanced))

    def measure(self) -> int:
        """Return an upper estimate of the memory in bytes."""
        entries = sum(map(len, self.deposits.values())) + len(self.messages) + len(self.aborted) + len(self.advanced)
        payloads = (payload for messages in self.messages.values() for _, payload in messages.values())
        fixed = ENTRY_BYTES * (entries + bool(self.linkage)) + STEP_BYTES * len(self.steps)
        return fixed + sum(ENTRY_BYTES + len(payload) for payload in payloads)
