"""Look-ups that tell a missing file from an error."""

import pytest

from sequencer.api.file_lookups import exists, is_absent, is_dir, is_file, list_matches, walk


@pytest.mark.parametrize("name", ["missing", "file/below", "broken", "x" * 5_000, "nul\0"])
def test_a_path_that_leads_nowhere_is_missing(tmp_path, name):
    (tmp_path / "file").touch()
    (tmp_path / "broken").symlink_to("missing")
    assert [ask(tmp_path / name) for ask in (exists, is_file, is_dir)] == [False] * 3


@pytest.mark.parametrize(
    "ask", [exists, is_file, is_dir, lambda path: list_matches(path, "*"), lambda path: [*walk(path)]]
)
def test_any_other_error_is_raised(tmp_path, ask):
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(OSError, match="loop"):
        ask(tmp_path / "loop")


def test_a_pattern_can_span_directories(tmp_path):
    (tmp_path / "votes").mkdir()
    for name in ("votes/2.log", "votes/1.log", "votes/1.tmp", "3.log"):
        (tmp_path / name).touch()
    assert list_matches(tmp_path, "*/*.log") == [tmp_path / "votes/1.log", tmp_path / "votes/2.log"]


def test_nothing_is_known_to_be_absent_behind_a_broken_link_or_a_file(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "broken").symlink_to("missing")
    names = ["missing/below", "file", "file/below", "broken", "broken/below"]
    assert [is_absent(tmp_path / name) for name in names] == [True, False, False, False, False]
