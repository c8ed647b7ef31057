"""Compare JSON values strictly. Python's `==` would treat 1, 1.0 and true as equal."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import zip_longest

from sequencer.testing.conformance.vectors import Json

MAX_SHOWN_CHARACTERS = 200
_MISSING = object()


@dataclass(frozen=True, slots=True)
class Difference:
    """A place at which two values differ, and a short rendering of each value there."""

    path: str
    """A path such as `$.legs[0].status`."""
    expected: str
    actual: str

    def __str__(self) -> str:
        return f"at {self.path}\nexpected {self.expected}\nactual   {self.actual}"


def find_differences(expected: Json, actual: Json) -> dict[str, Difference]:
    """Return the first difference in each field, in the order of `expected`. The order of members is ignored.

    A field is a path without its indexes, such as `$.legs[].status`. It has `*` for a key that is not a name, such as
    an address.
    """
    differences: dict[str, Difference] = {}
    for field, path, *values in _walk(expected, actual, "$", "$"):
        if field not in differences:
            differences[field] = Difference(path, *_excerpt(*values))
    return differences


def _walk(expected: Json, actual: Json, field: str, path: str) -> Iterator[tuple[str, str, Json, Json]]:
    """Yield the field, the path and both values of every difference."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in expected | actual:
            child = f"{field}.{key if key.isidentifier() else '*'}"
            yield from _walk(expected.get(key, _MISSING), actual.get(key, _MISSING), child, f"{path}.{key}")
    elif isinstance(expected, list) and isinstance(actual, list):
        for index, (left, right) in enumerate(zip_longest(expected, actual, fillvalue=_MISSING)):
            yield from _walk(left, right, f"{field}[]", f"{path}[{index}]")
    elif type(expected) is not type(actual) or expected != actual:
        yield field, path, expected, actual


def _excerpt(*values: Json) -> list[str]:
    """Render values, and cut long ones to the part around their first differing character."""
    texts = ["nothing" if value is _MISSING else json.dumps(value) for value in values]
    first = next((index for index, (a, b) in enumerate(zip(*texts, strict=False)) if a != b), min(map(len, texts)))
    start = 0 if first < MAX_SHOWN_CHARACTERS else first - MAX_SHOWN_CHARACTERS // 2
    end = start + MAX_SHOWN_CHARACTERS
    return [("..." if start else "") + text[start:end] + ("..." if len(text) > end else "") for text in texts]
