"""The home of a node outlives whatever happens while it is written."""

from __future__ import annotations

import resource
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.devnet.network import DevnetConfig, generate_network, write_homes
from sequencer.errors import StoreError
from sequencer.node.home import NodeSettings, read_home, write_settings


def test_settings_for_which_the_disk_has_no_room_leave_the_old_ones(tmp_path: Path) -> None:
    """A devnet writes them each time that it is resumed; with half a file its home would be lost."""
    write_homes(generate_network(DevnetConfig(1, "alpha", None, None)), tmp_path, [NodeSettings("val0", "127.0.0.1:0")])
    home = read_home(tmp_path / "val0")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, hard))
    try:
        with pytest.raises((StoreError, OSError)):
            write_settings(home.path, replace(home.settings, rpc="127.0.0.1:1"))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert read_home(home.path) == home
