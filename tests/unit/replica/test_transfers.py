"""Replicas deliver each transfer exactly once without help from a client."""

from collections import Counter
from dataclasses import replace

import pytest

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.host import effects as out
from sequencer.protocol.items.assets import make_balance_key, sum_assets
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.primitives import Digest
from tests.support.core.committee import make_payer
from tests.support.core.execution import get_transfer_id
from tests.support.core.executor_cluster import EXECUTOR, ExecutorCluster
from tests.support.core.executors import ALPHA, EXECUTORS, GAMMA, GENESIS

BALANCE = 1_000
PAYER = make_payer(0)
RECIPIENT = make_payer(1)


def fund(rollup: Rollup) -> Rollup:
    """Return the rollup with the transfer VM and a balance for the payer."""
    return replace(rollup, vm="transfer", state=((make_balance_key("USD", PAYER), BALANCE),))


FUNDED_GENESIS = replace(GENESIS, rollups=tuple(fund(rollup) for rollup in GENESIS.rollups))
"""Alpha is embedded, and gamma is external with three executors."""


class TransferHarness:
    """A cluster in which the payer sends 5 USD to a recipient on another rollup."""

    def __init__(self, source: int, destination: int) -> None:
        self.cluster = ExecutorCluster(FUNDED_GENESIS)
        self.destination = destination
        send = Operation("send", (destination, "USD", RECIPIENT, 5))
        leg = Leg(source, PAYER, (), (send,), None)
        self.bundle: SignedBundle = self.cluster.chain.sign(leg)
        self.transfer_id: Digest = get_transfer_id(self.bundle.bundle)
        if GAMMA in (source, destination):
            for index in range(EXECUTORS[GAMMA]):
                self.cluster.start_executor(index)

    def send(self, validator: int = 0) -> None:
        """Submit the bundle and run until that validator has decided it."""
        self.cluster.submit(validator, self.bundle)
        self.cluster.run(10_000, lambda: self.bundle.id in self.get_statuses(validator))

    def get_statuses(self, validator: int = 0) -> dict[Digest, Status]:
        """Return the status of each item that a validator has decided."""
        blocks = [effect.block for effect in self.cluster.find(validator, out.StoreExecution)]
        return {decision.item_id: decision.status for block in blocks for decision in block.decisions}

    def wait(self, validator: int = 0) -> None:
        """Run until the transfer is delivered, and two seconds more."""
        cluster = self.cluster
        cluster.run(cluster.now_ms + 20_000, lambda: self.transfer_id in self.get_statuses(validator))
        cluster.run(cluster.now_ms + 2_000)

    def get_results(self, validator: int = 0) -> list[ItemResult]:
        """Return the result of each ordered delivery of the transfer."""
        blocks = [effect.block for effect in self.cluster.find(validator, out.StoreExecution)]
        return [result for block in blocks for result in block.results if result.item_id == self.transfer_id]

    def assert_arrived_once(self, validator: int = 0) -> None:
        """Assert that exactly one delivery took effect and that the total supply is unchanged."""
        results = Counter(result.reason or result.status.name for result in self.get_results(validator))
        assert results["COMMIT"] == 1
        witness = self.cluster.replicas[max(self.cluster.replicas)].engine
        assert witness.state.latest.get_state(self.destination).get(make_balance_key("USD", RECIPIENT)) == 5
        total = sum(
            (
                sum_assets(witness.state.latest.get_state(rollup).get_entries())
                for rollup in sorted(witness.state.latest.local_rollups)
            ),
            Counter(),
        )
        assert total == {"USD": BALANCE * len(witness.state.latest.local_rollups)}


@pytest.mark.parametrize(("source", "destination"), [(ALPHA, GAMMA), (GAMMA, ALPHA)])
def test_A19_transfer_to_or_from_an_external_rollup_is_delivered_once(source: int, destination: int) -> None:
    transfer = TransferHarness(source, destination)
    transfer.send()
    transfer.wait()
    transfer.assert_arrived_once()
    assert len(transfer.get_results()) == 1


def test_A19_transfer_survives_the_restart_of_every_executor_and_a_validator() -> None:
    transfer = TransferHarness(GAMMA, ALPHA)
    transfer.send()
    for index in range(EXECUTORS[GAMMA]):
        transfer.cluster.kill_executor(index)
    transfer.cluster.restart(1)
    transfer.cluster.run(transfer.cluster.now_ms + 1_000)
    for index in range(EXECUTORS[GAMMA]):
        transfer.cluster.restart_executor(index)
    transfer.wait()
    transfer.assert_arrived_once()
    assert EXECUTOR in transfer.cluster.replicas
