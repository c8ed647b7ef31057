"""Failures on an embedded EVM rollup do not cost the bundles behind them a round of consensus each (A14, A48)."""

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.items.outcome import Status
from sequencer.replica.executors.speculative_execution import Speculation
from sequencer.replica.executors.verdict_pool import VerdictPool
from tests.support.core.executors import make_list
from tests.support.init_network import ATTACKER, HONEST, OTHER, InitNetwork
from tests.support.tools import needs_engine

EMBEDDED = 1
EXTERNAL = 2


@needs_engine
def test_A14b_one_list_decides_mixed_bundles_that_fail_on_their_embedded_rollup() -> None:
    network = InitNetwork("--rollups", "near:evm,far:evm:executors=1")
    network.engine = start_engine(network.genesis, frozenset({EXTERNAL}))
    wrappers = [
        network.wrap(
            network.keys["bob"],
            network.transaction(EMBEDDED, sender, to=OTHER, value=wei),
            network.transaction(EXTERNAL, sender, to=OTHER, value=1),
        )
        for sender, wei in ((ATTACKER, 10**40), (HONEST, 1))
    ]
    assert network.run(*wrappers) == ["PENDING", "PENDING"]
    verdicts = Speculation(network.engine, EXTERNAL).predict(VerdictPool(network.engine))
    network.run(network.certify(make_list(*verdicts)))
    assert [decision.status for decision in network.block.decisions] == [Status.ABORT, Status.COMMIT]
