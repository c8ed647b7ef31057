"""Whole replicas decide a public bundle with early verdicts, and keep any other one from the executors (A14n)."""

from collections import Counter
from dataclasses import replace

import pytest

from sequencer.execution.atomicity.versions import compute_early_assumption
from sequencer.execution.engine.capture import take_snapshot
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.items.attestation import BundleVerdict, ExecutorCertificate, Verdict, make_executor_certificate
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.items.item import check_items
from sequencer.protocol.items.outcome import Status
from sequencer.replica.executors.early_signer import MAX_EARLY_VERDICTS
from sequencer.replica.leader_relay import MIN_EARLY_CERTIFICATES
from sequencer.testing.byzantine.executors import is_early_list
from tests.support.core.committee import VERIFY
from tests.support.core.executor_cluster import EXECUTOR, ExecutorCluster
from tests.support.core.executors import ALPHA, DELTA, EMPTY_ASSUMPTION, GAMMA, GENESIS, make_list, put, sign_vote


@pytest.fixture
def cluster():
    cluster = ExecutorCluster()
    for index in range(3):
        cluster.start_executor(index)
    cluster.run(500)
    return cluster


def list_early_votes(cluster, seat):
    published = cluster.find(EXECUTOR + seat, out.PublishExecutorVotes)
    return [vote for effect in published for vote in effect.votes if is_early_list(vote)]


def list_certificates(cluster):
    batches = [batch for block in cluster.disks[0].blocks for batch in block.batches]
    items = check_items(
        [item for batch in batches for item in decode_payload(batch.payload)], GENESIS.item_rules, VERIFY
    )
    return [item for item in items if isinstance(item, ExecutorCertificate)]


def test_A14n_early_verdict_decides_a_swap_that_was_sent_to_an_executor(cluster):
    swap = cluster.chain.sign(put(ALPHA, "a"), put(GAMMA, "g"))
    for seat in (0, 1):  # A threshold of the lists then travels with the bundle, and reaches even an idle leader.
        cluster.submit(EXECUTOR + seat, swap)
    (decision,) = cluster.run_until_decided(swap)
    assert (decision.status, decision.ordered_height) == (Status.COMMIT, cluster.decisions[swap.id][0])
    assert next(certificate for certificate in list_certificates(cluster) if certificate.verdicts).is_early
    assert [len(list_early_votes(cluster, seat)) for seat in range(3)] == [1, 1, 1]
    cluster.run_until_drained()


def test_A14n_bundle_that_was_sent_to_a_validator_is_neither_gossiped_nor_signed_early(cluster):
    swap = cluster.chain.sign(put(ALPHA, "a"), put(GAMMA, "g"))
    cluster.submit(0, swap)
    (decision,) = cluster.run_until_decided(swap)
    assert decision.ordered_height < cluster.decisions[swap.id][0]
    assert not any(cluster.find(index, out.PublishItems) for index in cluster.replicas)
    assert not any(list_early_votes(cluster, seat) for seat in range(3))


def test_A14q_gossiped_bundle_that_cannot_be_ordered_is_not_run(cluster):
    cluster.chain.sign(put(GAMMA, "missing"))
    gapped = cluster.chain.sign(put(GAMMA, "g"))
    cluster.handle(EXECUTOR, events.ItemsGossiped((gapped.item_bytes, gapped.item_bytes[:-1] + b"?")))
    cluster.run(cluster.now_ms + 100)
    assert list_early_votes(cluster, 0) == []


def test_A14q_early_list_earns_no_refund_even_if_its_bundle_waits(cluster):
    swap = cluster.chain.sign(put(GAMMA, "g"), put(DELTA, "d"))
    cluster.submit(EXECUTOR, swap)
    validator = cluster.replicas[0]
    cluster.run(5_000, lambda: validator.engine.state.items.is_waiting_on(swap.id, GAMMA))
    (vote,) = list_early_votes(cluster, 0)
    assert validator.find_paid_work(vote.attestation) is None
    assert validator.find_paid_work(make_list(*vote.attestation.verdicts)) is not None


def test_executors_get_gossip_only_if_they_could_sign_on_a_short_message(cluster):
    find = cluster.replicas[0].find_early_rollups
    swap = cluster.chain.sign(put(ALPHA, "a"), put(GAMMA, "g"))
    plain = cluster.chain.sign(put(DELTA, "d"), no_verdict=True)
    assert find([swap, plain]) == find([swap] * MAX_EARLY_VERDICTS) == {GAMMA}
    assert find([swap] * (MAX_EARLY_VERDICTS + 1)) == set()


def test_R1_validator_and_executor_restart_from_snapshots_that_hold_an_early_certificate(cluster):
    swap = cluster.chain.sign(put(GAMMA, "g"), put(DELTA, "d"))
    cluster.submit(EXECUTOR, swap)
    restarted = (1, EXECUTOR)
    cluster.run(5_000, lambda: list_early_votes(cluster, 0))
    (yes,) = list_early_votes(cluster, 0)[0].attestation.verdicts
    # Gamma can certify nothing further. A correct leader would not order its early certificate without that of delta.
    for seat in (1, 2):
        cluster.kill_executor(seat)
    votes = [sign_vote(make_list(yes, height=0), seat) for seat in (1, 2)]
    cluster.run(5_000, lambda: cluster.replicas[0].engine.state.latest.pending)
    cluster.replicas[0].add_to_lane(make_executor_certificate(votes), cluster.now)
    cluster.run(cluster.now_ms + 1_000)
    for number in restarted:
        state = cluster.replicas[number].engine.state
        snapshot = take_snapshot(state)
        blocks = tuple(cluster.disks[number].blocks[state.height :])
        recovery = cluster.disks[number].recover(snapshot=snapshot, snapshot_header=state.header, blocks=blocks)
        if number == EXECUTOR:
            cluster.start_executor(0, recovery)
        else:
            cluster.stop(number)
            cluster.start(number, recovery)
    assert swap.id not in cluster.decisions

    late = make_list(replace(yes, rollup=DELTA, assumption=EMPTY_ASSUMPTION), height=1)
    cluster.replicas[0].add_to_lane(make_executor_certificate([sign_vote(late, 0)]), cluster.now)
    (decision,) = cluster.run_until_decided(swap)
    cluster.run(cluster.now_ms + 1_000)
    assert decision.status is Status.COMMIT
    for number in restarted:
        assert decision in [
            each for effect in cluster.find(number, out.StoreExecution) for each in effect.block.decisions
        ]
    assert cluster.replicas[EXECUTOR].engine.state.latest.get_state(GAMMA).get("kv/g") == 1


def test_E2_follower_forms_a_certificate_from_the_votes_of_a_quorum_of_members(cluster):
    bundle = cluster.chain.sign(put(ALPHA, "a"))
    cluster.submit(0, bundle)
    cluster.run_until_decided(bundle)
    cluster.run(cluster.now_ms + 200)
    height = cluster.decisions[bundle.id][0]
    sent = {index: [effect.message for effect in cluster.find(index, out.Broadcast)] for index in range(4)}
    votes = {
        index: next(vote for vote in messages if isinstance(vote, CommitmentVote) and vote.height == height)
        for index, messages in sent.items()
    }

    def receive(peer, vote):
        cluster.handle(EXECUTOR, events.MessageReceived(peer, vote))
        return cluster.replicas[EXECUTOR].get_statistics().certified_height

    assert [receive(0, votes[0]), receive(1, votes[1]), receive(1, votes[1]), receive(77, votes[2])] == [0] * 4
    assert receive(2, replace(votes[2], epoch=1)) == 0
    assert cluster.find(EXECUTOR, out.BanPeer) == []
    assert receive(3, votes[2]) == 0
    assert [ban.peer for ban in cluster.find(EXECUTOR, out.BanPeer)] == [3]
    assert receive(2, votes[2]) == height


def test_A14q_leaders_stop_certifying_early_verdicts_that_prove_stale():
    """Careless executors sign early on bundles that abort at their position, and give each a list of its own."""
    cluster = ExecutorCluster()
    cluster.run(500)
    assumption = compute_early_assumption(cluster.replicas[0].engine.state.system.journal, GAMMA, {})
    for _ in range(3):
        legs = (put(ALPHA, "a", AtLeast("kv/never", 1)), put(GAMMA, "g"))
        bundles = [cluster.chain.sign(*legs) for _ in range(4 * MIN_EARLY_CERTIFICATES)]
        verdicts = [BundleVerdict(GAMMA, signed.id, Verdict.YES, "", (), assumption) for signed in bundles]
        votes = tuple(sign_vote(make_list(verdict, height=0), seat) for verdict in verdicts for seat in (0, 1))
        for validator in range(4):
            cluster.handle(validator, events.ExecutorVotesReceived(votes))
        cluster.submit_all(*bundles)
        cluster.run_until_decided(*bundles, until_ms=cluster.now_ms + 20_000)
    cluster.run(cluster.now_ms + 3_000)
    batches = [batch for block in cluster.disks[0].blocks for batch in block.batches]
    certificates = Counter(
        batch.header.lane
        for batch in batches
        for item in check_items(decode_payload(batch.payload), GENESIS.item_rules, VERIFY)
        if isinstance(item, ExecutorCertificate)
    )
    assert max(certificates.values()) == MIN_EARLY_CERTIFICATES
