"""Platform differences in durability."""

from __future__ import annotations

import fcntl
from pathlib import Path

import pytest

from sequencer.node.store.disk import Disk

MACOS_FULL_FSYNC = 51


def test_D2_file_and_directory_are_fully_synced_on_macos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commands: list[int] = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", MACOS_FULL_FSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, command: commands.append(command))
    Disk().replace(tmp_path / "file", b"data")
    assert commands == [MACOS_FULL_FSYNC] * 2
