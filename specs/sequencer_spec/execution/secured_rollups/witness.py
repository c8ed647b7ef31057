"""A state of which only some nodes are known, and the nodes that a step loads from it (W9c)."""

from collections.abc import Iterable, Sequence
from hashlib import sha256
from typing import Annotated, TypeAlias

from sequencer_spec.encoding import InvalidError, Range, decode, is_ascending, require
from sequencer_spec.execution.layout import DIGEST_BYTES, split_into_chunks
from sequencer_spec.execution.vm import State, Writes
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.state_tree import MAX_BUCKET_ENTRIES, MAX_DEPTH, compute_state_root, get_digit, list_preimages
from sequencer_spec.types.primitives import Digest, StateKey, StateValue, StoredValue

MAX_LOAD = 384 << 10
MAX_WITNESS_SIZE = 394 << 10
MAX_WITNESS_NODES = 16_384
PREIMAGE_OVERHEAD_BYTES = 3
CHILDREN_PER_BRANCH = 16
TAG_BYTES = 8

NodePath: TypeAlias = tuple[int, ...]
Node: TypeAlias = list[Digest] | State
"""The digests of a branch's children, or the entries of a bucket."""


class LoadError(Exception):
    """The step has loaded more than `MAX_LOAD`, and is therefore void (W9c)."""


def measure_nodes(preimages: Iterable[bytes]) -> int:
    """Return the size of a witness or the load of a step, which is the sum of the sizes of its preimages (W9c)."""
    return sum(len(preimage) + PREIMAGE_OVERHEAD_BYTES for preimage in preimages)


class PartialTree:
    """A state tree that loads nodes as a step needs them (W9c). Its methods raise `LoadError` or `InvalidError`."""

    def __init__(self, root: Digest, preimages: Iterable[bytes]) -> None:
        """Start with the preimages that a step may load, none of which is loaded yet (W9c)."""
        self.root = root
        self.loaded: list[bytes] = []
        """The preimages of the loaded nodes, which are a witness of the step so far."""
        self._preimages = {sha256(preimage).digest(): preimage for preimage in preimages}
        self._nodes: dict[tuple[NodePath, Digest], Node] = {}

    @classmethod
    def from_state(cls, state: State) -> PartialTree:
        """Return the tree on which an executor runs a step, which has all nodes of the state (W9c)."""
        preimages = list_preimages(state)
        root = sha256(preimages[0]).digest() if state else ZERO_DIGEST
        return cls(root, preimages)

    @classmethod
    def from_witness(cls, root: Digest, witness: Sequence[bytes]) -> PartialTree:
        """Return the tree on which a validator replays a step, unless the witness is too large (W9b)."""
        require(len(witness) <= MAX_WITNESS_NODES and measure_nodes(witness) <= MAX_WITNESS_SIZE, "a witness is small")
        return cls(root, witness)

    def get(self, key: str) -> StateValue:
        """Load the nodes on a key's path, and return its value, or 0 if it is absent (W9c)."""
        path: NodePath = ()
        node = self._load(path, self.root)
        while isinstance(node, list):
            digit = get_digit(key, len(path))
            path = (*path, digit)
            node = self._load(path, node[digit])
        return node.get(key, 0)

    def update(self, writes: Writes) -> None:
        """Make an update of a step, which applies writes to the tree. The value 0 is a deletion (W9c)."""
        if writes:
            self.root = self._update((), self.root, writes)

    def _load(self, path: NodePath, digest: Digest) -> Node:
        """Return a node, which is checked and added to the step's load when it is first needed at a path (W9c)."""
        if digest == ZERO_DIGEST:
            return {}

        if (path, digest) not in self._nodes:
            require(digest in self._preimages, "the witness has every node that the step loads")
            self._nodes[path, digest] = _parse(path, self._preimages[digest])
            self.loaded.append(self._preimages[digest])
            if measure_nodes(self.loaded) > MAX_LOAD:
                raise LoadError
        return self._nodes[path, digest]

    def _update(self, path: NodePath, digest: Digest, writes: Writes) -> Digest:
        """Apply the writes of a step's update below one node, and return that node's new digest (W9c)."""
        node = self._load(path, digest)
        depth = len(path)

        if isinstance(node, dict):
            entries = {key: value for key, value in (node | writes).items() if value}
            if len(entries) <= MAX_BUCKET_ENTRIES or depth == MAX_DEPTH:
                return self._create(path, entries)
            # The bucket overflows, so all its entries are written to a new branch.
            children = [ZERO_DIGEST] * CHILDREN_PER_BRANCH
            writes = entries
        else:
            children = list(node)

        changed = sorted({get_digit(key, depth) for key in writes})
        for digit in changed:
            child_writes = {key: value for key, value in writes.items() if get_digit(key, depth) == digit}
            children[digit] = self._update((*path, digit), children[digit], child_writes)

        has_deletion = not all(writes.values())
        occupied_children = CHILDREN_PER_BRANCH - children.count(ZERO_DIGEST)
        if has_deletion and occupied_children <= MAX_BUCKET_ENTRIES:
            return self._create(path, self._examine(path, children, changed))
        return self._create(path, children)

    def _examine(self, path: NodePath, children: list[Digest], changed: list[int]) -> Node:
        """Examine a branch's children after a deletion. Return the bucket that it becomes, or else the branch (W9c)."""
        unchanged = [digit for digit in range(CHILDREN_PER_BRANCH) if digit not in changed]
        entries: State = {}
        for digit in changed + unchanged:
            child = self._load((*path, digit), children[digit])
            if isinstance(child, list):
                return children

            entries |= child
            if len(entries) > MAX_BUCKET_ENTRIES:
                return children
        return entries

    def _create(self, path: NodePath, node: Node) -> Digest:
        """Record a node that the step has created and therefore never loads, and return its digest (W9c)."""
        digest = hash_tagged(Tag.STATE_NODE, *node) if isinstance(node, list) else compute_state_root(node, MAX_DEPTH)
        self._nodes[path, digest] = node
        return digest


def _parse(path: NodePath, preimage: bytes) -> Node:
    """Decode a preimage of a witness, or raise `InvalidError` if the node is malformed at this path (W9b)."""
    tag = preimage[:TAG_BYTES]
    body = preimage[TAG_BYTES:]
    if tag == Tag.STATE_NODE and len(body) == CHILDREN_PER_BRANCH * DIGEST_BYTES and len(path) < MAX_DEPTH:
        return split_into_chunks(body, DIGEST_BYTES)
    if tag != Tag.STATE_BUCKET:
        raise InvalidError("a node is a branch or a bucket")

    entries = decode(body, Annotated[tuple[tuple[StateKey, StoredValue], ...], Range(1, MAX_BUCKET_ENTRIES)])
    require(is_ascending(key for key, _ in entries), "the keys of a bucket are strictly ascending")
    for key, _ in entries:
        require(all(get_digit(key, depth) == digit for depth, digit in enumerate(path)), "a key is on its path")
    return dict(entries)
