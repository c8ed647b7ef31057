"""An executor speaks while it keeps up with a network under load, and is silent while it catches up. # A14"""

from __future__ import annotations

import pytest

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.interop.attestation_exchange import AttestationExchange
from sequencer.interop.attester import ExecutorIdentity
from tests.support.committee import VERIFY, at
from tests.support.executors import GAMMA, GENESIS, EngineHarness, make_executor_signer, put

MAX_LAG = GENESIS.parameters.max_delivery_lag


@pytest.mark.parametrize(("lag", "votes"), [(0, 1), (MAX_LAG, 1), (MAX_LAG + 1, 0)])
def test_A14_executor_votes_while_leaders_still_order(lag: int, votes: int) -> None:
    """Leaders order until they lag so far: an executor that fell silent before would have living rollups suspended."""
    executor = ExecutionEngine(GENESIS, frozenset({GAMMA}))
    identity = ExecutorIdentity(GAMMA, 0, make_executor_signer(GAMMA, 0))
    exchange = AttestationExchange(GENESIS, VERIFY, None, identity, executor, None)
    chain = EngineHarness(executor)
    exchange.on_executed(chain.order(chain.sign(put(GAMMA, "k"))), (), at(10**6))
    assert sum(len(publication.votes) for publication in exchange.poll(lag, at(10**6))) == votes
