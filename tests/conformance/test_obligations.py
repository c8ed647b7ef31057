"""An obligation accepts its outcome in any step of its period, and the default run fails a node that misses one."""

import re

import pytest

from sequencer.cli.main import main
from sequencer.testing.conformance.obligations import find_unmet_obligations, matches
from sequencer.testing.conformance.vectors import Json, Obligation

BATCHED = {"lane": ["other", "item"]}


@pytest.mark.parametrize(
    ("pattern", "matching", "other"),
    [
        (1, 1, True),
        ("vote 2 *", "vote 2 0xab", "vote 21 0xab"),
        ([1, "*"], [1, None], [1, 2, 3]),
        ({"vote *": [1]}, {"vote 2": [1], "hello": []}, {"vote 2": [], "hello": [1]}),
        ({"contains": 2}, [1, 2], 2),
        ({"height": {"not": 0}}, {"height": 1}, {"height": 0}),
    ],
)
def test_pattern_tells_similar_values_apart(pattern: Json, matching: Json, other: Json) -> None:
    assert matches(pattern, matching)
    assert not matches(pattern, other)


@pytest.mark.parametrize(
    ("steps", "meets_requirement", "meets_prohibition"),
    [
        ([BATCHED, {}, {}], True, False),
        ([{}, BATCHED, {}], True, False),
        ([{}, {}, BATCHED], False, True),
        ([BATCHED], False, False),
        ([None, None], False, False),
        (None, False, False),
    ],
)
def test_only_a_complete_period_meets_an_obligation(
    steps: Json, meets_requirement: bool, meets_prohibition: bool
) -> None:
    for forbidden, is_met in ((False, meets_requirement), (True, meets_prohibition)):
        obligation = Obligation(
            ("E5d.2",), first=1, last=2, forbidden=forbidden, pattern={"lane": {"contains": "item"}}
        )
        assert (not find_unmet_obligations([obligation], {"start": BATCHED, "steps": steps})) == is_met


@pytest.mark.parametrize(("first", "path"), [(0, "the results from $.start to $.steps[1]"), (2, "$.steps[1]")])
def test_broken_prohibition_shows_the_offending_value_and_its_place(first: int, path: str) -> None:
    obligation = Obligation(("D3c.2",), first=first, last=2, forbidden=True, pattern={"voting": True})
    output = {"start": {}, "steps": [{"voting": False}, {"height": 5, "voting": True}]}
    (difference,) = find_unmet_obligations([obligation], output).values()
    assert (difference.path, difference.actual) == (path, '$.steps[1] has {"voting": true}')


def test_E5d_node_that_requeues_nothing_in_a_new_epoch_fails(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sequencer.ordering.mempool.mempool.Mempool.resume", lambda *_: None)
    assert main(["conformance", "--rule", "E5d.2", "--fail-fast"]) == 1
    assert re.search(r"obligation \d \(E5d\.2", capsys.readouterr().out)
