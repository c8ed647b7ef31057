"""The transactions of the courier, which operate the mailbox of an execution client (A38f).

They are returned without a nonce, a fee and a signature, which is how a simulation without validation takes them.
"""

from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, Message
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.wrapper import COURIER, PERMIT_GAS, compute_delivery_gas

ADVANCE_GAS = 21_000

_DELIVER = keccak(b"deliver(bytes32,bytes)")[:4]
_PERMIT = keccak(b"permit(uint256)")[:4]


def make_delivery(key: bytes, message: Message) -> Transaction:
    """Return the transaction that stores a message under its key, so that later transactions can take it."""
    payload = message.payload
    data = _DELIVER + key + (64).to_bytes(32) + len(payload).to_bytes(32) + payload + bytes(-len(payload) % 32)
    return Transaction(sender=COURIER, to=MAILBOX_ADDRESS, gas=compute_delivery_gas(message), data=data)


def make_advance(recipient: bytes, wei: int) -> Transaction:
    """Return the transaction that pays a leg's advance (A57). It cannot fail, because a sender has no code."""
    return Transaction(sender=COURIER, to=recipient, gas=ADVANCE_GAS, value=wei)


def make_permit(count: int) -> Transaction:
    """Return the transaction that lets the next one send `count` messages. A call without a gas price needs none."""
    return Transaction(sender=COURIER, to=MAILBOX_ADDRESS, gas=PERMIT_GAS, data=_PERMIT + count.to_bytes(32))
