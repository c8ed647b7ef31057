"""Carry messages from one leg of a bundle to later legs, on behalf of the `Mailbox` contract (A35, A36e).

Before each leg, the node places the messages that are sent but not yet taken in the contract's transient storage, from
which `take` reads them. The contract's logs tell the node what the leg has sent and taken.
"""

from collections.abc import Iterable

from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.block_inputs import Messages
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, MAX_MESSAGE_BYTES, MAX_MESSAGES, read_sent, read_taken
from sequencer.vm.extensions.ethereum.execution import TransientStorage

PERMIT: Messages = {bytes(32): (0, b"")}
"""Sets slot 0 as an empty message would. Without it, `send` reverts because no later leg could take the message."""


class Mailbox:
    """The messages of one bundle."""

    def __init__(self, messages: Messages | None = None) -> None:
        self.open = dict(messages or {})
        """The messages that have not been taken."""
        self._sent = 0

    def make_transient_storage(self) -> TransientStorage:
        """Return the transient storage from which the contract reads the waiting messages.

        The slot at a message's key holds the payload's length plus one, and the following slots hold the payload.
        """
        storage = {}
        for key, (_, payload) in self.open.items():
            words = [payload[start : start + 32].ljust(32, b"\0") for start in range(0, len(payload), 32)]
            for slot, word in enumerate([(len(payload) + 1).to_bytes(32), *words], int.from_bytes(key)):
                storage[MAILBOX_ADDRESS, slot % 2**256] = word
        return storage

    def apply_logs(self, leg: int, logs: Iterable[Log]) -> tuple[str, str] | None:
        """Record what a leg sent and took. Return a failure code and its explanation if the bundle must abort."""
        for log in logs:
            if (key := read_taken(log)) is not None:
                self.open.pop(key, None)
            elif (sent := read_sent(log)) is not None:
                key, payload = sent
                self._sent = self._sent + 1
                if key in self.open:
                    return "DUPLICATE_MESSAGE", "a message with the same sender, receiver and topic is not yet taken"
                if self._sent > MAX_MESSAGES or len(payload) > MAX_MESSAGE_BYTES:
                    return "MESSAGE_LIMIT", f"a bundle may send {MAX_MESSAGES} messages of {MAX_MESSAGE_BYTES} bytes"
                self.open[key] = leg, payload
        return None
