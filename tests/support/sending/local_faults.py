"""Faults of the machine on which a paying command runs. Each context lasts for one run of the command."""

import errno
import fcntl
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


class FullDisk(io.StringIO):
    """A stdout that takes nothing."""

    def write(self, text):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class ClosingPipe(io.StringIO):
    """A stdout whose reader leaves after the first write, as `grep -q` does."""

    def write(self, text):
        if text and self.tell():
            raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE))
        return super().write(text)


@contextmanager
def _replace_contents(journal: Path, contents: bytes) -> Iterator[None]:
    original = journal.read_bytes()
    journal.write_bytes(contents)
    yield
    assert journal.read_bytes() == contents
    journal.write_bytes(original)


def flipped_bit(journal: Path):
    contents = bytearray(journal.read_bytes())
    contents[contents.index(b'"]]') - 8] ^= 1  # This is near the end of a transaction.
    return _replace_contents(journal, bytes(contents))


def empty_file(journal: Path):
    return _replace_contents(journal, b"")


def cut_file(journal: Path):
    return _replace_contents(journal, journal.read_bytes()[:-9])


@contextmanager
def unusable_lock(journal: Path) -> Iterator[None]:
    journal.with_suffix(".lock").mkdir()
    yield
    journal.with_suffix(".lock").rmdir()


@contextmanager
def foreign_lock(journal: Path) -> Iterator[None]:
    with journal.with_suffix(".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextmanager
def file_for_directory(journal: Path) -> Iterator[None]:
    moved = journal.parent.rename(journal.parent.with_name("payments-moved"))
    journal.parent.touch()
    yield
    journal.parent.unlink()
    moved.rename(journal.parent)


@contextmanager
def _refuse(directory: Path, *methods: str) -> Iterator[None]:
    """Deny some operations in a directory. Its permissions would not stop a test that runs as root."""

    def guard(original):
        def refuse(path, *arguments, **options):
            if directory in (path, path.parent) and arguments[:1] != ("rb",) and options.get("mode") != "rb":
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
            return original(path, *arguments, **options)

        return refuse

    with pytest.MonkeyPatch.context() as patch:
        for method in methods:
            patch.setattr(Path, method, guard(getattr(Path, method)))
        yield


def read_only_directory(journal: Path):
    return _refuse(journal.parent, "open", "unlink", "replace")


def unreadable_directory(journal: Path):
    return _refuse(journal.parent, "iterdir")


def undeletable_file(journal: Path):
    return _refuse(journal.parent, "unlink")


JOURNAL_FAULTS = [
    *(flipped_bit, empty_file, cut_file),
    *(unusable_lock, foreign_lock),
    *(read_only_directory, unreadable_directory, file_for_directory),
]
"""The faults that keep a command from opening its journal."""
