"""A fault script of the guide and the simulator, on a machine that has not compiled the EVM engine."""

from pathlib import Path

import pytest

from tests.support.guides import read_blocks
from tests.support.terminal import Terminal

pytestmark = pytest.mark.usefixtures("no_engine")


@pytest.mark.guide("fault-injection", "Cut the power after a verdict")
def test_fault_script_prints_what_the_guide_shows(terminal: Terminal) -> None:
    (script,) = read_blocks("fault-injection", "Cut the power after a verdict", "python")
    Path("attack.py").write_text(script)
    terminal.follow()


def test_simulator_passes_a_seed_with_its_default_options(terminal: Terminal) -> None:
    report = terminal.enter("sequencer simulate --seeds 0:1 --json").result
    assert (report["seeds"], report["violations"]) == (1, [])
