"""The commands of docs/installation.md, run in an empty directory. They need the registry.

There is no compiler, so the EVM engine comes from the cache that this test run has filled. A git URL installs the last
commit, and not the working tree.
"""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from sequencer.node.extensions.upgrades.release_history import LAST_COMMITS
from sequencer.protocol import native
from sequencer.testing.devnet.api import Devnet
from tests.releases.answers import list_losses, read_answers
from tests.releases.opening import RELEASES, Sample
from tests.support.repository import ROOT
from tests.support.tools import needs_engine, needs_history

TIMEOUT_SECONDS = 600
pytestmark = [pytest.mark.release, pytest.mark.timeout(TIMEOUT_SECONDS), needs_history]

GUIDE = (ROOT / "docs/installation.md").read_text()
AS_TOOL, WITH_UV, WITH_PIP = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
(USER_TEST,) = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
EXCLUDED = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["uv"]["exclude-dependencies"]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """A wheel that is built from a source distribution, which has no git history of its own."""
    directory = tmp_path_factory.mktemp("dist")
    subprocess.run(["uv", "build", "--quiet", "--out-dir", directory], cwd=ROOT, timeout=TIMEOUT_SECONDS, check=True)
    (path,) = directory.glob("*.whl")
    return path


@pytest.fixture(params=["checkout", "wheel", "git"])
def source(request):
    if request.param == "wheel":
        return request.getfixturevalue("wheel")
    return ROOT if request.param == "checkout" else f"git+{ROOT.as_uri()}"


def run(directory: Path, script: str, source: object = "") -> Path:
    """Run commands that install the package or use it, and return the directory in which it is installed."""
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("VIRTUAL_ENV", "PYTEST", "UV_PYTHON"))
    }
    environment |= {"SOURCE": str(source), "CC": "no-such-compiler", "PYTHON": os.path.realpath(sys.executable)}
    environment |= {"UV_TOOL_DIR": str(directory / "tools"), "UV_TOOL_BIN_DIR": str(directory / "bin")}
    subprocess.run(["sh", "-ec", script], cwd=directory, env=environment, timeout=TIMEOUT_SECONDS, check=True)
    (record,) = directory.glob("**/lib/*/site-packages/shared_sequencer_node-*/RECORD")
    files = record.read_text()
    assert not re.search(r"^examples/", files, re.MULTILINE)
    assert all(f"/{commit}.zip," in files for commit in LAST_COMMITS.values())
    packages = record.parents[1]
    assert [name for name in EXCLUDED if any(packages.glob(f"{name}*"))] == []
    return packages


def test_installed_tool_runs_an_example_and_the_vectors(tmp_path, source):
    run(tmp_path, AS_TOOL + "bin/sequencer conformance --rule L9", source)
    crates = run(tmp_path, "bin/sequencer conformance --random 2 --seed 1") / "sequencer/crates"
    assert native.identify_build(crates) == native.identify_build(native.SOURCES)
    assert native.identify_build(crates / "prover") == native.identify_build(native.SOURCES / "prover")
    with Devnet(validators=1) as devnet:
        run(tmp_path, f"bin/sequencer example swap --rpc {devnet.ready['validators'][0]['rpc']}")


def test_uv_project_with_settings_of_its_own_uses_the_sdk_and_the_fixture(tmp_path, source):
    (tmp_path / "test_color.py").write_text(USER_TEST)
    setup = "uv init --python 3.14 --name application\nprintf '[tool.uv]\\npackage = false\\n' >> pyproject.toml\n"
    run(tmp_path, f"{setup}{WITH_UV}uv run pytest", source)


def test_pip_environment_uses_the_sdk_and_the_fixture(tmp_path, source):
    (tmp_path / "test_color.py").write_text(USER_TEST)
    setup = '"$PYTHON" -m venv .venv\n. .venv/bin/activate\n'
    run(tmp_path, f"{setup}{WITH_PIP}pip install pytest\npython -m pytest", source)


@needs_engine
@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.version)
def test_installed_wheel_resumes_the_devnet_of_each_release_without_git(tmp_path, wheel, release):
    cache = tmp_path / "cache"
    engine = native.locate_engine()
    (cache / engine.parent.name).mkdir(parents=True)
    (cache / engine.parent.name / engine.name).symlink_to(engine)
    sample = Sample(release, "devnet", tmp_path / "user", cache, tree=run(tmp_path, AS_TOOL, wheel))
    sample.environment["PATH"] = str(Path(sys.executable).parent)
    with sample.start_devnet() as network:
        assert list_losses(sample, network, read_answers(sample)) == []
