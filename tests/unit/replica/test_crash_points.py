"""Validators recover without equivocating after a crash between any two effects."""

import pytest

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.parameters import Parameters
from tests.support.core.committee import SigningCommittee, make_genesis
from tests.support.core.replicas import (
    ReplicaCluster,
    assert_no_equivocation,
    assert_prefixes,
    is_executed,
    make_bundle,
)


def run_until_crash(victims: tuple[int, ...], effect_count: int) -> ReplicaCluster:
    """Run a workload in which each victim crashes after about `effect_count` effects."""
    cluster = ReplicaCluster()
    for victim in victims:
        cluster.effects_left[victim] = effect_count + 5 * victim
    for number in range(8):
        if number % 4 in cluster.replicas:
            cluster.submit(number % 4, make_bundle(cluster.genesis, number // 4, number % 4), request=number + 1)
        cluster.run(cluster.now_ms + 45)
    cluster.run(cluster.now_ms + 1_000)
    return cluster


@pytest.mark.parametrize("effect_count", range(1, 160, 6))
def test_R1_D1_I9_validator_that_crashes_mid_step_recovers_without_equivocating(effect_count: int) -> None:
    cluster = run_until_crash((0,), effect_count)
    cluster.restart(0)
    before = max(cluster.heights)
    cluster.run(cluster.now_ms + 6_000, lambda: min(cluster.heights) > before + 1)
    assert min(cluster.heights) > before + 1
    assert_no_equivocation(cluster)
    assert_prefixes(cluster)


@pytest.mark.parametrize("effect_count", range(20, 200, 18))
def test_R1_chain_resumes_after_all_validators_crash_at_different_effects(effect_count: int) -> None:
    cluster = run_until_crash((0, 1, 2, 3), effect_count)
    recoveries = [cluster.stop(index).recover() for index in range(4)]
    for index, recovery in enumerate(recoveries):
        cluster.start(index, recovery)
    before = max(cluster.heights)
    cluster.run(cluster.now_ms + 30_000, lambda: min(cluster.heights) > before + 1)
    assert min(cluster.heights) > before + 1
    assert_no_equivocation(cluster)
    assert_prefixes(cluster)


@pytest.mark.parametrize("size", [1, 4])
def test_P4_step_loop_terminates_with_zero_pacing(size: int) -> None:
    cluster = ReplicaCluster(make_genesis((1,) * size, Parameters(pace_ms=0, batch_interval_ms=1)))
    bundles = [make_bundle(cluster.genesis, sequence, payer) for payer in range(4) for sequence in range(16)]
    cluster.submit(0, *bundles)
    cluster.run(5_000, lambda: is_executed(cluster, *(bundle.id for bundle in bundles)))
    assert is_executed(cluster, *(bundle.id for bundle in bundles))


def test_C2b_conflicting_certificates_stop_all_signing() -> None:
    group = SigningCommittee()
    cluster = ReplicaCluster()
    cluster.run(600)
    view = cluster.replicas[0].get_statistics().view + 50
    for kind in (VoteKind.NULLIFY, VoteKind.FINALIZE):
        digest = bytes(32) if kind is VoteKind.NULLIFY else group.root.digest
        cluster.handle(0, events.MessageReceived(1, group.certify(kind, view, digest, (1, 2, 3))))
    cluster.steps.clear()
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    cluster.run(6_000)
    statistics = cluster.replicas[0].get_statistics()
    assert (statistics.alarm is not None, statistics.role) == (True, "observer")
    assert [RecordKind(e.record.kind) for e in cluster.find(0, out.PersistVote)] == []
    assert not [e for e in cluster.find(0, out.Send) if isinstance(e.message, Batch)]
