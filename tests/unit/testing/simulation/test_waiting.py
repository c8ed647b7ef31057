"""The checker of waits must relate exactly those items that the protocol lets wait for each other (A9b, I18)."""

from __future__ import annotations

import pytest

from sequencer.testing.simulation.checkers.execution.waiting import _conflicts
from sequencer_spec.execution.access import Access

EVERY_KEY: Access = None
NO_KEY: Access = {}
READER: Access = {"kv/a": False}
WRITER: Access = {"kv/a": True}
OTHER_WRITER: Access = {"kv/b": True}


@pytest.mark.parametrize("other", [EVERY_KEY, NO_KEY, READER, WRITER])
def test_A9b_item_without_keys_conflicts_with_no_item(other: Access) -> None:
    assert not _conflicts(NO_KEY, other)
    assert not _conflicts(other, NO_KEY)


@pytest.mark.parametrize("other", [EVERY_KEY, READER, WRITER])
@pytest.mark.parametrize("writer", [EVERY_KEY, WRITER])
def test_A9b_writer_conflicts_with_every_user_of_its_key(writer: Access, other: Access) -> None:
    assert _conflicts(writer, other)
    assert _conflicts(other, writer)


@pytest.mark.parametrize("other", [READER, OTHER_WRITER])
def test_A9b_reader_conflicts_with_no_item_that_leaves_its_key_unchanged(other: Access) -> None:
    assert not _conflicts(READER, other)
    assert not _conflicts(other, READER)
