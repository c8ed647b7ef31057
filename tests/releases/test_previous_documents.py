"""The README, the tutorial and the examples of the previous release work with this program.

The tests take those files from git's history, apply `UPGRADE_STEPS` to them, and run them as their reader would.
"""

import os
import re
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest

from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import SyncEvmClient, derive_key, get_address, load_contract
from tests.support.changelog import read_incompatible_changes
from tests.support.guides import Step, parse_steps
from tests.support.plugins import install_example
from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import NODE_MODULES, needs_engine, needs_foundry, needs_node, needs_prover
from tests.unit.specs.markdown import read_fenced

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]


class UpgradeStep(NamedTuple):
    """An edit to a file of the previous release, which the changelog tells its users to make."""

    path: str
    old: str
    new: str
    reason: str
    """A quotation from the entry under "Incompatible changes" that announces the break."""


PREVIOUS_RELEASE = "abbd0c246"
"""The commit of the previous release. Empty `UPGRADE_STEPS` when you change it."""
UPGRADE_STEPS: list[UpgradeStep] = []

EXAMPLES_FOR_A_DEVNET = [
    *("arbitrage", "channel", "external_swap", "flashswap", "guard", "margin"),
    *("orderbook", "rebalance", "route", "swap", "transfer"),
]
EXAMPLES_WITH_OWN_DEVNET = {
    "bridge": [needs_engine, needs_foundry],
    "erc20": [needs_engine, needs_foundry, needs_node],
    "fork": [needs_engine],
    "fraud": [needs_engine, needs_foundry],
    "frontrun": [],
    "mixed": [needs_engine],
    "private": [],
    "solana": [],
    "staking": [],
    "validity": [needs_prover, pytest.mark.timeout(1_200)],
}


def run_git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=True).stdout


def apply_step(step: UpgradeStep, entries: list[str]) -> None:
    """Edit a file in the working directory, provided that one of the changelog's entries gives the step's reason."""
    assert any(step.reason in entry for entry in entries), f"no incompatible change says {step.reason!r}"
    text = Path(step.path).read_text()
    assert step.old in text, f"{step.path} does not contain {step.old!r}"
    Path(step.path).write_text(text.replace(step.old, step.new))


@pytest.fixture
def reader(terminal: Terminal) -> Terminal:
    """A terminal in a directory with the previous release's documents and examples, but none of its other code."""
    try:
        run_git("cat-file", "-e", f"{PREVIOUS_RELEASE}^{{commit}}")
    except FileNotFoundError, subprocess.CalledProcessError:
        pytest.skip(f"needs the commit {PREVIOUS_RELEASE}; use a git clone, and run `git fetch --unshallow`")
    Path("docs").unlink()  # The terminal links to the working tree's documents.
    # An example of the guides is a symbolic link into the template of new projects.
    archive = run_git("archive", PREVIOUS_RELEASE, "README.md", "docs", "examples", "sequencer/cli/template")
    subprocess.run(["tar", "-x"], input=archive, check=True)
    Path("clients").symlink_to(ROOT / "clients")
    Path("node_modules").symlink_to(NODE_MODULES)

    # The old changelog begins with its own version.
    version = next(iter(read_incompatible_changes(run_git("show", f"{PREVIOUS_RELEASE}:CHANGELOG.md").decode())))
    changes = read_incompatible_changes((ROOT / "CHANGELOG.md").read_text())
    newer = list(changes)[: list(changes).index(version)]
    assert len(newer) <= 1, f"set PREVIOUS_RELEASE to the commit of {newer[1]}"
    for step in UPGRADE_STEPS:
        apply_step(step, [entry for each in newer for entry in changes[each]])
    return terminal


@pytest.fixture
def no_engine(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the EVM engine, because the README and the tutorial promise to need no compiler."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))


def open_document(path: str) -> list[Step]:
    """Save the programs that a document tells its reader to save, and return its commands."""
    text = Path(path).read_text()
    for name, program in re.findall(r"this as `(\w+\.py)`.*?```python\n(.*?)```", text, re.DOTALL):
        Path(name).write_text(program)
    return list(parse_steps(text))


@pytest.mark.usefixtures("no_engine")
def test_commands_print_what_the_previous_readme_shows(reader: Terminal) -> None:
    # The introduction's other commands install uv and run the tests.
    steps = open_document("README.md")
    start = next(step for step in steps if step.is_in("sequencer devnet"))
    later = [step for step in steps if step.section != "Shared sequencer" and step.command != start.command]
    reader.pending = [start, *later]
    devnet = reader.run("sequencer devnet")
    reader.follow()
    reader.stop(devnet)
    reader.check_finished()


@pytest.mark.usefixtures("no_engine")
def test_programs_and_commands_print_what_the_previous_tutorial_shows(reader: Terminal) -> None:
    reader.pending = open_document("docs/tutorial.md")
    devnet = reader.run("sequencer devnet")
    reader.follow(before="Verify the receipt")
    reader.stop(devnet)
    reader.follow()
    reader.check_finished()


@needs_engine
@pytest.mark.parametrize("name", EXAMPLES_FOR_A_DEVNET)
def test_previous_example_passes_on_a_devnet(reader: Terminal, name: str) -> None:
    reader.enter("sequencer devnet --evm --validators 1")
    node = reader.devnet["executors"][0] if name == "external_swap" else reader.devnet
    # `sequencer example` would run the working tree's example.
    reader.enter(f"python -m examples.{name} {node['rpc']}")
    reader.check_finished()


@pytest.mark.parametrize("name", [pytest.param(name, marks=marks) for name, marks in EXAMPLES_WITH_OWN_DEVNET.items()])
def test_previous_example_passes_on_its_own_devnet(reader: Terminal, name: str) -> None:
    reader.enter(f"python -m examples.{name}")


@needs_engine
@needs_node
def test_previous_wallet_example_builds_its_page_and_deploys_its_contracts(reader: Terminal) -> None:
    reader.stop(reader.enter("python -m examples.wallet"))


def test_every_previous_example_has_a_test(reader: Terminal) -> None:
    programs = {path.stem for path in Path("examples").glob("*.py") if '"__main__"' in path.read_text()}
    assert programs == {*EXAMPLES_FOR_A_DEVNET, *EXAMPLES_WITH_OWN_DEVNET, "wallet"}


def test_snippets_of_the_previous_examples_import_the_previous_modules(reader: Terminal) -> None:
    snippets = read_fenced(Path("examples/README.md").read_text(), "python")
    assert snippets
    Path("snippets.py").write_text("\n".join([*snippets, "import examples", "print(examples.__file__)"]))
    assert reader.enter("python snippets.py").has_printed(str(Path("examples/__init__.py").resolve()))


def test_bundle_files_of_the_previous_guides_commit(reader: Terminal) -> None:
    reader.enter("sequencer devnet --validators 1")
    paths = sorted(Path("docs/examples/bundles").glob("*.json"))
    assert paths
    for path in paths:
        assert reader.enter(f"sequencer bundle send {path}")["status"].startswith("committed")


@needs_engine
@needs_node
def test_programs_of_the_previous_evm_guide_commit(reader: Terminal) -> None:
    reader.enter("sequencer devnet --evm --validators 1")
    key = derive_key(0)
    arguments = encode_call("(string,string,address,uint256)", "Gold", "GLD", get_address(key), 1_000)
    with SyncEvmClient(reader.devnet["rpc"]) as evm:
        (token,) = {evm.deploy(chain, load_contract("Token").bytecode + arguments, key=key) for chain in (901, 902)}
    bob = get_address(derive_key(1))
    reader.enter(f"export RPC={reader.devnet['rpc']} KEY=0x{key.hex()} TOKEN=0x{token.hex()} BOB=0x{bob.hex()}")
    assert reader.enter("python docs/examples/bundles/transfer.py").has_printed("proven: COMMIT")
    assert reader.enter("node docs/examples/bundles/transfer.mjs").has_printed("committed 0x…")


def test_previous_plugin_vm_commits_its_bundles(reader: Terminal, monkeypatch: pytest.MonkeyPatch) -> None:
    package = Path("docs/examples/counter-vm")
    site = Path("site").resolve()
    install_example(site, package)
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)
    reader.enter("sequencer devnet --validators 1 --rollups alpha,mine:counter")
    for name in ("bundle.json", "purchase.json"):
        assert reader.enter(f"sequencer bundle send {package / name}")["status"].startswith("committed")


def test_upgrade_step_applies_only_if_it_is_announced_and_fits_the_file(tmp_path: Path) -> None:
    script = tmp_path / "script.sh"
    script.write_text("sequencer chaos --old 1")
    step = UpgradeStep(str(script), "--old", "--new", reason="`chaos --old` is gone")
    entries = ["`chaos --old` is gone. Use `--new`."]
    with pytest.raises(AssertionError, match="no incompatible change"):
        apply_step(step, ["`chaos --seed` is gone. Use `--seeds`."])
    apply_step(step, entries)
    assert script.read_text() == "sequencer chaos --new 1"
    with pytest.raises(AssertionError, match="does not contain"):
        apply_step(step, entries)
