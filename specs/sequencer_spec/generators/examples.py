"""Collect the valid and the invalid inputs of a handler that verifies something."""

from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from sequencer_spec.generators.case import Case, Json
from sequencer_spec.types.extension import Extension


class Example(NamedTuple):
    """A value from which a case is made."""

    subject: str
    """The start of the case's name, which "is valid" or "is invalid" completes."""
    rules: str
    """The ids of the requirements that the case tests, separated by spaces."""
    value: Any


def _unchanged(value: Any) -> Any:
    return value


class Examples:
    """The examples of one handler. Those that name no rules of their own test `rules`."""

    def __init__(self, rules: str = "") -> None:
        self.valid: list[Example] = []
        self.invalid: list[Example] = []
        self.sample: Any = None
        """The valid value from which further cases are derived. It is the first, unless another `is_sample`."""
        self._default_rules = rules

    def accept(self, subject: str, value: Any, *, rules: str = "", is_sample: bool = False) -> None:
        """Add a value that the handler must report as valid."""
        if is_sample or not self.valid:
            self.sample = value
        self.valid.append(Example(subject, rules or self._default_rules, value))

    def reject(self, subject: str, value: Any, *, rules: str = "") -> None:
        """Add a value that the handler must report as invalid."""
        self.invalid.append(Example(subject, rules or self._default_rules, value))

    def extend(
        self,
        valid: Iterable[Example] = (),
        invalid: Iterable[Example] = (),
        *,
        convert: Callable[[Any], Any] = _unchanged,
    ) -> None:
        """Add examples that were derived elsewhere, after applying `convert` to their values."""
        for example in valid:
            self.accept(example.subject, convert(example.value), rules=example.rules)
        for example in invalid:
            self.reject(example.subject, convert(example.value), rules=example.rules)

    def to_cases(
        self,
        run: Callable[[Json], Json],
        make_input: Callable[[Any], Json] = _unchanged,
        find_extensions: Callable[[Any], Collection[Extension]] = lambda _: (),
    ) -> list[Case]:
        """Return the valid and then the invalid cases. Raise `AssertionError` if the handler `run` contradicts one.

        A derived example can have the same input as an earlier one, and is then left out.
        `find_extensions` returns the extensions that the case of a value states.
        """
        by_input: dict[str, Case] = {}
        for outcome, examples in {"valid": self.valid, "invalid": self.invalid}.items():
            for example in examples:
                given = make_input(example.value)
                case = Case(
                    name=f"{example.subject} is {outcome}",
                    rules=example.rules,
                    input=given,
                    is_negative=outcome == "invalid",
                    extensions=find_extensions(example.value),
                )
                if run(given)["valid"] == case.is_negative:
                    raise AssertionError(f"the specification contradicts the case: {case.name}")
                by_input.setdefault(repr(given), case)
        return list(by_input.values())
