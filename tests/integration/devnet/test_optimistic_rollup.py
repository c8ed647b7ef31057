"""Optimistic rollups on a devnet: the example and the guide."""

import pytest

from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import needs_foundry

pytestmark = [pytest.mark.release, pytest.mark.timeout(400)]


@needs_foundry
@pytest.mark.guide("secured-rollups", "example fraud")
def test_example_fraud_stops_the_theft_only_with_a_watcher(terminal: Terminal) -> None:
    # The window is longer, because the watcher may get little CPU beside other tests.
    program = "from examples import fraud; fraud.WINDOW_SECONDS = 12; from sequencer.cli.main import main; exit(main())"
    terminal.run("example fraud", replace={"sequencer": f"env PYTHONPATH='{ROOT}' python -c '{program}'"})


@pytest.mark.guide("secured-rollups", "Start one", "Run a watcher")
def test_step_of_the_guide_commits_and_its_watcher_becomes_healthy(terminal: Terminal) -> None:
    terminal.start_pruned_devnet("--validators 1")
    terminal.follow(before="bundle trace")
    terminal.run("bundle trace", replace={"ID": "$ID"})
    assert "running" in terminal.run("sequencer status")["window_clock"]
    terminal.run("init", f"--rpc {terminal.get_address(8700)}")
    terminal.follow()
    terminal.wait_until_healthy(8700)
