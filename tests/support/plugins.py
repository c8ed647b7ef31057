"""Publish plug-in VMs as entry points without an installer or network access."""

import shutil
import tomllib
from collections.abc import Mapping
from pathlib import Path

from tests.support.repository import ROOT

EXAMPLE = ROOT / "docs/examples/counter-vm"


def write_distribution(site: Path, name: str, vms: Mapping[str, str]) -> None:
    """Write the metadata that an installer would. The entry points are visible once `site` is on the path."""
    directory = site / f"{name.replace('-', '_')}-1.dist-info"
    directory.mkdir(parents=True)
    (directory / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n")
    lines = [f"{vm} = {target}\n" for vm, target in vms.items()]
    (directory / "entry_points.txt").write_text("[sequencer.vms]\n" + "".join(lines))


def install_example(site: Path, package: Path = EXAMPLE) -> None:
    """Install the guide's package with the entry points that its pyproject.toml declares."""
    project = tomllib.loads((package / "pyproject.toml").read_text())["project"]
    write_distribution(site, project["name"], project["entry-points"]["sequencer.vms"])
    shutil.copy(package / "counter_vm.py", site)
