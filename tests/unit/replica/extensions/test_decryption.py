"""Replicas exchange, store and sync the decryption shares of encrypted bundles (H7, H10, O11)."""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.crypto.pvss import Ciphertext
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import BlockShares, DecryptionShares, PeerMessage, SyncRequest, SyncResponse
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.share_allocation import MAX_BLOCK_SHARE_BYTES, ValidatorShares, allocate_shares
from sequencer.replica.extensions.share_exchange import MAX_EARLY_BYTES, MAX_EARLY_MESSAGES, ShareExchange
from sequencer.replica.links.monitor import REPORT_INTERVAL_MS
from tests.support.core.committee import PARAMETERS, TOKEN_SCHEME, at, make_genesis, make_signer
from tests.support.core.encryption import SEED, add_encryption_keys, get_decryption_key
from tests.support.core.replicas import ReplicaCluster, is_executed, make_bundle

GENESIS = add_encryption_keys(make_genesis())
FULL_NODE = 4


def encrypt(sequence: int, payer: int = 0, genesis: Genesis = GENESIS) -> SignedBundle:
    inner = make_bundle(genesis, sequence, payer)
    allocation = allocate_shares(genesis.committee)
    assert allocation is not None
    outer = make_encrypted_bundle(inner.item_bytes, inner.bundle, [allocation.recipients], SEED)
    return SignedBundle(outer, (TOKEN_SCHEME.make_signer(f"payer {payer}").sign(outer.signing_bytes),))


def drop_shares(cluster: ReplicaCluster, is_dropped: Callable[[int, int], bool] = lambda *_: True) -> None:
    cluster.is_dropped = lambda source, target, message: (
        isinstance(message, DecryptionShares) and is_dropped(source, target)
    )


def run_until(cluster: ReplicaCluster, is_done: Callable[[], bool], limit_ms: int = 10_000) -> None:
    cluster.run(cluster.now_ms + limit_ms, is_done)
    assert is_done()


def run_to_sequence(cluster: ReplicaCluster, sequence: int, payer: int = 0, indices: Iterable[int] = ()) -> None:
    key = make_bundle(GENESIS, 0, payer).bundle.payer
    chosen = list(indices or cluster.replicas)
    run_until(
        cluster,
        lambda: all(cluster.replicas[i].engine.admission.get_sequence(key, 0) >= sequence for i in chosen),
        60_000,
    )


def is_waiting(cluster: ReplicaCluster, *indices: int) -> bool:
    rounds = [cluster.replicas[index].engine.decryption_round for index in indices]
    return all(each is not None and not each.is_complete for each in rounds)


def start_stalled_round() -> ReplicaCluster:
    cluster = ReplicaCluster(GENESIS)
    drop_shares(cluster)
    cluster.submit(0, encrypt(0))
    run_until(cluster, lambda: is_waiting(cluster, 0, 1, 2, 3))
    return cluster


def list_results(cluster: ReplicaCluster, index: int = 0) -> list[ItemResult]:
    return [each for effect in cluster.find(index, out.StoreExecution) for each in effect.block.results]


def list_released(cluster: ReplicaCluster, index: int) -> list[DecryptionShares]:
    return [each.message for each in cluster.find(index, out.Broadcast) if isinstance(each.message, DecryptionShares)]


def list_banned(cluster: ReplicaCluster, *indices: int) -> list[int]:
    return [each.peer for index in indices or cluster.disks for each in cluster.find(index, out.BanPeer)]


def get_counter(cluster: ReplicaCluster, index: int, name: str) -> int:
    return cluster.replicas[index].get_statistics().counters[name]


def corrupt(shares: bytes) -> bytes:
    return shares[:-1] + bytes([shares[-1] ^ 1])


def test_H10_every_validator_executes_the_plaintext_and_replays_it_without_keys() -> None:
    cluster = ReplicaCluster(GENESIS)
    inner = make_bundle(GENESIS, 0)
    outer = encrypt(0)
    cluster.submit(0, outer)
    run_to_sequence(cluster, 1)
    for index in range(4):
        results = [(each.item_id, each.status) for each in list_results(cluster, index)]
        assert results == [(inner.id, Status.COMMIT), (outer.id, Status.COMMIT)]
        assert len(list_released(cluster, index)) == get_counter(cluster, index, "decryption_rounds") == 1
        assert get_counter(cluster, index, "sync_requests") == 0
    assert not cluster.replicas[0].is_pending(outer.id)
    assert cluster.replicas[0].get_dropped(outer.id) is None
    commitment = cluster.replicas[0].engine.state.commitment
    assert cluster.start(0, cluster.stop(0).recover(), keys=()).engine.state.commitment == commitment


def test_H7_no_share_is_released_before_finality_or_for_plain_blocks() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.submit(0, make_bundle(GENESIS, 0))
    run_to_sequence(cluster, 1)
    cluster.is_dropped = lambda _, __, message: isinstance(message, Vote) and message.kind is VoteKind.FINALIZE
    cluster.submit(0, encrypt(1))
    cluster.run(cluster.now_ms + 300)
    assert cluster.replicas[0].get_statistics().view > cluster.replicas[0].get_statistics().finalized_view + 1
    assert not any(list_released(cluster, index) for index in range(4))


def test_H7_own_vote_that_completes_the_finalization_is_logged_before_the_shares_are_sent() -> None:
    cluster = ReplicaCluster(GENESIS)
    held = dict[tuple[VoteKind, int], Vote]()

    def hold_votes(source: int, target: int, message: PeerMessage) -> bool:
        if target == 0 and isinstance(message, Vote):
            held[message.kind, source] = message
        return target == 0 and isinstance(message, Vote | Certificate)

    cluster.is_dropped = hold_votes
    cluster.submit(0, encrypt(0))
    cluster.run(1_000, lambda: {(VoteKind.FINALIZE, 1), (VoteKind.FINALIZE, 2)} <= held.keys())
    for kind, source in ((VoteKind.FINALIZE, 1), (VoteKind.FINALIZE, 2), (VoteKind.NOTARIZE, 1)):
        cluster.handle(0, events.MessageReceived(source, held[kind, source]))
    assert not list_released(cluster, 0)

    effects = cluster.handle(0, events.MessageReceived(2, held[VoteKind.NOTARIZE, 2]))

    released = effects.index(out.Broadcast(list_released(cluster, 0)[0]))
    assert RecordKind.FINALIZE in [each.record.kind for each in effects[:released] if isinstance(each, out.PersistVote)]


def test_H7_waiting_for_shares_requests_no_further_slices() -> None:
    cluster = start_stalled_round()
    slices = len(cluster.find(0, out.Continue))
    cluster.run(cluster.now_ms + 1_500)
    assert is_waiting(cluster, 0)
    assert len(cluster.find(0, out.Continue)) == slices


def test_H7_shares_are_resent_after_a_reconnection() -> None:
    cluster = start_stalled_round()
    drop_shares(cluster, lambda *_: False)
    cluster.disconnect((0, 1), (0, 2))
    cluster.heal()
    run_to_sequence(cluster, 1, indices=[0])
    assert get_counter(cluster, 0, "sync_requests") == 0


def test_H7_round_completes_after_all_validators_crash_in_it() -> None:
    cluster = start_stalled_round()
    disks = [cluster.stop(index) for index in range(4)]
    drop_shares(cluster, lambda *_: False)
    for index in range(3):
        cluster.start(index, disks[index].recover())
        cluster.run(cluster.now_ms + 100)
    run_to_sequence(cluster, 1)


def test_H7_validator_releases_its_shares_even_if_earlier_ones_suffice() -> None:
    cluster = start_stalled_round()
    cluster.restart(0)
    for peer in (1, 2, 3):
        cluster.handle(0, events.MessageReceived(peer, list_released(cluster, peer)[0]))
    assert cluster.replicas[0].engine.decryption_round is None
    run_to_sequence(cluster, 1, indices=[0])
    assert len(list_released(cluster, 0)) == 2


@pytest.mark.parametrize(("changes", "count"), [({"observer_reason": "lost its log"}, 1), ({"alarm": "a fork"}, 0)])
def test_H7_observer_releases_shares_and_an_alarmed_validator_does_not(changes: dict[str, str], count: int) -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.restart(3, **changes)
    cluster.submit(0, encrypt(0))
    run_to_sequence(cluster, 1)
    assert len(list_released(cluster, 3)) == count


@pytest.mark.parametrize("key", [None, get_decryption_key(9)])
def test_H7_validator_without_its_registered_key_uses_only_the_shares_of_others(key: bytes | None) -> None:
    cluster = ReplicaCluster(GENESIS, range(3))
    cluster.start(3, keys=(PrivateKeys(make_signer(3), decryption_key=key),))
    cluster.submit(0, encrypt(0))
    run_to_sequence(cluster, 1)
    assert [each.validator for block in cluster.disks[3].blocks for each in block.shares] == [0, 1, 2]
    assert not list_released(cluster, 3)
    assert get_counter(cluster, 3, "decryption_key_missing") == 1


@pytest.mark.parametrize("is_early", [False, True])
def test_H7_invalid_shares_ban_their_sender_and_are_verified_once(
    is_early: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = start_stalled_round()
    (valid,) = list_released(cluster, 3)
    if is_early:
        cluster.restart(0)
    checks = []
    verify = Ciphertext.is_valid_share

    def count(*arguments: Any) -> bool:
        checks.append(arguments)
        return verify(*arguments)

    monkeypatch.setattr(Ciphertext, "is_valid_share", count)
    for _ in range(5):
        cluster.handle(0, events.MessageReceived(3, structs.replace(valid, shares=corrupt(valid.shares))))
    run_until(cluster, lambda: is_waiting(cluster, 0))
    assert (list_banned(cluster), len(checks), get_counter(cluster, 0, "decryption_shares_invalid")) == ([3], 1, 1)
    for peer in (1, 2):
        cluster.handle(0, events.MessageReceived(peer, list_released(cluster, peer)[0]))
    run_to_sequence(cluster, 1, indices=[0])


@pytest.mark.parametrize("size", [97, MAX_BLOCK_SHARE_BYTES])
def test_I11_early_shares_are_bounded_per_sender_and_do_not_displace_others(size: int) -> None:
    cluster = ReplicaCluster(GENESIS)
    for height in range(1_000, 1_200):
        cluster.handle(0, events.MessageReceived(3, DecryptionShares(0, height, bytes(size))))
    held = min(MAX_EARLY_MESSAGES, MAX_EARLY_BYTES // size)
    bounds = cluster.replicas[0].get_bounds(at(0))
    assert (bounds["early_shares"][0], bounds["early_share_bytes"][0]) == (held, held * size)
    cluster.handle(0, events.MessageReceived(2, DecryptionShares(0, 1_000, bytes(size))))
    assert get_counter(cluster, 0, "decryption_shares_dropped") == 200 - held


def test_E6_shares_of_another_epoch_are_ignored() -> None:
    cluster = start_stalled_round()
    for peer in (1, 2):
        cluster.handle(0, events.MessageReceived(peer, structs.replace(list_released(cluster, peer)[0], epoch=1)))
    assert is_waiting(cluster, 0)
    assert not list_banned(cluster)


def test_H10_validator_that_receives_no_broadcast_syncs_the_shares_of_each_block() -> None:
    cluster = ReplicaCluster(GENESIS)
    drop_shares(cluster, lambda source, target: target == 0 or (source == 3 and target != 1))
    for sequence in range(3):
        cluster.submit(1, encrypt(sequence))
        run_to_sequence(cluster, sequence + 1)
    requests = [each.message for each in cluster.find(0, out.Send) if isinstance(each.message, SyncRequest)]
    assert {each.from_height for each in requests} == {b.header.height for b in cluster.disks[0].blocks if b.shares}
    assert not list_banned(cluster)


@pytest.mark.parametrize(
    ("validators", "stopped", "broken"),
    [
        pytest.param(4, [3], [(0, 1)], id="one down and one broken link"),
        pytest.param(4, [], [(0, 1), (0, 3), (1, 3)], id="star"),
        pytest.param(7, [5, 6], [(0, 3), (0, 4), (1, 3), (1, 4)], id="two pairs around a hub"),
    ],
)
def test_H10_validators_with_missing_links_decrypt_without_waiting_for_block_sync(
    validators: int, stopped: list[int], broken: list[tuple[int, int]]
) -> None:
    genesis = add_encryption_keys(make_genesis((1,) * validators))
    cluster = ReplicaCluster(genesis)
    run_until(cluster, lambda: cluster.heights[0] > 0)
    for index in stopped:
        cluster.stop(index)
    cluster.disconnect(*broken)
    cluster.run(cluster.now_ms + 2 * REPORT_INTERVAL_MS)
    cluster.is_dropped = lambda source, target, message: isinstance(message, SyncRequest)
    for sequence in range(3):
        cluster.submit(1, encrypt(sequence, genesis=genesis))
        run_to_sequence(cluster, sequence + 1)
    assert not list_banned(cluster)


def test_H10_shares_are_served_for_a_block_whose_finalization_is_that_of_a_waiting_descendant() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.is_dropped = lambda _, __, message: isinstance(message, Vote) and message.kind is VoteKind.FINALIZE
    for payer in range(2):
        cluster.submit(0, encrypt(0, payer))
        cluster.run(cluster.now_ms + 100)
    # Validator 0 alone gets enough shares for the first block, and then waits for the others' shares of the second.
    cluster.is_dropped = lambda source, target, message: target != 0 and message in list_released(cluster, source)[:1]
    run_to_sequence(cluster, 1, payer=1)
    responses = [each.message for each in cluster.find(0, out.Send) if isinstance(each.message, SyncResponse)]
    assert any(each.first_shares is not None for each in responses)


def test_H10_full_node_and_restarted_validator_catch_up_with_the_stored_shares() -> None:
    cluster = ReplicaCluster(GENESIS)
    disk = cluster.stop(3)
    for sequence in range(12):
        cluster.submit(0, encrypt(sequence))
        run_to_sequence(cluster, sequence + 1)
    cluster.start(3, disk.recover())
    cluster.start(FULL_NODE, keys=())
    run_to_sequence(cluster, 12)
    assert get_counter(cluster, FULL_NODE, "decryption_wait_ms") == 0
    assert not list_banned(cluster)


@pytest.mark.parametrize("fault", ["invalid", "omitted"])
def test_H10_full_node_leaves_a_peer_that_serves_bad_shares(fault: str) -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.submit(0, encrypt(0))
    run_to_sequence(cluster, 1)
    blocks = cluster.disks[0].blocks
    for number, block in enumerate(blocks):
        altered = tuple(structs.replace(each, shares=corrupt(each.shares)) for each in block.shares)
        blocks[number] = structs.replace(block, shares=altered if fault == "invalid" else ())
    cluster.start(FULL_NODE, keys=())
    run_to_sequence(cluster, 1)
    requested = [each.peer for each in cluster.find(FULL_NODE, out.Send) if isinstance(each.message, SyncRequest)]
    assert requested[:2] == [0, 1]
    assert list_banned(cluster) == ([0] if fault == "invalid" else [])


@pytest.mark.parametrize("copies", [1, 3])
def test_H10_valid_but_insufficient_shares_do_not_displace_buffered_ones(copies: int) -> None:
    """Their sender is not banned, so it could otherwise limit a node that catches up to one block per request."""
    cluster = start_stalled_round()
    engine = cluster.replicas[0].engine
    exchange = ShareExchange(GENESIS.committee, None, None, 0)
    shares = tuple(ValidatorShares(index, list_released(cluster, index)[0].shares) for index in (1, 2, 3))
    for peer, served in ((1, shares), (2, shares[:1] * copies)):
        exchange.on_sync_response(peer, SyncResponse((), None, first_shares=BlockShares(1, served)), at(0))
    assert engine.decryption_round is not None
    exchange.on_round(engine.decryption_round, False, at(0))
    assert engine.decryption_round.is_complete


def test_H10_response_with_more_shares_than_a_block_can_need_is_banned() -> None:
    cluster = ReplicaCluster(GENESIS)
    shares = tuple(ValidatorShares(index, bytes(MAX_BLOCK_SHARE_BYTES)) for index in range(2))
    cluster.handle(0, events.MessageReceived(1, SyncResponse((), None, first_shares=BlockShares(1, shares))))
    assert list_banned(cluster) == [1]


def test_H10_node_that_waits_for_a_pruned_block_turns_to_state_sync() -> None:
    cluster = start_stalled_round()
    waiting = cluster.replicas[0].engine.state.height + 1
    cluster.is_dropped = lambda _, target, message: isinstance(message, DecryptionShares | SyncRequest)
    for _ in range(2):
        cluster.steps.clear()
        run_until(cluster, lambda: any(isinstance(each.message, SyncRequest) for each in cluster.find(0, out.Send)))
        peer = next(each.peer for each in cluster.find(0, out.Send) if isinstance(each.message, SyncRequest))
        cluster.handle(0, events.MessageReceived(peer, SyncResponse((), None, waiting + 1, waiting + 5)))
    assert get_counter(cluster, 0, "sync_snapshot_rounds") == 1


def test_H10_validator_that_misses_the_shares_of_closing_blocks_enters_each_epoch() -> None:
    genesis = add_encryption_keys(make_genesis(parameters=replace(PARAMETERS, epoch_ms=300)))
    cluster = ReplicaCluster(genesis, range(4))
    drop_shares(cluster, lambda _, target: target == 3)
    cluster.start(FULL_NODE, keys=())
    bundles = [encrypt(sequence, genesis=genesis) for sequence in range(60)]
    for bundle in bundles:
        cluster.submit(0, bundle)
        cluster.run(cluster.now_ms + 20)
    run_to_sequence(cluster, len(bundles))
    assert any(block.shares and block.header.is_closing for block in cluster.disks[3].blocks)
    assert Counter(each.status for each in list_results(cluster, 3)) == {Status.COMMIT: 2 * len(bundles)}
    assert not list_banned(cluster)


def test_O11_burst_at_every_validator_is_ordered_once() -> None:
    cluster = ReplicaCluster(GENESIS)
    for payer in range(4):
        cluster.submit(payer, *(encrypt(sequence, payer) for sequence in range(20)))
    for payer in range(4):
        run_to_sequence(cluster, 20, payer)
    assert Counter(each.status for each in list_results(cluster)) == {Status.COMMIT: 160}


def test_O11_gossiped_burst_is_ordered_once() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.start(FULL_NODE, keys=())
    cluster.submit(FULL_NODE, *(encrypt(sequence) for sequence in range(50)))
    run_to_sequence(cluster, 50)
    cluster.run(cluster.now_ms + 1_000)
    assert Counter(each.status for each in list_results(cluster)) == {Status.COMMIT: 100}


def test_O11_plain_and_encrypted_bundles_of_one_nonce_key_are_ordered_once() -> None:
    cluster = ReplicaCluster(GENESIS)
    bundles = [encrypt(sequence) if sequence % 2 else make_bundle(GENESIS, sequence) for sequence in range(24)]
    cluster.submit(0, *bundles)
    run_to_sequence(cluster, len(bundles))
    assert is_executed(cluster, *(each.id for each in bundles))
    assert Counter(each.status for each in list_results(cluster)) == {Status.COMMIT: 36}


def test_O11_bundles_that_find_their_block_full_are_retried() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.replicas[1]._services.mempool.pacers.decryption.rebind(1, 1_000)  # This validator ignores its share.
    cluster.submit(1, *(encrypt(sequence, payer=1) for sequence in range(70)))
    cluster.submit(0, *(encrypt(sequence) for sequence in range(4)))
    run_to_sequence(cluster, 70, payer=1)
    run_to_sequence(cluster, 4)
    assert {each.reason for each in list_results(cluster)} == {"", "DECRYPTION_FULL", "SEQUENCE_GAP"}


@pytest.mark.parametrize("is_final_alone", [True, False])
def test_H10_returning_validator_whose_shares_are_needed_gets_blocks_that_nobody_has_executed(
    is_final_alone: bool,
) -> None:
    genesis = replace(GENESIS, parameters=replace(GENESIS.parameters, retain_heights=4))
    cluster = ReplicaCluster(genesis)
    disk = cluster.stop(0)
    cluster.is_dropped = lambda _, __, message: not is_final_alone and is_finalize_vote(message)
    cluster.run(cluster.now_ms + 2_000)
    cluster.submit(1, encrypt(0, genesis=genesis))
    cluster.run(cluster.now_ms + 2_000 * (not is_final_alone))
    cluster.is_dropped = lambda source, _, message: source == 2 and isinstance(message, DecryptionShares | SyncResponse)
    run_until(cluster, lambda: is_waiting(cluster, 1, 3))
    cluster.run(cluster.now_ms + 20_000)  # Consensus continues, and forgets the headers of the waiting blocks.
    assert is_waiting(cluster, 1, 3)
    cluster.start(0, disk.recover())
    run_to_sequence(cluster, 1, indices=(0, 1, 3))
    assert not list_banned(cluster)


def is_finalize_vote(message: PeerMessage) -> bool:
    return isinstance(message, Vote) and message.kind is VoteKind.FINALIZE
