"""Locate the repository's files for tests that inspect source code and documents."""

import inspect
import re
import subprocess
from functools import cache
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]


def get_sources(directory: str) -> list[Path]:
    """Return the sorted Python files below a directory, which is given relative to the repository root."""
    return sorted((ROOT / directory).rglob("*.py"))


def load_snippets(heading: str) -> dict[str, Any]:
    """Run the Python blocks of a section of examples/README.md in order, and return the names that they define."""
    names: dict[str, Any] = {}
    section = (ROOT / "examples/README.md").read_text().split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    for source in re.findall(r"```python\n(.*?)```", section, re.DOTALL):
        exec(source, names)
    return names


@cache
def get_tracked() -> tuple[str, ...]:
    """Return the paths that git tracks. Outside a git checkout, skip the calling test."""
    listing = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=False)
    if listing.returncode != 0:
        pytest.skip("not a git checkout", allow_module_level=True)
    return tuple(name for name in listing.stdout.decode().split("\0") if name and (ROOT / name).is_file())


def read_example(documented: object) -> str:
    """Return the code in the `Example:` section of a docstring."""
    match = re.search(r"^Example:\n((?:    .*\n|\n)+)", f"{inspect.getdoc(documented)}\n", re.MULTILINE)
    assert match, f"{documented} has no example"
    return dedent(match[1])
