"""Merkle lists and their paths (encoding.md, "Merkle lists")."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from sequencer_spec.encoding import U64, Range
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.primitives import Digest


def compute_root(elements: Sequence[bytes]) -> Digest:
    """Return the root of a list, which also commits to its length ("Merkle lists")."""
    top = _compute_levels(elements)[-1]
    return hash_tagged(Tag.MERKLE_ROOT, len(elements), top[0] if top else ZERO_DIGEST)


def _compute_levels(elements: Sequence[bytes]) -> list[list[Digest]]:
    """Return the nodes of each level, from the leaves to the top node ("Merkle lists")."""
    nodes = [hash_tagged(Tag.MERKLE_LEAF, element) for element in elements]
    levels = [nodes]
    while len(nodes) > 1:
        parents = []
        for index in range(0, len(nodes) - 1, 2):
            parents.append(hash_tagged(Tag.MERKLE_NODE, nodes[index], nodes[index + 1]))
        if len(nodes) % 2 == 1:  # An unpaired last node is promoted unchanged.
            parents.append(nodes[-1])

        levels.append(parents)
        nodes = parents
    return levels


@dataclass(frozen=True)
class MerklePath:
    """The proof that an element is at `index` in a list of `count` elements ("Merkle lists")."""

    index: U64
    count: U64
    siblings: Annotated[tuple[Digest, ...], Range(0, 40)]

    @classmethod
    def build(cls, elements: Sequence[bytes], index: int) -> MerklePath:
        """Return the path of `elements[index]` ("Merkle lists")."""
        siblings = []
        position = index
        for nodes in _compute_levels(elements):
            sibling = position - 1 if position % 2 == 1 else position + 1
            if sibling < len(nodes):
                siblings.append(nodes[sibling])
            position //= 2
        return cls(index, len(elements), tuple(siblings))

    def compute_root(self, element: bytes) -> Digest | None:
        """Return the root to which the path leads from `element`, or None if it is malformed ("Merkle lists")."""
        if self.index >= self.count:
            return None

        node = hash_tagged(Tag.MERKLE_LEAF, element)
        index = self.index
        width = self.count
        siblings = [*self.siblings]
        while width > 1:
            is_right_child = index % 2 == 1
            has_sibling = is_right_child or index + 1 < width
            if has_sibling:
                if not siblings:
                    return None
                sibling = siblings.pop(0)
                if is_right_child:
                    node = hash_tagged(Tag.MERKLE_NODE, sibling, node)
                else:
                    node = hash_tagged(Tag.MERKLE_NODE, node, sibling)
            index = index // 2
            width = (width + 1) // 2
        return None if siblings else hash_tagged(Tag.MERKLE_ROOT, self.count, node)
