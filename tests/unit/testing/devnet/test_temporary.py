"""Cleanup of temporary devnet directories, including those left by killed processes."""

import fcntl
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from sequencer.testing import simulated_disk
from sequencer.testing.devnet.temporary import remove_abandoned, temporary_directory


def find_dead_pid() -> int:
    """Return the id of a process that has ended."""
    with subprocess.Popen([sys.executable, "-c", ""]) as ended:
        ended.wait(30)
    return ended.pid


def test_directory_starts_empty_and_is_removed_on_exit(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with temporary_directory() as directory:
        assert list(directory.iterdir()) == []
        (directory / "genesis.bin").write_bytes(b"x")
    assert list(tmp_path.iterdir()) == []


def test_simulated_disk_is_in_memory_only_if_that_has_room_and_tmpdir_is_not_set(monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", "disk")
    monkeypatch.setattr(simulated_disk, "MEMORY_DIRECTORY", tmp_path)
    monkeypatch.setattr(simulated_disk, "MIN_FREE_BYTES", 1)
    monkeypatch.setenv("TMPDIR", "disk")
    assert simulated_disk.choose_simulated_disk() == Path("disk")
    monkeypatch.delenv("TMPDIR")
    assert simulated_disk.choose_simulated_disk() == tmp_path
    monkeypatch.setattr(simulated_disk, "MIN_FREE_BYTES", 1 << 60)
    assert simulated_disk.choose_simulated_disk() == Path("disk")


def test_directory_of_a_dead_process_is_removed(tmp_path: Path) -> None:
    abandoned = tmp_path / f"sequencer-devnet-{find_dead_pid()}-abcd_123"
    (abandoned / "val0").mkdir(parents=True)
    remove_abandoned(tmp_path)
    assert not abandoned.exists()


def test_locked_live_unrelated_and_symlinked_directories_are_preserved(tmp_path: Path) -> None:
    dead = find_dead_pid()
    locked = f"sequencer-devnet-{dead}-locked12"
    living = f"sequencer-devnet-{os.getpid()}-living12"
    other = "sequencer-devnet-abcd_123"
    linked = f"sequencer-devnet-{dead}-linked12"
    for name in (locked, living, other, "target"):
        (tmp_path / name).mkdir()
    (tmp_path / linked).symlink_to(tmp_path / "target")
    descriptor = os.open(tmp_path / locked, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        remove_abandoned(tmp_path)
    finally:
        os.close(descriptor)
    assert {path.name for path in tmp_path.iterdir()} == {locked, living, other, linked, "target"}
