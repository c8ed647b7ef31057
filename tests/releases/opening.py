"""Prepare a copy of a sample, so that the working tree can open it beside other tests."""

import re
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Any

import pytest

from sequencer.node.home.address_file import ADDRESS_BOOK_FILE
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.devnet.ports import find_free_addresses
from tests.releases.program import Program
from tests.releases.samples import FACTS_FILE, Release, list_sampled_releases
from tests.support.repository import ROOT

RELEASES = list_sampled_releases()
OLDEST, *_, NEWEST = RELEASES
HOST_PORTS = 3
"""A validator's settings name only the first of its consecutive p2p ports."""
_PORT = re.compile(r"(?:(?<=127\.0\.0\.1:)|(?<=/tcp/))[1-9]\d*")


def list_release_params(*, in_ci: Collection[Release]) -> list:
    """Return a test parameter for each release. Those that are not `in_ci` run only in `.ci/release`."""
    return [
        pytest.param(each, id=each.version, marks=() if each in in_ci else pytest.mark.release) for each in RELEASES
    ]


each_release = pytest.mark.parametrize("release", list_release_params(in_ci=RELEASES))
each_release_only_newest_in_ci = pytest.mark.parametrize("release", list_release_params(in_ci=[NEWEST]))
"""For slow tests, whose time in `.ci/run` would otherwise grow with each release."""


class Sample(Program):
    """The working tree's commands, or those of another `tree`, in a copy of a sample."""

    def __init__(self, release: Release, name: str, directory: Path, cache: Path, tree: Path = ROOT) -> None:
        super().__init__(tree, directory, cache)
        release.unpack(name, directory)
        self.release = release
        self.facts: dict[str, Any] = self.read_json(FACTS_FILE)
        _move_ports(directory)

    @property
    def needs_upgrade(self) -> bool:
        return self.release.protocol_version != PROTOCOL_VERSION

    def require_history(self) -> None:
        """Skip the calling test if the sample's nodes need their own release, and git does not have it."""
        command = ["git", "cat-file", "-e", self.release.commit]
        if self.needs_upgrade and subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:
            pytest.skip(f"needs the commit of {self.release.version}; run `git fetch --unshallow`")


def _move_ports(directory: Path) -> None:
    """Give the nodes free ports. Only digits change, so each file keeps the format of its release."""
    texts = {path: path.read_text() for name in ("config.toml", "peers.txt") for path in directory.rglob(name)}
    moved = _choose_ports({int(port) for text in texts.values() for port in _PORT.findall(text)})
    for path, text in texts.items():
        path.write_text(_PORT.sub(lambda match: str(moved[int(match[0])]), text))
    # The records are signed, and a node would dial their ports, which may be another program's by now.
    for path in list(directory.rglob(ADDRESS_BOOK_FILE)):
        path.unlink()


def _choose_ports(recorded: Collection[int]) -> dict[int, int]:
    """Map each recorded port to a free one. Ports that may belong to the same validator keep their distance."""
    groups: list[list[int]] = []
    for port in sorted(recorded):
        if groups and port < groups[-1][-1] + HOST_PORTS:
            groups[-1].append(port)
        else:
            groups.append([port])
    moved: dict[int, int] = {}
    for group in groups:
        (start,) = find_free_addresses(1, width=group[-1] - group[0] + HOST_PORTS)
        moved |= {port: start.port + port - group[0] for port in group}
    return moved
