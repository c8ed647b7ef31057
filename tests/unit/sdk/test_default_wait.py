"""A sender who keeps the defaults learns the outcome of a bundle whose rollup gives no verdict."""

from __future__ import annotations

import pytest

from sequencer.cli.commands.bundle import WAIT_SECONDS
from sequencer.protocol.parameters import Parameters
from sequencer.sdk.builder import DEFAULT_DECIDE_WITHIN
from sequencer.sdk.client import DEFAULT_WAIT_SECONDS


@pytest.mark.parametrize("wait_seconds", [DEFAULT_WAIT_SECONDS, WAIT_SECONDS], ids=["sdk", "command"])
def test_default_wait_outlasts_the_default_deadline(wait_seconds: float) -> None:
    assert wait_seconds * 1_000 > DEFAULT_DECIDE_WITHIN * Parameters().idle_ms
