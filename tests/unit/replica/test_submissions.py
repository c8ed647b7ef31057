"""Backpressure, and the guarantees of each submission status across a crash (O5, O6, O7)."""

from dataclasses import replace

import pytest

from sequencer.ordering.mempool.mempool import INITIAL_GOSSIP_LIMIT
from sequencer.ordering.mempool.window import INITIAL_LIMIT
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.host.effects import (
    CheckItems,
    PublishItems,
    RespondToSubmission,
    StoreExecution,
    SubmissionStatus,
)
from sequencer.protocol.host.events import ItemsGossiped, ItemsSubmitted
from sequencer.protocol.items.extensions.evm_bundle import (
    EvmCondition,
    EvmConditionKind,
    check_evm_item,
    encode_evm_item,
)
from sequencer.protocol.items.outcome import Reason
from tests.support.core.committee import make_genesis
from tests.support.core.evm import ALICE, BOB, CHAIN_A, KEYS, make_evm_genesis
from tests.support.core.replicas import ReplicaCluster, make_bundle

LINKS = ((0, 1), (0, 2), (0, 3))


def list_ordered(cluster: ReplicaCluster) -> list[bytes]:
    return [result.item_id for effect in cluster.find(3, StoreExecution) for result in effect.block.results]


def list_statuses(cluster: ReplicaCluster) -> list[SubmissionStatus]:
    return [result.status for response in cluster.find(0, RespondToSubmission) for result in response.submissions]


def count_checked(cluster: ReplicaCluster, index: int) -> int:
    return sum(len(check.items) for check in cluster.find(index, CheckItems))


def test_O6_excess_is_rejected_unchecked_and_a_retry_orders_and_checks_everything_once() -> None:
    cluster = ReplicaCluster()
    bundles = [make_bundle(cluster.genesis, sequence) for sequence in range(INITIAL_LIMIT + 20)]
    cluster.submit(0, *bundles)
    cluster.run(1_000)
    assert list_statuses(cluster) == [SubmissionStatus.ACCEPTED] * INITIAL_LIMIT + [SubmissionStatus.REJECTED] * 20
    last = cluster.find(0, RespondToSubmission)[0].submissions[-1]
    assert last.rejection is not None
    assert (last.rejection.reason, last.retry_after_ms > 0) == (Reason.QUEUE_FULL, True)
    cluster.submit(0, *bundles[INITIAL_LIMIT:], request=2)
    cluster.run(2_000)
    assert list_ordered(cluster) == [bundle.id for bundle in bundles]
    assert [count_checked(cluster, index) for index in range(4)] == [len(bundles)] * 4


def test_O6_rest_of_a_divided_request_is_rejected_although_the_window_has_room_again() -> None:
    cluster = ReplicaCluster()
    *first_part, last = (make_bundle(cluster.genesis, sequence) for sequence in range(INITIAL_LIMIT + 2))
    cluster.submit(0, *first_part)
    cluster.run(2_000)
    cluster.handle(0, ItemsSubmitted(2, (last.item_bytes,), is_continuation=True))
    cluster.handle(0, ItemsSubmitted(3, (first_part[-1].item_bytes,)))
    cluster.handle(0, ItemsSubmitted(4, (last.item_bytes,), is_continuation=True))
    cluster.run(3_000)
    statuses = [response.submissions[-1].status for response in cluster.find(0, RespondToSubmission)]
    assert statuses == [SubmissionStatus.REJECTED] * 2 + [SubmissionStatus.ACCEPTED] * 2


def test_O6_gossip_flood_is_cut_off_and_does_not_shut_out_clients() -> None:
    cluster = ReplicaCluster()
    cluster.handle(0, ItemsGossiped(tuple(b"%d" % number for number in range(2 * INITIAL_GOSSIP_LIMIT))))
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    cluster.run(500)
    assert count_checked(cluster, 0) == INITIAL_GOSSIP_LIMIT + 1
    assert list_statuses(cluster) == [SubmissionStatus.ACCEPTED]


@pytest.mark.parametrize("is_resent", [False, True])
def test_O5_accepted_transaction_that_no_peer_received_is_ordered_once_after_a_crash(is_resent: bool) -> None:
    cluster = ReplicaCluster()
    cluster.disconnect(*LINKS)
    accepted = make_bundle(cluster.genesis, 0)
    held = make_bundle(cluster.genesis, 2)
    cluster.submit(0, accepted, held)
    cluster.run(1_000, lambda: bool(list_statuses(cluster)))
    assert list_statuses(cluster) == [SubmissionStatus.ACCEPTED, SubmissionStatus.HELD]
    replica = cluster.restart(0)
    if is_resent:
        cluster.submit(0, accepted)
    cluster.run(1_500)
    assert (replica.is_pending(accepted.id), replica.is_pending(held.id)) == (True, False)
    cluster.disconnect(*LINKS)
    cluster.heal()
    cluster.run(6_000)
    assert list_ordered(cluster) == [accepted.id]


def test_O7_stalled_chain_causes_no_gossip_and_no_duplicates() -> None:
    cluster = ReplicaCluster()
    cluster.disconnect(*LINKS, (1, 2), (1, 3))
    bundle = make_bundle(cluster.genesis, 0)
    cluster.submit(0, bundle)
    cluster.run(10_000)
    cluster.heal()
    cluster.run(16_000)
    assert (cluster.find(0, PublishItems), list_ordered(cluster)) == ([], [bundle.id])


def test_O8_stale_unfunded_and_duplicate_bundles_are_not_decoded_and_keep_their_ids() -> None:
    cluster = ReplicaCluster()
    stale, parked, fresh = (make_bundle(cluster.genesis, sequence) for sequence in (0, 5, 6))
    unfunded = replace(stale, bundle=replace(stale.bundle, payer=bytes(32)))
    cluster.submit(0, stale, parked)
    cluster.run(1_000)
    request = (stale, fresh, unfunded, parked)
    cluster.handle(0, ItemsGossiped((stale.item_bytes, unfunded.item_bytes, parked.item_bytes)))
    cluster.submit(0, *request, request=2)
    cluster.run(1_100)
    results = cluster.find(0, RespondToSubmission)[-1].submissions
    assert [each.item_id for each in results] == [bundle.id for bundle in request]
    reasons = [each.rejection and each.rejection.reason for each in results]
    assert (reasons, count_checked(cluster, 0)) == ([Reason.SEQUENCE_USED, None, Reason.UNFUNDED, None], 3)


def test_O8_unfunded_stale_or_rewrapped_ethereum_transaction_is_not_worth_gossiping() -> None:
    cluster = ReplicaCluster(make_evm_genesis(base=make_genesis()))
    transfer = Transaction(chain_id=CHAIN_A, to=BOB, gas=21_000, max_fee_per_gas=MIN_BASE_FEE)
    funded, unfunded = (sign_transaction(transfer, key).raw for key in (KEYS[ALICE], bytes([1]) * 32))
    always_true = EvmCondition(CHAIN_A, EvmConditionKind.MIN_TIMESTAMP, bytes(32))

    def is_worth_gossiping(raw: bytes, *conditions: EvmCondition) -> bool:
        checked = check_evm_item(encode_evm_item([raw], conditions=conditions), cluster.genesis.item_rules)
        return cluster.replicas[0].is_worth_gossiping([checked])

    assert is_worth_gossiping(funded, always_true)
    assert not is_worth_gossiping(unfunded)
    item = encode_evm_item([funded])
    cluster.handle(0, ItemsGossiped((item,), {item: check_evm_item(item, cluster.genesis.item_rules)}))
    assert not is_worth_gossiping(funded, always_true)
    cluster.run(5_000)
    assert len(list_ordered(cluster)) == 1
    assert not is_worth_gossiping(funded)


def test_O8_gossiped_item_is_checked_once_and_its_repeats_are_not_wanted() -> None:
    cluster = ReplicaCluster()
    signed = make_bundle(cluster.genesis, 0)
    is_wanted = cluster.replicas[0].wants_gossiped_item
    assert is_wanted(signed.item_bytes)
    assert not is_wanted(replace(signed, bundle=replace(signed.bundle, payer=bytes(32))).item_bytes)
    cluster.handle(0, ItemsGossiped((signed.item_bytes,), {signed.item_bytes: signed}))
    assert not is_wanted(signed.item_bytes)
    cluster.run(5_000)
    assert (list_ordered(cluster), count_checked(cluster, 0)) == ([signed.id], 0)
    assert not is_wanted(signed.item_bytes)
