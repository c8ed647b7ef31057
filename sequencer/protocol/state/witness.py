"""Run a VM on the few nodes of a state tree that one step needs (W9c).

The preimages of those nodes are the step's *witness*. An executor loads them from its full tree, and a validator from
untrusted evidence. Both check and count them with the same code, so they agree on whether a step is too large.
"""

from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from itertools import pairwise
from typing import Annotated, Self, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.hashing import DIGEST_BYTES, ZERO_DIGEST, Tag
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.extensions.steps import MAX_WITNESS_BYTES
from sequencer.protocol.primitives import Digest, StateKey, StateValue, StoredValue
from sequencer.protocol.state.state_tree import (
    BRANCH_WIDTH,
    MAX_BUCKET_ENTRIES,
    MAX_DEPTH,
    StateEntry,
    StateTree,
    Writes,
    compute_branch_digest,
    compute_bucket_digest,
    compute_key_path,
    encode_node,
)

NODE_FRAMING_BYTES = 3
"""Each node counts this much in addition to its preimage. It covers the header of a byte string in MessagePack."""
MAX_ENCODED_WITNESS_BYTES = MAX_WITNESS_BYTES + (10 << 10)
"""Limit on a witness with its framing. That of a step that is too large ends with one node beyond the limit."""
MAX_WITNESS_NODES = 16_384
"""No step can load this many nodes, because every 16 of them need a branch."""

_BRANCH_TAG = bytes(Tag.STATE_NODE)
_BUCKET_TAG = bytes(Tag.STATE_BUCKET)
_BRANCH_BYTES = len(_BRANCH_TAG) + BRANCH_WIDTH * DIGEST_BYTES
_Entries: TypeAlias = Annotated[
    tuple[tuple[StateKey, StoredValue], ...], Meta(min_length=1, max_length=MAX_BUCKET_ENTRIES)
]
_Node: TypeAlias = list[Digest] | dict[str, StateValue]
"""The digests of a branch's children, or the entries of a bucket."""
_Source: TypeAlias = Callable[[bytes, Digest], bytes | None]
"""Returns the preimage of the node with a path and a digest."""


class InvalidWitnessError(Exception):
    """A node is missing or malformed. This says nothing about the step."""


class WitnessLimitError(Exception):
    """The step has loaded more than `MAX_WITNESS_BYTES`, and is therefore void."""


class WitnessNodes:
    """The nodes that one step has loaded or created."""

    def __init__(self, source: _Source) -> None:
        self.witness: list[bytes] = []
        """The preimages of the loaded nodes, in the order of loading."""
        self.size = 0
        """The bytes that count towards `MAX_WITNESS_BYTES`."""
        self.failure: InvalidWitnessError | WitnessLimitError | None = None
        """The first failure, which every later load repeats. Check it, because a VM may catch the exception."""
        self._source = source
        # A hostile tree can repeat a subtree. Each path counts, so that the limit also bounds the work.
        self._nodes: dict[tuple[bytes, Digest], _Node] = {}

    def load(self, path: bytes, digest: Digest) -> _Node:
        """Return the node at a path of child indexes, or raise `failure`."""
        if self.failure is not None:
            raise self.failure
        if digest == ZERO_DIGEST:
            return {}
        if (node := self._nodes.get((path, digest))) is None:
            try:
                node = self._nodes[path, digest] = self._fetch(path, digest)
            except (InvalidWitnessError, WitnessLimitError) as error:
                self.failure = error
                raise
        return node

    def add(self, path: bytes, node: _Node) -> Digest:
        """Keep a node that an update has created, and return its digest."""
        if not node:
            return ZERO_DIGEST
        if isinstance(node, list):
            digest = compute_branch_digest(node)
        else:
            digest = compute_bucket_digest(_sort(node))
        self._nodes[path, digest] = node
        return digest

    def _fetch(self, path: bytes, digest: Digest) -> _Node:
        if (preimage := self._source(path, digest)) is None:
            raise InvalidWitnessError(f"the node {digest.hex()} is missing")
        node = parse_node(path, preimage)
        self.witness.append(preimage)
        self.size += len(preimage) + NODE_FRAMING_BYTES
        if self.size > MAX_WITNESS_BYTES:
            raise WitnessLimitError(f"the step has loaded {self.size} bytes")
        return node


class PartialTree(StateTree):
    """A state that loads nodes as `get` and `update` need them, and whose versions all share one `WitnessNodes`.

    Both methods raise the store's failure. The methods that walk a whole tree raise `AttributeError`.
    """

    __slots__ = ("nodes",)

    def __init__(self, nodes: WitnessNodes, root: Digest) -> None:
        self.nodes = nodes
        self.root = root
        self.replaced_bytes = 0

    @classmethod
    def from_tree(cls, tree: StateTree) -> Self:
        """Return a view of a full tree, which records a witness."""
        return cls(WitnessNodes(lambda path, _: encode_node(tree.get_node(path))), tree.root)

    @classmethod
    def from_witness(cls, root: Digest, witness: Sequence[bytes]) -> Self:
        """Return the state with this root as far as an untrusted witness reveals it.

        Raises:
            InvalidWitnessError: The witness is larger than that of any step.
        """
        if len(witness) > MAX_WITNESS_NODES or measure_witness(witness) > MAX_ENCODED_WITNESS_BYTES:
            raise InvalidWitnessError("the witness is too large")
        preimages = {sha256(preimage).digest(): preimage for preimage in witness}
        return cls(WitnessNodes(lambda _, digest: preimages.get(digest)), root)

    def get(self, key: str) -> StateValue | None:
        path = compute_key_path(key)
        depth = 0
        node = self.nodes.load(b"", self.root)
        while isinstance(node, list):
            depth += 1
            node = self.nodes.load(path[:depth], node[path[depth - 1]])
        return node.get(key)

    def update(self, writes: Writes) -> Self:
        if writes:
            return type(self)(self.nodes, self._write(b"", self.root, writes))
        return self

    def _write(self, path: bytes, digest: Digest, writes: Writes) -> Digest:
        """Apply the writes below one node, and return its new digest."""
        node = self.nodes.load(path, digest)
        if isinstance(node, dict):
            entries = {key: value for key, value in {**node, **writes}.items() if value is not None}
            if len(entries) <= MAX_BUCKET_ENTRIES or len(path) == MAX_DEPTH:
                return self.nodes.add(path, entries)
            node = [ZERO_DIGEST] * BRANCH_WIDTH
            writes = entries
        groups: dict[int, dict[str, StateValue | None]] = {}
        for key, value in writes.items():
            groups.setdefault(compute_key_path(key)[len(path)], {})[key] = value
        children = list(node)
        changed = sorted(groups)
        for index in changed:
            children[index] = self._write(path + bytes([index]), children[index], groups[index])
        merged = self._merge(path, children, changed) if None in writes.values() else None
        return self.nodes.add(path, children if merged is None else merged)

    def _merge(self, path: bytes, children: list[Digest], changed: Iterable[int]) -> dict[str, StateValue] | None:
        """Return the entries of a branch if they fit in a bucket. This loads siblings only until that is known."""
        if BRANCH_WIDTH - children.count(ZERO_DIGEST) > MAX_BUCKET_ENTRIES:
            return None
        entries: dict[str, StateValue] = {}
        for index in dict.fromkeys([*changed, *range(BRANCH_WIDTH)]):
            child = self.nodes.load(path + bytes([index]), children[index])
            if isinstance(child, list) or len(entries := entries | child) > MAX_BUCKET_ENTRIES:
                return None
        return entries


def measure_witness(witness: Sequence[bytes]) -> int:
    """Return the bytes of the nodes with their framing."""
    return sum(map(len, witness)) + NODE_FRAMING_BYTES * len(witness)


def _sort(entries: dict[str, StateValue]) -> tuple[StateEntry, ...]:
    return tuple(sorted(entries.items()))


def parse_node(path: bytes, preimage: bytes) -> _Node:
    """Decode an untrusted preimage, or raise `InvalidWitnessError` unless it is a valid node for that path."""
    if preimage.startswith(_BRANCH_TAG) and len(preimage) == _BRANCH_BYTES and len(path) < MAX_DEPTH:
        return [preimage[at : at + DIGEST_BYTES] for at in range(len(_BRANCH_TAG), _BRANCH_BYTES, DIGEST_BYTES)]
    if not preimage.startswith(_BUCKET_TAG):
        raise InvalidWitnessError("a node is neither a bucket nor a branch above the greatest depth")
    try:
        entries = decode(preimage[len(_BUCKET_TAG) :], _Entries, "bucket")
    except DecodeError as error:
        raise InvalidWitnessError(str(error)) from None
    if any(left[0] >= right[0] for left, right in pairwise(entries)):
        raise InvalidWitnessError("the keys of a bucket are not strictly ascending")
    if not all(compute_key_path(key).startswith(path) for key, _ in entries):
        raise InvalidWitnessError("a bucket has a key that belongs elsewhere")
    return dict(entries)
