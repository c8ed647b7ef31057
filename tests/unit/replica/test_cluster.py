"""Complete replicas on an in-memory network agree on one chain and recover from crashes."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.ordering.consensus import block_tree
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host import effects as out
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.replica.snapshot_schedule import SnapshotLimits
from tests.support.core.committee import SigningCommittee, make_genesis
from tests.support.core.replicas import (
    ReplicaCluster,
    assert_no_equivocation,
    assert_prefixes,
    is_executed,
    make_bundle,
)


@pytest.mark.parametrize("powers", [(1,), (1, 1), (1, 1, 1), (1, 1, 1, 1), (1,) * 5, (1,) * 7, (3, 2, 1, 1)])
def test_G1_committees_of_every_size_execute_a_transaction_and_agree(powers: tuple[int, ...]) -> None:
    cluster = ReplicaCluster(make_genesis(powers))
    bundle = make_bundle(cluster.genesis, 0)
    cluster.submit(0, bundle)
    cluster.run(3_000, lambda: is_executed(cluster, bundle.id))
    assert is_executed(cluster, bundle.id)
    assert_prefixes(cluster)


def test_I1_I5_transactions_from_all_lanes_have_one_order() -> None:
    cluster = ReplicaCluster()
    bundles = [make_bundle(cluster.genesis, sequence, payer) for payer in range(4) for sequence in range(5)]
    for number, bundle in enumerate(bundles):
        cluster.submit(number % 4, bundle, request=number + 1)
        cluster.run(cluster.now_ms + 7)
    cluster.run(5_000, lambda: is_executed(cluster, *(bundle.id for bundle in bundles)))
    assert is_executed(cluster, *(bundle.id for bundle in bundles))
    assert_prefixes(cluster)
    assert_no_equivocation(cluster)


def test_L1d_lane_limited_to_one_batch_per_block_keeps_up_with_larger_batches() -> None:
    cluster = ReplicaCluster(make_genesis(parameters=Parameters(max_lane_advance=1)))
    bundles = [make_bundle(cluster.genesis, number // 16, nonce_key=number % 16) for number in range(240)]
    for number, bundle in enumerate(bundles):
        cluster.submit(0, bundle, request=number + 1)
        cluster.run(cluster.now_ms + 10)
    cluster.run(cluster.now_ms + 500, lambda: is_executed(cluster, bundles[-1].id))
    assert is_executed(cluster, *(bundle.id for bundle in bundles))


def test_A6_sequences_submitted_in_reverse_to_two_validators_all_commit() -> None:
    cluster = ReplicaCluster()
    bundles = [make_bundle(cluster.genesis, sequence) for sequence in range(6)]
    for bundle in reversed(bundles):
        cluster.submit(bundle.bundle.sequence % 2, bundle, request=bundle.bundle.sequence + 1)
    cluster.run(12_000, lambda: is_executed(cluster, *(bundle.id for bundle in bundles)))
    results = [result for e in cluster.find(3, out.StoreExecution) for result in e.block.results]
    assert [result.status for result in results].count(Status.COMMIT) == 6


def test_I12_chain_progresses_with_one_of_four_validators_down() -> None:
    cluster = ReplicaCluster()
    cluster.run(500)
    cluster.stop(2)
    before = max(cluster.heights)
    bundle = make_bundle(cluster.genesis, 0)
    cluster.submit(1, bundle)
    cluster.run(8_000, lambda: is_executed(cluster, bundle.id) and min(cluster.heights) > before + 3)
    assert min(cluster.heights) > before + 3
    assert_no_equivocation(cluster)


def test_R1_I9_repeatedly_restarted_validators_progress_without_equivocating() -> None:
    cluster = ReplicaCluster()
    for round_number in range(12):
        cluster.submit(round_number % 4, make_bundle(cluster.genesis, round_number), request=round_number + 1)
        cluster.run(cluster.now_ms + 83)
        cluster.restart(round_number % 4)
    before = min(cluster.heights)
    cluster.run(cluster.now_ms + 5_000, lambda: min(cluster.heights) >= before + 4)
    assert min(cluster.heights) >= before + 4
    assert_no_equivocation(cluster)
    assert_prefixes(cluster)


@pytest.mark.parametrize("kill_ms", [40, 301, 503, 505, 507, 509, 511, 540, 777, 1_003])
def test_R1_validators_that_all_crash_at_once_resume_the_same_chain(kill_ms: int) -> None:
    cluster = ReplicaCluster()
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    cluster.run(kill_ms)
    disks = [cluster.stop(index) for index in range(4)]
    for index, disk in enumerate(disks):
        cluster.start(index, disk.recover())
    before = max(len(disk.blocks) for disk in disks)
    cluster.run(kill_ms + 20_000, lambda: min(cluster.heights) >= before + 3)
    assert min(cluster.heights) >= before + 3
    assert_no_equivocation(cluster)
    assert_prefixes(cluster)


@pytest.mark.parametrize("kill_ms", [301, 505, 509, 777])
def test_R1_chain_resumes_when_all_validators_crash_and_one_never_returns(kill_ms: int) -> None:
    cluster = ReplicaCluster()
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    cluster.run(kill_ms)
    disks = [cluster.stop(index) for index in range(4)]
    for index in range(3):
        cluster.start(index, disks[index].recover())
    before = max(len(disk.blocks) for disk in disks[:3])
    cluster.run(kill_ms + 30_000, lambda: min(cluster.heights) >= before + 3)
    assert min(cluster.heights) >= before + 3


def test_R2_validator_catches_up_after_an_outage() -> None:
    cluster = ReplicaCluster()
    cluster.run(300)
    disk = cluster.stop(3)
    for number in range(20):
        cluster.submit(0, make_bundle(cluster.genesis, number), request=number + 1)
        cluster.run(cluster.now_ms + 400)
    assert min(cluster.heights) > 15
    cluster.start(3, disk.recover())
    cluster.run(cluster.now_ms + 8_000, lambda: cluster.heights[3] >= cluster.heights[0])
    assert cluster.heights[3] >= cluster.heights[0]
    assert_prefixes(cluster)


def test_R2_validator_catches_up_when_peers_have_evicted_the_headers_from_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(block_tree, "MAX_FINALIZED_HEADERS", 20)
    cluster = ReplicaCluster(indices=(0, 1, 2))
    for number in range(80):
        cluster.submit(0, make_bundle(cluster.genesis, number), request=number + 1)
        cluster.run(cluster.now_ms + 45)
    assert min(cluster.heights) > 60
    cluster.start(3)
    cluster.run(cluster.now_ms + 8_000, lambda: cluster.heights[3] >= cluster.heights[0])
    assert cluster.heights[3] >= cluster.heights[0]
    assert_prefixes(cluster)


def test_R2_restart_from_a_snapshot_produces_the_same_commitments() -> None:
    cluster = ReplicaCluster(make_genesis(parameters=Parameters(snapshot_interval_heights=5)))
    for number in range(8):
        cluster.submit(number % 4, make_bundle(cluster.genesis, number // 4, number % 4), request=number + 1)
        cluster.run(cluster.now_ms + 400)
    saved = cluster.find(1, out.SaveSnapshot)[-1]
    above = [block for block in cluster.disks[1].blocks if block.header.height > saved.header.height]
    cluster.restart(1, snapshot=bytes(saved.snapshot), snapshot_header=saved.header, blocks=above)
    height = max(cluster.heights)
    cluster.run(cluster.now_ms + 8_000, lambda: min(cluster.heights) > height + 2)
    commitments = [
        {e.block.header.height: e.block.commitment for e in cluster.find(i, out.StoreExecution)} for i in (0, 1)
    ]
    assert min(cluster.heights) > height + 2
    assert all(commitments[0][h] == commitments[1][h] for h in commitments[0].keys() & commitments[1].keys())


def test_R2_restart_without_a_stored_finalization_treats_the_snapshot_as_final() -> None:
    cluster = ReplicaCluster(make_genesis(parameters=Parameters(snapshot_interval_heights=5)))
    for number in range(8):
        cluster.submit(number % 4, make_bundle(cluster.genesis, number // 4, number % 4), request=number + 1)
        cluster.run(cluster.now_ms + 400)
    saved = cluster.find(1, out.SaveSnapshot)[-1]
    cluster.restart(
        1,
        snapshot=bytes(saved.snapshot),
        snapshot_header=saved.header,
        blocks=(),
        finalization=None,
        finalized_header=None,
    )
    hellos = [send.message for send in cluster.find(1, out.Send) if isinstance(send.message, Hello)]
    assert (hellos[-1].finalized_view, hellos[-1].finalized_digest) == (saved.header.view, saved.header.digest)


def test_R2h_item_count_triggers_a_snapshot_before_the_height_interval() -> None:
    cluster = ReplicaCluster(indices=(0, 2, 3))
    cluster.start(1, snapshot_limits=SnapshotLimits(max_items=3))
    for number in range(8):
        cluster.submit(0, make_bundle(cluster.genesis, number), request=number + 1)
        cluster.run(cluster.now_ms + 400)
    assert len(cluster.find(1, out.SaveSnapshot)) == 2


def test_R2h_syncing_validator_saves_every_scheduled_snapshot() -> None:
    """One slice can finish several blocks, and each of their heights must be checked."""
    genesis = make_genesis()
    genesis = replace(genesis, parameters=replace(genesis.parameters, snapshot_interval_heights=10))
    cluster = ReplicaCluster(genesis)
    disk = cluster.stop(3)
    cluster.run(10_000)
    steps = len(cluster.steps)
    cluster.start(3, disk.recover())
    cluster.run(cluster.now_ms + 1_000)
    saved = [
        effect.header.height
        for step in cluster.steps[steps:]
        if step.replica == 3
        for effect in step.effects
        if isinstance(effect, out.SaveSnapshot)
    ]
    assert len(saved) > 1
    assert saved == list(range(10, cluster.replicas[3].engine.state.height + 1, 10))


def test_D1_observer_follows_the_chain_without_signing() -> None:
    cluster = ReplicaCluster()
    cluster.run(800)
    cluster.restart(1, observer_reason="vote log missing")
    logged = len(cluster.disks[1].votes)
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    height = max(cluster.heights)
    cluster.run(cluster.now_ms + 8_000, lambda: cluster.heights[1] > height + 2)
    statistics = cluster.replicas[1].get_statistics()
    assert (cluster.heights[1] > height + 2, len(cluster.disks[1].votes) - logged) == (True, 0)
    assert (statistics.role, statistics.observer_reason) == ("observer", "vote log missing")


@pytest.mark.parametrize("is_conflicting", [False, True])
def test_E2c_stored_certificate_that_contradicts_execution_stops_signing_after_a_restart(is_conflicting: bool) -> None:
    cluster = ReplicaCluster()
    cluster.run(3_000, lambda: min(cluster.heights) >= 2)
    executed = cluster.replicas[3].engine
    digest = ZERO_DIGEST if is_conflicting else executed.state.commitment.digest
    certificate = SigningCommittee(cluster.genesis).commitment_certificate(executed.state.height, digest, (0, 1, 2))
    before = len(cluster.find(3, out.PersistVote))
    cluster.restart(3, commitment=certificate)
    cluster.run(cluster.now_ms + 3_000)
    assert bool(cluster.find(3, out.RaiseAlarm)) == is_conflicting
    assert (len(cluster.find(3, out.PersistVote)) == before) == is_conflicting


def drop_proposals(period: int) -> Callable[[int, int, PeerMessage], bool]:
    """Return a filter that drops every `period`-th proposal or certificate."""
    counted = 0

    def is_dropped(source: int, target: int, message: PeerMessage) -> bool:
        nonlocal counted
        if isinstance(message, Proposal | Certificate):
            counted += 1
        return isinstance(message, Proposal | Certificate) and counted % period == 0

    return is_dropped


@pytest.mark.parametrize("period", [3, 5, 7])
def test_I12_chain_progresses_despite_lost_proposals_and_certificates(period: int) -> None:
    cluster = ReplicaCluster()
    cluster.is_dropped = drop_proposals(period)
    cluster.run(40_000, lambda: min(cluster.heights) >= 8)
    assert min(cluster.heights) >= 8
    assert_prefixes(cluster)
    assert_no_equivocation(cluster)


def test_V12_every_logged_finalize_vote_has_a_logged_notarization() -> None:
    cluster = ReplicaCluster()
    cluster.run(3_000)
    for disk in cluster.disks.values():
        final = {r.number: r.digest for r in disk.votes if r.kind is RecordKind.FINALIZE}
        held = {(c.view, c.digest) for c in disk.certificates if c.kind is VoteKind.NOTARIZE}
        assert set(final.items()) - held == set()
