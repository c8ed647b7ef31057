"""The Merkle sum tree over the claims on one asset, which is stored in the claim index (S4, S11).

The claims are divided by the hex digits of their positions. Each part is a *page*, and one entry of the index:

    bucket   up to `MAX_BUCKET_CLAIMS` encoded claims in ascending order
    branch   0x00 ‖ number of claims u64 ‖ (digit u8 ‖ node) for each child that is not empty

The claims or children of a page form a small binary tree. A change rewrites only the pages on its way to the root.
A node is kept as the 48 bytes `digest ‖ sum`, so that two adjacent nodes are the preimage of their parent.
"""

from collections import defaultdict
from collections.abc import Generator, Iterator, Sequence
from hashlib import sha256
from typing import TypeAlias

from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.results.claims import CLAIM_BYTES, Claim, ClaimProof, Sibling, SumNode
from sequencer.protocol.state.journal import Journal

MAX_BUCKET_CLAIMS = 14
"""As many as fit in one value of a state."""
HEAD_BYTES = 53
"""A claim's *head* is `kind ‖ id ‖ payee`."""
_PAYEE_OFFSET = 33
_PAYEE_HASH_BYTES = 10
_BRANCH = b"\0"
_BRANCH_HEADER_BYTES = 9
_CHILD_BYTES = 49
_CHANGES_PER_WORK = 512
_CHANGES_PER_SLICE = 8_192

Change: TypeAlias = tuple[str, bytes]
"""A position, and the claim to put there. A head without an amount deletes the claim."""


def compute_position(claim: bytes) -> str:
    """Return the hex digits that place an encoded claim in the tree. The claims of one payee are adjacent.

    The claim's *head*, which is its encoding without the amount, gives the same result.
    """
    return _hash_payee(claim[_PAYEE_OFFSET:HEAD_BYTES]) + claim[:_PAYEE_OFFSET].hex()


class SumTree:
    """Reads and writes the pages of one asset. The empty tree has the zero digest and the sum 0."""

    def __init__(self, index: Journal, asset: str) -> None:
        self._index = index
        self._prefix = f"page/{asset}/"

    def __len__(self) -> int:
        return _count_claims(self._read(""))

    @property
    def root(self) -> SumNode:
        """The top node."""
        page = self._read("")
        if page:
            return _decode_node(_build_levels(_list_nodes(page))[-1][0])
        return SumNode(ZERO_DIGEST, 0)

    def update(self, changes: Sequence[Change], path: str = "") -> Generator[int, None, tuple[bytes, int]]:
        """Apply changes below a path, yielding units of work. Return its page and the growth in claims."""
        page = self._read(path)
        before = _count_claims(page)
        if page.startswith(_BRANCH):
            page = yield from self._update_branch(path, _split_branch(page), before, changes)
        elif len(changes) <= MAX_BUCKET_CLAIMS and len(claims := _merge(page, changes)) <= MAX_BUCKET_CLAIMS:
            page = b"".join(sorted(claims))
        else:
            kept = [(compute_position(claim), claim) for claim in _split_bucket(page)]
            page = yield from self._update_branch(path, {}, 0, [*kept, *changes])
        self._index.set(self._prefix + path, page)
        return page, _count_claims(page) - before

    def _update_branch(
        self, path: str, children: dict[int, bytes], count: int, changes: Sequence[Change]
    ) -> Generator[int, None, bytes]:
        groups: defaultdict[str, list[Change]] = defaultdict(list)
        depth = len(path)
        for start in range(0, len(changes), _CHANGES_PER_SLICE):
            for change in (part := changes[start : start + _CHANGES_PER_SLICE]):
                groups[change[0][depth]].append(change)
            yield len(part) // _CHANGES_PER_WORK
        for digit, group in groups.items():
            child, growth = yield from self.update(group, path + digit)
            count += growth
            if child:
                children[int(digit, 16)] = _build_levels(_list_nodes(child))[-1][0]
            else:
                children.pop(int(digit, 16), None)
        yield len(groups) // 2
        if count > MAX_BUCKET_CLAIMS:
            return b"".join(
                [_BRANCH, count.to_bytes(8), *[child.to_bytes(1) + children[child] for child in sorted(children)]]
            )
        claims = []
        for nibble in children:
            claims += _split_bucket(self._read(below := f"{path}{nibble:x}"))
            self._index.set(self._prefix + below, None)
        return b"".join(sorted(claims))

    def iterate(self, payee: bytes | None = None, start: bytes = b"") -> Iterator[ClaimProof]:
        """Yield all claims from left to right, or those of a payee whose `kind ‖ id` is at least `start`."""
        prefix = "" if payee is None else _hash_payee(payee)
        return self._iterate("", (), prefix, prefix + start.hex())

    def find(self, head: bytes) -> ClaimProof | None:
        """Return the proof of the claim whose encoding begins with `head`, which is `kind ‖ id ‖ payee`, or None."""
        position = compute_position(head)
        return next(self._iterate("", (), position, position), None)

    def _iterate(self, path: str, above: tuple[Sibling, ...], prefix: str, first: str) -> Iterator[ClaimProof]:
        page = self._read(path)
        levels = _build_levels(_list_nodes(page))
        if page.startswith(_BRANCH):
            for index, digit in enumerate(_split_branch(page)):
                below = f"{path}{digit:x}"
                if below.startswith(prefix[: len(below)]) and below >= first[: len(below)]:
                    yield from self._iterate(below, (*_list_siblings(levels, index), *above), prefix, first)
            return
        for index, claim in enumerate(_split_bucket(page)):
            if (position := compute_position(claim)).startswith(prefix) and position >= first:
                yield ClaimProof(Claim.from_bytes(claim), (*_list_siblings(levels, index), *above))

    def _read(self, path: str) -> bytes:
        return bytes(self._index.get(self._prefix + path) or b"")


def _hash_payee(payee: bytes) -> str:
    return sha256(payee).digest()[:_PAYEE_HASH_BYTES].hex()


def _count_claims(page: bytes) -> int:
    if page.startswith(_BRANCH):
        return int.from_bytes(page[:_BRANCH_HEADER_BYTES])
    return len(page) // CLAIM_BYTES


def _split_bucket(page: bytes) -> list[bytes]:
    return [page[at : at + CLAIM_BYTES] for at in range(0, len(page), CLAIM_BYTES)]


def _split_branch(page: bytes) -> dict[int, bytes]:
    return {page[at]: page[at + 1 : at + _CHILD_BYTES] for at in range(_BRANCH_HEADER_BYTES, len(page), _CHILD_BYTES)}


def _merge(bucket: bytes, changes: Sequence[Change]) -> list[bytes]:
    claims = {claim[:HEAD_BYTES]: claim for claim in _split_bucket(bucket)}
    for _, claim in changes:
        claims[claim[:HEAD_BYTES]] = claim
    return [claim for claim in claims.values() if len(claim) == CLAIM_BYTES]


def _list_nodes(page: bytes) -> list[bytes]:
    if page.startswith(_BRANCH):
        return list(_split_branch(page).values())
    return [sha256(b"\0" + claim).digest() + claim[HEAD_BYTES:] for claim in _split_bucket(page)]


def _build_levels(level: list[bytes]) -> list[list[bytes]]:
    """Return `level` and all levels above it. An unpaired last node moves up unchanged."""
    levels = [level]
    to_int = int.from_bytes
    while len(level) > 1:
        parents = [
            sha256(b"\1" + left + right).digest() + (to_int(left[32:]) + to_int(right[32:])).to_bytes(16)
            for left, right in zip(level[::2], level[1::2], strict=False)
        ]
        levels.append(level := parents + level[2 * len(parents) :])
    return levels


def _list_siblings(levels: list[list[bytes]], index: int) -> Iterator[Sibling]:
    for level in levels[:-1]:
        if index ^ 1 < len(level):
            yield Sibling(*_decode_node(level[index ^ 1]), is_left=bool(index & 1))
        index >>= 1


def _decode_node(node: bytes) -> SumNode:
    return SumNode(node[:32], int.from_bytes(node[32:]))
