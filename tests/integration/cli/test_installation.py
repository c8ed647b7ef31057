"""The commands of docs/installation.md, run in an empty directory. They need the registry.

There is no compiler, so the EVM engine comes from the cache that this test run has filled.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.protocol import native
from sequencer.testing.devnet.api import Devnet
from tests.support.repository import ROOT

TIMEOUT_SECONDS = 600
pytestmark = [pytest.mark.release, pytest.mark.timeout(TIMEOUT_SECONDS)]

GUIDE = (ROOT / "docs/installation.md").read_text()
AS_TOOL, WITH_UV, WITH_PIP = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
(USER_TEST,) = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)


def run(directory: Path, script: str) -> None:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("VIRTUAL_ENV", "PYTEST"))}
    environment |= {"CHECKOUT": str(ROOT), "CC": "no-such-compiler", "UV_PYTHON": os.path.realpath(sys.executable)}
    environment |= {"UV_TOOL_DIR": str(directory / "tools"), "UV_TOOL_BIN_DIR": str(directory / "bin")}
    subprocess.run(["sh", "-ec", script], cwd=directory, env=environment, timeout=TIMEOUT_SECONDS, check=True)
    (record,) = directory.glob("**/lib/*/site-packages/shared_sequencer_node-*/RECORD")
    assert not re.search(r"^examples/", record.read_text(), re.MULTILINE)
    assert not (record.parents[1] / "fastecdsa").exists()


def test_installed_tool_runs_an_example_and_the_vectors(tmp_path: Path) -> None:
    run(tmp_path, AS_TOOL + "bin/sequencer conformance --rule L9")
    run(tmp_path, "bin/sequencer conformance --random 2 --seed 1")
    (crates,) = tmp_path.glob("tools/*/lib/*/site-packages/sequencer/crates")
    assert native.identify_build(crates) == native.identify_build(native.SOURCES)
    assert native.identify_build(crates / "prover") == native.identify_build(native.SOURCES / "prover")
    with Devnet(validators=1) as devnet:
        run(tmp_path, f"bin/sequencer example swap --rpc {devnet.ready['validators'][0]['rpc']}")


def test_empty_uv_project_uses_the_sdk_and_the_fixture(tmp_path: Path) -> None:
    (tmp_path / "test_color.py").write_text(USER_TEST)
    run(tmp_path, f"uv init --bare --name application\n{WITH_UV}uv run pytest")


def test_pip_environment_uses_the_sdk_and_the_fixture(tmp_path: Path) -> None:
    (tmp_path / "test_color.py").write_text(USER_TEST)
    setup = "uv venv --seed\n. .venv/bin/activate\nexport PIP_NO_COMPILE=0\n"  # pip reads 0 as "do not compile".
    run(tmp_path, f"{setup}{WITH_PIP}pip install pytest\npython -m pytest")
