"""Make a small change to an encoded object, which usually makes it invalid in exactly one way."""

from collections.abc import Iterator
from typing import Any

from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.encoding import U64_MAX, DecodeError, decode_value, encode


def corrupt(rng: Sampler, data: bytes) -> bytes:
    """Change one value in a canonical encoding, or one byte of any other data."""
    try:
        value = decode_value(data)
    except DecodeError:
        return _change_bytes(rng, data)
    if rng.chance(0.05):
        return _change_bytes(rng, data)
    path = rng.choice(list(_list_paths(value)))
    return encode(_change_at(rng, value, path))


def _list_paths(value: Any) -> Iterator[tuple[int, ...]]:
    """Yield the indices that lead to each value within nested tuples, starting with the empty path."""
    yield ()
    if isinstance(value, tuple):
        for index, element in enumerate(value):
            yield from ((index, *path) for path in _list_paths(element))


def _change_at(rng: Sampler, value: Any, path: tuple[int, ...]) -> Any:
    if not path:
        return _change(rng, value)
    elements = list(value)
    elements[path[0]] = _change_at(rng, value[path[0]], path[1:])
    return elements


def _change(rng: Sampler, value: Any) -> Any:
    if rng.chance(0.05) or value in (None, ()):
        return rng.choice((None, True, 0, 1, b"", "", (), (0,)))
    if isinstance(value, bool):
        return not value
    if isinstance(value, int):
        return min(U64_MAX, rng.choice((value + 1, abs(value - 1), rng.integer(0, U64_MAX))))
    if isinstance(value, bytes):
        return _change_bytes(rng, value)
    if isinstance(value, str):
        return rng.choice((value[:-1], value.upper(), value + rng.choice("a0-/ \né"), "a" * rng.integer(0, 300)))
    index = rng.randrange(len(value))
    shortened = value[:index] + value[index + 1 :]
    repeated = value[: index + 1] + value[index:]
    return rng.choice((shortened, repeated, rng.shuffled(value)))


def _change_bytes(rng: Sampler, data: bytes) -> bytes:
    if not data or rng.chance(0.3):
        return rng.choice((data[:-1], data + b"\0", bytes(len(data))))
    changed = bytearray(data)
    changed[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    return bytes(changed)
