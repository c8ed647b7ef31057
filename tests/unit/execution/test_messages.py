"""The `send` operation, outbox proofs and delivery checks, each tested in isolation."""

from __future__ import annotations

import pytest

from sequencer.execution.messaging.deliveries import (
    MAX_IN_FLIGHT,
    OUTBOX_ROOT_SLOTS,
    apply_delivery,
    check_delivery,
    check_sends,
    count_sends,
    get_latest_root_height,
    get_outbox_root,
    make_in_flight_key,
    record_outbox_root,
    release_sends,
    reserve_sends,
)
from sequencer.execution.messaging.outbox import Outbox, OutboxTracker
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.items.assets import make_outbox_key, sum_assets
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import build_tree
from sequencer.vm.builtin.context import LegContext, LegOrigin, Revert, Value
from sequencer.vm.registry import BUILTIN_VMS, make_vm_factories
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_leg,
)

USD_ALICE, USD_BOB = f"balance/USD/{ALICE.hex()}", f"balance/USD/{BOB.hex()}"
U64 = 2**64 - 1
BUNDLE_ID = bytes(range(32))
VM_FACTORIES = make_vm_factories(GENESIS)


def make_context(*entries: tuple[str, StateValue]) -> LegContext:
    return LegContext(Journal(build_tree(entries)), ALICE, None, LegOrigin(ALPHA, BUNDLE_ID, 3, {ALPHA: 0, BETA: 0}))


def send(context: LegContext, *arguments: Value) -> None:
    BUILTIN_VMS["transfer"].operations["send"](context, arguments)


def make_message(number: int = 0, amount: int = 7) -> CrossRollupMessage:
    return CrossRollupMessage(ALPHA, BETA, "USD", ALICE, BOB, amount, BUNDLE_ID, 0, number)


def make_outbox(*messages: CrossRollupMessage) -> Outbox:
    return Outbox((message.id, message.to_bytes()) for message in messages)


def make_delivery(message: CrossRollupMessage, outbox: Outbox, height: int = 5) -> MessageDelivery:
    proven = outbox.prove(message.id, outbox.root)
    assert proven is not None
    return MessageDelivery(proven[0], height, proven[1])


def get_reason(rejection: Rejection | None) -> Reason | None:
    return None if rejection is None else rejection.reason


def test_A19_send_debits_the_signer_and_writes_the_message_to_the_outbox() -> None:
    context = make_context((USD_ALICE, 10))
    context.operation_index = 2
    send(context, BETA, "USD", BOB, 7)
    message = CrossRollupMessage(ALPHA, BETA, "USD", ALICE, BOB, 7, BUNDLE_ID, 3, 2)
    assert dict(context.journal.writes) == {USD_ALICE: 3, make_outbox_key(message.id): message.to_bytes()}
    assert context.outputs == {"amount": 7}


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        ((BETA, "USD", BOB, 11), "INSUFFICIENT"),
        ((BETA, "USD", BOB, 0), "BAD_ARGUMENT"),
        ((BETA, "USD", BOB[1:], 1), "BAD_ARGUMENT"),
        ((BETA, "U/D", BOB, 1), "BAD_ARGUMENT"),
        ((b"beta", "USD", BOB, 1), "BAD_ARGUMENT"),
        ((BETA, "USD", BOB), "BAD_ARGUMENT"),
        ((ALPHA, "USD", BOB, 1), "BAD_DESTINATION"),
        ((GAMMA, "USD", BOB, 1), "BAD_DESTINATION"),
        ((9, "USD", BOB, 1), "BAD_DESTINATION"),
    ],
)
def test_invalid_send_reverts_with_its_code_and_writes_nothing(arguments: tuple[Value, ...], code: str) -> None:
    context = make_context((USD_ALICE, 10))
    with pytest.raises(Revert) as caught:
        send(context, *arguments)
    assert (caught.value.code, dict(context.journal.writes)) == (code, {})


def test_A19_outbox_root_covers_the_undelivered_messages_sorted_by_id() -> None:
    first, second = sorted((make_message(0), make_message(1)), key=lambda message: message.id)
    outbox = make_outbox()
    for message in (second, first):
        outbox.put(message.id, message.to_bytes())
    assert outbox.close()
    assert outbox.root == compute_root([first.to_bytes(), second.to_bytes()])
    outbox.put(second.id, None)
    assert outbox.close()
    assert outbox.root == compute_root([first.to_bytes()]) == make_outbox(first).root
    assert not outbox.close()


def test_A19_undelivered_message_is_provable_against_every_later_root() -> None:
    old, system = make_message(0), Journal(build_tree([(make_in_flight_key(ALPHA), 1), (f"reserve/{ALPHA}/USD", U64)]))
    outbox = make_outbox(old)
    for number in range(1, 6):
        message = make_message(number)
        outbox.put(message.id, message.to_bytes())
        if number > 1:
            outbox.put(make_message(number - 1).id, None)
        outbox.close()
        record_outbox_root(system, ALPHA, number, outbox.root)
        assert check_delivery(system.get, make_delivery(old, outbox, number)) is None
    restarted = make_outbox(old, make_message(5))
    assert check_delivery(system.get, make_delivery(old, restarted, 5)) is None


def test_message_is_not_provable_against_an_earlier_root_or_for_another_rollup() -> None:
    message, system = make_message(), Journal(build_tree([]))
    tracker = OutboxTracker({ALPHA: build_tree([])}, {ALPHA: False}, 0, system.get)
    before = tracker.get_root(ALPHA)
    tracker.apply_writes(ALPHA, {make_outbox_key(message.id): message.to_bytes(), USD_ALICE: 1})
    tracker.close_height(1, system)
    after = compute_root([message.to_bytes()])
    assert tracker.prove_against_root(ALPHA, message.id, 0, before) is None
    assert tracker.prove_against_root(BETA, message.id, 1, after) is None
    assert tracker.prove_against_root(ALPHA, message.id, 1, after) is not None


def test_A19_recorded_root_is_overwritten_only_by_a_non_empty_root_in_its_slot() -> None:
    system = Journal(build_tree([]))
    roots = {height: bytes([height % 256]) * 32 for height in (5, 6, 5 + OUTBOX_ROOT_SLOTS)}
    for height, root in roots.items():
        record_outbox_root(system, ALPHA, height, root)
    record_outbox_root(system, ALPHA, 6 + OUTBOX_ROOT_SLOTS, compute_root(()))
    found = [get_outbox_root(system.get, ALPHA, height) for height in roots]
    assert found == [None, roots[6], roots[5 + OUTBOX_ROOT_SLOTS]]
    assert get_latest_root_height(system.get, ALPHA) == 5 + OUTBOX_ROOT_SLOTS


def test_A19_delivery_updates_only_its_source_and_destination() -> None:
    message = make_message()
    source, destination = (
        VM_FACTORIES[ALPHA](build_tree([(make_outbox_key(message.id), message.to_bytes())])),
        VM_FACTORIES[BETA](build_tree([(USD_BOB, 1)])),
    )
    apply_delivery({ALPHA: source, BETA: destination}, message)
    assert source.flush() == {make_outbox_key(message.id): None}
    assert destination.flush() == {USD_BOB: 8}
    apply_delivery({GAMMA: source}, make_message(1))
    assert source.flush() == {}


def test_A19_forged_amount_saturates_the_balance() -> None:
    destination = VM_FACTORIES[BETA](build_tree([(USD_BOB, 2)]))
    apply_delivery({BETA: destination}, make_message(amount=U64))
    assert destination.flush() == {USD_BOB: U64}


def test_A19_in_flight_limit_counts_reserved_sends_per_source() -> None:
    sending = make_leg(ALPHA, *[Operation("send", (BETA, "USD", BOB, 1))] * 2)
    sends = count_sends(EngineHarness().make_bundle(sending, make_leg(BETA, Operation("send", (ALPHA, "USD", BOB, 1)))))
    system = Journal(build_tree([(make_in_flight_key(ALPHA), MAX_IN_FLIGHT - 2)]))
    assert check_sends(system.get, sends, False) is None
    reserve_sends(system, sends)
    assert [system.get(make_in_flight_key(rollup)) for rollup in (ALPHA, BETA)] == [MAX_IN_FLIGHT, 1]
    assert get_reason(check_sends(system.get, sends, False)) is Reason.OUTBOX_FULL
    release_sends(system, sends)
    assert [system.get(make_in_flight_key(rollup)) for rollup in (ALPHA, BETA)] == [MAX_IN_FLIGHT - 2, None]


def test_supply_counts_only_balances_reserves_and_messages() -> None:
    message = make_message(amount=5)
    entries = [(USD_ALICE, 1), (USD_BOB, 2), ("pool/ETH-USD/USD", 3), ("pool/ETH-USD/ETH", 4), ("kv/balance/USD", 9)]
    assert sum_assets([*entries, (make_outbox_key(message.id), message.to_bytes())]) == {"USD": 11, "ETH": 4}
