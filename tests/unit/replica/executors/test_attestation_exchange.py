"""An executor votes while it keeps up with the chain and stays silent while it catches up."""

import pytest

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.host.effects import PublishExecutorVotes
from sequencer.replica.executors.attestation_exchange import AttestationExchange
from sequencer.replica.executors.identity import RollupNodeIdentity
from tests.support.core.committee import VERIFY
from tests.support.core.executors import GAMMA, GENESIS, LogHarness, make_executor_signer, put

MAX_LAG = GENESIS.parameters.max_delivery_lag


@pytest.mark.parametrize(("lag", "votes"), [(0, 1), (MAX_LAG, 1), (MAX_LAG + 1, 0)])
def test_A14_executor_votes_up_to_the_lag_at_which_leaders_stop_ordering(lag: int, votes: int) -> None:
    """If it stopped earlier, ordinary load could get a healthy rollup suspended."""
    engine = start_engine(GENESIS, frozenset({GAMMA}))
    identity = RollupNodeIdentity.from_executor_key(GAMMA, make_executor_signer(GAMMA, 0))
    exchange = AttestationExchange(VERIFY, False, identity, engine)
    chain = LogHarness(engine)
    exchange.on_executed(chain.order(chain.sign(put(GAMMA, "k"))))
    effects = exchange.poll(lag, is_lag_known=True)
    assert sum(len(each.votes) for each in effects if isinstance(each, PublishExecutorVotes)) == votes
