"""Random events keep the mempool's invariants, which `CheckedMempool` verifies after each of them."""

from random import Random

import pytest

from sequencer.ordering.mempool.invariants import check_mempool
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.client_item import SignedBundle
from tests.support.core import evm
from tests.support.core.committee import at
from tests.support.core.mempool import ALICE, BOB, MempoolHarness, make_bundle
from tests.unit.ordering.mempool.test_evm import Node

SEEDS = [*range(8), 23, 251]
"""The last two once let a gapped transaction into the lane, and left a parked one active."""


@pytest.mark.parametrize("seed", SEEDS)
def test_invariants_hold_while_bundles_are_replaced_requeued_and_expire(seed: int) -> None:
    random = Random(seed)
    node = MempoolHarness(has_lane=seed % 4 > 0)
    known: dict[bytes, SignedBundle] = {}

    def draw(spread: int) -> SignedBundle:
        payer = random.choice((ALICE, BOB))
        sequence = node.accounts.get_sequence(payer, 0) + random.randrange(spread)
        bundle = make_bundle(
            sequence,
            payer,
            label=random.randrange(2),
            needs_verdict=random.choice((False, True)),
            valid_until=node.accounts.height + random.choice((2, 50)),
        )
        return known.setdefault(bundle.id, bundle)

    for _ in range(120):
        node.has_capacity = random.random() < 0.7
        node.accounts.free_slots = random.choice((0, 2, 100))
        node.mempool.client_window.limit = random.choice((1, 100))
        random.choice((node.submit, node.gossip))(draw(4))
        if random.random() < 0.3:
            own = tuple(known[item_id] for item_id in node.in_lane)
            node.in_lane.clear()
            node.batch(*own)
            node.execute(draw(3), own=own, rejected=own[: random.randrange(2)])
            node.mempool.on_certified(node.accounts.height - 1, at(node.now_ms))
        node.advance_to(node.now_ms + random.choice((0, 10, 2_000)))
    assert node.mempool.counters.admitted > 20


@pytest.mark.parametrize("seed", SEEDS)
def test_invariants_hold_while_bundles_share_nonce_keys_and_wait_for_gas(seed: int) -> None:
    random = Random(seed)
    node = Node()

    def draw(sender: bytes, step: int, spread: int) -> Transaction:
        nonce = node.get_account(evm.CHAIN_A, sender).nonce + random.randrange(spread)
        return node.make(evm.CHAIN_A, sender, nonce=nonce, gas=30_000, max_fee_per_gas=MIN_BASE_FEE * 2 ** (step // 4))

    for step in range(70):
        senders = random.sample((evm.ALICE, evm.BOB, evm.CAROL), random.choice((1, 1, 2)))
        node.mempool.pause_evm(random.random() < 0.3)
        node.submit(node.encode_bundle(*(draw(sender, step, spread=3) for sender in senders)))
        if random.random() < 0.15:
            node.order(evm.encode_plain(draw(senders[0], 0, spread=1)))
    assert node.mempool.counters.admitted > 20


@pytest.mark.parametrize("cursor", ["next_sequence", "first_held", "first_unready", "first_gapped"])
def test_cursor_that_has_passed_a_gap_fails_the_check(cursor: str) -> None:
    node = MempoolHarness()
    node.submit(make_bundle(0), make_bundle(2))
    setattr(node.mempool.queues.nonce_keys[ALICE, 0], cursor, 2)
    with pytest.raises(InvariantViolation):
        check_mempool(node.mempool)
