"""Carry messages from one leg of a bundle to later legs, on behalf of the `Mailbox` contract (A35).

The contract emits `Sent(key, payload)` and `Taken(key)`. Before each leg, the node places the messages that are sent
but not yet taken in the contract's transient storage, from which `take` reads them.
"""

from __future__ import annotations

from collections.abc import Iterable

from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.block_inputs import Messages
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.vm.evm.execution import TransientStorage

MAILBOX_ADDRESS = (0xB0D2).to_bytes(20)
MAX_MESSAGES = 16
MAX_MESSAGE_BYTES = 4_096
SENT_TOPIC, TAKEN_TOPIC = keccak(b"Sent(bytes32,bytes)"), keccak(b"Taken(bytes32)")


class Mailbox:
    """The messages of one bundle."""

    def __init__(self, messages: Messages | None = None) -> None:
        self.open = dict(messages or {})
        """The messages that have not been taken."""
        self._sent = 0

    def make_transient_storage(self) -> TransientStorage:
        """Return slot `key` with the payload's length plus one, and the payload's words in the following slots."""
        storage = {}
        for key, (_, payload) in self.open.items():
            words = [payload[start : start + 32].ljust(32, b"\0") for start in range(0, len(payload), 32)]
            for slot, word in enumerate([(len(payload) + 1).to_bytes(32), *words], int.from_bytes(key)):
                storage[MAILBOX_ADDRESS, slot % 2**256] = word
        return storage

    def apply_logs(self, leg: int, logs: Iterable[Log]) -> tuple[str, str] | None:
        """Record what a leg sent and took. Return a failure code and its explanation if the bundle must abort."""
        for address, topics, data in logs:
            if address != MAILBOX_ADDRESS or len(topics) != 2:
                continue
            if topics[0] == TAKEN_TOPIC:
                self.open.pop(topics[1], None)
            elif topics[0] == SENT_TOPIC:
                payload = data[64 : 64 + int.from_bytes(data[32:64])]
                self._sent += 1
                if topics[1] in self.open:
                    return "DUPLICATE_MESSAGE", "a message with the same sender, receiver and topic is not yet taken"
                if self._sent > MAX_MESSAGES or len(payload) > MAX_MESSAGE_BYTES:
                    return "MESSAGE_LIMIT", f"a bundle may send {MAX_MESSAGES} messages of {MAX_MESSAGE_BYTES} bytes"
                self.open[topics[1]] = leg, payload
        return None
