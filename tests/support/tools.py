"""Locate the optional tools and data that some tests need. A test skips without them, which fails in CI."""

import os
import shutil
from importlib.util import find_spec
from pathlib import Path

import pytest

from sequencer.protocol.directories import get_cache_directory
from tests.support.repository import ROOT

NODE_MODULES = ROOT / "node_modules"
ETHEREUM_DATA = Path(os.environ.get("SEQUENCER_ETHEREUM_DATA", ""))
"""The folder with Ethereum's state tests and RPC schemas, which belong to other projects."""
TOOL_PATH = os.pathsep.join([*map(str, sorted(NODE_MODULES.glob("@foundry-rs/*/bin"))), os.environ.get("PATH", "")])
"""A value for PATH that finds the Foundry programs from npm."""

SOLC = ROOT / "tests/support/solc.mjs"
"""A Solidity compiler for forge that needs no download."""

needs_node = pytest.mark.skipif(
    shutil.which("node") is None or not NODE_MODULES.exists(), reason="needs Node.js and `npm install`"
)
needs_foundry = pytest.mark.skipif(
    not all(shutil.which(name, path=TOOL_PATH) for name in ("anvil", "cast", "forge")),
    reason="needs Foundry; run `npm install`",
)
ENGINE_IS_MISSING = "needs the EVM engine; run `uv run sequencer build`, which needs Rust"
needs_history = pytest.mark.skipif(
    not (ROOT / ".git").exists() or (ROOT / ".git" / "shallow").exists(),
    reason="git's history is missing; use a clone, and run `git fetch --unshallow` if it is shallow",
)
needs_engine = pytest.mark.engine
needs_chromium = pytest.mark.skipif(
    shutil.which("chromium") is None or find_spec("playwright") is None,
    reason="needs Chromium on PATH as `chromium`, and `uv sync --group browser`",
)
needs_spin = pytest.mark.skipif(
    not all(map(shutil.which, ("spin", "gcc"))), reason="needs Spin and gcc; run `apt-get install spin gcc`"
)
QUINT = NODE_MODULES / ".bin/quint"
needs_quint = pytest.mark.skipif(
    shutil.which("node") is None or not QUINT.exists(), reason="needs Node.js and Quint; run `npm install`"
)
ETHEREUM_DATA_IS_MISSING = "needs the folder SEQUENCER_ETHEREUM_DATA; see CONTRIBUTING.md"
needs_ethereum_data = pytest.mark.skipif(not os.environ.get("SEQUENCER_ETHEREUM_DATA"), reason=ETHEREUM_DATA_IS_MISSING)
needs_prover = pytest.mark.skipif(
    "true" not in (os.environ.get("SEQUENCER_TEST_PROVER"), os.environ.get("CI")),
    reason="compiles the prover, which takes minutes; set SEQUENCER_TEST_PROVER=true",
)


def make_empty_cache(directory: Path) -> None:
    """Prepare a value for XDG_CACHE_HOME that holds nothing but the compiled EVM engines of all releases."""
    source = get_cache_directory()
    cache = directory / source.name
    cache.mkdir(parents=True)
    for engine in source.glob("*.so"):
        (cache / engine.name).symlink_to(engine)
