"""The comparison of two executions names the most specific difference."""

import re

import pytest

from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.testing.divergence import BlockExecution, States, find_divergence, format_values


@pytest.mark.parametrize(
    ("actual", "rule", "pattern"),
    [
        ({0: {"burned": 2}}, "A17", r"namespace 0 \(system\).* burned: val1 has 2, but val0 has 1"),
        ({0: {"burned": 2, "sequence/a": 3}}, "A6", "sequence/a: val1 has 3, but val0 has no value"),
        ({0: {"burned": 2}, 1: {}}, "A11", "namespace 1 .* kv/a: val1 has no value, but val0 has 0x07"),
    ],
)
def test_changed_added_or_missing_key_is_named_before_a_total(actual: States, rule: str, pattern: str) -> None:
    expected = BlockExecution("val0", {0: {"burned": 1}, 1: {"kv/a": b"\7"}})
    divergence = find_divergence(4, expected, BlockExecution("val1", actual), None)
    assert divergence is not None
    assert divergence.rule == rule
    assert re.search(pattern, divergence.detail)
    assert find_divergence(4, expected, expected, None) is None


def test_root_and_namespace_are_named_without_the_states() -> None:
    entry = ExecutionEntry(3, 4, bytes(32), bytes(32))
    actual = BlockExecution("val1", entries=[entry._replace(receipt_root=b"\1" * 32)])
    divergence = find_divergence(4, BlockExecution("val0", entries=[entry]), actual, None)
    assert divergence is not None
    assert "receipt_root of namespace 3" in divergence.detail


def test_long_values_are_cut_around_their_difference() -> None:
    expected, actual = format_values(bytes(500) + b"\xaa" + bytes(500), bytes(500) + b"\xbb" + bytes(500))
    assert "aa" in expected
    assert "bb" in actual
    assert len(actual) < 100
