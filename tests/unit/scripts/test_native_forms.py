"""A module that is written out for the translator computes what it computed before."""

from __future__ import annotations

import pytest

from scripts.native_forms import find_classes, write_out

MODULE = '''"""Hold one of each thing that is written out."""
from __future__ import annotations
import enum
from dataclasses import asdict, dataclass, field, replace
from typing import NamedTuple

FIRST_VIEW = 1

class Kind(enum.IntEnum):
    NOTARIZE = 2

class Tip(NamedTuple):
    position: int
    digest: bytes = b""

@dataclass(frozen=True)
class Vote:
    kind: int
    view: int = FIRST_VIEW
    note: str = field(default="", compare=False, repr=False)

@dataclass(eq=False)
class Tally:
    votes: list[int] = field(default_factory=list)
    count: int = field(init=False)

    def __post_init__(self) -> None:
        self.count = len(self.votes)
'''


def evaluate(text: str) -> str:
    names: dict[str, object] = {"__name__": __name__}
    try:
        exec(text, names)
    except (TypeError, ValueError) as error:
        return type(error).__name__
    return repr(names["result"])


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("Vote(2) == Vote(2, 1, 'other'), Vote(2) == Vote(2, 2), Vote(2) == (2, 1)", "(True, False, False)"),
        ("hash(Vote(2, 5, 'note')) == hash((2, 5))", "True"),
        ("replace(Vote(2), view=7)", "Vote(kind=2, view=7)"),
        ("asdict(Vote(2))", "{'kind': 2, 'view': 1, 'note': ''}"),
        ("Vote.__match_args__", "('kind', 'view', 'note')"),
        ("Tally() == Tally(), Tally().votes is Tally().votes, Tally([4]).count", "(False, False, 1)"),
        ("Tip(1, b'd').digest, Tip(1).digest, Tip(*(), 3).position", "(b'd', b'', 3)"),
        ("Tip(1, b'd', 3)", "TypeError"),
        ("Kind(2) is Kind(2) is Kind.NOTARIZE", "True"),
        ("Kind(3)", "ValueError"),
    ],
)
def test_expression_written_out_gives_what_it_gave(expression: str, expected: str) -> None:
    """Values, hashes and errors are those that Python's own methods give."""
    text = f"{MODULE}\nresult = {expression}\n"
    written = write_out(text, find_classes([text]))
    assert "@dataclass" not in written
    assert (evaluate(text), evaluate(written)) == (expected, expected)


def test_name_that_two_classes_bear_is_left_alone() -> None:
    """A call says only the name, and the other class is no tuple."""
    assert find_classes([MODULE, "class Tip: ..."]).tuples == {}


def test_dataclass_with_an_unknown_option_is_refused() -> None:
    """What is not written out must not be lost in silence."""
    with pytest.raises(ValueError, match="Vote has the option order"):
        write_out(MODULE.replace("frozen=True", "order=True"), find_classes([MODULE]))
