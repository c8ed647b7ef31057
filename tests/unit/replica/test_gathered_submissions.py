"""Submissions that arrive during the check of earlier ones share the next check."""

from msgspec.structs import replace

from sequencer.protocol.host import effects as out
from sequencer.protocol.host.events import ItemsSubmitted
from sequencer.protocol.items.outcome import Reason
from sequencer.replica.item_checks import MAX_GATHERED_WEIGHT
from tests.support.core.replicas import ReplicaCluster, is_executed, make_bundle


def list_check_sizes(cluster: ReplicaCluster) -> list[int]:
    return [len(check.items) for check in cluster.find(0, out.CheckItems) if check.is_from_client]


def test_each_gathered_request_gets_the_results_of_its_own_items() -> None:
    cluster = ReplicaCluster()
    first, second, third, fourth = (make_bundle(cluster.genesis, sequence) for sequence in range(4))
    forged = replace(third, signatures=(bytes(len(third.signatures[0])),))
    foreign = replace(fourth, bundle=replace(fourth.bundle, network_id=bytes(32)))
    cluster.submit(0, first, request=1)
    cluster.submit(0, second, forged, request=2)
    cluster.submit(0, foreign, request=3)
    cluster.handle(0, ItemsSubmitted(4, (b"noise", third.item_bytes, foreign.item_bytes, fourth.item_bytes)))
    assert list_check_sizes(cluster) == [1]
    assert cluster.replicas[0].get_bounds(cluster.now)["gathered_submissions"][0] == 7
    cluster.run_until_drained()
    assert list_check_sizes(cluster) == [1, 5]
    reasons = {
        response.request: [result.rejection and result.rejection.reason for result in response.submissions]
        for response in cluster.find(0, out.RespondToSubmission)
    }
    assert reasons == {
        1: [None],
        2: [None, Reason.BAD_SIGNATURE],
        3: [Reason.WRONG_CHAIN],
        4: [Reason.MALFORMED, None, Reason.WRONG_CHAIN, None],
    }
    ids = [bundle.id for bundle in (first, second, third, fourth)]
    cluster.run(cluster.now_ms + 10_000, lambda: is_executed(cluster, *ids))
    assert is_executed(cluster, *ids)


def test_full_group_does_not_wait_for_the_earlier_check() -> None:
    cluster = ReplicaCluster()
    for number in range(MAX_GATHERED_WEIGHT + 3):
        cluster.handle(0, ItemsSubmitted(number, (b"noise %d" % number,)))
    assert list_check_sizes(cluster) == [1, MAX_GATHERED_WEIGHT]
    cluster.run_until_drained()
    assert list_check_sizes(cluster) == [1, MAX_GATHERED_WEIGHT, 2]
    assert len(cluster.find(0, out.RespondToSubmission)) == MAX_GATHERED_WEIGHT + 3
