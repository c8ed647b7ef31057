"""An installation whose EVM engine could not be built."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from sequencer.node.genesis.files import write_homes
from sequencer.protocol.native import REMEDY
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.devnet import start_devnet
from tests.support.repository import ROOT

pytestmark = pytest.mark.slow

EXPLANATION = f"is not on PATH; {REMEDY}"


@pytest.fixture(scope="module")
def substitute(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the module that the build hook ships when it finds neither a compiler nor a cached library."""
    directory = tmp_path_factory.mktemp("wheel")
    environment = {**os.environ, "CC": "no-such-compiler", "XDG_CACHE_HOME": str(directory / "cache")}
    environment["UV_CACHE_DIR"] = subprocess.check_output(["uv", "cache", "dir"], text=True).strip()
    subprocess.run(["uv", "build", "--quiet", "--wheel", "-o", directory], cwd=ROOT, env=environment, check=True)
    (wheel,) = directory.glob("*-py3-none-any.whl")
    with zipfile.ZipFile(wheel) as archive:
        return Path(archive.extract("_sequencer_evm.py", directory / "module")).parent


@pytest.fixture(autouse=True)
def _hide_engine(substitute: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(substitute))


def run_python(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, check=False)


def test_default_devnet_runs_the_other_rollups_and_commands_explain_what_is_missing(tmp_path: Path) -> None:
    with start_devnet(tmp_path, "--validators", "1") as devnet:
        assert [rollup["name"] for rollup in devnet.ready["rollups"]] == ["alpha", "beta", "gamma"]
        assert EXPLANATION in devnet.read_errors()
        assert devnet.run("example", "swap").returncode == 0
        committed, _ = devnet.run_json("example", "external_swap")["ids"]
        assert "published by gamma-0" in devnet.run("bundle", "trace", committed).stdout
        leg = ("--private-key", "0x" + "11" * 32, "--leg", "evm-a", "0x" + "22" * 20)
        for command in (("example", "arbitrage"), ("bundle", "send", *leg)):
            assert EXPLANATION in devnet.run(*command).stderr


def test_requested_evm_rollup_is_refused_by_the_devnet_and_by_a_node(tmp_path: Path) -> None:
    network = generate_network(DevnetConfig(1, "alpha,mine:evm", None))
    write_homes(network, tmp_path, make_configs(network))
    for command in (("devnet", "--port", "0", "--rollups", "mine:evm"), ("node", "--home", str(tmp_path / "val0"))):
        result = run_python("-m", "sequencer", *command)
        assert result.returncode == 2
        assert "error: rollup mine: the EVM engine could not be built" in result.stderr
        assert EXPLANATION in result.stderr


@pytest.mark.parametrize(("is_ci", "summary"), [("false", "1 skipped"), ("true", "1 failed")])
def test_evm_test_is_skipped_with_the_reason_except_in_ci(
    monkeypatch: pytest.MonkeyPatch, is_ci: str, summary: str
) -> None:
    monkeypatch.setenv("CI", is_ci)
    result = run_python("-m", "pytest", "-n0", "tests/unit/replica/test_execution_lag.py", "-k", "dead_executors")
    assert summary in result.stdout
    assert EXPLANATION in result.stdout
