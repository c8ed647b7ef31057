"""`sequencer example solana`."""

from __future__ import annotations

import sys

import pytest

from examples.solana import load_demo
from sequencer.sdk import LocalError
from tests.support.terminal import Terminal


@pytest.mark.release
@pytest.mark.guide("your-chain", "example solana")
def test_solana_swap_commits_and_aborts_as_the_guide_shows(terminal: Terminal) -> None:
    job = terminal.run("example solana")
    assert job.has_printed("  solana  alice 1,000,010  bob   999,990", "  alpha   alice   999,986  bob 1,000,014")


def test_missing_solders_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "examples.clients.solana.demo", raising=False)
    monkeypatch.setitem(sys.modules, "solders", None)
    with pytest.raises(LocalError, match="--extra solana"):
        load_demo("solana")
