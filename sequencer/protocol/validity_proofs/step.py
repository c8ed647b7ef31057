"""The steps of a validity rollup, each of which is eight field elements (Z3)."""

from typing import TypeAlias

from msgspec import Struct

from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.primitives import Digest
from sequencer.protocol.validity_proofs.poseidon import hash_elements, pack

LIMB_BITS = 62
"""The circuit compares numbers of this width, because their sum cannot wrap around the field."""
NUMBER_LIMIT = 1 << LIMB_BITS - 2
KEY_BITS = 3 * LIMB_BITS
KEY_BYTES = 24

AccountKey: TypeAlias = int
"""Identifies one address's balance of one asset in the tree (Z2)."""
NOBODY: AccountKey = 0
"""The key of the tree's first leaf. It is the payer of a credit and the recipient of a debit."""
UNFUNDED: AccountKey = 1
"""A key that never has a balance. It is the payer of a step that is void in every state."""
END: AccountKey = (1 << KEY_BITS) - 1
"""The key that follows the tree's greatest key."""


def hash_balance_key(state_key: str) -> AccountKey:
    """Return the key of the balance that executors store under `state_key`. It is none of the special keys."""
    return 2 + int.from_bytes(hash_tagged(Tag.ACCOUNT_KEY, state_key.encode()), "big") % (END - 2)


def pack_key(key: AccountKey) -> bytes:
    """Return a key as three field elements, most significant first."""
    return pack(key >> 2 * LIMB_BITS, (key >> LIMB_BITS) % 2**LIMB_BITS, key % 2**LIMB_BITS)


class Payment(Struct, frozen=True):
    """One step of a validity rollup, which moves an amount between two balances. It is void if the payer lacks it.

    A `transfer` has a payer and a recipient. A `send` or `withdraw` has only a payer, and a `mint`, a delivery or a
    deposit has only a recipient. The constructor raises `ValueError` for a value that the circuit cannot represent.
    """

    number: int
    """Distinguishes the steps of one rollup, so that the void chain can name them."""
    payer: AccountKey
    recipient: AccountKey
    amount: int

    def __post_init__(self) -> None:
        if not 0 <= self.number < NUMBER_LIMIT:
            raise ValueError(f"number: must be below {NUMBER_LIMIT}")
        if (
            not (NOBODY <= self.payer < END and NOBODY <= self.recipient < END)
            or self.payer == self.recipient == NOBODY
        ):
            raise ValueError("payer, recipient: must be account keys, and at least one must be set")
        if not 0 <= self.amount < AMOUNT_LIMIT:
            raise ValueError(f"amount: must be below {AMOUNT_LIMIT}")

    def pack(self) -> bytes:
        """Return the header, the two keys and the amount. The header's two low bits say which keys are set."""
        header = self.number << 2 | (self.recipient != NOBODY) << 1 | (self.payer != NOBODY)
        return pack(header) + pack_key(self.payer) + pack_key(self.recipient) + pack(self.amount)


def extend_step_chain(chain: Digest, step: Payment) -> Digest:
    """Return the hash chain of a rollup's steps after one more. It starts as zero."""
    return hash_elements(chain, step.pack())


def extend_void_chain(chain: Digest, number: int) -> Digest:
    """Return the hash chain of the numbers of a rollup's void steps after one more. It starts as zero."""
    return hash_elements(chain, pack(number))
