"""State the outcomes that every node owes in a scenario, whatever its free choices are.

An *obligation* says that some result in a range of steps matches a pattern, or that none does. The guide to conformance
defines the patterns. The steps before a required outcome must work for any node, so they may neither finalize a batch
of the node's making nor rely on a response that it need not have requested.
"""

from typing import Self

from sequencer_spec.generators.case import Json
from sequencer_spec.generators.choices import Choice

GRACE_MS = 5_000
"""How long a case waits for an outcome whose rule names no deadline."""


def containing(pattern: Json) -> Json:
    """Return the pattern of an array in which some element matches `pattern`."""
    return {"contains": pattern}


def other_than(pattern: Json) -> Json:
    """Return the pattern of a value that does not match `pattern`."""
    return {"not": pattern}


def with_message(message_type: str, **fields: Json) -> Json:
    """Return the pattern of an array of messages that has one of this type with these fields."""
    return containing({"type": message_type, **fields})


class ObligationRecorder:
    """Collects what a scenario demands of every node.

    Each obligation covers the results from the latest `begin_period` to the latest step.
    """

    def __init__(self) -> None:
        self.choice: Choice | None = None
        self.obligations: list[Json] = []
        self._first_result = 0
        self._last_result = 0
        """The number of the latest result, which a scenario advances. That of the startup is 0."""

    def rely_on(self, choice: Choice) -> None:
        """Declare that the exact results rely on a free choice, so that only the obligations bind another node."""
        self.choice = choice

    def begin_period(self) -> Self:
        """Let the following obligations disregard all results so far."""
        self._first_result = self._last_result + 1
        return self

    def require(self, rules: str, **pattern: Json) -> Self:
        """Oblige a node to have a matching result in this period. `rules` has ids that are separated by spaces."""
        return self._record(rules, pattern, is_forbidden=False)

    def forbid(self, rules: str, **pattern: Json) -> Self:
        """Oblige a node to have no matching result in this period."""
        return self._record(rules, pattern, is_forbidden=True)

    def _record(self, rules: str, pattern: Json, *, is_forbidden: bool) -> Self:
        assert self._first_result <= self._last_result, "the period has no result"
        period = {"first": self._first_result, "last": self._last_result}
        self.obligations.append({"rules": rules.split(), **period, "forbidden": is_forbidden, "pattern": pattern})
        return self
