"""The definition of a handler and its cases, and the format of a vector file."""

import json
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from sequencer_spec.generators.choices import Choice
from sequencer_spec.types.extension import Extension

Json: TypeAlias = Any
"""A JSON value. Bytes are 0x-prefixed hex, and integers that can exceed 2^53 - 1 are decimal strings."""

FORMAT_VERSION = 1
LINE_WIDTH = 160


@dataclass(frozen=True)
class Case:
    """One input of a handler."""

    name: str
    """A sentence that states the condition and the outcome. It is unique within the handler."""
    rules: str
    """The ids of the requirements or sections that the case tests, separated by spaces, such as "A8.2 A17"."""
    input: Json
    is_negative: bool = False
    """Whether the case shows that something is refused, ignored or aborted."""
    obligations: Sequence[Json] = ()
    """The outcomes that every node owes, as `ObligationRecorder` collects them."""
    extensions: Collection[Extension] = ()
    """The extensions that the case needs, if neither a valid genesis in its input nor its rules show them."""
    choice: Choice | None = None
    """The free choice on which the expected output relies, if any. Only the obligations of such a case bind a node."""


@dataclass(frozen=True)
class Handler:
    """A function that an implementation must compute, and the cases that test it."""

    name: str
    description: str
    """Defines the input and the output for someone who has only the vector file and the documents."""
    run: Callable[[Json], Json]
    """The specification's implementation, which computes every expected output."""
    list_cases: Callable[[], Iterable[Case]]
    extensions: Collection[Extension] = ()
    """The extensions that every case needs."""
    choice: Choice | None = None
    """The free choice on which every case relies, if any."""


def to_hex(data: bytes) -> str:
    """Return bytes in their JSON form."""
    return "0x" + data.hex()


def from_hex(text: str) -> bytes:
    """Reverse `to_hex`."""
    return bytes.fromhex(text.removeprefix("0x"))


def render_vectors(handler: Handler, classify: Callable[[Handler, Case, Json], Json]) -> str:
    """Return the contents of the handler's vector file. `classify` gives the members that say whom a case binds."""
    cases = []
    for case in handler.list_cases():
        # The round trip gives the specification exactly what a reader of the file gets.
        expected = handler.run(json.loads(json.dumps(case.input)))
        rendered: dict[str, Json] = {"name": case.name, "rules": case.rules.split(), "negative": case.is_negative}
        rendered.update(classify(handler, case, expected))
        if case.obligations:
            rendered["obligations"] = case.obligations
        rendered["input"] = case.input
        rendered["expected"] = expected
        cases.append(rendered)
    description = [line.strip() for line in handler.description.strip().splitlines()]
    document = {"format": FORMAT_VERSION, "handler": handler.name, "description": description, "cases": cases}
    return _render(document) + "\n"


def _render(value: Json, indent: str = "") -> str:
    """Format JSON with each value on one line if it fits."""
    compact = json.dumps(value)
    inner = indent + " "
    if len(indent + compact) <= LINE_WIDTH or not isinstance(value, dict | list | tuple):
        return compact
    if isinstance(value, dict):
        lines = [f"{inner}{json.dumps(str(key))}: {_render(element, inner)}" for key, element in value.items()]
        return "{\n" + ",\n".join(lines) + f"\n{indent}}}"
    return "[\n" + ",\n".join(inner + _render(element, inner) for element in value) + f"\n{indent}]"
