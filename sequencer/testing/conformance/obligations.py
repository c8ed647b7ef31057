"""Check the outcomes that a node owes in a case, whichever steps it takes to reach them."""

import json
from collections.abc import Iterable
from fnmatch import fnmatchcase

from sequencer.testing.conformance.binding import list_results
from sequencer.testing.conformance.comparison import MAX_SHOWN_CHARACTERS, Difference
from sequencer.testing.conformance.vectors import Json, Obligation


def find_unmet_obligations(obligations: Iterable[Obligation], output: Json) -> dict[str, Difference]:
    """Return what the output {start, steps} has instead of each obligation that it does not meet, by their names."""
    results = list_results(output)
    unmet = {}
    for number, obligation in enumerate(obligations):
        if actual := _describe_breach(obligation, results):
            path = _name_result(obligation.first)
            if obligation.last > obligation.first:
                path = f"the results from {path} to {_name_result(obligation.last)}"
            expected = f"{'no' if obligation.forbidden else 'a'} result like {json.dumps(obligation.pattern)}"
            unmet[f"obligation {number} ({' '.join(obligation.rules)})"] = Difference(path, expected, actual)
    return unmet


def _name_result(number: int) -> str:
    return f"$.steps[{number - 1}]" if number else "$.start"


def _describe_breach(obligation: Obligation, results: list[Json]) -> str | None:
    numbers = range(obligation.first, obligation.last + 1)
    if len(results) <= obligation.last or not all(isinstance(results[number], dict) for number in numbers):
        return "a missing or malformed result"
    matching = [number for number in numbers if matches(obligation.pattern, results[number])]
    if not obligation.forbidden:
        return None if matching else "no such result"
    if not matching:
        return None
    result = results[matching[0]]
    shown = {name: value for name, value in result.items() if name in obligation.pattern} or result
    return f"{_name_result(matching[0])} has {json.dumps(shown)[:MAX_SHOWN_CHARACTERS]}"


def matches(pattern: Json, value: Json) -> bool:
    """Return whether a JSON value matches a pattern, as specs/vectors/README.md defines it."""
    match pattern:
        case "*":
            return True
        case {"not": excluded}:
            return not matches(excluded, value)
        case {"contains": wanted}:
            return isinstance(value, list) and any(matches(wanted, element) for element in value)
        case dict():
            return isinstance(value, dict) and all(_has_member(value, name, pattern[name]) for name in pattern)
        case list():
            return (
                isinstance(value, list)
                and len(value) == len(pattern)
                and all(map(matches, pattern, value, strict=True))
            )
        case str():
            return isinstance(value, str) and fnmatchcase(value, pattern)
        case _:
            return type(value) is type(pattern) and bool(value == pattern)


def _has_member(members: dict[str, Json], name_pattern: str, pattern: Json) -> bool:
    return any(matches(name_pattern, name) and matches(pattern, value) for name, value in members.items())
