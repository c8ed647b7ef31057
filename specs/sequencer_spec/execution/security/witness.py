"""A state of which only some nodes are known, and the nodes that a step loads from it (W9)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha256
from typing import Annotated, TypeAlias

from sequencer_spec.encoding import InvalidError, Range, decode, is_ascending, require
from sequencer_spec.execution.vm import State
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.state_tree import MAX_BUCKET_ENTRIES, MAX_DEPTH, compute_state_root, get_digit, list_preimages
from sequencer_spec.types.primitives import Digest, StateKey, StateValue, StoredValue

MAX_LOAD = 384 << 10
MAX_WITNESS_SIZE = 394 << 10
MAX_WITNESS_NODES = 16_384

Position: TypeAlias = tuple[int, ...]
Node: TypeAlias = list[Digest] | State
"""The digests of a branch's children, or the entries of a bucket."""


class LoadError(Exception):
    """The step has loaded more than `MAX_LOAD`, and is therefore void."""


def measure_nodes(preimages: Iterable[bytes]) -> int:
    """Return the sum of the sizes of the preimages."""
    return sum(len(preimage) + 3 for preimage in preimages)


class PartialTree:
    """Loads nodes as they are needed. Its methods raise `LoadError`, or `InvalidError` if the witness is invalid."""

    def __init__(self, root: Digest, preimages: Iterable[bytes]) -> None:
        self.root = root
        self.loaded: list[bytes] = []
        """The preimages of the loaded nodes, which are a witness of the step so far."""
        self._preimages = {sha256(preimage).digest(): preimage for preimage in preimages}
        self._nodes: dict[tuple[Position, Digest], Node] = {}

    @classmethod
    def from_state(cls, state: State) -> PartialTree:
        """Return the tree as an executor has it."""
        preimages = list_preimages(state)
        return cls(sha256(preimages[0]).digest() if state else ZERO_DIGEST, preimages)

    @classmethod
    def from_witness(cls, root: Digest, witness: Sequence[bytes]) -> PartialTree:
        """Return the tree as a validator has it."""
        require(len(witness) <= MAX_WITNESS_NODES and measure_nodes(witness) <= MAX_WITNESS_SIZE, "a witness is small")
        return cls(root, witness)

    def get(self, key: str) -> StateValue:
        """Return the key's value, or 0 if it is absent."""
        position: Position = ()
        node = self._load(position, self.root)
        while isinstance(node, list):
            position += (get_digit(key, len(position)),)
            node = self._load(position, node[position[-1]])
        return node.get(key, 0)

    def update(self, writes: State) -> None:
        """Apply writes, among which 0 is a deletion."""
        if writes:
            self.root = self._update((), self.root, writes)

    def _load(self, position: Position, digest: Digest) -> Node:
        if digest == ZERO_DIGEST:
            return {}
        if (position, digest) not in self._nodes:
            require(digest in self._preimages, "the witness has every node that the step loads")
            self._nodes[position, digest] = _parse(position, self._preimages[digest])
            self.loaded.append(self._preimages[digest])
            if measure_nodes(self.loaded) > MAX_LOAD:
                raise LoadError
        return self._nodes[position, digest]

    def _update(self, position: Position, digest: Digest, writes: State) -> Digest:
        node, depth = self._load(position, digest), len(position)
        if isinstance(node, dict):
            writes = {key: value for key, value in (node | writes).items() if value}
            if len(writes) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH:
                return self._create(position, writes)
            node = [ZERO_DIGEST] * 16
        children, changed = list(node), sorted({get_digit(key, depth) for key in writes})
        for digit in changed:
            below = {key: value for key, value in writes.items() if get_digit(key, depth) == digit}
            children[digit] = self._update((*position, digit), children[digit], below)
        may_collapse = not all(writes.values()) and 16 - children.count(ZERO_DIGEST) <= MAX_BUCKET_ENTRIES
        return self._create(position, self._examine(position, children, changed) if may_collapse else children)

    def _examine(self, position: Position, children: list[Digest], changed: list[int]) -> Node:
        """Return the bucket into which a branch collapses, or else the branch."""
        entries: State = {}
        for digit in (*changed, *(digit for digit in range(16) if digit not in changed)):
            child = self._load((*position, digit), children[digit])
            if isinstance(child, list) or len(entries := entries | child) > MAX_BUCKET_ENTRIES:
                return children
        return entries

    def _create(self, position: Position, node: Node) -> Digest:
        digest = hash_tagged(Tag.STATE_NODE, *node) if isinstance(node, list) else compute_state_root(node, MAX_DEPTH)
        self._nodes[position, digest] = node
        return digest


def _parse(position: Position, preimage: bytes) -> Node:
    tag, body = preimage[:8], preimage[8:]
    if tag == Tag.STATE_NODE and len(body) == 16 * 32 and len(position) < MAX_DEPTH:
        return [body[start : start + 32] for start in range(0, len(body), 32)]
    if tag != Tag.STATE_BUCKET:
        raise InvalidError("a node is a branch or a bucket")
    entries = decode(body, Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(1, MAX_BUCKET_ENTRIES)])
    require(is_ascending(key for key, _ in entries), "the keys of a bucket are strictly ascending")
    for key, _ in entries:
        require(all(get_digit(key, depth) == digit for depth, digit in enumerate(position)), "a key is on its path")
    return dict(entries)
