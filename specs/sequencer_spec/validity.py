"""The state of a validity rollup, and the function that its proofs are about (Z2-Z5, Z7)."""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.poseidon import hash_elements, to_bytes

DEPTH = 32
NOBODY = 0
"""The key that stands for no payer or no recipient (Z3)."""
UNFUNDED = 1
"""The key that never has a balance, so that its payments are void (Z3)."""
MIN_BALANCE_KEY = 2
NO_NEXT_KEY = 2**186 - 1
"""The next key of the leaf with the greatest key (Z2)."""
KEY_ELEMENT_LIMIT = 2**62
HAS_PAYER = 1
HAS_RECIPIENT = 2
ZERO = (0, 0, 0, 0)
Digest = tuple[int, ...]
AMOUNT_LIMIT = 2**62
AGGREGATE_SLOTS = 4
FOLD_KEY_DIGEST = bytes.fromhex("09a1b598b1e54e78ad43a8fe646ed4943f63ceec68e95337ab7a8f314a54b499")


def compute_tree_key(state_key: str) -> int:
    """Return the key in the tree of balances for the balance that has this key in the rollup's state (Z2)."""
    digest = hash_tagged(Tag.ACCOUNT_KEY, state_key.encode())
    return MIN_BALANCE_KEY + int.from_bytes(digest, "big") % (NO_NEXT_KEY - MIN_BALANCE_KEY)


def split_key_into_elements(key: int) -> tuple[int, ...]:
    """Return a key of the tree of balances as three field elements of 62 bits, most significant first (Z2)."""
    rest, low = divmod(key, KEY_ELEMENT_LIMIT)
    high, middle = divmod(rest, KEY_ELEMENT_LIMIT)
    return high, middle, low


def extend_step_chain(chain: Digest, number: int, payer: int, recipient: int, amount: int) -> Digest:
    """Return the step chain after one more payment (Z3).

    `number` is that of the step. `payer` and `recipient` are keys in the tree of balances, or `NOBODY`.
    """
    header = 4 * number
    if payer != NOBODY:
        header += HAS_PAYER
    if recipient != NOBODY:
        header += HAS_RECIPIENT
    return hash_elements(*chain, header, *split_key_into_elements(payer), *split_key_into_elements(recipient), amount)


def simulate_proof(transitions: Sequence[tuple[Digest, Digest]]) -> bytes:
    """Return the bytes that stand for a fold (Z5) or an aggregate (Z7) of these pairs of first and last state.

    This specification has no verifier, so it accepts only these bytes, which hold the proof's public inputs.
    """
    inputs = [to_bytes([*first, *last]) for first, last in transitions]
    if len(transitions) == 1:
        inputs.append(FOLD_KEY_DIGEST)
    else:  # An aggregate repeats its last fold in the unused slots.
        inputs += inputs[-1:] * (AGGREGATE_SLOTS - len(transitions))
    return b"simulated" + b"".join(inputs)


@dataclass
class ValidityState:
    """The state of a validity rollup as its circuit sees it (Z4)."""

    domain: Digest
    balances: dict[int, int]
    """In the order of the leaves."""
    step_chain: Digest = ZERO
    void_chain: Digest = ZERO
    void_steps: list[int] = field(default_factory=list)

    @classmethod
    def from_genesis(cls, network_id: bytes, rollup: int, state: Mapping[str, int | bytes]) -> ValidityState:
        """Return the state before the first step, whose leaves are the genesis balances in order of key (Z2, Z4)."""
        balances = {NOBODY: 0}
        for key, value in state.items():
            if key.startswith("balance/") and isinstance(value, int):
                balances[compute_tree_key(key)] = value

        domain = hash_elements(*struct.unpack("<8I", network_id), rollup)
        return cls(domain, dict(sorted(balances.items())))

    def run(self, number: int, payer: int, recipient: int, amount: int) -> None:
        """Apply one payment, which is void if its payer's balance is less than the amount (Z4)."""
        self.step_chain = extend_step_chain(
            chain=self.step_chain,
            number=number,
            payer=payer,
            recipient=recipient,
            amount=amount,
        )
        if payer != NOBODY and self.balances.get(payer, 0) < amount:
            self.void_chain = hash_elements(*self.void_chain, number)
            self.void_steps.append(number)
            return

        if payer != NOBODY:
            self.balances[payer] -= amount
        if recipient != NOBODY:
            self.balances[recipient] = self.balances.get(recipient, 0) + amount

    def compute_root(self) -> Digest:
        """Return the root of the tree of balances, in which each leaf also names the next greater key (Z2)."""
        nodes = []
        for key, balance in self.balances.items():
            next_key = min((other for other in self.balances if other > key), default=NO_NEXT_KEY)
            nodes.append(hash_elements(*split_key_into_elements(key), *split_key_into_elements(next_key), balance))

        empty: Digest = ZERO
        for _ in range(DEPTH):
            if len(nodes) % 2 == 1:
                nodes.append(empty)
            nodes = [hash_elements(*nodes[index], *nodes[index + 1]) for index in range(0, len(nodes), 2)]
            empty = hash_elements(*empty, *empty)
        return nodes[0]

    def compute_digest(self) -> Digest:
        """Return the digest of the state, which a proof has as a public input (Z4)."""
        return hash_elements(*self.domain, *self.compute_root(), len(self.balances), *self.step_chain, *self.void_chain)
