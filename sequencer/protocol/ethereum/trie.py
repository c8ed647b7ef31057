"""The root of a Merkle Patricia trie (Ethereum Yellow Paper, appendix D). Headers commit to two lists with it."""

from collections.abc import Iterable, Sequence
from itertools import groupby

from sequencer.protocol import native
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.hashing import keccak

_EMPTY = rlp.encode(b"")


def compute_trie_root(entries: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return the root of (key, value) pairs. No key may be a prefix of another."""
    return keccak(_encode_node(sorted((key.hex(), value) for key, value in entries), 0))


def compute_list_root(values: Iterable[bytes]) -> bytes:
    """Return the root of encoded transactions or receipts, which are keyed by their index."""
    if native.IS_LOADED:
        return native.extension.compute_list_root(list(values))
    return compute_trie_root((rlp.encode(index), value) for index, value in enumerate(values))


def _encode_node(entries: Sequence[tuple[str, bytes]], depth: int) -> bytes:
    """Encode the node above sorted entries whose hexadecimal keys agree on the first `depth` digits."""
    if not entries:
        return _EMPTY
    first = entries[0][0]
    last = entries[-1][0]
    shared = depth
    if len(entries) == 1:
        return rlp.encode((_encode_path(first[depth:], is_leaf=True), entries[0][1]))
    while first[shared] == last[shared]:
        shared += 1
    if shared > depth:
        return rlp.join((rlp.encode(_encode_path(first[depth:shared], is_leaf=False)), _refer(entries, shared)))
    children = [_EMPTY] * 17
    for digit, group in groupby(entries, lambda entry: entry[0][depth]):
        children[int(digit, 16)] = _refer(list(group), depth + 1)
    return rlp.join(children)


def _refer(entries: Sequence[tuple[str, bytes]], depth: int) -> bytes:
    node = _encode_node(entries, depth)
    return node if len(node) < 32 else rlp.encode(keccak(node))


def _encode_path(digits: str, is_leaf: bool) -> bytes:
    flag = 2 * is_leaf + len(digits) % 2
    return bytes.fromhex(f"{flag}{digits}" if len(digits) % 2 else f"{flag}0{digits}")
