"""Make copies of this program that differ from it as a later release would."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

ROOT = Path(__file__).parents[1]

CHANGES = {
    "protocol": ("protocol/version.py", r"^PROTOCOL_VERSION = ", r"\g<0>1 + "),
    "parameter": (
        "protocol/parameters.py",
        r"(^class Parameters\((?:.*\n)+?)(\n    (?:def |@))",
        r"\1    new_limit: U64 = 7\n\2",
    ),
    "fee": ("protocol/items/fees.py", r"^        parameters\.fee_base$", r"\g<0> - 1"),
    "store": ("node/store/node_store.py", r"^STORE_FORMAT = ", r"\g<0>1 + "),
}
"""The file, the pattern and the replacement of each change."""


def make_release(directory: Path, *changes: str) -> str:
    """Copy the package with some of the `CHANGES`, and return the value of PYTHONPATH that selects the copy."""
    shutil.copytree(ROOT / "sequencer", directory / "sequencer")
    for name in ("p2p", "native"):  # The program finds its engine by the hash of the sources in native/.
        (directory / name).symlink_to(ROOT / name)
    for change in changes:
        apply_change(directory / "sequencer", change)
    return str(directory)


def apply_change(package: Path, change: str) -> None:
    """Make one of the `CHANGES` in a copy of the package `sequencer`."""
    name, pattern, replacement = CHANGES[change]
    path = package / name
    text, count = re.subn(pattern, replacement, path.read_text(), flags=re.MULTILINE)
    assert count == 1, f"the change {change!r} no longer applies to {name}"
    path.unlink()  # The copy may share its files with the original through hard links.
    path.write_text(text)
