"""CometBFT's unmodified kvstore on a data rollup."""

from __future__ import annotations

import os
import shutil

import pytest

from examples.kvstore import INSTALL_COMMAND
from tests.support.terminal import Terminal


@pytest.mark.slow
@pytest.mark.skipif(
    shutil.which("abci-cli") is None and not os.environ.get("CI"),
    reason=f"abci-cli is not on PATH; run `{INSTALL_COMMAND}`",
)
@pytest.mark.guide("data-rollups", "example kvstore")
def test_A22_killed_and_fresh_kvstore_agree_on_the_valid_and_paid_entries(terminal: Terminal) -> None:
    checks = "resumed", "copies_agree", "only_valid_entries", "unpaid_aborted", "invalid_paid"
    assert terminal.run("example kvstore", "--json").result["checks"] == dict.fromkeys(checks, True)
