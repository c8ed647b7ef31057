"""The fault scripts pass on real processes and in virtual time, where a seed determines the whole run."""

import os
import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.guides import read_blocks
from tests.support.repository import ROOT

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]
SCRIPTS = sorted((ROOT / "scripts/fault_injection").glob("[a-z]*.py"))


def read_trace_hash(summary: str) -> str:
    (trace_hash,) = re.findall(r"trace hash (\w+)", summary)
    return str(trace_hash)


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.stem)
def test_fault_script_imports_only_public_names(script: Path) -> None:
    modules = re.findall(r"^\s*(?:from|import) ((?:sequencer|p2p)\S*)", script.read_text(), re.MULTILINE)
    assert set(modules) == {"sequencer.testing"}


@pytest.mark.parametrize(
    ("script", "time"),
    [
        pytest.param(script, time, id=f"{script.stem}-{time}")
        for script in SCRIPTS
        for time in ("real", "virtual")
        if time == "virtual" or 'time="virtual"' not in script.read_text()
    ],
)
def test_fault_script_passes(
    script: Path, time: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SEQUENCER_TIME", time)
    monkeypatch.setenv("SEQUENCER_SEED", "1" if time == "virtual" else "")
    runpy.run_path(str(script), run_name="__main__")
    summary = capsys.readouterr().err
    assert f"Exercised: {time}" in summary
    assert summary.splitlines()[-1].startswith("Passed")


def test_virtual_script_of_the_guide_cuts_the_power_twice(capsys: pytest.CaptureFixture[str]) -> None:
    (source,) = read_blocks("fault-injection", "Run it in virtual time", "python")
    exec(source, {})
    assert "faults: 2 power_cut, 1 stall_writes" in capsys.readouterr().err


def test_directed_attack_of_the_guide_holds_and_drops_messages(capsys: pytest.CaptureFixture[str]) -> None:
    (source,) = read_blocks("fault-injection", "Hold or drop chosen messages", "python")
    exec(source, {})
    assert "faults: 1 drop, 1 hold" in capsys.readouterr().err


@pytest.mark.guide("fault-injection", "Wipe or restore a disk")
def test_script_of_the_guide_restores_an_executor_and_wipes_a_validator(terminal):
    (source,) = read_blocks("fault-injection", "Wipe or restore a disk", "python")
    Path("lost_disk.py").write_text(source)
    terminal.follow()


SCRIPT_WITH_ALL_FAULTS = """
from sequencer.testing import Checker, Devnet

with Devnet(full_nodes=1, time="virtual") as devnet, Checker(devnet, rate=4) as checker:
    devnet.loss("val0", 0.1)
    devnet.clock_skew("val1", 2)
    devnet.cpu_cost("val2", 2)
    devnet.partition(["full0"])
    devnet.hold("commitment_vote", sender="val0")
    devnet.drop("finalize", receiver="val1")
    devnet.pause("gamma-0")
    devnet.stall_writes("val3")
    devnet.wait_for_height(["val2"], devnet.get_height("val2") + 2)
    devnet.power_cut("val3")
"""


def test_seed_gives_the_same_hash_in_a_used_interpreter_and_in_a_fresh_one_that_competes_for_the_cpu(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    script = tmp_path / "script.py"
    script.write_text(SCRIPT_WITH_ALL_FAULTS)
    monkeypatch.setenv("SEQUENCER_SEED", "7")
    environment = {**os.environ, "PYTHONHASHSEED": "random"}
    with subprocess.Popen([sys.executable, script], env=environment, stderr=subprocess.PIPE, text=True) as fresh:
        runpy.run_path(str(script))
        _, summary = fresh.communicate()
    assert read_trace_hash(capsys.readouterr().err) == read_trace_hash(summary)
