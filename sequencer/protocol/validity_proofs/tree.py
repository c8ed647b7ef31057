"""The indexed Merkle tree that holds the balances of a validity rollup (Z2).

Leaves take positions in the order of their creation, and are never removed. Each names the next greater key, so one
leaf proves either a key's balance or its absence. The construction is from "Transparency Dictionaries with Succinct
Proofs of Correct Operation" (Tzialla, Kothapalli, Parno and Setty, 2022).
"""

from bisect import bisect_right, insort
from collections.abc import Mapping
from typing import NamedTuple

from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.primitives import Digest
from sequencer.protocol.validity_proofs.poseidon import hash_elements, pack
from sequencer.protocol.validity_proofs.step import END, NOBODY, AccountKey, pack_key

DEPTH = 32


class Leaf(NamedTuple):
    """A balance, and the proof that no key lies between `key` and `next_key`."""

    key: AccountKey
    next_key: AccountKey
    balance: int

    def pack(self) -> bytes:
        return pack_key(self.key) + pack_key(self.next_key) + pack(self.balance)


class BalanceTree:
    """A tree whose first leaf is `NOBODY`, followed by `balances` in their order."""

    def __init__(self, balances: Mapping[AccountKey, int]) -> None:
        self._positions = {key: position for position, key in enumerate([NOBODY, *balances])}
        self._keys = sorted(self._positions)
        next_keys = dict(zip(self._keys, [*self._keys[1:], END], strict=True))
        self.leaves = [Leaf(key, next_keys[key], balances.get(key, 0)) for key in self._positions]
        self._levels = [[hash_elements(leaf.pack()) for leaf in self.leaves]]
        """The nodes that have a leaf below them, from the leaves to the root."""
        self._empty = [ZERO_DIGEST]
        for _ in range(DEPTH):
            nodes = self._levels[-1]
            empty = self._empty[-1]
            pairs = zip(nodes[::2], [*nodes[1::2], empty], strict=False)
            self._levels.append([hash_elements(left, right) for left, right in pairs])
            self._empty.append(hash_elements(empty, empty))

    @property
    def root(self) -> Digest:
        return self._levels[DEPTH][0]

    def find(self, key: AccountKey) -> int:
        """Return the position of the leaf with the greatest key that does not exceed `key`."""
        return self._positions[self._keys[bisect_right(self._keys, key) - 1]]

    def get_balance(self, key: AccountKey) -> int:
        position = self._positions.get(key)
        return 0 if position is None else self.leaves[position].balance

    def get_path(self, position: int) -> bytes:
        """Return the siblings of a position, from the leaf upwards."""
        return b"".join(self._get_node(level, position >> level ^ 1) for level in range(DEPTH))

    def write(self, position: int, leaf: Leaf) -> None:
        """Replace a leaf or append one. The caller keeps the links between the leaves intact."""
        if position == len(self.leaves):
            self._positions[leaf.key] = position
            insort(self._keys, leaf.key)
        self.leaves[position : position + 1] = [leaf]
        node = hash_elements(leaf.pack())
        for level in range(DEPTH):
            index = position >> level
            self._levels[level][index : index + 1] = [node]
            node = hash_elements(self._get_node(level, index & ~1), self._get_node(level, index | 1))
        self._levels[DEPTH] = [node]

    def _get_node(self, level: int, index: int) -> Digest:
        nodes = self._levels[level]
        return nodes[index] if index < len(nodes) else self._empty[level]
