"""Encrypted bundles together with snapshots, epoch changes, executors and the L1 inbox (H7, H8, H10)."""

from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.execution.committees import record_epoch_end
from sequencer.execution.engine import epoch_end
from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.execution.engine.startup import restore_engine
from sequencer.node.store.disk import Disk
from sequencer.node.store.node_store import NodeStore, initialize_store
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.snapshot import SnapshotManifest, compute_chunk_digests
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.committee import Validator
from sequencer.protocol.crypto.pvss import derive_public_key
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import DecryptionShares, PeerMessage, SyncResponse
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.items.extensions.inbox import ForcedItem
from sequencer.protocol.items.item import compute_item_id
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.protocol.state.journal import Journal
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from sequencer.replica.sync.state_sync import FetchedSnapshot
from tests.support.core import executors
from tests.support.core.committee import (
    PARAMETERS,
    TOKEN_SCHEME,
    VERIFY,
    SigningCommittee,
    at,
    make_genesis,
    make_signer,
)
from tests.support.core.encryption import SEED, add_encryption_keys, get_decryption_key
from tests.support.core.executor_cluster import EXECUTOR, ExecutorCluster
from tests.support.core.inbox import L1_KEYS, L1_SENDER, add_l1
from tests.support.core.replicas import ReplicaCluster, assert_prefixes, make_bundle
from tests.unit.replica.extensions.test_decryption import (
    GENESIS,
    encrypt,
    is_waiting,
    list_banned,
    list_released,
    list_results,
    run_to_sequence,
    run_until,
)
from tests.unit.replica.extensions.test_inbox import deposit, make_block
from tests.unit.replica.test_epochs import run_to_epoch
from tests.unit.replica.test_external_rollups import sign_pairs


def forge(signed: SignedBundle) -> SignedBundle:
    return SignedBundle(signed.bundle, (bytes(64),))


def wrap(inner: SignedBundle, genesis: Genesis) -> SignedBundle:
    allocation = allocate_shares(genesis.committee)
    assert allocation is not None
    outer = make_encrypted_bundle(inner.item_bytes, inner.bundle, [allocation.recipients], SEED)
    return SignedBundle(outer, (TOKEN_SCHEME.make_signer("payer 0").sign(outer.signing_bytes),))


@pytest.mark.parametrize("skipped", [0, 2], ids=["of the paused block", "of a later block"])
def test_H10_validator_installs_a_snapshot_during_a_round_and_takes_part_in_the_next(skipped: int) -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.is_dropped = lambda _, target, message: target == 3 and isinstance(message, DecryptionShares | SyncResponse)
    cluster.submit(3, encrypt(0))
    run_until(cluster, lambda: is_waiting(cluster, 3))
    engine = cluster.replicas[0].engine
    late = cluster.replicas[3]
    run_until(cluster, lambda: engine.state.height == late.engine.state.height + 1 + skipped)
    data = take_snapshot(engine.state)
    certificate = SigningCommittee(GENESIS).commitment_certificate
    chain = CertifiedChain((engine.state.commitment,), certificate(engine.state.height, engine.state.commitment.digest))
    manifest = SnapshotManifest(engine.state.header, len(data), compute_chunk_digests(data), chain)
    late._services.state_sync.output.fetched.append(FetchedSnapshot(manifest, data, (0,)))
    late._services.state_sync.has_requested = True
    assert any(isinstance(each, out.InstallSnapshot) for each in cluster.handle(3, events.TimerFired()))
    for peer in (0, 1):  # These would have completed the round. They are deferred until the installation ends.
        assert not cluster.handle(3, events.MessageReceived(peer, list_released(cluster, peer)[0]))
    stored = cluster.disks[3].recover(blocks=(), finalization=None, finalized_header=engine.state.header)
    recovery = replace(stored, snapshot=data, snapshot_header=engine.state.header, commitment=chain.certificate)
    cluster.handle(3, events.SnapshotInstalled(recovery))
    assert (late.engine.state.commitment, late.is_pending(encrypt(0).id)) == (engine.state.commitment, False)

    cluster.is_dropped = lambda *_: False
    cluster.stop(2)  # The next round needs the shares of validator 3.
    cluster.submit(3, encrypt(1))
    run_to_sequence(cluster, 2)
    assert not list_banned(cluster)


@pytest.mark.parametrize("is_broadcast_lost", [False, True])
def test_H7_leaving_validator_decrypts_a_closing_block_that_is_final_through_a_suffix_block(
    is_broadcast_lost: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def record(system: Journal, closing: BlockHeader, _elected: Sequence[Validator]) -> None:
        keys = {each: derive_public_key(get_decryption_key(each)) for each in range(1, 5)}
        members = [Validator(f"v{i}", make_signer(i).public_key, 1, i, encryption_key=key) for i, key in keys.items()]
        record_epoch_end(system, closing, members)

    def is_dropped(_source: int, target: int, message: PeerMessage) -> bool:
        if isinstance(message, Proposal) and message.header.is_closing:
            closing_digests.add(message.header.digest)
        if isinstance(message, DecryptionShares):
            return is_broadcast_lost and target == 0
        return isinstance(message, Vote) and message.kind is VoteKind.FINALIZE and message.digest in closing_digests

    monkeypatch.setattr(epoch_end, "record_epoch_end", record)
    genesis = add_encryption_keys(make_genesis(parameters=replace(PARAMETERS, epoch_ms=300)))
    closing_digests: set[bytes] = set()
    cluster = ReplicaCluster(genesis, (0, 1, 2, 4))  # Without validator 3, every round needs validator 0, which leaves.
    cluster.is_dropped = is_dropped
    count = 0
    while cluster.replicas[1].committee.epoch < 2:
        assert cluster.now_ms < 60_000
        cluster.submit(1, *(encrypt(count, payer, genesis) for payer in range(2)))
        # The steps are shorter than the end of an epoch, so that some bundles are left for the next committee.
        cluster.run(cluster.now_ms + (5 if count < 160 else 200))
        count += 1
    run_to_epoch(cluster, 3)
    last = next(block for block in cluster.disks[0].blocks if block.header.is_closing and block.header.epoch == 1)
    assert ([each.validator for each in last.shares], last.finalization) == ([0, 1, 2], None)
    assert max(each.height for each in list_released(cluster, 0)) == last.header.height
    assert cluster.replicas[0].membership.index is None
    assert {each.reason for each in list_results(cluster, 4)} == {"", "WRONG_RECIPIENTS"}


def test_H8_executors_decide_plaintexts_that_wait_and_snapshots_keep_them() -> None:
    genesis = add_encryption_keys(executors.GENESIS)
    cluster = ExecutorCluster(genesis)
    inner = sign_pairs(cluster, 3)
    outer = [wrap(each, genesis) for each in inner]
    cluster.submit_all(*outer)
    assert [each.status for each in cluster.run_until_decided(*outer)] == [Status.COMMIT] * 3
    engine = cluster.replicas[0].engine
    assert [record.id for record in engine.state.latest.pending] == [each.id for each in inner]
    snapshot = take_snapshot(engine.state)
    verify_snapshot(snapshot, engine.state.commitment)
    assert take_snapshot(restore_engine(genesis, snapshot, engine.state.header).state) == snapshot
    cluster.restart(0, snapshot=snapshot, snapshot_header=engine.state.header, blocks=())

    for index in range(2):
        cluster.start_executor(index)
    assert [each.status for each in cluster.run_until_decided(*inner)] == [Status.COMMIT] * 3
    run_until(
        cluster, lambda: cluster.replicas[EXECUTOR].engine.state.latest.get_state(executors.GAMMA).get("kv/hot") == 1
    )
    commitment = cluster.replicas[EXECUTOR].engine.state.commitment
    cluster.kill_executor(0)
    cluster.restart_executor(0)
    assert cluster.replicas[EXECUTOR].engine.state.commitment == commitment
    assert not any(replica.get_alarm() for replica in cluster.replicas.values())
    assert_prefixes(cluster)


def test_H8_block_with_plaintexts_inbox_entries_and_forged_items_replays_from_the_store(tmp_path: Path) -> None:
    genesis = add_l1(GENESIS)
    cluster = ReplicaCluster(genesis, ())
    for index in range(4):
        cluster.start(index, keys=(PrivateKeys(make_signer(index), L1_KEYS[index], get_decryption_key(index)),))
    cluster.is_dropped = lambda _, __, message: isinstance(message, Proposal)  # Everything goes into one block.
    # Every lane starts with a forged item, so one has position 0, which the results give to an admitted plaintext.
    forged = [forge(make_bundle(genesis, 0, 1, nonce_key)) for nonce_key in range(4)]
    plain = make_bundle(genesis, 0, 2)
    for lane, bundle in enumerate(forged):
        cluster.replicas[lane].add_to_lane(bundle, at(0))
    cluster.submit(0, encrypt(0, genesis=genesis), encrypt(1, genesis=genesis), plain)
    forced = [make_bundle(genesis, 0, 3), forge(make_bundle(genesis, 1, 3))]
    inbox_range = make_block(deposit(1), *(ForcedItem(L1_SENDER, each.item_bytes) for each in forced))
    for index in range(4):
        cluster.handle(index, events.L1EntriesFinalized(inbox_range))
    cluster.run(200)
    cluster.is_dropped = lambda *_: False
    run_to_sequence(cluster, 2)
    (executed,) = (each.block for each in cluster.find(0, out.StoreExecution) if each.block.plaintexts)
    reasons = {each.item_id: each.reason for each in executed.results}
    assert (reasons[plain.id], reasons[forced[0].id]) == ("", "")
    assert list(reasons.values()).count("BAD_SIGNATURE") == 5

    config = ReplicaConfig(genesis, (), VERIFY)
    initialize_store(tmp_path, genesis.header.digest, Disk())
    with closing(NodeStore(tmp_path, Disk())) as store:
        effects = (effect for step in cluster.steps if step.replica == 0 for effect in step.effects)
        store.perform([each for each in effects if isinstance(each, out.PersistBlock | out.StoreExecution)])
    with closing(NodeStore(tmp_path, Disk())) as store:
        recovery = store.load()
        assert 0 in recovery.get_admitted_items(executed.header)
        assert Replica(config, recovery).engine.state.commitment == cluster.replicas[0].engine.state.commitment
        block = store.reader.get_block(executed.header.height)
        assert block is not None
        items = store.reader.list_items(block)
    known = [*forged, *forced, plain, make_bundle(genesis, 0), make_bundle(genesis, 1)]
    ids = {item: result.item_id for item, result in zip(items, executed.results, strict=True)}
    for item in (each.item_bytes for each in known):
        assert ids[item] == compute_item_id(item, config.check_item(item, config.genesis.item_rules))


@pytest.mark.parametrize(
    ("l1_key", "decryption_key", "named"),
    [
        (L1_KEYS[0], get_decryption_key(0), []),
        (L1_KEYS[0], get_decryption_key(1), ["encryption.pem"]),
        (L1_KEYS[1], get_decryption_key(0), ["l1.pem"]),
        (None, None, ["encryption.pem", "l1.pem"]),
    ],
    ids=["right keys", "encryption key", "L1 key", "no keys"],
)
def test_H7_key_that_is_not_the_registered_one_is_reported_before_any_block(
    l1_key: bytes | None, decryption_key: bytes | None, named: list[str]
) -> None:
    keys = PrivateKeys(make_signer(0), l1_key, decryption_key)
    mismatch = Replica(ReplicaConfig(add_l1(GENESIS), (keys,), VERIFY)).get_statistics().key_mismatch
    assert [word for word in (mismatch or "").split() if word.endswith(".pem")] == named
    assert Replica(ReplicaConfig(make_genesis(), (keys,), VERIFY)).get_statistics().key_mismatch is None
