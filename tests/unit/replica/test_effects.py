"""The replica's contract: it persists before sending, is deterministic and is unaffected by invalid messages."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import pytest

from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import (
    Batches,
    BlockHeaders,
    GetCertificates,
    Have,
    HaveEntry,
    Hello,
    PeerMessage,
    StreamKind,
    SyncRequest,
    get_stream,
)
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.protocol.primitives import Digest
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from tests.support.core.committee import (
    INVALID_SIGNATURE,
    VERIFY,
    SigningCommittee,
    at,
    make_genesis,
    make_signer,
    name_digest,
)
from tests.support.core.replicas import ReplicaCluster, ReplicaStep, make_bundle

GROUP = SigningCommittee()
GENESIS = make_genesis()


def run_workload(until_ms: int = 2_500) -> ReplicaCluster:
    """Run four validators with transactions and one restart."""
    cluster = ReplicaCluster()
    for number in range(8):
        cluster.submit(number % 4, make_bundle(GENESIS, number // 4, number % 4), request=number + 1)
        cluster.run(cluster.now_ms + 60)
    cluster.restart(2)
    cluster.run(until_ms)
    return cluster


@pytest.fixture(scope="module")
def cluster() -> ReplicaCluster:
    return run_workload()


# Persist before send


class PersistedData:
    """The records, batches and blocks that one validator has persisted so far."""

    def __init__(self) -> None:
        self.records: set[tuple[RecordKind, int, Digest]] = set()
        self.batches: set[Digest] = set()
        self.items: set[Digest] = set()
        self.height = 0

    def add(self, effect: out.Effect) -> None:
        match effect:
            case out.PersistVote(record):
                self.records.add((record.kind, record.number, record.digest))
            case out.PersistBatch(batch):
                self.batches.add(batch.digest)
                self.items |= set(read_ids(batch))
            case out.PersistBlock(block):
                self.height = block.header.height
            case _:
                pass


def read_ids(batch: Batch) -> Iterator[Digest]:
    for item in decode_payload(batch.payload):
        checked = check_item(item, GENESIS.item_rules, VERIFY)
        if isinstance(checked, SignedBundle):
            yield checked.id


def find_unpersisted(history: PersistedData, message: PeerMessage) -> Iterator[str]:
    """Yield a label for each part of the message that has not been persisted."""
    match message:
        case Vote() if (RecordKind(message.kind), message.view, message.digest) not in history.records:
            yield f"{message.kind.name} of view {message.view}"
        case Proposal(header) if (RecordKind.PROPOSAL, header.view, header.digest) not in history.records:
            yield f"proposal of view {header.view}"
        case Batch(header) if not (
            header.digest in history.batches
            and (RecordKind.OWN_BATCH, header.position, header.digest) in history.records
        ):
            yield f"own batch {header.position}"
        case CommitmentVote(_, height, digest):
            if (RecordKind.COMMITMENT, height, digest) not in history.records or history.height < height:
                yield f"commitment of height {height}"
        case Have(entries):
            yield from (f"HAVE of {e.position} in {e.lane}" for e in entries if e.digest not in history.batches)
        case Hello():
            yield from find_unpersisted(history, message.have)
            for vote in message.votes:
                yield from find_unpersisted(history, vote)
        case _:
            pass


def find_violations(steps: Iterable[ReplicaStep]) -> list[str]:
    """Return a label for everything that a validator sent before persisting it."""
    histories: dict[int, PersistedData] = {}
    found: list[str] = []
    for step in steps:
        history = histories.setdefault(step.replica, PersistedData())
        for effect in step.effects:
            history.add(effect)
            if isinstance(effect, out.Send | out.Broadcast):
                found.extend(find_unpersisted(history, effect.message))
            if isinstance(effect, out.RespondToSubmission):
                accepted = [s for s in effect.submissions if s.status is out.SubmissionStatus.ACCEPTED]
                found.extend("accepted" for s in accepted if s.item_id not in history.items)
    return found


def test_G5_V10_L1_L4_messages_are_sent_only_after_their_data_is_persisted(cluster: ReplicaCluster) -> None:
    assert find_violations(cluster.steps) == []


def test_G5_persistence_check_detects_reversed_effects(cluster: ReplicaCluster) -> None:
    reversed_steps = [step._replace(effects=step.effects[::-1]) for step in cluster.steps]
    found = " ".join(find_violations(reversed_steps))
    assert all(word in found for word in ("NOTARIZE", "FINALIZE", "proposal", "own batch", "HAVE", "commitment"))


def test_client_response_follows_the_batch_broadcast(cluster: ReplicaCluster) -> None:
    for step in cluster.steps:
        if any(isinstance(e, out.RespondToSubmission) for e in step.effects):
            kinds = [type(e.message) if isinstance(e, out.Send) else type(e) for e in step.effects]
            assert Batch not in kinds[kinds.index(out.RespondToSubmission) :]


def test_every_submission_gets_exactly_one_response(cluster: ReplicaCluster) -> None:
    responses = [e for index in range(4) for e in cluster.find(index, out.RespondToSubmission)]
    assert sorted(response.request for response in responses) == list(range(1, 9))
    assert {s.status for response in responses for s in response.submissions} == {out.SubmissionStatus.ACCEPTED}


def test_L3_batches_are_sent_to_each_peer_in_order(cluster: ReplicaCluster) -> None:
    for index in range(4):
        for peer in range(4):
            positions = [
                e.message.header.position
                for e in cluster.find(index, out.Send)
                if e.peer == peer and isinstance(e.message, Batch)
            ]
            # Validator 2 restarted, so its batches were resent.
            assert positions == sorted(positions) or index == 2 or peer == 2


# Determinism


def test_I15_identical_runs_produce_identical_effects() -> None:
    assert repr(run_workload(1_000).steps) == repr(run_workload(1_000).steps)


def test_I15_replaying_recorded_events_reproduces_the_effects(cluster: ReplicaCluster) -> None:
    replica = Replica(ReplicaConfig(GENESIS, (PrivateKeys(make_signer(0)),), VERIFY, is_rollback_checked=False))
    for step in (step for step in cluster.steps if step.replica == 0):
        now = at(step.now_ms)
        effects = replica.start(now) if step.event is None else replica.handle(step.event, now)
        assert effects == step.effects


# Invalid and unsolicited messages


def make_invalid_messages() -> list[tuple[str, PeerMessage]]:
    """Return labelled messages that a correct peer never sends."""
    header = GROUP.child(GROUP.root, view=GROUP.find_view(1))
    forged = replace(GROUP.certify(VoteKind.NULLIFY, 90), signatures=(INVALID_SIGNATURE,) * 3)
    have = Have((), (0,) * 4)
    hello = Hello(GROUP.network_id, 0, 1, 0, 0, GROUP.root.digest, (), (), have)
    return [
        ("nullify with a forged entry", replace(GROUP.vote(1, VoteKind.NULLIFY, 91), entry_certificate=forged)),
        ("proposal of another leader", GROUP.propose(GROUP.child(GROUP.root, view=GROUP.find_view(2)))),
        ("proposal without signature", replace(GROUP.propose(header), signature=INVALID_SIGNATURE)),
        ("proposal with a forged certificate", GROUP.propose(replace(header, view=header.view), forged)),
        ("forged certificate", forged),
        ("weak certificate", GROUP.certify(VoteKind.NULLIFY, 90, signers=(0, 1))),
        ("batch of another lane", GROUP.batch(2, 1)),
        ("batch without signature", replace(GROUP.batch(1, 1), signature=INVALID_SIGNATURE)),
        ("have of an unknown lane", Have((HaveEntry(9, 1, name_digest("x")),), (0,) * 4)),
        ("late lane that does not exist", Have((), (0,) * 4, (9,))),
        ("have of another committee", Have((), (0,) * 5)),
        ("hello of another chain", replace(hello, genesis_hash=name_digest("other"))),
        ("hello with a forged certificate", replace(hello, certificates=(forged,))),
        ("weak commitment certificate", GROUP.commitment_certificate(5, name_digest("c"), (0, 1))),
    ]


@pytest.mark.parametrize(
    ("name", "message"), make_invalid_messages(), ids=lambda value: value if isinstance(value, str) else ""
)
def test_invalid_message_bans_its_sender_and_changes_nothing_else(name: str, message: PeerMessage) -> None:
    disturbed = ReplicaCluster()
    control = ReplicaCluster()
    effects = disturbed.handle(0, events.MessageReceived(1, message))
    for cluster in (disturbed, control):
        cluster.run(1_200)
    assert [type(effect) for effect in effects] == [out.BanPeer], name
    assert [step for step in disturbed.steps if step.effects != effects] == control.steps


def test_F5_hello_is_the_first_message_on_the_votes_stream() -> None:
    cluster = ReplicaCluster()
    cluster.run(1_200)
    cluster.handle(0, events.PeerDisconnected(1))
    sent = [effect.message for effect in cluster.handle(0, events.PeerConnected(1)) if isinstance(effect, out.Send)]
    assert isinstance(next(message for message in sent if get_stream(message) is StreamKind.VOTES), Hello)


def test_invalid_message_is_counted_and_the_ban_has_a_reason() -> None:
    cluster = ReplicaCluster()
    (ban,) = cluster.handle(0, events.MessageReceived(1, GROUP.batch(2, 1)))
    assert isinstance(ban, out.BanPeer)
    assert (ban.peer, "lane 2" in ban.reason) == (1, True)
    assert cluster.replicas[0].get_statistics().counters["messages_rejected"] == 1


UNSOLICITED: Sequence[PeerMessage] = [
    Batches(1, (GROUP.batch(1, 1),)),
    BlockHeaders((GROUP.child(GROUP.root),)),
    GROUP.commitment_vote(1, 2**63, name_digest("c")),
]


@pytest.mark.parametrize("message", UNSOLICITED, ids=lambda message: type(message).__name__)
def test_unsolicited_response_or_distant_commitment_vote_is_ignored(message: PeerMessage) -> None:
    assert ReplicaCluster().handle(0, events.MessageReceived(1, message)) == ()


def test_C2_vote_in_a_distant_view_only_triggers_a_certificate_request() -> None:
    effects = ReplicaCluster().handle(0, events.MessageReceived(1, GROUP.vote(1, VoteKind.NULLIFY, 2**63)))
    assert effects == (out.Send(1, GetCertificates(1, 2**63)),)


# Driver interface and options


def test_handle_before_start_raises() -> None:
    replica = Replica(ReplicaConfig(GENESIS, (PrivateKeys(make_signer(0)),), VERIFY))
    with pytest.raises(LocalError):
        replica.handle(events.TimerFired(), at(0))


def test_second_start_raises() -> None:
    replica = Replica(ReplicaConfig(GENESIS, (PrivateKeys(make_signer(0)),), VERIFY))
    replica.start(at(0))
    with pytest.raises(LocalError):
        replica.start(at(0))


def test_early_timer_has_no_effect() -> None:
    assert ReplicaCluster().handle(0, events.TimerFired()) == ()


def test_completion_events_without_a_request_are_ignored() -> None:
    cluster = ReplicaCluster()
    effects = [
        cluster.handle(0, events.ItemsChecked(99, ())),
        cluster.handle(0, events.LoadedForPeer(1, SyncRequest(1, 1), StoredBlocks((), None))),
        cluster.handle(0, events.Continued()),
        cluster.handle(0, events.StateNodesStored()),
    ]
    assert effects == [(), (), (), ()]


def test_validator_without_a_lane_gets_transactions_executed_through_gossip() -> None:
    cluster = ReplicaCluster(indices=(1, 2, 3))
    cluster.start(0, is_lane_enabled=False)
    bundle = make_bundle(GENESIS, 0)
    cluster.submit(0, bundle)
    cluster.run(10_000, lambda: cluster.replicas[3].engine.admission.get_sequence(bundle.bundle.payer, 0) == 1)
    responses = [s.status for response in cluster.find(0, out.RespondToSubmission) for s in response.submissions]
    assert (responses, cluster.replicas[3].engine.admission.get_sequence(bundle.bundle.payer, 0)) == (
        [out.SubmissionStatus.HELD],
        1,
    )


def test_validator_with_gossip_disabled_publishes_nothing() -> None:
    cluster = ReplicaCluster(indices=(1,))
    cluster.start(0, is_gossip_enabled=False)
    cluster.submit(0, make_bundle(GENESIS, 0))
    cluster.run(10_000)
    assert cluster.find(0, out.PublishItems) == []
