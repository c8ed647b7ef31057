"""A script or a command obeys each variable that selects faults, seeds or time, or else fails and names it."""

import os
import subprocess
import sys

import pytest

from sequencer.cli.main import main

SCRIPT = """
from sequencer.testing import Devnet, inject_faults

with Devnet(1, "alpha", time="virtual", seed=1):
    pass
with Devnet(1, "alpha", time="virtual", seed=2) as devnet:
    {last_step}
"""


@pytest.mark.release
@pytest.mark.parametrize(
    ("variable", "value", "last_step", "is_obeyed"),
    [
        ("SEQUENCER_FAULTS", "faults.txt", "pass", False),
        ("SEQUENCER_FAULTS", "faults.txt", "inject_faults(devnet, seconds=1)", True),
        ("SEQUENCER_SEEDS", "1-2", "pass", False),
        ("SEQUENCER_SEED", "3", "pass", False),
        ("SEQUENCER_SEED", "2", "pass", True),
        ("SEQUENCER_TIME", "real", "pass", False),
    ],
)
def test_script_fails_unless_one_of_its_devnets_obeys(variable, value, last_step, is_obeyed, tmp_path):
    (tmp_path / "faults.txt").write_text("0.5 pause('val0')")
    command = [sys.executable, "-c", SCRIPT.format(last_step=last_step)]
    environment = {**os.environ, variable: value}
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert (run.returncode, variable in run.stderr.splitlines()[-1]) == ((0, False) if is_obeyed else (1, True))


@pytest.mark.parametrize(
    ("command", "variable", "value"),
    [
        ("chaos", "SEQUENCER_TIME", "virtual"),
        ("chaos --seed 1", "SEQUENCER_SEED", "2"),
        ("chaos", "SEQUENCER_SEEDS", "1-2"),
        ("simulate", "SEQUENCER_TIME", "real"),
        ("simulate", "SEQUENCER_SEEDS", "1-2"),
        ("simulate", "SEQUENCER_FAULTS", "faults.txt"),
        ("devnet --port 0", "SEQUENCER_TIME", "virtual"),
        ("devnet --port 0", "SEQUENCER_SEED", "2"),
        ("devnet --port 0", "SEQUENCER_FAULTS", "faults.txt"),
    ],
)
def test_command_refuses_a_variable_that_it_would_ignore(command, variable, value, monkeypatch, capsys):
    monkeypatch.setenv(variable, value)
    assert main(command.split()) == 2
    assert variable in capsys.readouterr().err
