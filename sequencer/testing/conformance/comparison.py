"""Compare JSON values strictly. Python's `==` would treat 1, 1.0 and true as equal."""

import json
from dataclasses import dataclass

from sequencer.testing.conformance.vectors import Json

MAX_SHOWN_CHARACTERS = 200
_MISSING = object()


@dataclass(frozen=True, slots=True)
class Difference:
    """The first place at which two values differ, and a short rendering of each value there."""

    path: str
    """A path such as `$.legs[0].status`."""
    expected: str
    actual: str

    def __str__(self) -> str:
        return f"at {self.path}\nexpected {self.expected}\nactual   {self.actual}"


def find_difference(expected: Json, actual: Json, path: str = "$") -> Difference | None:
    """Return the first difference, or None if the values are equal. The order of an object's members is ignored."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        children = [
            (expected.get(key, _MISSING), actual.get(key, _MISSING), f"{path}.{key}") for key in expected | actual
        ]
    elif isinstance(expected, list) and isinstance(actual, list):
        pairs = zip([*expected, _MISSING], [*actual, _MISSING], strict=False)
        children = [(left, right, f"{path}[{index}]") for index, (left, right) in enumerate(pairs)]
    elif type(expected) is type(actual) and expected == actual:
        return None
    else:
        return Difference(path, *_excerpt(expected, actual))
    return next(filter(None, (find_difference(*child) for child in children)), None)


def _excerpt(*values: Json) -> list[str]:
    """Render values, and cut long ones to the part around their first differing character."""
    texts = ["nothing" if value is _MISSING else json.dumps(value) for value in values]
    first = next((index for index, (a, b) in enumerate(zip(*texts, strict=False)) if a != b), min(map(len, texts)))
    start = 0 if first < MAX_SHOWN_CHARACTERS else first - MAX_SHOWN_CHARACTERS // 2
    end = start + MAX_SHOWN_CHARACTERS
    return [("..." if start else "") + text[start:end] + ("..." if len(text) > end else "") for text in texts]
