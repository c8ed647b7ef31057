"""Merkle roots and inclusion paths."""

import pytest

from sequencer.protocol.crypto.merkle import (
    RootBuilder,
    compute_path,
    compute_root,
    compute_root_from_path,
)


def make_elements(count: int) -> list[bytes]:
    return [b"element %d" % index for index in range(count)]


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5, 7, 8, 9, 31, 33])
def test_path_of_every_element_leads_to_the_root(count: int) -> None:
    elements = make_elements(count)
    roots = {compute_root_from_path(e, i, count, compute_path(elements, i)) for i, e in enumerate(elements)}
    assert roots == {compute_root(elements)}


@pytest.mark.parametrize("count", [1, 2, 3, 5, 8])
def test_path_does_not_verify_with_another_count(count: int) -> None:
    elements = make_elements(count)
    path = compute_path(elements, 0)
    root = compute_root(elements)
    wrong = [compute_root_from_path(elements[0], 0, other, path) for other in range(20) if other != count]
    assert root not in wrong


def test_path_does_not_verify_at_another_index() -> None:
    elements = make_elements(6)
    path = compute_path(elements, 2)
    root = compute_root(elements)
    assert root not in [compute_root_from_path(elements[2], other, 6, path) for other in (-1, 0, 1, 3, 4, 5, 6)]


def test_inner_node_cannot_be_presented_as_a_leaf() -> None:
    leaves = compute_path([b"a", b"b"], 1) + compute_path([b"a", b"b"], 0)
    assert compute_root([b"".join(leaves)]) != compute_root([b"a", b"b"])


def test_incremental_root_equals_the_full_root_at_every_size() -> None:
    builder = RootBuilder()
    elements = [b"element %d" % index for index in range(70)]
    for count, element in enumerate(elements):
        assert builder.compute_root() == compute_root(elements[:count])
        builder.append(element)
    assert builder.compute_root() == compute_root(elements)


def test_extending_in_parts_gives_the_root_of_the_whole_list() -> None:
    elements = [bytes([number]) for number in range(37)]
    for size in range(1, len(elements) + 1):
        builder = RootBuilder()
        for start in range(0, len(elements), size):
            builder.extend(elements[start : start + size])
            assert builder.compute_root() == compute_root(elements[: start + size])
