"""The state of a validity rollup, and the function that its proofs are about (Z2-Z5, Z7)."""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.poseidon import hash_elements, to_bytes

DEPTH = 32
NOBODY, UNFUNDED, END = 0, 1, 2**186 - 1
ZERO = (0, 0, 0, 0)
Digest = tuple[int, ...]
AMOUNT_LIMIT = 2**62
AGGREGATE_SLOTS = 4
FOLD_KEY_DIGEST = bytes.fromhex("09a1b598b1e54e78ad43a8fe646ed4943f63ceec68e95337ab7a8f314a54b499")


def make_account_key(state_key: str) -> int:
    """Return the key of the balance that has this key in the rollup's state."""
    return 2 + int.from_bytes(hash_tagged(Tag.ACCOUNT_KEY, state_key.encode()), "big") % (END - 2)


def split(key: int) -> tuple[int, ...]:
    """Return a key as three field elements."""
    return key >> 124, (key >> 62) % 2**62, key % 2**62


def extend_step_chain(chain: Digest, number: int, payer: int, recipient: int, amount: int) -> Digest:
    """Z3."""
    header = 4 * number + 2 * (recipient != NOBODY) + (payer != NOBODY)
    return hash_elements(*chain, header, *split(payer), *split(recipient), amount)


def simulate_proof(transitions: Sequence[tuple[Digest, Digest]]) -> bytes:
    """Return the only bytes that this specification, which has no verifier, takes for a proof of these transitions."""
    slots = [to_bytes([*first, *last]) for first, last in transitions]
    rest = [FOLD_KEY_DIGEST] if len(slots) == 1 else slots[-1:] * (AGGREGATE_SLOTS - len(slots))
    return b"".join([b"simulated", *slots, *rest])


@dataclass
class ValidityState:
    """Everything that the digest of a state depends on."""

    domain: Digest
    balances: dict[int, int]
    """In the order of the leaves."""
    step_chain: Digest = ZERO
    void_chain: Digest = ZERO
    void_steps: list[int] = field(default_factory=list)

    @classmethod
    def from_genesis(cls, network_id: bytes, rollup: int, state: Mapping[str, int | bytes]) -> "ValidityState":
        """Return the state before the first step."""
        balances = {
            make_account_key(key): value
            for key, value in state.items()
            if key.startswith("balance/") and isinstance(value, int)
        }
        return cls(
            hash_elements(*struct.unpack("<8I", network_id), rollup), {NOBODY: 0, **dict(sorted(balances.items()))}
        )

    def run(self, number: int, payer: int, recipient: int, amount: int) -> None:
        """Apply one step."""
        self.step_chain = extend_step_chain(self.step_chain, number, payer, recipient, amount)
        if payer != NOBODY and self.balances.get(payer, 0) < amount:
            self.void_chain = hash_elements(*self.void_chain, number)
            self.void_steps.append(number)
            return
        if payer != NOBODY:
            self.balances[payer] -= amount
        if recipient != NOBODY:
            self.balances[recipient] = self.balances.get(recipient, 0) + amount

    def compute_root(self) -> Digest:
        """Return the root of the indexed Merkle tree."""
        nodes, empty = list[Digest](), Digest(ZERO)
        for key, balance in self.balances.items():
            next_key = min((other for other in self.balances if other > key), default=END)
            nodes.append(hash_elements(*split(key), *split(next_key), balance))
        for _ in range(DEPTH):
            nodes += [empty] * (len(nodes) % 2)
            nodes = [hash_elements(*nodes[i], *nodes[i + 1]) for i in range(0, len(nodes), 2)]
            empty = hash_elements(*empty, *empty)
        return nodes[0]

    def compute_digest(self) -> Digest:
        """Return the digest that a proof has as a public input."""
        return hash_elements(*self.domain, *self.compute_root(), len(self.balances), *self.step_chain, *self.void_chain)
