"""An executor that restarts far behind the chain."""

import pytest

from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS
from sequencer.protocol.parameters import Parameters
from sequencer.testing import Devnet, wait_until

MISSED_BLOCKS = 400
VOTES = 'sequencer_events_total{event="gossip_verdicts_published"}'
OPTIONS = ["--param", "idle_ms=10", "--param", "pace_ms=10"]


@pytest.mark.release
def test_A14_restarted_executor_publishes_no_vote_until_it_has_caught_up() -> None:
    with Devnet(validators=1, rollups="gamma:transfer:executors=1", options=OPTIONS, time="virtual", seed=1) as devnet:
        (executor,) = devnet.executors
        devnet.kill(executor)
        devnet.wait_for_height(["val0"], devnet.get_height("val0") + MISSED_BLOCKS, 120)
        head = devnet.get_height("val0")
        devnet.restart(executor)

        def has_voted() -> bool:
            return devnet.is_responding(executor) and bool(devnet.get_metrics(executor).get(VOTES))

        wait_until(has_voted, 60, "the executor's first vote")
        # The reported height trails the engine's by up to one response of blocks, which are still being stored.
        assert head - devnet.get_height(executor) <= Parameters().max_delivery_lag + MAX_SYNC_BLOCKS
