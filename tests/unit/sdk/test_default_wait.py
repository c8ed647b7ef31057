"""A sender who keeps the defaults learns the outcome of a bundle whose rollup gives no verdict."""

import pytest

from sequencer.cli.commands.bundle import WAIT_SECONDS
from sequencer.protocol.chain.deadlines import make_deadline_rules
from sequencer.protocol.parameters import Parameters
from sequencer.sdk.client import DEFAULT_WAIT_SECONDS


@pytest.mark.parametrize("wait_seconds", [DEFAULT_WAIT_SECONDS, WAIT_SECONDS], ids=["sdk", "command"])
def test_default_wait_outlasts_the_longest_wait_of_a_bundle(wait_seconds: float) -> None:
    parameters = Parameters()
    rules = make_deadline_rules(parameters.timeout_ticks, faulty_run=1)
    assert wait_seconds * 1_000 > rules.max_wait_ticks * parameters.idle_ms
