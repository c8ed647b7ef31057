"""Cases for the executor of a client rollup, which test A38 without Ethereum transactions."""

from dataclasses import replace
from typing import Any

from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.executors.client import FAILING_TRANSACTION
from sequencer_spec.generators.execution.scenario import leg, op
from sequencer_spec.generators.replication.rollups import OWN, RollupScenario
from sequencer_spec.generators.replication.scenario import WRONG_DIGEST, Suite
from sequencer_spec.types.attestation import RootAttestation
from sequencer_spec.types.genesis import CLIENT_VM
from sequencer_spec.types.primitives import Digest

MIN_GAS = 21_000


class ClientScenario(RollupScenario):
    """A scenario in which `OWN` is a client rollup."""

    def __init__(self, observe: str) -> None:
        super().__init__(observe, own={"vm": CLIENT_VM, "state": (), "gas_per_second": 2**22})

    def add_transaction(self, transaction: bytes = b"pay", **options: Any) -> Digest:
        """Put a bundle of one transaction in the next block and return its id. With `no_verdict=True`, it is plain."""
        return self.add_bundle(leg(OWN, op("execute", MIN_GAS), entries=[transaction]), **options)

    def make_roots(self) -> RootAttestation:
        """Return the rollup's roots, with the hash of its newest record."""
        return replace(make_root_attestation(self.state, OWN), receipt_root=self.node.client_chain.hashes[-1])


def add_cases(suite: Suite) -> None:
    """Add the cases of this module."""
    name = "A client rollup's verdict waits until a block has taken the bundle"
    scenario = suite.case(name, "A38b.1", ClientScenario("verdict"))
    first = scenario.add_transaction()
    scenario.deliver_block()
    scenario.expect_verdicts(yes=[first])
    second = scenario.add_transaction()
    failing = scenario.add_transaction(FAILING_TRANSACTION)
    scenario.deliver_block()
    scenario.expect_published([])
    scenario.deliver_block(scenario.predict(first))
    scenario.expect_verdicts(yes=[second], no=[failing])

    name = "A client rollup's roots carry the hash of its last record"
    scenario = suite.case(name, "A38c.1", ClientScenario("roots"))
    scenario.add_transaction(FAILING_TRANSACTION, no_verdict=True)
    committed = scenario.add_transaction()
    aborted = scenario.add_transaction(FAILING_TRANSACTION)
    scenario.deliver_block()
    scenario.deliver_block(scenario.predict(committed), scenario.predict(aborted))
    scenario.expect_published(["roots 2"])
    scenario.add_transaction(no_verdict=True)
    scenario.deliver_block()
    scenario.deliver_block(scenario.make_roots())
    scenario.expect_published(["roots 4"])

    name = "A committed bundle that fails in the client freezes a client rollup"
    scenario = suite.case(name, "A38d.1", ClientScenario("roots verdict"), is_negative=True)
    failing = scenario.add_transaction(FAILING_TRANSACTION)
    scenario.deliver_block()
    scenario.add_transaction()
    scenario.deliver_block(scenario.make_false_yes(failing))
    scenario.deliver_block()
    scenario.expect_published([])

    name = "Another certified hash freezes a client rollup"
    scenario = suite.case(name, "A38d.2", ClientScenario("verdict"), is_negative=True)
    scenario.add_transaction(no_verdict=True)
    scenario.deliver_blocks(2)
    scenario.deliver_block(replace(scenario.make_roots(), receipt_root=WRONG_DIGEST))
    scenario.add_transaction()
    scenario.deliver_block()
    scenario.expect_published([])
