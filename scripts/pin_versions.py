"""Rewrite the exact versions in pyproject.toml: `uv run --no-project scripts/pin_versions.py [NAME ... | --all]`.

The named packages move to their newest allowed versions, and the others keep theirs. The list takes the place of
`uv.lock`, which would record the address of a registry.
"""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[1] / "pyproject.toml"


def read_pins() -> list[str]:
    return list(tomllib.loads(PROJECT.read_text())["tool"]["uv"]["constraint-dependencies"])


def write_pins(pins: list[str]) -> None:
    table = "constraint-dependencies = [\n" + "".join(f'    "{pin}",\n' for pin in pins) + "]"
    PROJECT.write_text(re.sub(r"(?ms)^constraint-dependencies = \[.*?^\]", table, PROJECT.read_text()))


def resolve(*options: str) -> list[str]:
    """Return every direct and indirect dependency, for all platforms, as an exact requirement."""
    command = [os.environ.get("UV", "uv"), "export", "--quiet", "--all-groups", "--no-emit-project", *options]
    command += ["--no-hashes", "--no-header", "--no-annotate"]
    return subprocess.check_output(command, cwd=PROJECT.parent, text=True).splitlines()


def main(names: list[str]) -> None:
    pins = read_pins()
    write_pins([] if names == ["--all"] else [pin for pin in pins if pin.partition("==")[0] not in names])
    try:
        pins = resolve("--upgrade")
    finally:
        write_pins(pins)


if __name__ == "__main__":
    main(sys.argv[1:])
