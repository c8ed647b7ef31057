"""One validator of four lies: it forks its lane, forges batches of others, splits its votes. # X5 L6 V6 O1 I8"""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.consensus import block_tree
from sequencer.store import interface
from sequencer.sync import backward_sync
from sequencer.types import effects as out
from sequencer.types import events
from sequencer.types.batch import Batch, decode_payload
from sequencer.types.block import Proposal
from sequencer.types.evidence import SignedDigest
from sequencer.types.peer_messages import (
    MAX_SYNC_BLOCKS,
    Batches,
    EvidenceMessage,
    GetBatches,
    Have,
    HaveEntry,
    PeerMessage,
    SyncResponse,
)
from sequencer.types.primitives import Tip
from sequencer.types.vote import Certificate, Vote, VoteKind
from tests.support.committee import (
    INVALID_SIGNATURE,
    PARAMETERS,
    SigningCommittee,
    make_genesis,
    name_digest,
    set_tip,
    tip,
)
from tests.support.replicas import ReplicaCluster, make_bundle
from tests.unit.replica.test_cluster import assert_no_contradiction, assert_prefixes, is_executed

GROUP = SigningCommittee()
LIAR = 3
HONEST = (0, 1, 2)


class Scene(ReplicaCluster):
    """Three honest replicas and a scripted validator 3, which hears everything they send to it."""

    def __init__(self) -> None:
        super().__init__(indices=HONEST)
        for index in HONEST:
            self.handle(index, events.PeerConnected(LIAR))

    def say(self, message: PeerMessage, *targets: int) -> None:
        """Let the liar send a message to some."""
        for target in targets or HONEST:
            self.handle(target, events.MessageReceived(LIAR, message))

    def asked(self, index: int) -> list[GetBatches]:
        """Return what a replica asked the liar for."""
        sends = self.find(index, out.Send)
        return [e.message for e in sends if e.peer == LIAR and isinstance(e.message, GetBatches)]

    def get_lane(self, index: int) -> list[bytes]:
        """Return the payload items of the liar's lane as executed by a replica."""
        batches = [batch for block in self.disks[index].blocks for batch in block.batches]
        return [item for b in batches if b.header.lane == LIAR for item in decode_payload(b.payload)]


def make_have(*batches: Batch) -> Have:
    return Have(tuple(HaveEntry(b.header.lane, b.header.position, b.digest) for b in batches), (0,) * 4)


@pytest.mark.parametrize("depth", [1, 2, 3])
def test_X5_forked_lane_becomes_one_lane_for_everybody(depth: int) -> None:
    """The first leader holds the fork that two hold; finality decides, and the lane goes on while nobody proves it."""
    first = next(leader for leader in map(GROUP.committee.get_leader, range(1, 9)) if leader in HONEST)
    second, third = (index for index in HONEST if index != first)
    left, right = GROUP.chain(LIAR, 4, "left"), GROUP.chain(LIAR, depth, "right")
    scene = Scene()
    scene.is_dropped = lambda source, target, message: isinstance(message, EvidenceMessage | SignedDigest)
    for batch in left[:3]:
        scene.say(batch, first, second)
    for batch in right:
        scene.say(batch, third)
    for index in HONEST:
        scene.say(make_have(left[2]), index)
    scene.run(12_000, lambda: all(len(scene.get_lane(index)) == 3 for index in HONEST))
    scene.say(left[3])
    scene.say(make_have(left[3]))
    scene.run(24_000, lambda: all(len(scene.get_lane(index)) == 4 for index in HONEST))
    assert [scene.get_lane(index) for index in HONEST] == [[f"left3/{n}".encode() for n in range(1, 5)]] * 3
    assert_prefixes(scene)


@pytest.mark.parametrize("depth", [1, 2, 3])
def test_X5_forked_lane_that_is_proven_is_the_same_for_everybody(depth: int) -> None:
    """Whether something of it was ordered before the proof came or not, all deliver the same, and go on. # L8"""
    left, right = GROUP.chain(LIAR, 4, "left"), GROUP.chain(LIAR, depth, "right")
    scene = Scene()
    for batch in left[:3]:
        scene.say(batch, 0, 1)
    for batch in right:
        scene.say(batch, 2)
    for index in HONEST:
        scene.say(make_have(left[2]), index)
    scene.run(12_000)
    assert {evidence.kind.rule for index in HONEST for evidence in scene.replicas[index].get_evidence()} == {"X5"}
    assert min(replica.engine.height for replica in scene.replicas.values()) >= 5
    assert_prefixes(scene)


def test_I8_lie_about_holding_a_batch_makes_nobody_lose_it() -> None:
    """The liar says HAVE for everything and gives nothing: what is final is with an honest validator."""
    scene = Scene()
    for number in range(6):
        scene.submit(number % 3, make_bundle(scene.genesis, number // 3, number % 3), request=number + 1)
    for _ in range(40):
        scene.run(scene.now_ms + 25)
        for index in HONEST:
            batches = [e.batch for e in scene.find(index, out.PersistBatch) if e.batch.header.lane == index]
            if batches:
                scene.say(make_have(batches[-1]))
    ids = [make_bundle(scene.genesis, number // 3, number % 3).id for number in range(6)]
    scene.run(15_000, lambda: is_executed(scene, *ids))
    assert is_executed(scene, *ids)
    assert_prefixes(scene)


def test_L6_leader_that_names_a_forged_batch_of_another_gets_no_vote() -> None:
    """An honest validator's lane cannot be overruled by a batch that it did not sign."""
    scene = Scene()
    view = GROUP.find_view(LIAR)
    scene.run(60_000, lambda: all(r.get_statistics().view >= view for r in scene.replicas.values()))
    forged = replace(GROUP.batch(0, 1, items=(b"forged",)), signature=INVALID_SIGNATURE)
    head = scene.disks[0].blocks[-1].header if scene.disks[0].blocks else GROUP.root
    entered = scene.replicas[0].get_statistics().view
    header = GROUP.child(head, view=entered, cut=set_tip(head.cut, 0, tip(forged)))
    assert GROUP.committee.get_leader(entered) == LIAR
    nullified = [GROUP.certify(VoteKind.NULLIFY, skipped) for skipped in range(head.view + 1, entered)]
    scene.say(GROUP.propose(replace(header, time_ms=head.time_ms + 1), *nullified))
    scene.say(make_have(forged))
    scene.run(scene.now_ms + 100)
    asked = [request for index in HONEST for request in scene.asked(index)]
    scene.say(Batches(0, (forged,)))
    scene.run(scene.now_ms + 400)
    votes = [e.message for index in HONEST for e in scene.find(index, out.Broadcast) if isinstance(e.message, Vote)]
    assert [request.tip_digest for request in asked][:1] == [forged.digest]
    assert not [vote for vote in votes if vote.digest == header.digest]
    assert all(e.batch.digest != forged.digest for index in HONEST for e in scene.find(index, out.PersistBatch))


def test_I1_votes_split_between_peers_make_no_fork() -> None:
    """The liar leads two blocks of one view, one to each half, and votes for whatever it hears of."""
    scene = Scene()
    shown: dict[int, set[bytes]] = {}
    for _ in range(400):
        scene.run(scene.now_ms + 20)
        view = scene.replicas[0].get_statistics().view
        for index in HONEST:
            for effect in scene.find(index, out.Broadcast)[-6:]:
                if isinstance(effect.message, Proposal):
                    shown.setdefault(effect.message.header.view, set()).add(effect.message.header.digest)
        head = scene.disks[0].blocks[-1].header if scene.disks[0].blocks else GROUP.root
        if GROUP.committee.get_leader(view) == LIAR and view == head.view + 1 and view not in shown:
            pair = [replace(GROUP.child(head, view=view), time_ms=head.time_ms + step) for step in (1, 2)]
            shown[view] = {header.digest for header in pair}
            scene.say(GROUP.propose(pair[0]), 0)
            scene.say(GROUP.propose(pair[1]), 1, 2)
        for digest in sorted(shown.get(view, ())):
            for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE):
                scene.say(GROUP.vote(LIAR, kind, view, digest), *HONEST[view % 3 :])
        scene.say(GROUP.vote(LIAR, VoteKind.NULLIFY, view), HONEST[view % 3])
        if min(scene.heights) >= 8:
            break
    assert min(scene.heights) >= 4
    assert any(len(digests) == 2 for digests in shown.values())  # it did lead two blocks of one view
    assert_prefixes(scene)
    assert_no_contradiction(scene)
    assert all(replica.get_statistics().alarm is None for replica in scene.replicas.values())


@pytest.mark.parametrize("is_known", [True, False], ids=["held elsewhere", "unknown"])
def test_L6_tip_that_can_never_be_whole_is_not_asked_for(is_known: bool) -> None:
    """A cut that names a held batch at a wrong position costs no fetch; an unknown one is the control."""
    scene = Scene()
    chain = GROUP.chain(LIAR, 2)
    for batch in chain:
        scene.say(batch)
    scene.run(60_000, lambda: GROUP.committee.get_leader(scene.replicas[0].get_statistics().view) == LIAR)
    view = scene.replicas[0].get_statistics().view
    head = scene.disks[0].blocks[-1].header if scene.disks[0].blocks else GROUP.root
    named = Tip(3, chain[1].digest if is_known else name_digest("unknown"))
    skipped = [GROUP.certify(VoteKind.NULLIFY, v) for v in range(head.view + 1, view)]
    scene.say(GROUP.propose(GROUP.child(head, view=view, cut=set_tip(head.cut, LIAR, named)), *skipped))
    scene.run(scene.now_ms + 700)
    assert ([index for index in HONEST if scene.asked(index)] == []) is is_known


def test_L6_O1_batches_that_only_slow_voters_hold_are_found() -> None:
    """Two liars of seven give each lane to one honest validator, whose votes come too late for any certificate."""
    cluster = ReplicaCluster(make_genesis((1,) * 7))
    told = {5: (0, 6), 6: (1, 5)}

    def is_dropped(source: int, target: int, message: PeerMessage) -> bool:
        if source in told and isinstance(message, Batch):
            return target not in told[source]
        is_answer = isinstance(message, Batches | SyncResponse)
        return (source in told and is_answer) or (source in (0, 1) and isinstance(message, Vote))

    def is_liar_next() -> bool:
        """One leader must name both batches, and the one before it holds neither."""
        views = {replica.get_statistics().view for replica in cluster.replicas.values()}
        leaders = [cluster.genesis.committee.get_leader(max(views) + step) for step in range(2)]
        return len(views) == 1 and leaders[0] in (2, 3, 4) and leaders[1] in told

    cluster.is_dropped = is_dropped
    cluster.run(10_000, is_liar_next)
    bundles = [make_bundle(cluster.genesis, 0, payer) for payer in range(2)]
    for liar, bundle in zip(told, bundles, strict=True):
        cluster.submit(liar, bundle)
    cluster.run(cluster.now_ms + 8_000, lambda: is_executed(cluster, *(bundle.id for bundle in bundles)))
    assert is_executed(cluster, *(bundle.id for bundle in bundles))


def test_L6_O1_batch_that_one_slow_voter_holds_is_asked_of_it_at_once() -> None:
    """A liar that withholds its lane from the others must not cost them T_FETCH for each block."""
    cluster = ReplicaCluster()

    def is_dropped(source: int, target: int, message: PeerMessage) -> bool:
        is_withheld = isinstance(message, Batches | SyncResponse) or (isinstance(message, Batch) and target != 2)
        return (source == LIAR and is_withheld) or (source == 2 and isinstance(message, Vote))

    def is_final() -> bool:
        """The slow one has executed it."""
        blocks = [effect.block for effect in cluster.find(2, out.StoreExecution)]
        return any(result.item_id == bundle.id for block in blocks for result in block.results)

    cluster.is_dropped = is_dropped
    bundle = make_bundle(cluster.genesis, 0)
    cluster.submit(LIAR, bundle)
    cluster.run(5_000, is_final)
    cluster.run(cluster.now_ms + PARAMETERS.fetch_retry_ms // 2, lambda: is_executed(cluster, bundle.id))
    assert is_executed(cluster, bundle.id)


def run_without_finality(away_ms: int) -> ReplicaCluster:
    """Return replicas of which one is away, while the liar notarizes with the others and finalizes nothing."""
    cluster = ReplicaCluster()
    cluster.is_dropped = lambda source, target, message: (
        LIAR in (source, target) and isinstance(message, Vote | Certificate) and message.kind is VoteKind.FINALIZE
    )
    cluster.stop(2)
    cluster.run(away_ms)
    assert max(cluster.heights) == 0
    return cluster


@pytest.mark.parametrize("is_restarted", [False, True])
def test_C4_chain_longer_than_the_table_of_headers_becomes_final(
    monkeypatch: pytest.MonkeyPatch, is_restarted: bool
) -> None:
    """What was notarized is pushed out nowhere, else nobody could ever deliver a block again."""
    monkeypatch.setattr(block_tree, "MAX_UNFINALIZED_HEADERS", 8)
    cluster = run_without_finality(10_000)
    if is_restarted:
        recoveries = {index: cluster.stop(index).recover() for index in (0, 1)}
        for index, recovery in recoveries.items():
            cluster.start(index, recovery)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(cluster.now_ms + 2_000)
    assert min(cluster.heights) > 16


def test_R2_validator_catches_up_with_a_run_longer_than_any_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Peers hold neither its headers in memory, nor may the liar be needed for the next commitment."""
    monkeypatch.setattr(block_tree, "MAX_FINALIZED_HEADERS", 8)
    for module in (backward_sync, interface):
        monkeypatch.setattr(module, "MAX_SYNC_HEADERS", MAX_SYNC_BLOCKS)
    cluster = run_without_finality(90_000)
    cluster.stop(LIAR)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(cluster.now_ms + 10_000)
    certified = [cluster.disks[index].commitment for index in HONEST]
    assert min(cluster.heights) > 4 * MAX_SYNC_BLOCKS
    assert min(0 if newest is None else newest.height for newest in certified) > 4 * MAX_SYNC_BLOCKS


@pytest.mark.parametrize("away_ms", [10_000, 60_000])
def test_T1_T6_views_without_finality_leave_no_long_timeouts_for_a_silent_leader(away_ms: int) -> None:
    """The liar falls silent as a leader when the one that was away is back."""
    cluster = run_without_finality(away_ms)
    view = cluster.replicas[0].get_statistics().view
    while GROUP.committee.get_leader(view) != LIAR:
        cluster.run(cluster.now_ms + 1)
        view = cluster.replicas[0].get_statistics().view
    cluster.stop(LIAR)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(cluster.now_ms + 1_000)
    height = max(cluster.heights)
    cluster.run(cluster.now_ms + 5_000)
    assert min(cluster.heights) > height
