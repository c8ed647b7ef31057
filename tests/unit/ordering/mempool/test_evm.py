"""Ethereum transactions in the mempool, on top of a real engine (O10)."""

import random
from typing import Any

import pytest

from sequencer.node.genesis.evm_accounts import ACCOUNT_BALANCE
from sequencer.ordering.mempool.limits import MAX_EVM_SUCCESSORS
from sequencer.ordering.mempool.queues import MAX_AGE_MS
from sequencer.ordering.mempool.screening import ScreenedItems
from sequencer.ordering.mempool.tables import DropReason
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import decode_transaction
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, make_evm_account
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.primitives import Digest, Instant
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.pipeline import map_consumed_sequences
from tests.support.core.committee import at
from tests.support.core.evm import (
    ALICE,
    BOB,
    CAROL,
    CHAIN_A,
    CHAIN_B,
    DAVE,
    MAX_ITEM_GAS,
    ROLLUPS,
    EvmHarness,
    authorize,
    encode_plain,
    make_evm_genesis,
)
from tests.support.core.mempool import CheckedMempool
from tests.support.seeds import with_seeds


class Node(EvmHarness):
    """One of four validators. Each block orders everything in its lane."""

    def __init__(self, **parameters: Any) -> None:
        super().__init__(make_evm_genesis(**parameters))
        self.lane: list[bytes] = []
        self.now_ms = 0
        self.mempool = CheckedMempool(self.genesis.parameters, 4, 0, self.engine.admission, self._add_to_lane, False)

    def _add_to_lane(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        self.lane.append(item)
        return True

    def decode(self, item: bytes) -> EvmBundle:
        checked = self.check_item(item)
        assert isinstance(checked, EvmBundle)
        return checked

    def submit(self, item: bytes) -> Reason | None:
        """Return the reason of a rejection."""
        self.mempool.on_submitted(0, ScreenedItems([item]), [self.decode(item)], at(self.now_ms))
        self.mempool.on_batched([self.decode(item).id] if item in self.lane else [])
        (response,) = self.mempool.output.responses.drain()
        rejection = response.submissions[0].rejection
        return None if rejection is None else rejection.reason

    def order(self, *foreign: bytes, step_ms: int = 100) -> ExecutedBlock:
        """Execute a block with another lane's items, followed by this lane's."""
        own = self.lane
        self.lane = []
        self.now_ms += step_ms
        block = self.run(*foreign, *own, step_ms=step_ms)
        items = [self.decode(item) for item in (*foreign, *own)]
        touched = [key for item in items for key, _ in item.nonces]
        now = at(self.now_ms)
        touched += [key for item in items for key in item.authorities]
        own_ids = [item.id for item in items[len(foreign) :]]
        consumers = map_consumed_sequences(items, block)
        self.mempool.on_executed(touched, own_ids, self.engine.state.height, now, consumers, ())
        self.mempool.on_certified(self.engine.state.height, now)
        return block

    def get_drop_reason(self, item: bytes) -> DropReason | None:
        dropped = self.mempool.dropped.get(self.decode(item).id)
        return None if dropped is None else dropped.reason

    def get_pending_nonce(self, chain_id: int, address: bytes) -> int:
        return self.mempool.get_pending_sequence(make_evm_account(ROLLUPS[chain_id], address), 0)


def offer(tip: int) -> dict[str, Any]:
    return {"gas": 21_000, "max_fee_per_gas": 100 * MIN_BASE_FEE, "max_priority_fee_per_gas": tip}


def test_O10_bundle_waits_for_the_predecessors_of_all_legs_and_releases_their_successors() -> None:
    node = Node()
    before = encode_plain(node.make(CHAIN_B, BOB))
    bundle = node.encode_bundle(node.make(), node.make(), node.make(CHAIN_B, BOB))
    after = [encode_plain(node.make()), encode_plain(node.make(CHAIN_B, BOB))]
    assert [node.submit(item) for item in (*after, bundle)] == [None] * 3
    assert (node.lane, node.get_pending_nonce(CHAIN_B, BOB)) == ([], 0)
    node.submit(before)
    assert (node.lane[:2], set(node.lane[2:])) == ([before, bundle], set(after))
    assert (node.get_pending_nonce(CHAIN_A, ALICE), node.get_pending_nonce(CHAIN_B, BOB)) == (3, 3)
    assert [result.status for result in node.order().results] == [Status.COMMIT] * 4
    assert node.mempool.size == 0


def test_O10_nonce_too_far_ahead_or_already_used_is_rejected() -> None:
    node = Node()
    node.order(used := encode_plain(node.make()))
    assert node.submit(used) is Reason.SEQUENCE_USED
    assert node.submit(encode_plain(node.make(nonce=1 + MAX_EVM_SUCCESSORS))) is None
    assert node.submit(encode_plain(node.make(nonce=2 + MAX_EVM_SUCCESSORS))) is Reason.QUEUE_FULL


def test_O10_balance_must_cover_the_senders_earlier_transactions_on_the_same_chain() -> None:
    node = Node()
    value = ACCOUNT_BALANCE * 2 // 3
    items = [encode_plain(node.make(chain_id, value=value)) for chain_id in (CHAIN_A, CHAIN_B, CHAIN_A)]
    assert [node.submit(item) for item in items] == [None, None, Reason.UNFUNDED]


def test_O10_replacing_one_leg_needs_higher_fees_and_drops_the_whole_bundle() -> None:
    node = Node()
    bundle = node.encode_bundle(node.make(nonce=1), node.make(CHAIN_B, BOB))
    cheap, enough = (encode_plain(node.make(nonce=1, max_fee_per_gas=MIN_BASE_FEE * n // 100)) for n in (109, 110))
    assert [node.submit(item) for item in (bundle, cheap, enough)] == [None, Reason.UNDERPRICED, None]
    assert (node.get_drop_reason(bundle), node.get_pending_nonce(CHAIN_B, BOB)) == (DropReason.REPLACED, 0)


def test_O10_bundle_is_dropped_when_another_lane_uses_the_nonce_of_a_later_leg() -> None:
    node = Node()
    node.submit(bundle := node.encode_bundle(node.make(), node.make(CHAIN_B, BOB)))
    node.submit(encode_plain(node.make()))
    node.order(encode_plain(node.make(CHAIN_B, BOB, nonce=0)))
    assert (node.get_drop_reason(bundle), node.lane, node.mempool.size) == (DropReason.REPLACED, [], 1)
    assert node.mempool.client_window.active == 0


@pytest.mark.parametrize("nonce", [0, 1])
def test_O10_bundle_is_reported_as_expired_whether_it_was_ordered_or_parked(nonce: int) -> None:
    node = Node()
    node.submit(bundle := node.encode_bundle(node.make(nonce=nonce), valid_until=node.engine.state.time_ms // 1_000))
    node.order(step_ms=1_000)
    assert (node.get_drop_reason(bundle), node.mempool.size) == (DropReason.EXPIRED, 0)


def test_O10_overload_is_paced_without_waste_and_senders_take_turns() -> None:
    node = Node(evm_gas_burst=200_000, evm_gas_per_second=100_000)
    for sender, count in ((ALICE, 100), (BOB, 3)):
        assert {node.submit(encode_plain(node.make(sender=sender, gas=21_000))) for _ in range(count)} == {None}
    assert node.mempool.client_window.active <= 3
    while node.get_account(CHAIN_A, BOB).nonce < 3:
        node.order()
    assert node.get_account(CHAIN_A, ALICE).nonce < 15
    while node.mempool.size:
        node.order()
    assert [result.status for block in node.blocks for result in block.results] == [Status.COMMIT] * 103


@pytest.mark.parametrize("fields", [{}, {"to": b"", "data": b"\x00"}], ids=["transfer", "code"])
def test_O10_transactions_that_declare_gas_without_using_it_do_not_throttle_others(fields: dict[str, Any]) -> None:
    node = Node()
    for _ in range(20):
        for sender in (ALICE, CAROL, DAVE):
            assert node.submit(encode_plain(node.make(sender=sender, gas=MAX_ITEM_GAS, **fields))) is None
        assert node.submit(encode_plain(node.make(sender=BOB, gas=21_000))) is None
    for _ in range(8):
        node.order()
    assert [result.status for block in node.blocks for result in block.results] == [Status.COMMIT] * 80


def test_O10_transactions_that_use_their_gas_after_others_did_not_overshoot_the_budget_only_once() -> None:
    node = Node()
    for _ in range(20):
        node.submit(encode_plain(node.make(gas=MAX_ITEM_GAS)))
    while node.mempool.size:
        node.order()
    for _ in range(12):  # The opcode INVALID consumes all gas.
        node.submit(encode_plain(node.make(sender=BOB, to=b"", data=b"\xfe", gas=2_000_000)))
    while node.mempool.size:
        node.order()
    assert sum(any(result.reason == "GAS_FULL" for result in block.results) for block in node.blocks) == 1
    assert node.get_account(CHAIN_A, BOB).nonce == 12


def test_O10_transaction_that_found_no_gas_is_retried_only_after_the_budget_has_refilled() -> None:
    node = Node(evm_gas_burst=10_000, evm_gas_per_second=10_000)
    node.submit(encode_plain(node.make()))
    node.order(encode_plain(node.make(sender=BOB)))
    while node.mempool.size:
        node.order()
    assert [result.reason for block in node.blocks for result in block.results] == ["", "GAS_FULL", ""]


@with_seeds(10, default=5)
def test_O10_random_conflicts_gaps_and_foreign_blocks_leave_nothing_behind(seed: int) -> None:
    rng = random.Random(seed)
    node = Node(evm_gas_burst=random.Random(seed).choice([100_000, 8_000_000]))

    def make_item() -> bytes:
        legs = []
        fee = MIN_BASE_FEE * rng.randint(1, 4)
        accounts = [(chain_id, sender) for chain_id in ROLLUPS for sender in (ALICE, CAROL)]
        for chain_id, sender in rng.sample(accounts, rng.randint(1, 3)):
            first = node.get_account(chain_id, sender).nonce + rng.choice([0, 0, 0, 1, 1, 2, 3])
            nonces = range(first, first + rng.choice([1, 1, 2]))
            legs += [node.make(chain_id, sender, nonce=nonce, max_fee_per_gas=fee, gas=30_000) for nonce in nonces]
        return node.encode_bundle(*legs) if len(legs) > 1 else encode_plain(legs[0])

    for _ in range(60):
        if rng.random() < 0.75:
            node.submit(make_item())
        else:
            node.order(*(make_item() for _ in range(rng.randrange(3))), step_ms=10)
    for _ in range(20):
        node.order(step_ms=1_000)
    assert (node.lane, node.mempool.client_window.active) == ([], 0)
    runner = node.engine.state.make_evm_runner()
    assert all(isinstance(left, EvmBundle) and runner.check(left) for left in node.mempool.by_bytes.values())
    node.order(step_ms=MAX_AGE_MS)
    assert all(size == 0 for name, (size, _) in node.mempool.get_bounds().items() if name.startswith("mempool"))
    assert any(result.status is Status.COMMIT for block in node.blocks for result in block.results)


def test_O10_transaction_that_waits_only_for_gas_does_not_age_out() -> None:
    node = Node(evm_gas_burst=21_000, evm_gas_per_second=100)
    for sender in (ALICE, BOB, ALICE, BOB):
        assert node.submit(encode_plain(node.make(sender=sender))) is None
    while node.mempool.size:
        node.order(step_ms=MAX_AGE_MS)
    assert [node.get_account(CHAIN_A, sender).nonce for sender in (ALICE, BOB)] == [2, 2]


def test_O10_spent_budget_refuses_new_transactions_instead_of_evicting_accepted_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sequencer.ordering.mempool.occupancy.MAX_ENTRIES", 16)
    node = Node(evm_gas_burst=21_000, evm_gas_per_second=21_000)
    reasons = [node.submit(encode_plain(node.make())) for _ in range(6)]
    assert reasons == [None] * 4 + [Reason.QUEUE_FULL] * 2
    assert node.submit(encode_plain(node.make(nonce=3, max_fee_per_gas=2 * MIN_BASE_FEE))) is None
    newcomers = [(chain_id, sender) for chain_id in ROLLUPS for sender in (BOB, CAROL, DAVE)]
    reasons = [node.submit(encode_plain(node.make(*account))) for account in newcomers]
    assert reasons == [None] * 5 + [Reason.QUEUE_FULL]  # The second rollup has room for one, and none waited before.
    assert node.submit(encode_plain(node.make(CHAIN_B, ALICE, **offer(1)))) is None
    while node.mempool.size:
        node.order(step_ms=1_000)
    assert [result.status for block in node.blocks for result in block.results] == [Status.COMMIT] * 10


def test_O10_rollup_that_fills_the_mempool_leaves_a_reserve_for_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.ordering.mempool.occupancy.MAX_ENTRIES", 64)
    node = Node(evm_gas_burst=21_000, evm_gas_per_second=21_000)
    for _ in range(2):  # The second round shows that executed transactions no longer count.
        for chain_id, accepted in ((CHAIN_A, 16), (CHAIN_B, 4)):
            first = node.get_account(chain_id, ALICE).nonce
            reasons = [node.submit(encode_plain(node.make(chain_id, nonce=first + n))) for n in range(accepted + 1)]
            assert reasons == [None] * accepted + [Reason.QUEUE_FULL]
        while node.mempool.size:
            node.order(step_ms=2_000)


def list_tips(node: Node) -> list[int]:
    """Execute blocks until the mempool is empty, and return the tip of each transaction in the order of execution."""
    while node.mempool.size:
        node.order(step_ms=1_000)
    included = (each for block in node.blocks for sealed in block.evm_blocks for each in sealed.transactions)
    return [decode_transaction(each.raw).max_priority_fee_per_gas for each in included]


def test_O10_waiting_transactions_enter_the_lane_by_descending_tip() -> None:
    node = Node(evm_gas_burst=21_000, evm_gas_per_second=21_000)
    for sender, tip in ((ALICE, 0), (ALICE, 1), (BOB, 2), (CAROL, 9), (DAVE, 5)):
        node.submit(encode_plain(node.make(sender=sender, **offer(tip))))
    assert list_tips(node) == [0, 9, 5, 2, 1]


def test_O10_high_tip_does_not_buy_priority_for_the_senders_later_transactions() -> None:
    node = Node(evm_gas_burst=200_000, evm_gas_per_second=200_000)
    for sender, tip in (*[(DAVE, 0)] * 3, (ALICE, 9), (ALICE, 1), (ALICE, 1), (BOB, 5), (CAROL, 4)):
        node.submit(encode_plain(node.make(sender=sender, **offer(tip))))
    assert list_tips(node) == [0, 0, 0, 9, 5, 4, 1, 1]


def test_O10_congested_rollup_does_not_delay_another_rollups_transaction() -> None:
    node = Node(evm_gas_burst=100_000, evm_gas_per_second=1_000)
    for _ in range(50):
        node.submit(encode_plain(node.make(**offer(9))))
    for _ in range(10):
        node.order()
    assert node.lane == []
    node.submit(encode_plain(node.make(CHAIN_B, gas=21_000)))
    assert [result.status for result in node.order().results] == [Status.COMMIT]
    assert node.get_account(CHAIN_B, ALICE).nonce == 1


def test_O10_transaction_below_the_base_fee_waits_outside_the_lane_until_the_fee_falls() -> None:
    node = Node(evm_gas_burst=100_000, evm_gas_per_second=100_000)
    node.order(encode_plain(node.make(to=b"", data=b"\xfe", gas=1_000_000)))
    assert node.submit(encode_plain(node.make(sender=BOB))) is None
    while node.engine.admission.get_base_fee(ROLLUPS[CHAIN_A]) > MIN_BASE_FEE:
        assert node.lane == []
        node.order(step_ms=2_000)
    assert node.engine.state.height > 5
    assert [result.status for result in node.order().results] == [Status.COMMIT]


@pytest.mark.parametrize("is_executed", [False, True])
def test_O10_account_that_is_or_will_be_delegated_may_have_one_pending_transaction(is_executed: bool) -> None:
    node = Node()
    node.submit(encode_plain(node.make(**authorize(BOB, DAVE, nonce=0))))
    if is_executed:
        node.order()
    first = int(is_executed)
    items = [encode_plain(node.make(sender=BOB, nonce=first + offset)) for offset in (1, 0, 1)]
    assert [node.submit(item) for item in items] == [Reason.SEQUENCE_GAP, None, Reason.SEQUENCE_GAP]
    assert node.submit(encode_plain(node.make(sender=BOB, nonce=first, **offer(1)))) is None
    node.order()
    node.order()
    assert (node.mempool.size, node.mempool.evm_index.authorities) == (0, {})


def test_O10_account_with_two_pending_transactions_cannot_be_an_authority() -> None:
    node = Node()
    for _ in range(2):
        node.submit(encode_plain(node.make(sender=BOB)))
    assert node.submit(encode_plain(node.make(**authorize(BOB, DAVE, nonce=2)))) is Reason.SEQUENCE_GAP


def test_O10_parked_transaction_follows_an_authorization_that_used_the_missing_nonce() -> None:
    node = Node()
    node.submit(parked := encode_plain(node.make(sender=BOB, nonce=1)))
    node.order(encode_plain(node.make(**authorize(BOB, DAVE, nonce=0))))
    assert node.lane == [parked]
