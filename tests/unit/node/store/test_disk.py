"""Platform differences in durability."""

import fcntl
import os
import resource
import sys
from contextlib import closing
from pathlib import Path

import pytest

from sequencer.node.store.disk import AppendFile, Disk

MACOS_FULL_FSYNC = 51


def test_D2_file_and_directory_are_fully_synced_on_macos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commands: list[int] = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", MACOS_FULL_FSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, command: commands.append(command))
    Disk().replace(tmp_path / "file", b"data")
    assert commands == [MACOS_FULL_FSYNC] * 2


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux caches a file in large folios")
def test_synced_append_to_a_padded_file_does_not_dirty_all_of_the_padding(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel counts no writes to tmpfs, so this also checks that the padding is read ahead while it is a hole."""
    read_ahead: list[range] = []
    original = os.posix_fadvise

    def advise(descriptor: int, offset: int, size: int, advice: int) -> None:
        is_unwritten = os.lseek(descriptor, 0, os.SEEK_CUR) <= offset
        if advice == os.POSIX_FADV_WILLNEED and is_unwritten:
            read_ahead.append(range(offset, min(offset + size, os.fstat(descriptor).st_size)))
        original(descriptor, offset, size, advice)

    monkeypatch.setattr(os, "posix_fadvise", advise)
    appends = 100
    with closing(AppendFile(tmp_path / "log", Disk(), is_padded=True)) as file:
        file.write(bytes(100))
        file.sync()
        assert read_ahead == [range(file.size, file.size + Disk().padding_bytes)]
        before = resource.getrusage(resource.RUSAGE_SELF).ru_oublock
        for _ in range(appends):
            file.write(bytes(1_000))
            file.sync()
        sectors = resource.getrusage(resource.RUSAGE_SELF).ru_oublock - before
    assert 512 * sectors <= 6 * appends * resource.getpagesize()
