"""A machine on which the EVM engine has not been compiled yet.

Most tests replace cargo with a script that copies the real library, because a real build takes minutes.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.node.extensions.cargo import NO_BUILD_VARIABLE
from sequencer.node.genesis.files import write_homes
from sequencer.protocol import native
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.devnet import start_devnet
from tests.support.repository import ROOT
from tests.support.tools import needs_engine

pytestmark = pytest.mark.release

COMPILED_ENGINE = native.locate_engine()
WORKING_CARGO = f"""
echo '   Compiling revm v1' >&2
mkdir -p "$CARGO_TARGET_DIR/release"
cp '{COMPILED_ENGINE}' "$CARGO_TARGET_DIR/release/libsequencer_evm.so"
"""
FAILING_CARGO = "echo 'error: the linker is broken' >&2; exit 1"


class Cargo:
    """A script in place of cargo, which counts its runs."""

    def __init__(self, directory: Path) -> None:
        self._program = directory / "cargo"
        self._log = directory / "runs"
        self._log.touch()

    def install(self, script: str) -> None:
        self._program.write_text(f"#!/bin/sh\necho run >> '{self._log}'\n{script}")
        self._program.chmod(0o755)

    def count_runs(self) -> int:
        return len(self._log.read_text().splitlines())


@pytest.fixture(autouse=True)
def cargo(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Cargo:
    """Give the commands an empty cache, and hide the real cargo from them."""
    directory = tmp_path_factory.mktemp("machine")
    folders = [folder for folder in os.get_exec_path() if shutil.which("cargo", path=folder) is None]
    monkeypatch.setenv("PATH", os.pathsep.join([str(directory), *folders]))
    monkeypatch.setenv("XDG_CACHE_HOME", str(directory / "cache"))
    monkeypatch.delenv(NO_BUILD_VARIABLE)
    return Cargo(directory)


def run_python(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, check=False)


def run_command(*arguments: str) -> subprocess.CompletedProcess[str]:
    return run_python("-m", "sequencer", *arguments)


def test_plain_devnet_compiles_nothing_and_commands_that_need_evm_chains_name_the_option(
    tmp_path: Path, cargo: Cargo
) -> None:
    cargo.install(FAILING_CARGO)
    with start_devnet(tmp_path, "--validators", "1") as devnet:
        assert [rollup["name"] for rollup in devnet.ready["rollups"]] == ["alpha", "beta", "gamma"]
        assert devnet.run("example", "swap").returncode == 0
        leg = ("--private-key", "0x" + "11" * 32, "--leg", "evm-a", "0x" + "22" * 20)
        registration = ("rollup", "register", "mine", "--vm", "evm", "--key", "alice")
        for command in (("example", "arbitrage"), ("bundle", "send", *leg), registration):
            assert "--evm" in devnet.run(*command).stderr
    assert cargo.count_runs() == 0


def test_node_loads_although_its_user_may_not_read_the_cache(tmp_path: Path) -> None:
    hidden = tmp_path / "hidden"
    hidden.mkdir(mode=0)
    # Root ignores the mode unless it gives up these capabilities, as the systemd unit does.
    prefix = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    command = [*prefix, "env", f"XDG_CACHE_HOME={hidden}", sys.executable]
    environment = os.environ | {"PATH": os.defpath}

    subprocess.run([*command, "-c", "import sequencer.node.node"], env=environment, check=True)
    build = subprocess.run([*command, "-m", "sequencer", "build"], env=environment, capture_output=True, check=False)
    assert b"XDG_CACHE_HOME" in build.stderr
    assert b"Traceback" not in build.stderr


def test_seed_gives_the_same_genesis_with_and_without_the_engine() -> None:
    program = (
        "from sequencer.testing.devnet.network import DevnetConfig, generate_network\n"
        "print(generate_network(DevnetConfig(1, 'alpha,beta', seed=1)).genesis.hash.hex())"
    )
    expected = generate_network(DevnetConfig(1, "alpha,beta", seed=1)).genesis.hash.hex()
    assert run_python("-c", program).stdout.strip() == expected


@needs_engine
def test_devnet_with_evm_chains_compiles_the_engine_once_and_says_why(tmp_path: Path, cargo: Cargo) -> None:
    cargo.install(WORKING_CARGO)
    home = ("--home", str(tmp_path / "net"))
    with start_devnet(tmp_path, "--validators", "1", "--evm", *home) as devnet:
        assert [rollup["name"] for rollup in devnet.ready["rollups"]][-2:] == ["evm-a", "evm-b"]
        assert "evm-a" in devnet.read_errors()
        assert "revm" in devnet.read_errors()
    with start_devnet(tmp_path, *home):
        assert cargo.count_runs() == 1


@needs_engine
def test_script_compiles_the_engine_before_its_devnet_starts(cargo: Cargo) -> None:
    cargo.install(WORKING_CARGO)
    program = "from sequencer.testing import Devnet\nwith Devnet(1, 'a:evm'):\n    pass"
    result = run_python("-c", program)
    assert result.returncode == 0, result.stderr
    assert "revm" in result.stderr
    assert cargo.count_runs() == 1


@needs_engine
def test_conformance_run_compiles_the_engine_when_every_selected_case_needs_it(cargo: Cargo) -> None:
    cargo.install(WORKING_CARGO)
    assert run_command("conformance", "--handler", "thresholds").returncode == 0
    assert cargo.count_runs() == 0
    result = run_command("conformance", "--random", "1", "--seed", "1", "--handler", "execution_wrappers", "--json")
    assert json.loads(result.stdout)["passed"] == 1
    assert cargo.count_runs() == 1


def test_without_rust_each_command_that_needs_the_engine_fails_with_the_remedy(tmp_path: Path) -> None:
    network = generate_network(DevnetConfig(1, "alpha,mine:evm", seed=None))
    write_homes(network, tmp_path, make_configs(network))
    commands = [
        ("devnet", "--port", "0", "--accounts", "3"),
        ("node", "--home", str(tmp_path / "val0")),
        ("simulate", "--evm", "--seeds", "0:1"),
        ("simulate", "--features", "validity", "--seeds", "0:1"),
        ("conformance", "--handler", "execution_wrappers"),
        ("bench",),
        ("chaos", "--evm"),
        ("example", "mixed"),
    ]
    for command in commands:
        result = run_command(*command, "--json")
        assert result.returncode == 2, command
        assert json.loads(result.stdout.splitlines()[-1])["error"] == "missing_engine", command
        assert "https://rustup.rs" in result.stderr, command


@pytest.mark.parametrize(
    "command", ["simulate --seeds 0:1 --faults none", "chaos --time virtual --schedule-minutes 0.15 --seed 1"]
)
def test_faults_without_the_evm_option_compile_nothing_and_pass(command: str, cargo: Cargo) -> None:
    cargo.install(FAILING_CARGO)
    result = run_command(*command.split())
    assert result.returncode == 0, result.stderr
    assert cargo.count_runs() == 0


def test_failed_build_shows_the_output_of_cargo_and_is_tried_again(cargo: Cargo) -> None:
    cargo.install(FAILING_CARGO)
    for attempt in (1, 2):
        result = run_command("build")
        assert result.returncode == 2
        assert "the linker is broken" in result.stderr
        assert cargo.count_runs() == attempt


def test_command_that_may_not_compile_names_the_build_command(cargo: Cargo, monkeypatch: pytest.MonkeyPatch) -> None:
    cargo.install(FAILING_CARGO)
    monkeypatch.setenv(NO_BUILD_VARIABLE, "1")
    assert "sequencer build" in run_command("devnet", "--evm").stderr
    assert cargo.count_runs() == 0


def test_library_that_cannot_be_loaded_is_named_and_not_reported_as_built() -> None:
    library = native.locate_engine()
    library.parent.mkdir(parents=True)
    library.write_text("not a library")
    result = run_command("build")
    assert result.returncode == 2
    assert str(library) in result.stderr


def test_prover_cannot_be_compiled_without_rust() -> None:
    result = run_python("-c", "from sequencer.node.extensions.cargo import build_prover; build_prover()")
    assert "BuildError" in result.stderr
    assert "https://rustup.rs" in result.stderr


@pytest.mark.parametrize(
    ("is_built", "is_ci", "summary"),
    [
        pytest.param(True, "false", "1 passed", marks=needs_engine, id="compiled"),
        pytest.param(False, "false", "1 skipped", id="skipped"),
        pytest.param(False, "true", "1 failed", id="mandatory in CI"),
    ],
)
def test_evm_test_runs_after_a_build_and_is_otherwise_skipped_except_in_ci(
    cargo: Cargo, monkeypatch: pytest.MonkeyPatch, is_built: bool, is_ci: str, summary: str
) -> None:
    cargo.install(WORKING_CARGO)
    if is_built:
        assert run_command("build").returncode == 0
    monkeypatch.setenv("CI", is_ci)
    result = run_python("-m", "pytest", "-n0", "tests/unit/replica/test_execution_lag.py", "-k", "dead_executors")
    assert summary in result.stdout
    assert cargo.count_runs() == int(is_built), "pytest must not start a build"
