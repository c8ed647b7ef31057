"""A leader puts the certificates that it holds into its own block, and the next leader makes up for one that does not.

Rollup gamma needs two of its three executors for a certificate.
"""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.items.attestation import BundleVerdict, Verdict
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import RollupId
from sequencer.testing.byzantine.executors import invert
from tests.support.core.executor_cluster import ExecutorCluster
from tests.support.core.executors import DELTA, EMPTY_ASSUMPTION, GAMMA, GENESIS, make_list, put, sign_vote


class PendingBundle(ExecutorCluster):
    """Idle validators that have executed a bundle on gamma and delta. The test plays the executors."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        super().__init__(genesis)
        self.bundle = self.chain.sign(put(GAMMA, "x"), put(DELTA, "x"))
        self.submit_all(self.bundle)
        engines = [replica.engine for replica in self.replicas.values()]
        self.run(10_000, lambda: all(engine.state.latest.pending for engine in engines))
        self.ordered_height = engines[0].state.height
        self.run(self.now_ms + genesis.parameters.pace_ms)

    def gossip(self, rollup: RollupId, verdict: Verdict = Verdict.YES) -> list[Proposal]:
        """Give all validators a rollup's votes, and return the proposals with which they respond."""
        yes = BundleVerdict(rollup, self.bundle.id, Verdict.YES, "", (), EMPTY_ASSUMPTION)
        signed = make_list(yes if verdict is Verdict.YES else invert(yes), height=self.ordered_height)
        seats = range(self.genesis.item_rules.executor_sets[rollup].threshold)
        event = events.ExecutorVotesReceived(tuple(sign_vote(signed, seat, self.genesis) for seat in seats))
        effects = [effect for index in self.replicas for effect in self.handle(index, event)]
        messages = [effect.message for effect in effects if isinstance(effect, out.Broadcast)]
        return [message for message in messages if isinstance(message, Proposal)]

    def count_certificates(self) -> int:
        """Let a round of leaders pass, and return the number of items other than the bundle in all lanes."""
        height = max(self.heights) + 4
        self.run(self.now_ms + 20_000, lambda: min(self.heights) >= height)
        return sum(len(decode_payload(batch.payload)) for batch in self.disks[0].batches.values()) - 1


@pytest.mark.parametrize("validators", [1, 4])
def test_P4_idle_leader_waits_for_the_second_yes_and_decides_the_bundle_in_its_block(validators: int) -> None:
    cluster = PendingBundle(replace(GENESIS, validators=GENESIS.validators[:validators]))
    assert cluster.gossip(GAMMA) == []
    (proposal,) = cluster.gossip(DELTA)
    cluster.run_until_decided(cluster.bundle)
    height, decision = cluster.decisions[cluster.bundle.id]
    assert (height, decision.status) == (proposal.header.height, Status.COMMIT)
    assert cluster.count_certificates() == 2


def test_P4_no_starts_a_block_at_once() -> None:
    assert PendingBundle().gossip(GAMMA, Verdict.NO)


def test_P4_lone_yes_goes_with_the_next_block_and_still_counts_after_a_restart() -> None:
    cluster = PendingBundle()
    cluster.gossip(GAMMA)
    assert cluster.count_certificates() == 1
    for index in range(4):
        cluster.restart(index)
    cluster.count_certificates()
    assert cluster.gossip(DELTA)


def test_A14h_certificates_of_an_abandoned_block_are_ordered_without_a_copy() -> None:
    cluster = PendingBundle()
    cluster.gossip(GAMMA)
    cluster.is_dropped = lambda _source, _target, message: isinstance(message, Proposal)
    (abandoned,) = cluster.gossip(DELTA)
    cluster.is_dropped = lambda _source, _target, message: message == abandoned
    (decision,) = cluster.run_until_decided(cluster.bundle)
    assert decision.status is Status.COMMIT
    assert abandoned.header not in [block.header for block in cluster.disks[0].blocks]
    assert cluster.count_certificates() == 2


def test_A14h_leaders_do_not_repeat_the_certificates_of_unexecuted_blocks() -> None:
    cluster = ExecutorCluster(replace(GENESIS, parameters=replace(GENESIS.parameters, pace_ms=0)))
    for index in range(3):
        cluster.start_executor(index)
    bundles = [cluster.chain.sign(put(GAMMA, f"k{number}")) for number in range(12)]
    for bundle in bundles:
        cluster.submit_all(bundle)
        cluster.run(cluster.now_ms + 5)
    cluster.run_until_decided(*bundles)
    results = [result for effect in cluster.find(0, out.StoreExecution) for result in effect.block.results]
    assert [result for result in results if result.reason == "DUPLICATE"] == []


@pytest.mark.parametrize("is_silent", [False, True], ids=["omitting", "silent"])
@pytest.mark.parametrize("view", range(1, 5))
def test_A8f_grace_period_outlasts_a_faulty_leader_and_then_one_that_lacks_the_votes(
    view: int, is_silent: bool
) -> None:
    cluster = ExecutorCluster()
    faulty = GENESIS.committee.get_leader(view)
    unaware = GENESIS.committee.get_leader(view + 1)
    post = cluster._post

    def lose_votes(index: int, delay_ms: int, event: events.Event) -> None:
        if index not in (faulty, unaware) or not isinstance(event, events.ExecutorVotesReceived):
            post(index, delay_ms, event)

    cluster._post = lose_votes  # type: ignore[method-assign]  # drops votes
    cluster.is_dropped = lambda source, _, message: is_silent and source == faulty and isinstance(message, Proposal)
    cluster.start_executor(0)
    cluster.start_executor(1)
    bundle = cluster.chain.sign(put(GAMMA, "x"))
    cluster.submit_all(bundle)
    (decision,) = cluster.run_until_decided(bundle)
    assert decision.status is Status.COMMIT
    assert cluster.decisions[bundle.id][0] <= decision.ordered_height + 4
