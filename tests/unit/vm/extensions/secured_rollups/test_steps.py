"""Steps of built-in VMs and plug-ins have the same result on the full state and on their witnesses (W9)."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest

from sequencer.protocol.chain.kinds import Security
from sequencer.protocol.items.assets import make_balance_key, make_withdrawn_key
from sequencer.protocol.items.bundle import Bundle, Leg, Operation, OutputReference
from sequencer.protocol.items.extensions.steps import L1_DESTINATION, MIN_WITHDRAWAL_GWEI, Step
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm import (
    KEY_VALUE_OPERATIONS,
    TRANSFER_OPERATIONS,
    BlockContext,
    LegContext,
    Outputs,
    VMDefinition,
    debit,
)
from sequencer.vm.evaluation import evaluate
from sequencer.vm.extensions.secured_rollups import StepVM, make_witness
from sequencer.vm.journal_vm import JournalVM
from sequencer.vm.registry import make_vm_factories
from tests.support.core.secured_rollup import OTHER, SECURED, SIGNER
from tests.support.core.steps import CheckedRollup

BOB = b"\xbb" * 32
PAYEE = b"\xcc" * 20
UNIT = MIN_WITHDRAWAL_GWEI
BALANCE = make_balance_key("eth", SIGNER)
STATE: dict[str, StateValue] = {BALANCE: 100, **{f"kv/{number}": number for number in range(1, 2_000)}}
TRANSFER = Operation("transfer", ("eth", BOB, 5))
SEND = Operation("send", (OTHER, "eth", BOB, 5))
WITHDRAW = Operation("withdraw", (PAYEE, 5))


def leg(*operations: Operation, rollup: int = SECURED) -> Leg:
    return Leg(rollup, SIGNER, (), operations, None)


def make_plugin(function: Callable[[LegContext], object]) -> CheckedRollup:
    """Return a rollup whose operation `run` calls the function."""

    def run(context: LegContext, arguments: object) -> None:
        function(context)

    operations = {**KEY_VALUE_OPERATIONS, **TRANSFER_OPERATIONS, "run": run}
    return CheckedRollup("custom", STATE, VMDefinition(operations=operations, dynamic_operations=("run",)))


@pytest.fixture
def rollup() -> CheckedRollup:
    return CheckedRollup("transfer", STATE)


def test_W9_transfer_and_delivery_need_every_node_of_their_witnesses(rollup: CheckedRollup) -> None:
    delivery = Step(None, Transfer(OTHER, SECURED, "eth", SIGNER, BOB, 7, bytes(32), 0, 0))
    for step in (rollup.make_step(leg(TRANSFER, Operation("delete", ("kv/1",)))), delivery):
        rollup.check_every_node_is_needed(step)
        assert rollup.get_transfer(step) is None
    assert [rollup.state.get(key) for key in (BALANCE, make_balance_key("eth", BOB), "kv/1")] == [95, 12, None]


def test_W9f_failed_leg_makes_the_step_void_with_its_own_reason(rollup: CheckedRollup) -> None:
    step = rollup.make_step(leg(SEND), leg(TRANSFER, Operation("transfer", ("eth", BOB, 91))))
    rollup.check_every_node_is_needed(step)
    assert rollup.get_reason(step) == "INSUFFICIENT@legs[1].operations[1]"


@pytest.mark.parametrize(
    ("operation", "destination", "to"), [(SEND, OTHER, BOB), (WITHDRAW, L1_DESTINATION, bytes(12) + PAYEE)]
)
def test_W9e_transfer_leaves_only_a_debit(
    rollup: CheckedRollup, operation: Operation, destination: int, to: bytes
) -> None:
    rollup.vm.journal.apply_writes({BALANCE: 95 + UNIT})
    operation = replace(operation, arguments=(*operation.arguments[:-1], UNIT))
    step = rollup.make_step(leg(TRANSFER, rollup=OTHER), leg(Operation("read", ("kv/1",)), operation))
    expected = Transfer(SECURED, destination, "eth", SIGNER, to, UNIT, step.item_id, 1, 1)
    assert rollup.get_transfer(step) == expected
    assert rollup.vm.journal.flush() == {BALANCE: 95}


@pytest.mark.parametrize("operations", [(SEND, SEND), (SEND, WITHDRAW), (WITHDRAW, WITHDRAW)])
def test_W9f_second_transfer_makes_the_step_void(rollup: CheckedRollup, operations: Sequence[Operation]) -> None:
    assert rollup.get_reason(rollup.make_step(leg(*operations))) == "TOO_MANY_TRANSFERS@legs[0]"
    assert rollup.get_reason(rollup.make_step(*map(leg, operations))) == "TOO_MANY_TRANSFERS@legs[1]"


def test_W9f_withdrawal_needs_an_l1_and_the_minimum_amount(rollup: CheckedRollup) -> None:
    assert rollup.get_reason(rollup.make_step(leg(WITHDRAW))) == "BELOW_MINIMUM@legs[0]"
    rollup = CheckedRollup("transfer", STATE, has_l1=False)
    assert rollup.get_reason(rollup.make_step(leg(WITHDRAW))) == "NO_BRIDGE@legs[0].operations[0]"


def test_W9_evaluation_runs_the_step_with_its_own_outputs_and_those_of_other_rollups(rollup: CheckedRollup) -> None:
    pay = [Operation("transfer", ("eth", BOB, OutputReference(index, "value"))) for index in (0, 1)]
    step = rollup.make_step(leg(Operation("read", ("kv/3",))), leg(rollup=OTHER), leg(*pay))
    assert step.bundle is not None
    run = partial(evaluate, step.bundle, {SECURED: rollup.vm}, BlockContext(step.height, step.time_ms))
    before = rollup.state.root
    assert run({}).get_verdict(SECURED) is None
    assert run({1: {}}).failures[SECURED].reason == "NO_OUTPUT@legs[2].operations[1]"
    assert run({1: {"value": 98}}).failures[SECURED].reason == "INSUFFICIENT@legs[2].operations[1]"
    assert rollup.vm.journal.savepoint() == 0
    assert not run({1: {"value": 20, "unused": 1}}).failures
    writes = rollup.vm.journal.get_writes_since(0)
    assert writes[BALANCE] == 77
    rollup.vm.journal.revert(0)
    assert rollup.state.root == before
    rollup.apply(replace(step, inputs=((1, "value", 20),)))
    assert rollup.vm.journal.get_writes_since(0) == writes


def test_W9_step_after_replayed_writes_is_metered_on_the_tree_that_has_them(rollup: CheckedRollup) -> None:
    savepoint = rollup.vm.journal.savepoint()
    rollup.vm.journal.apply_writes({f"kv/{number}": bytes(1_024) for number in range(1, 22_000)})
    step = rollup.make_step(*[leg(*(Operation("read", (f"kv/{i + j}",)) for j in range(64))) for i in (100, 200)])
    rollup.vm.journal.apply_writes({f"kv/{number}": 1 for number in range(100, 264)})
    assert rollup.get_reason(step) == "WITNESS_LIMIT@legs[0]"
    rollup.vm.journal.revert(savepoint)
    assert rollup.get_reason(step) is None


@pytest.mark.parametrize("is_swallowed", [False, True])
def test_W9_missing_node_is_neither_a_failed_leg_nor_a_success_of_a_plug_in(is_swallowed: bool) -> None:
    def add_up(context: LegContext) -> None:
        for number in range(1, 5):
            with suppress(*[Exception] * is_swallowed):
                context.set("kv/1", context.get_amount("kv/1") + context.get_amount(f"kv/{number}"))

    rollup = make_plugin(add_up)
    rollup.check_every_node_is_needed(step := rollup.make_step(leg(Operation("run", ()))))
    assert (rollup.get_reason(step), rollup.state.get("kv/1")) == (None, 11)


def test_W9c_plug_in_that_swallows_the_witness_limit_is_void_all_the_same() -> None:
    def read_all(context: LegContext) -> None:
        with suppress(Exception):
            for key in STATE:
                context.get(key)

    rollup = make_plugin(read_all)
    rollup.vm.journal.apply_writes({key: bytes(1_024) for key in STATE if key != BALANCE})
    step = rollup.make_step(leg(Operation("run", ())))
    assert rollup.replay(step, make_witness(rollup.vm, rollup.state, step)[:-1]) is None
    assert rollup.get_reason(step) == "WITNESS_LIMIT@legs[0]"


@pytest.mark.parametrize("payee", [PAYEE.hex(), PAYEE.hex().upper(), "00" * 20, "cc", "payee"])
def test_W9e_plug_in_withdraws_only_to_a_valid_payee(payee: str) -> None:
    def withdraw(context: LegContext) -> None:
        debit(context, "eth", UNIT)
        context.set(f"withdrawn/{payee}", UNIT)

    rollup = make_plugin(withdraw)
    rollup.vm.journal.apply_writes({BALANCE: UNIT})
    expected = None if f"withdrawn/{payee}" == make_withdrawn_key(PAYEE) else "VM_ERROR@legs[0]"
    assert rollup.get_reason(rollup.make_step(leg(Operation("run", ())))) == expected


class CarelessVM(JournalVM):
    """Accepts every leg, and fails to credit any transfer."""

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs:
        return {}

    def credit(self, transfer: Transfer) -> None:
        self.journal.set("no key", 1 // (transfer.amount - 1))


@pytest.mark.parametrize("destination", [OTHER, SECURED, 3, 0])
def test_W9e_send_that_a_plug_in_accepts_has_a_transfer_only_to_a_rollup_with_balances(destination: int) -> None:
    rollup = CheckedRollup("custom", STATE, VMDefinition(make_factory=lambda *_: CarelessVM))
    step = rollup.make_step(leg(Operation("send", (destination, "eth", BOB, 5))))
    assert (rollup.get_transfer(step) is not None) == (destination == OTHER)


@pytest.mark.parametrize("amount", [1, 2], ids=["exception", "invalid key"])
def test_W9f_delivery_that_a_plug_in_cannot_credit_is_provably_void(amount: int) -> None:
    rollup = CheckedRollup("custom", STATE, VMDefinition(make_factory=lambda *_: CarelessVM))
    message = Transfer(OTHER, SECURED, "eth", SIGNER, BOB, amount, bytes(32), 0, 0)
    assert rollup.get_reason(Step(None, message)) == "VM_ERROR@legs[0]"


def test_W12_every_node_has_the_vm_of_a_secured_rollup(rollup: CheckedRollup) -> None:
    assert isinstance(make_vm_factories(rollup.genesis)[SECURED](StateTree()), StepVM)
    secured, other = rollup.genesis.rollups
    genesis = replace(rollup.genesis, rollups=(replace(secured, security=Security.VALIDITY), other))
    assert isinstance(make_vm_factories(genesis)[SECURED](StateTree()), StepVM)
