"""The quotas and charges of transactions that may never pay a fee (O8)."""

from random import Random

import pytest

from sequencer.ordering.mempool import unpaid
from sequencer.ordering.mempool.tables import DropReason
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.outcome import Reason, Status
from tests.support.core.committee import at
from tests.support.core.evm import ALICE, BOB, CAROL, CHAIN_A, CHAIN_B, DAVE, ROLLUPS, encode_plain
from tests.support.core.mempool import MempoolHarness, make_bundle
from tests.unit.ordering.mempool.test_evm import Node


@pytest.fixture(autouse=True)
def _count_whole_gas_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a few transactions with high limits make others wait for gas."""
    monkeypatch.setattr("sequencer.ordering.mempool.pacers.gas.LIKELY_GAS_FACTOR", 1_000)


def count_gapped(node: Node) -> int:
    return node.mempool.get_bounds()["gapped_entries"][0]


def test_O8_transactions_behind_gaps_take_no_room_from_those_that_wait_for_gas() -> None:
    node = Node()
    for sender in (BOB, CAROL, DAVE):
        for chain in ROLLUPS:
            for nonce in range(1, 21):
                node.submit(encode_plain(node.make(chain, sender, nonce=nonce, gas=700_000, data=bytes(64_000))))
    assert unpaid.MAX_GAPPED_BYTES // 2 < node.mempool.get_bounds()["mempool_bytes"][0] <= unpaid.MAX_GAPPED_BYTES
    assert [node.submit(encode_plain(node.make(gas=500_000))) for _ in range(30)] == [None] * 30
    assert len(node.lane) < 30
    assert node.submit(encode_plain(node.make(nonce=31))) is None


def test_O8_successors_of_a_gapped_bundle_count_as_gapped_and_not_towards_the_share_of_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sequencer.ordering.mempool.occupancy.MAX_ENTRIES", 128)
    node = Node()
    node.submit(node.encode_bundle(node.make(CHAIN_A, BOB), node.make(CHAIN_B, CAROL, nonce=1)))
    assert [node.submit(encode_plain(node.make(CHAIN_A, BOB))) for _ in range(15)] == [None] * 15
    assert [node.submit(encode_plain(node.make(gas=1_000_000))) for _ in range(30)] == [None] * 30
    assert count_gapped(node) == 16
    node.order(encode_plain(node.make(CHAIN_B, CAROL, nonce=0)))
    assert count_gapped(node) == 0


def test_O8_full_quota_evicts_from_the_payer_that_uses_most_of_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unpaid, "MAX_GAPPED_ENTRIES", 4)
    node = Node()
    bobs, alices = ([encode_plain(node.make(sender=each, nonce=n)) for n in range(1, 6)] for each in (BOB, ALICE))
    assert [node.submit(item) for item in bobs] == [None] * 4 + [Reason.QUEUE_FULL]
    assert [node.submit(item) for item in alices[:3]] == [None, None, Reason.QUEUE_FULL]
    assert [node.get_drop_reason(item) for item in bobs[:4]] == [None, None, DropReason.EVICTED, DropReason.EVICTED]


def test_O8_gap_that_opens_later_does_not_exceed_the_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unpaid, "MAX_GAPPED_ENTRIES", 4)
    node = Node()
    for _ in range(3):
        node.submit(encode_plain(node.make(gas=2_000_000)))
    items = [encode_plain(node.make(sender=BOB)) for _ in range(10)]
    assert ([node.submit(item) for item in items], count_gapped(node)) == ([None] * 10, 0)
    first = node.make(sender=BOB, nonce=0, max_fee_per_gas=2 * MIN_BASE_FEE)
    assert node.submit(node.encode_bundle(first, node.make(CHAIN_B, CAROL, nonce=1))) is None
    assert count_gapped(node) == 4


@pytest.mark.parametrize("seed", range(8))
def test_O8_transaction_is_gapped_exactly_if_no_order_of_the_others_leads_to_it(seed: int) -> None:
    node = Node()
    random = Random(seed)
    node.mempool.rebind(4, None, node.engine.admission, None)

    def draw(sender: bytes, step: int, spread: int = 4) -> Transaction:
        nonce = node.get_account(CHAIN_A, sender).nonce + random.randrange(spread)
        return node.make(CHAIN_A, sender, nonce=nonce, gas=30_000, max_fee_per_gas=MIN_BASE_FEE * 2 ** (step // 4))

    held: list[EvmBundle] = []
    for step in range(80):
        senders = random.sample((ALICE, BOB, CAROL), random.choice((1, 1, 2)))
        if step % 7 == 6:
            node.order(encode_plain(draw(senders[0], 0, spread=1)))
        else:
            node.submit(item := node.encode_bundle(*(draw(each, step) for each in senders)))
            held.append(node.decode(item))
        waiting = {each.id: each.nonces for each in held if node.mempool.contains(each.id)}
        awaited = {key: node.engine.admission.get_sequence(*key) for nonces in waiting.values() for key, _ in nonces}
        while ready := [name for name, nonces in waiting.items() if all(awaited[key] == n for key, n in nonces)]:
            awaited |= {key: n + 1 for key, n in waiting.pop(ready[0])}
        assert count_gapped(node) == len(waiting)


def test_O8_duplicates_of_transactions_in_the_lane_have_a_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unpaid, "MAX_DUPLICATE_ENTRIES", 1)
    node = Node()
    results = [
        node.submit(encode_plain(node.make(nonce=nonce, gas=21_000, max_fee_per_gas=gwei * MIN_BASE_FEE)))
        for nonce, gwei in ((0, 1), (1, 1), (0, 2), (1, 2), (2, 1))
    ]
    assert results == [None, None, None, Reason.QUEUE_FULL, None]


def test_O10_hundreds_of_transactions_in_any_order_all_commit() -> None:
    node = Node()
    items = [encode_plain(node.make(gas=21_000)) for _ in range(400)]
    Random(0).shuffle(items)
    assert [node.submit(item) for item in items] == [None] * 400
    statuses = [result.status for _ in range(30) for result in node.order(step_ms=1_000).results]
    assert statuses == [Status.COMMIT] * 400


def test_O8_gapped_and_replacing_transactions_are_reported_as_unpaid() -> None:
    pool = MempoolHarness(index=None, has_lane=False)
    results = pool.submit(make_bundle(0), make_bundle(2), make_bundle(1), make_bundle(1, label=2))
    assert [result.is_unpaid for result in results] == [False, True, False, True]


def test_O8_message_is_worth_gossiping_only_if_half_of_its_transactions_will_pay() -> None:
    node = Node()
    first, second, third, fourth, fifth = (node.decode(encode_plain(node.make())) for _ in range(5))
    assert node.mempool.is_worth_gossiping([third, first, second])
    assert not node.mempool.is_worth_gossiping([second])
    assert not node.mempool.is_worth_gossiping([first, fourth, fifth])
    node.submit(first.item_bytes)
    assert node.mempool.is_worth_gossiping([second])
    replacement = node.decode(encode_plain(node.make(nonce=0, max_fee_per_gas=2 * MIN_BASE_FEE)))
    assert not node.mempool.is_worth_gossiping([replacement])


def test_O7_gapped_transaction_is_gossiped_once_its_gap_is_filled() -> None:
    pool = MempoolHarness(index=None, has_lane=False)

    def publish(now_ms: int) -> set[bytes]:
        pool.mempool.on_timer(at(now_ms))
        return {item for effect in pool.mempool.output.gossip.drain() for item in effect.items}

    pool.submit(make_bundle(1))
    assert publish(0) == set()
    pool.submit(make_bundle(0))
    assert publish(0) == {make_bundle(0).item_bytes, make_bundle(1).item_bytes}
