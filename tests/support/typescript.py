"""Compile and run the TypeScript client."""

import os
import shutil
import subprocess
from pathlib import Path

from tests.support.repository import ROOT
from tests.support.tools import NODE_MODULES

TIMEOUT_SECONDS = 300
"""The vectors and the mutants take about 20 s of CPU time each, and CI shares its cores."""
SOURCE = ROOT / "clients/typescript"
TSC = NODE_MODULES / "typescript/bin/tsc"


def run_node(directory: Path, *arguments: str | Path, **environment: str) -> str:
    """Return the output of a Node.js program, which must succeed."""
    result = subprocess.run(
        ["node", *arguments],
        cwd=directory,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def compile_package(parent: Path) -> Path:
    """Return a compiled copy of the package, its tests and its examples. Types are not checked, which is slow."""
    directory = parent / "package"
    shutil.copytree(SOURCE, directory, ignore=shutil.ignore_patterns("dist", "node_modules"))
    (directory / "node_modules").symlink_to(NODE_MODULES)
    run_node(directory, TSC, "-p", "test", "--noCheck", "--declaration", "false")
    return directory
