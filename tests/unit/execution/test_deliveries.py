"""Cross-rollup messages between embedded rollups, tested through whole blocks."""

from __future__ import annotations

from collections import Counter

import pytest

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.messaging import deliveries
from sequencer.protocol.items.assets import make_outbox_key, sum_assets
from sequencer.protocol.items.bundle import Bundle, Operation
from sequencer.protocol.items.cross_rollup import MessageDelivery
from sequencer.protocol.items.item import CheckedItem, check_item
from sequencer.protocol.items.outcome import ItemResult, OutcomeLeaf, Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BETA,
    BOB,
    CAROL,
    GENESIS,
    EngineHarness,
    get_message_id,
    make_leg,
    transfer,
    verify_token,
)

TOTALS = sum((sum_assets(rollup.state) for rollup in GENESIS.rollups), Counter())


def make_send(amount: int = 5, asset: str = "USD") -> Operation:
    return Operation("send", (BETA, asset, BOB, amount))


def send(harness: EngineHarness, *amounts: int) -> tuple[Digest, ...]:
    """Send these amounts from Alice on alpha to Bob on beta in one bundle, and return the message ids."""
    bundle = harness.make_bundle(make_leg(ALPHA, *[make_send(amount) for amount in amounts]))
    assert harness.execute(bundle).results[0].reason == ""
    return tuple(get_message_id(bundle, operation) for operation in range(len(amounts)))


def prove(harness: EngineHarness, message_id: Digest) -> MessageDelivery:
    delivery = harness.engine.outboxes.prove_message(ALPHA, message_id)
    assert delivery is not None
    return delivery


def check(delivery: MessageDelivery) -> tuple[bytes, CheckedItem]:
    return delivery.item_bytes, check_item(delivery.item_bytes, GENESIS.item_rules, verify_token)


def deliver(harness: EngineHarness, *proven: MessageDelivery) -> tuple[ItemResult, ...]:
    return harness.execute_items([check(delivery) for delivery in proven]).results


def get_in_flight(harness: EngineHarness) -> object:
    return harness.get(SYSTEM_NAMESPACE, deliveries.make_in_flight_key(ALPHA))


def assert_conserved(harness: EngineHarness) -> None:
    """Assert that every asset's supply, including undelivered messages, equals its genesis supply."""
    states = (harness.engine.get_state(rollup.id) for rollup in GENESIS.rollups)
    assert sum((sum_assets(state.get_entries()) for state in states), Counter()) == TOTALS


def test_A19_send_debits_the_source_and_delivery_credits_the_destination() -> None:
    harness = EngineHarness()
    (message_id,) = send(harness, 5)
    assert (harness.get_balance(ALPHA, ALICE), harness.get_balance(BETA, BOB)) == (BALANCE - 5, BALANCE)
    assert get_in_flight(harness) == 1
    assert_conserved(harness)
    (result,) = deliver(harness, prove(harness, message_id))
    assert result == ItemResult(0, message_id, Status.COMMIT, "", 0)
    assert harness.blocks[-1].outcomes == (OutcomeLeaf(message_id, Status.COMMIT, ""),)
    assert harness.get_balance(BETA, BOB) == BALANCE + 5
    assert (get_in_flight(harness), harness.get(ALPHA, make_outbox_key(message_id))) == (None, None)
    assert harness.engine.outboxes.get_undelivered() == {}
    assert_conserved(harness)


def test_A19_message_cannot_be_delivered_in_the_block_that_sends_it() -> None:
    harness, ahead = EngineHarness(), EngineHarness()
    (message_id,) = send(ahead, 5)
    bundle = harness.make_bundle(make_leg(ALPHA, make_send()))
    items = [harness.check(bundle), check(prove(ahead, message_id))]
    assert [result.reason for result in harness.execute_items(items).results] == ["", "NO_PROOF"]
    assert deliver(harness, prove(ahead, message_id))[0].reason == ""


def test_A19_delivery_takes_effect_at_its_position_in_the_block() -> None:
    harness = EngineHarness()
    (message_id,) = send(harness, 5)
    spend = make_leg(BETA, transfer(CAROL, BALANCE + 5), signer=BOB)
    early, late = harness.make_bundle(spend, payer=BOB), harness.make_bundle(spend, payer=BOB)
    items = [harness.check(early), check(prove(harness, message_id)), harness.check(late)]
    assert [result.status for result in harness.execute_items(items).results] == [
        Status.ABORT,
        Status.COMMIT,
        Status.COMMIT,
    ]


def test_A19_full_outbox_rejects_sends_without_charge_until_a_delivery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deliveries, "MAX_IN_FLIGHT", 2)
    harness = EngineHarness()
    message_id, _ = send(harness, 1, 2)
    fee_balance = harness.engine.get_fee_balance(ALICE)
    third = harness.make_bundle(make_leg(ALPHA, make_send()))
    result = harness.execute(third).results[0]
    assert (result.status, result.reason) == (Status.INADMISSIBLE, "OUTBOX_FULL")
    assert harness.engine.get_fee_balance(ALICE) == fee_balance
    assert harness.engine.dry_run(third).rejection is not None
    deliver(harness, prove(harness, message_id))
    assert harness.execute(third).results[0].reason == ""


def test_A19_restart_between_send_and_delivery_gives_the_same_blocks() -> None:
    harness, restarted = EngineHarness(), EngineHarness()
    bundles: list[Bundle] = [harness.make_bundle(make_leg(ALPHA, make_send(amount))) for amount in (1, 2, 3)]
    message_ids = [get_message_id(bundle) for bundle in bundles]
    for step in range(3):
        snapshot, header = restarted.engine.take_snapshot(), restarted.engine.header
        restarted.engine = ExecutionEngine.restore(GENESIS, snapshot, header)
        assert restarted.execute(bundles[step]) == harness.execute(bundles[step])
        restarted.engine = ExecutionEngine.restore(GENESIS, restarted.engine.take_snapshot(), restarted.engine.header)
        delivery = prove(restarted, message_ids[step])
        assert deliver(restarted, delivery, delivery) == deliver(harness, delivery, delivery)
        assert harness.blocks[-1] == restarted.blocks[-1]
    assert [result.reason for result in harness.blocks[-1].results] == ["", "DELIVERED"]
