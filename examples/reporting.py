"""Print the steps of an example, its checks and its result."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from sequencer.sdk import escape

Log: TypeAlias = Callable[[str], object]
"""A function that shows a line to the user."""


def make_log(is_json: bool) -> Log:
    """Return a function that prints each line at once, or with `is_json` one that prints nothing."""
    if is_json:
        return lambda line: None
    # A line may quote a node or a contract, whose control characters must not reach the terminal.
    return lambda text: print("\n".join(map(escape, text.split("\n"))), flush=True)


def report_result(result: Mapping[str, object], is_json: bool) -> int:
    """Print the result if `is_json` is set. Return the exit status: 0 if its field `passed` is true, and else 1."""
    if is_json:
        print(json.dumps(result))
    return 0 if result["passed"] else 1


@dataclass
class Checklist:
    """The results of an example's checks, by name."""

    log: Log
    results: dict[str, bool] = field(default_factory=dict)

    def record(self, name: str, passed: bool, description: str) -> None:
        """Store the result of a check, and log it with its description."""
        self.results[name] = passed
        self.log(f"  {'ok' if passed else 'FAILED':<7}{description}")

    def to_json(self) -> dict[str, object]:
        """Return the result of the example, which passes if all its checks have passed."""
        return {"passed": all(self.results.values()), "checks": self.results}
