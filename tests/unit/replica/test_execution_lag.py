"""Slow execution of Ethereum transactions does not use up the time of bundles on external rollups (O1c)."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.host import events
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from tests.support.core.evm import CHAIN_A, CHAIN_B, MAX_ITEM_GAS, EvmHarness, encode_plain, make_evm_genesis
from tests.support.core.executor_cluster import ExecutorCluster
from tests.support.core.executors import ALPHA, GAMMA, GENESIS, put
from tests.support.core.replicas import is_executed, is_running_evm

LOOP = bytes.fromhex("5b5f56")
"""JUMPDEST, PUSH0, JUMP."""
SLICE_MS = 700
"""With slices this slow, a loop that uses all its gas takes about 20 seconds."""


class SlowCluster(ExecutorCluster):
    """A cluster whose `slow` nodes need `SLICE_MS` for each slice of the EVM."""

    def __init__(self, genesis: Genesis, slow: Iterable[int] | None = None) -> None:
        self.slow = slow
        super().__init__(genesis)

    def _post(self, index: int, delay_ms: int, event: events.Event) -> None:
        is_slow = isinstance(event, events.Continued) and (self.slow is None or index in self.slow)
        super()._post(index, SLICE_MS if is_slow and is_running_evm(self.replicas[index]) else delay_ms, event)

    def submit_loop(self, chain_id: int = CHAIN_A) -> None:
        """Submit a transaction that loops, and run until its block is final."""
        item = encode_plain(EvmHarness(self.genesis).make(chain_id, to=b"", data=LOOP, gas=MAX_ITEM_GAS))
        self.handle(0, events.ItemsSubmitted(chain_id, (item,)))
        self.run(self.now_ms + 200)

    def submit_external(self) -> SignedBundle:
        bundle = self.chain.sign(put(GAMMA, f"key{self.now_ms}"))
        self.submit(1, bundle)
        return bundle

    def count_nullify_votes(self) -> int:
        return sum(record.kind is RecordKind.NULLIFY for disk in self.disks.values() for record in disk.votes)

    def count_proposals(self) -> int:
        return sum(record.kind is RecordKind.PROPOSAL for disk in self.disks.values() for record in disk.votes)


@pytest.fixture
def genesis() -> Genesis:
    return make_evm_genesis(base=GENESIS)


def test_O1c_bundle_behind_a_slow_transaction_commits_and_no_view_times_out(genesis: Genesis) -> None:
    cluster = SlowCluster(genesis)
    for index in range(3):
        cluster.start_executor(index)
    cluster.submit_loop()
    (decision,) = cluster.run_until_decided(cluster.submit_external(), until_ms=90_000)
    assert cluster.now_ms > 20 * cluster.genesis.parameters.idle_ms  # Otherwise the loop was too short to matter.
    assert (decision.status, decision.reason) == (Status.COMMIT, "")
    assert cluster.longest_wait_ticks < genesis.deadline_rules.grace_ticks
    assert cluster.count_nullify_votes() == 0


def test_O1c_bundles_between_slow_transactions_commit(genesis: Genesis) -> None:
    cluster = SlowCluster(genesis)
    for index in range(2):
        cluster.start_executor(index)
    cluster.submit_loop()
    first = cluster.submit_external()
    cluster.submit_loop(CHAIN_B)
    cluster.run(35_000)
    decisions = cluster.run_until_decided(first, cluster.submit_external(), until_ms=150_000)
    assert [decision.status for decision in decisions] == [Status.COMMIT] * 2
    assert cluster.longest_wait_ticks < genesis.deadline_rules.grace_ticks


def test_O1c_dead_executors_and_a_dead_leader_still_time_out_after_a_slow_transaction(genesis: Genesis) -> None:
    cluster = SlowCluster(genesis)
    cluster.submit_loop()
    cluster.stop(3)
    (decision,) = cluster.run_until_decided(cluster.submit_external(), until_ms=90_000)
    assert decision.reason == "TIMEOUT:gamma"
    assert cluster.count_nullify_votes() > 0


def test_O1c_one_slow_validator_keeps_proposing_and_does_not_hold_up_the_others(genesis: Genesis) -> None:
    cluster = SlowCluster(genesis, slow=[3])
    cluster.submit_loop()
    cluster.run(10_000)
    assert cluster.heights[0] > cluster.heights[3] + 15
    assert cluster.count_nullify_votes() == 0


def test_O1c_network_with_executors_keeps_ordering_during_a_slow_transaction(genesis: Genesis) -> None:
    cluster = SlowCluster(genesis)
    cluster.submit_loop()
    cluster.run(10_000)
    assert cluster.count_proposals() > cluster.heights[0] + 15


@pytest.mark.parametrize(
    ("slow", "stopped", "power"), [([2, 3], [], 100), ([2], [3], 100), ([2], [3], 1)], ids=["two", "one", "never_leads"]
)
def test_L9b_chain_recovers_if_the_quorum_needs_voters_that_lack_the_spam_window(
    genesis: Genesis, slow: list[int], stopped: list[int], power: int
) -> None:
    parameters = replace(genesis.parameters, max_delivery_lag=4)
    validators = tuple(
        replace(validator, power=power if index in slow else 100) for index, validator in enumerate(genesis.validators)
    )
    cluster = SlowCluster(replace(genesis, parameters=parameters, validators=validators), slow)
    for index in stopped:
        cluster.stop(index)
    cluster.submit_loop()
    cluster.run(10_000, lambda: cluster.heights[0] > parameters.max_delivery_lag)
    bundles = []
    for number in range(100):
        bundles.append(cluster.chain.sign(put(ALPHA, f"key{number}")))
        cluster.submit(1, bundles[-1])
        cluster.run(cluster.now_ms + 25)
    cluster.run(15_000)
    assert cluster.heights[0] > cluster.heights[2] + parameters.max_delivery_lag

    cluster.run(30_000, lambda: is_executed(cluster, bundles[-1].id))
    assert all(is_executed(cluster, bundle.id) for bundle in bundles)
