"""The README's quick start, on real processes."""

import pytest

from tests.support.terminal import Terminal


@pytest.mark.guide("README", "sequencer devnet", "Quick start", "How it works")
def test_quick_start_prints_what_the_readme_shows(terminal: Terminal) -> None:
    terminal.run("sequencer devnet")
    terminal.follow()
