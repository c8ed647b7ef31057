"""Merkle lists and their paths (objects.md, "Merkle lists")."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from sequencer_spec.encoding import U64, Range
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.primitives import Digest


def compute_root(elements: Sequence[bytes]) -> Digest:
    """Return the root of a list, which also commits to its length."""
    top = _compute_levels(elements)[-1]
    return hash_tagged(Tag.MERKLE_ROOT, len(elements), top[0] if top else ZERO_DIGEST)


def _compute_levels(elements: Sequence[bytes]) -> list[list[Digest]]:
    """Return the nodes of each level, from the leaves to the top node."""
    levels = [[hash_tagged(Tag.MERKLE_LEAF, element) for element in elements]]
    while len(nodes := levels[-1]) > 1:
        pairs = [nodes[index : index + 2] for index in range(0, len(nodes), 2)]
        levels.append([hash_tagged(Tag.MERKLE_NODE, *pair) if len(pair) == 2 else pair[0] for pair in pairs])
    return levels


@dataclass(frozen=True)
class MerklePath:
    """The proof that an element is at `index` in a list of `count` elements."""

    index: U64
    count: U64
    siblings: Annotated[tuple[Digest, ...], Range(0, 40)]

    @classmethod
    def build(cls, elements: Sequence[bytes], index: int) -> "MerklePath":
        """Return the path of `elements[index]`."""
        siblings = []
        for depth, nodes in enumerate(_compute_levels(elements)):
            sibling = (index >> depth) ^ 1
            if sibling < len(nodes):
                siblings.append(nodes[sibling])
        return cls(index, len(elements), tuple(siblings))

    def compute_root(self, element: bytes) -> Digest | None:
        """Return the root to which the path leads from `element`, or None if the path must be rejected."""
        if self.index >= self.count:
            return None
        node, index, width, siblings = hash_tagged(Tag.MERKLE_LEAF, element), self.index, self.count, [*self.siblings]
        while width > 1:
            if index % 2 == 1 or index + 1 < width:
                if not siblings:
                    return None
                pair = (siblings.pop(0), node) if index % 2 == 1 else (node, siblings.pop(0))
                node = hash_tagged(Tag.MERKLE_NODE, *pair)
            index, width = index // 2, (width + 1) // 2
        return None if siblings else hash_tagged(Tag.MERKLE_ROOT, self.count, node)
