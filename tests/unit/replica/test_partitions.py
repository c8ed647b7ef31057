"""The chain does not fork during a partition and resumes when the partition heals."""

from itertools import combinations

import pytest

from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.items.item import check_items
from sequencer.protocol.items.outcome import Status
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from tests.support.core.committee import VERIFY, at, make_genesis
from tests.support.core.replicas import ReplicaCluster, assert_no_equivocation, assert_prefixes, make_bundle

ALL = tuple(combinations(range(4), 2))
HALVES = ((0, 2), (0, 3), (1, 2), (1, 3))
ALONE = ((0, 1), (0, 2), (0, 3))


def count_committed(cluster: ReplicaCluster, index: int) -> int:
    results = [r for e in cluster.find(index, out.StoreExecution) for r in e.block.results]
    return sum(result.status is Status.COMMIT for result in results)


@pytest.mark.parametrize("pairs", [HALVES, ALL], ids=["halves", "all"])
def test_I12_I1_F5_partition_without_a_quorum_stalls_and_resumes_after_healing(
    pairs: tuple[tuple[int, int], ...],
) -> None:
    cluster = ReplicaCluster()
    cluster.run(700)
    cluster.disconnect(*pairs)
    for number in range(4):
        cluster.submit(number, make_bundle(cluster.genesis, 0, number), request=number + 1)
    cluster.run(1_000)
    before = max(cluster.heights)
    cluster.run(15_000)
    during = max(cluster.heights)
    cluster.heal()
    cluster.run(90_000, lambda: min(count_committed(cluster, i) for i in range(4)) == 4)
    assert during <= before + 1
    assert [count_committed(cluster, index) for index in range(4)] == [4] * 4
    assert_prefixes(cluster)
    assert_no_equivocation(cluster)


def test_I12_isolated_validator_does_not_stop_the_others_and_rejoins() -> None:
    cluster = ReplicaCluster()
    cluster.run(600)
    cluster.disconnect(*ALONE)
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    before = cluster.heights[1]
    cluster.run(8_000)
    assert cluster.heights[1] > before + 3
    cluster.heal()
    cluster.run(30_000, lambda: count_committed(cluster, 0) == count_committed(cluster, 1) == 1)
    assert count_committed(cluster, 0) == count_committed(cluster, 1) == 1
    assert_no_equivocation(cluster)


@pytest.mark.parametrize("pair", [(0, 1), (1, 3), (2, 3)])
def test_I12_all_transactions_commit_with_one_broken_link(pair: tuple[int, int]) -> None:
    cluster = ReplicaCluster()
    cluster.disconnect(pair)
    for number in range(4):
        cluster.submit(number, make_bundle(cluster.genesis, 0, number), request=number + 1)
    cluster.run(40_000, lambda: min(count_committed(cluster, i) for i in range(4)) == 4)
    assert [count_committed(cluster, index) for index in range(4)] == [4] * 4
    assert_prefixes(cluster)


def test_L2b_lane_backlog_from_a_partition_is_executed_after_healing() -> None:
    cluster = ReplicaCluster()
    cluster.run(600)
    cluster.disconnect(*ALL)
    for sequence in range(90):
        payer = sequence % 4
        number = sequence // 4
        cluster.submit(0, make_bundle(cluster.genesis, number, payer), request=sequence + 1)
        cluster.run(cluster.now_ms + 25)
    cluster.heal()
    cluster.run(60_000, lambda: count_committed(cluster, 3) == 90)
    assert count_committed(cluster, 3) == 90
    assert_prefixes(cluster)


def test_I12_chain_progresses_while_links_flap() -> None:
    cluster = ReplicaCluster()
    for number in range(120):
        cluster.disconnect(ALL[number % 6])
        cluster.run(cluster.now_ms + 60)
        cluster.heal()
        cluster.run(cluster.now_ms + 40)
    assert min(cluster.heights) >= 8
    assert_prefixes(cluster)
    assert_no_equivocation(cluster)


def test_full_node_only_gossips_submissions_and_its_timer_advances() -> None:
    genesis = make_genesis()
    replica = Replica(ReplicaConfig(genesis, (), VERIFY))
    effects = list(replica.start(at(0)))
    bundle = make_bundle(genesis, 0)
    effects += replica.handle(events.ItemsSubmitted(1, (bundle.item_bytes,)), at(1))
    check = next(e for e in effects if isinstance(e, out.CheckItems))
    effects += replica.handle(
        events.ItemsChecked(check.request, check_items(check.items, genesis.item_rules, VERIFY)), at(2)
    )
    now_ms = 2
    for _ in range(20):
        timer = replica.get_timer()
        if timer is None:
            break
        assert timer > now_ms or now_ms == 2
        now_ms = max(timer, now_ms)
        effects += replica.handle(events.TimerFired(), at(now_ms))
    kinds = {type(effect) for effect in effects}
    assert kinds == {out.CheckItems, out.RespondToSubmission, out.PublishItems}
    assert replica.get_statistics().role == "full"
