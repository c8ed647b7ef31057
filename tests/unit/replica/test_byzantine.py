"""Correct replicas stay safe and live while a validator forks its lane, forges batches or equivocates."""

from dataclasses import replace

import pytest

from sequencer.node.store import interface
from sequencer.ordering.consensus import block_tree
from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.evidence import SignedDigest
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import (
    MAX_SYNC_BLOCKS,
    Batches,
    EvidenceMessage,
    GetBatches,
    Have,
    HaveEntry,
    PeerMessage,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.primitives import Tip
from sequencer.replica.sync import backward_sync
from tests.support.core.committee import (
    INVALID_SIGNATURE,
    PARAMETERS,
    SigningCommittee,
    make_genesis,
    name_digest,
    set_tip,
    tip,
)
from tests.support.core.replicas import (
    ReplicaCluster,
    assert_no_equivocation,
    assert_prefixes,
    is_executed,
    make_bundle,
)

GROUP = SigningCommittee()
BYZANTINE = 3
HONEST = (0, 1, 2)


class ByzantineCluster(ReplicaCluster):
    """Three correct replicas. The test plays the Byzantine validator 3."""

    def __init__(self) -> None:
        super().__init__(indices=HONEST)
        for index in HONEST:
            self.handle(index, events.PeerConnected(BYZANTINE))

    def inject(self, message: PeerMessage, *targets: int) -> None:
        """Deliver a message from the Byzantine validator to `targets`, or to all replicas."""
        for target in targets or HONEST:
            self.handle(target, events.MessageReceived(BYZANTINE, message))

    def requested(self, index: int) -> list[GetBatches]:
        """Return the batch requests that a replica sent to the Byzantine validator."""
        sends = self.find(index, out.Send)
        return [e.message for e in sends if e.peer == BYZANTINE and isinstance(e.message, GetBatches)]

    def get_lane(self, index: int) -> list[bytes]:
        """Return the items that a replica has executed from the Byzantine validator's lane."""
        batches = [batch for block in self.disks[index].blocks for batch in block.batches]
        return [item for b in batches if b.header.lane == BYZANTINE for item in decode_payload(b.payload)]


def make_have(*batches: Batch) -> Have:
    return Have(tuple(HaveEntry(b.header.lane, b.header.position, b.digest) for b in batches), (0,) * 4)


@pytest.mark.parametrize("depth", [1, 2, 3])
def test_X5_undetected_lane_fork_resolves_to_one_branch_on_all_replicas(depth: int) -> None:
    """Evidence is suppressed, so finalization alone must select the branch."""
    first = next(leader for leader in map(GROUP.committee.get_leader, range(1, 9)) if leader in HONEST)
    second, third = (index for index in HONEST if index != first)
    left = GROUP.chain(BYZANTINE, 4, "left")
    right = GROUP.chain(BYZANTINE, depth, "right")
    cluster = ByzantineCluster()
    cluster.is_dropped = lambda source, target, message: isinstance(message, EvidenceMessage | SignedDigest)
    for batch in left[:3]:
        cluster.inject(batch, first, second)
    for batch in right:
        cluster.inject(batch, third)
    for index in HONEST:
        cluster.inject(make_have(left[2]), index)
    cluster.run(12_000, lambda: all(len(cluster.get_lane(index)) == 3 for index in HONEST))
    cluster.inject(left[3])
    cluster.inject(make_have(left[3]))
    cluster.run(24_000, lambda: all(len(cluster.get_lane(index)) == 4 for index in HONEST))
    assert [cluster.get_lane(index) for index in HONEST] == [[f"left3/{n}".encode() for n in range(1, 5)]] * 3
    assert_prefixes(cluster)


@pytest.mark.parametrize("depth", [1, 2, 3])
def test_X5_L8b_replicas_agree_and_progress_after_a_lane_fork_is_proven(depth: int) -> None:
    left = GROUP.chain(BYZANTINE, 4, "left")
    right = GROUP.chain(BYZANTINE, depth, "right")
    cluster = ByzantineCluster()
    for batch in left[:3]:
        cluster.inject(batch, 0, 1)
    for batch in right:
        cluster.inject(batch, 2)
    for index in HONEST:
        cluster.inject(make_have(left[2]), index)
    cluster.run(12_000)
    assert {evidence.kind.rule for index in HONEST for evidence in cluster.replicas[index].get_evidence()} == {"X5"}
    assert min(replica.engine.state.height for replica in cluster.replicas.values()) >= 5
    assert_prefixes(cluster)


def test_I8_false_have_announcements_lose_no_batch() -> None:
    cluster = ByzantineCluster()
    for number in range(6):
        cluster.submit(number % 3, make_bundle(cluster.genesis, number // 3, number % 3), request=number + 1)
    for _ in range(40):
        cluster.run(cluster.now_ms + 25)
        for index in HONEST:
            batches = [e.batch for e in cluster.find(index, out.PersistBatch) if e.batch.header.lane == index]
            if batches:
                cluster.inject(make_have(batches[-1]))
    ids = [make_bundle(cluster.genesis, number // 3, number % 3).id for number in range(6)]
    cluster.run(15_000, lambda: is_executed(cluster, *ids))
    assert is_executed(cluster, *ids)
    assert_prefixes(cluster)


def test_L6c_V6_proposal_with_a_forged_batch_gets_no_vote() -> None:
    cluster = ByzantineCluster()
    view = GROUP.find_view(BYZANTINE)
    cluster.run(60_000, lambda: all(r.get_statistics().view >= view for r in cluster.replicas.values()))
    forged = replace(GROUP.batch(0, 1, items=(b"forged",)), signature=INVALID_SIGNATURE)
    head = cluster.disks[0].blocks[-1].header if cluster.disks[0].blocks else GROUP.root
    entered = cluster.replicas[0].get_statistics().view
    header = GROUP.child(head, view=entered, cut=set_tip(head.cut, 0, tip(forged)))
    assert GROUP.committee.get_leader(entered) == BYZANTINE
    nullified = [GROUP.certify(VoteKind.NULLIFY, skipped) for skipped in range(head.view + 1, entered)]
    cluster.inject(GROUP.propose(replace(header, time_ms=head.time_ms + 1), *nullified))
    cluster.inject(make_have(forged))
    cluster.run(cluster.now_ms + 100)
    requested = [request for index in HONEST for request in cluster.requested(index)]
    cluster.inject(Batches(0, (forged,)))
    cluster.run(cluster.now_ms + 400)
    votes = [e.message for index in HONEST for e in cluster.find(index, out.Broadcast) if isinstance(e.message, Vote)]
    assert [request.tip_digest for request in requested][:1] == [forged.digest]
    assert not [vote for vote in votes if vote.digest == header.digest]
    assert all(e.batch.digest != forged.digest for index in HONEST for e in cluster.find(index, out.PersistBatch))


def test_I1_equivocating_leader_and_voter_causes_no_fork() -> None:
    cluster = ByzantineCluster()
    shown: dict[int, set[bytes]] = {}
    for _ in range(400):
        cluster.run(cluster.now_ms + 20)
        view = cluster.replicas[0].get_statistics().view
        for index in HONEST:
            for effect in cluster.find(index, out.Broadcast)[-6:]:
                if isinstance(effect.message, Proposal):
                    shown.setdefault(effect.message.header.view, set()).add(effect.message.header.digest)
        head = cluster.disks[0].blocks[-1].header if cluster.disks[0].blocks else GROUP.root
        if GROUP.committee.get_leader(view) == BYZANTINE and view == head.view + 1 and view not in shown:
            pair = [replace(GROUP.child(head, view=view), time_ms=head.time_ms + step) for step in (1, 2)]
            shown[view] = {header.digest for header in pair}
            cluster.inject(GROUP.propose(pair[0]), 0)
            cluster.inject(GROUP.propose(pair[1]), 1, 2)
        for digest in sorted(shown.get(view, ())):
            for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE):
                cluster.inject(GROUP.vote(BYZANTINE, kind, view, digest), *HONEST[view % 3 :])
        cluster.inject(GROUP.vote(BYZANTINE, VoteKind.NULLIFY, view), HONEST[view % 3])
        if min(cluster.heights) >= 8:
            break
    assert min(cluster.heights) >= 4
    assert any(len(digests) == 2 for digests in shown.values())  # The equivocation actually happened.
    assert_prefixes(cluster)
    assert_no_equivocation(cluster)
    assert all(replica.get_statistics().alarm is None for replica in cluster.replicas.values())


@pytest.mark.parametrize("is_known", [True, False], ids=["held elsewhere", "unknown"])
def test_L6_known_batch_proposed_at_a_wrong_position_is_not_fetched(is_known: bool) -> None:
    cluster = ByzantineCluster()
    chain = GROUP.chain(BYZANTINE, 2)
    for batch in chain:
        cluster.inject(batch)
    cluster.run(60_000, lambda: GROUP.committee.get_leader(cluster.replicas[0].get_statistics().view) == BYZANTINE)
    view = cluster.replicas[0].get_statistics().view
    head = cluster.disks[0].blocks[-1].header if cluster.disks[0].blocks else GROUP.root
    named = Tip(3, chain[1].digest if is_known else name_digest("unknown"))
    skipped = [GROUP.certify(VoteKind.NULLIFY, v) for v in range(head.view + 1, view)]
    cluster.inject(GROUP.propose(GROUP.child(head, view=view, cut=set_tip(head.cut, BYZANTINE, named)), *skipped))
    cluster.run(cluster.now_ms + 700)
    assert ([index for index in HONEST if cluster.requested(index)] == []) is is_known


def test_L6_O1_batches_are_fetched_from_validators_outside_the_certificate() -> None:
    """Two Byzantine validators of seven each share their lane with one correct validator whose votes are lost."""
    cluster = ReplicaCluster(make_genesis((1,) * 7))
    recipients = {5: (0, 6), 6: (1, 5)}

    def is_dropped(source: int, target: int, message: PeerMessage) -> bool:
        if source in recipients and isinstance(message, Batch):
            return target not in recipients[source]
        is_response = isinstance(message, Batches | SyncResponse)
        return (source in recipients and is_response) or (source in (0, 1) and isinstance(message, Vote))

    def is_byzantine_leader_next() -> bool:
        """Wait for a Byzantine leader that holds both batches and follows a leader that holds neither."""
        views = {replica.get_statistics().view for replica in cluster.replicas.values()}
        leaders = [cluster.genesis.committee.get_leader(max(views) + step) for step in range(2)]
        return len(views) == 1 and leaders[0] in (2, 3, 4) and leaders[1] in recipients

    cluster.is_dropped = is_dropped
    cluster.run(10_000, is_byzantine_leader_next)
    bundles = [make_bundle(cluster.genesis, 0, payer) for payer in range(2)]
    for byzantine, bundle in zip(recipients, bundles, strict=True):
        cluster.submit(byzantine, bundle)
    cluster.run(cluster.now_ms + 8_000, lambda: is_executed(cluster, *(bundle.id for bundle in bundles)))
    assert is_executed(cluster, *(bundle.id for bundle in bundles))


def test_L6_O1_withheld_batch_is_fetched_from_its_only_holder_without_a_retry() -> None:
    cluster = ReplicaCluster()

    def is_dropped(source: int, target: int, message: PeerMessage) -> bool:
        is_withheld = isinstance(message, Batches | SyncResponse) or (isinstance(message, Batch) and target != 2)
        return (source == BYZANTINE and is_withheld) or (source == 2 and isinstance(message, Vote))

    def is_final() -> bool:
        blocks = [effect.block for effect in cluster.find(2, out.StoreExecution)]
        return any(result.item_id == bundle.id for block in blocks for result in block.results)

    cluster.is_dropped = is_dropped
    bundle = make_bundle(cluster.genesis, 0)
    cluster.submit(BYZANTINE, bundle)
    cluster.run(5_000, is_final)
    cluster.run(cluster.now_ms + PARAMETERS.fetch_retry_ms // 2, lambda: is_executed(cluster, bundle.id))
    assert is_executed(cluster, bundle.id)


def run_without_finality(away_ms: int) -> ReplicaCluster:
    """Run with validator 2 offline while the Byzantine validator votes to notarize but never to finalize."""
    cluster = ReplicaCluster()
    cluster.is_dropped = lambda source, target, message: (
        BYZANTINE in (source, target) and isinstance(message, Vote | Certificate) and message.kind is VoteKind.FINALIZE
    )
    cluster.stop(2)
    cluster.run(away_ms)
    assert max(cluster.heights) == 0
    return cluster


@pytest.mark.parametrize("is_restarted", [False, True])
def test_C4_notarized_chain_longer_than_the_header_limit_is_finalized(
    monkeypatch: pytest.MonkeyPatch, is_restarted: bool
) -> None:
    monkeypatch.setattr(block_tree, "MAX_UNFINALIZED_HEADERS", 8)
    cluster = run_without_finality(10_000)
    if is_restarted:
        recoveries = {index: cluster.stop(index).recover() for index in (0, 1)}
        for index, recovery in recoveries.items():
            cluster.start(index, recovery)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(cluster.now_ms + 2_000)
    assert min(cluster.heights) > 16


def test_R2b_invalid_sync_response_bans_its_sender_and_the_blocks_come_from_another_peer() -> None:
    cluster = ReplicaCluster()
    disk = cluster.stop(3)
    for number in range(20):
        cluster.submit(0, make_bundle(cluster.genesis, number), request=number + 1)
        cluster.run(cluster.now_ms + 400)

    def list_asked_peers() -> list[int]:
        return [send.peer for send in cluster.find(3, out.Send) if isinstance(send.message, SyncRequest)]

    cluster.start(3, disk.recover())
    cluster.run(cluster.now_ms + 8_000, lambda: bool(list_asked_peers()))
    (byzantine,) = list_asked_peers()
    cluster.is_dropped = lambda source, target, message: (source, target) == (byzantine, 3)
    unproven = replace(cluster.disks[byzantine].blocks[0], finalization=None)
    cluster.handle(3, events.MessageReceived(byzantine, SyncResponse((unproven,), None)))
    assert [ban.peer for ban in cluster.find(3, out.BanPeer)] == [byzantine]
    height = cluster.heights[0]
    cluster.run(cluster.now_ms + 1_000, lambda: cluster.heights[3] >= height)  # Less than the request's timeout.
    assert list_asked_peers()[1] != byzantine
    assert cluster.heights[3] >= height
    assert_prefixes(cluster)


def test_R2d_validator_syncs_a_range_longer_than_one_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(block_tree, "MAX_FINALIZED_HEADERS", 8)
    for module in (backward_sync, interface):
        monkeypatch.setattr(module, "MAX_SYNC_HEADERS", MAX_SYNC_BLOCKS)
    cluster = run_without_finality(90_000)
    cluster.stop(BYZANTINE)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(cluster.now_ms + 10_000)
    certified = [cluster.disks[index].commitment for index in HONEST]
    assert min(cluster.heights) > 4 * MAX_SYNC_BLOCKS
    assert min(0 if newest is None else newest.height for newest in certified) > 4 * MAX_SYNC_BLOCKS


@pytest.mark.parametrize("away_ms", [10_000, 60_000])
def test_T1_T6_period_without_finality_does_not_inflate_the_timeout_for_a_silent_leader(away_ms: int) -> None:
    cluster = run_without_finality(away_ms)
    view = cluster.replicas[0].get_statistics().view
    while GROUP.committee.get_leader(view) != BYZANTINE:
        cluster.run(cluster.now_ms + 1)
        view = cluster.replicas[0].get_statistics().view
    cluster.stop(BYZANTINE)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(cluster.now_ms + 1_000)
    height = max(cluster.heights)
    cluster.run(cluster.now_ms + 5_000)
    assert min(cluster.heights) > height
