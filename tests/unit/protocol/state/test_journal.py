"""The journal buffers, reverts and flushes writes."""

import pytest

from sequencer.protocol.errors import LocalError
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import build_tree


def make_journal() -> Journal:
    return Journal(build_tree([("a", 1), ("b", b"two")]))


def test_unwritten_key_is_read_from_the_base() -> None:
    assert (make_journal().get("a"), make_journal().get("missing")) == (1, None)


def test_last_write_wins() -> None:
    journal = make_journal()
    journal.set("a", 2)
    journal.set("a", 3)
    assert journal.get("a") == 3


@pytest.mark.parametrize("empty", [0, b"", None])
def test_writing_an_empty_value_deletes_the_key(empty: int | bytes | None) -> None:
    journal = make_journal()
    journal.set("a", empty)
    assert journal.get("a") is None
    assert dict(journal.writes) == {"a": None}


def test_revert_undoes_only_the_writes_after_the_savepoint() -> None:
    journal = make_journal()
    journal.set("a", 2)
    savepoint = journal.savepoint()
    journal.set("a", 3)
    journal.set("b", None)
    journal.set("c", 4)
    journal.revert(savepoint)
    assert dict(journal.writes) == {"a": 2}
    assert (journal.get("b"), journal.get("c")) == (b"two", None)


def test_revert_to_an_unknown_savepoint_raises() -> None:
    with pytest.raises(LocalError):
        make_journal().revert(1)


def test_flush_moves_the_writes_into_the_base() -> None:
    journal = make_journal()
    journal.set("a", 2)
    assert journal.flush() == {"a": 2}
    assert (dict(journal.writes), journal.savepoint(), journal.get("a")) == ({}, 0, 2)
