"""A mistake in a plug-in VM fails its leg and nothing else (A40)."""

import dataclasses
import json
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from sequencer import vm
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.items.bundle import Bundle, Operation
from sequencer.vm.registry import BUILTIN_VMS
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB, get_reason, make_leg, set_key, transfer
from tests.support.core.external_rollups import (
    DELTA,
    EXTERNAL_GENESIS,
    ExternalHarness,
    burn,
    declare,
    mint,
    write_leg,
    yes_verdict,
)

RUN = Operation("run", ())
STATE_BYTE_FEE = 1_000


def start(definition: vm.VMDefinition) -> ExternalHarness:
    """Return a validator on which alpha runs the plug-in."""
    alpha, *others = EXTERNAL_GENESIS.rollups
    harness = ExternalHarness()
    harness.genesis = replace(
        EXTERNAL_GENESIS,
        rollups=(replace(alpha, vm="mine", plugin=definition.describe()), *others),
        parameters=dataclasses.replace(EXTERNAL_GENESIS.parameters, fee_per_state_byte=STATE_BYTE_FEE),
    )
    harness.engine = start_engine(harness.genesis, vms={**BUILTIN_VMS, "mine": definition})
    return harness


def start_with(run: Callable[[Any], object], *, is_dynamic: bool = False) -> ExternalHarness:
    def operation(context: vm.LegContext, arguments: tuple[vm.Value, ...]) -> None:
        run(context)

    operations = {**vm.KEY_VALUE_OPERATIONS, **vm.TRANSFER_OPERATIONS, "run": operation}
    return start(vm.VMDefinition(operations=operations, dynamic_operations=["run"] if is_dynamic else []))


def recurse(context: vm.LegContext) -> None:
    raise RecursionError


MISTAKES: dict[str, Callable[[Any], object]] = {
    "exception": lambda context: 1 // 0,
    "exit": lambda context: sys.exit(1),
    "recursion": recurse,
    "unprintable exception": lambda context: {0: 0}[10**5000],
    "negative value": lambda context: context.set("a", -1),
    "text value": lambda context: context.set("a", "text"),
    "boolean value": lambda context: context.set("a", True),
    "long value": lambda context: context.set("a", bytes(1_025)),
    "invalid key": lambda context: context.journal.set("a b", 1),
    "bytes as a balance": lambda context: context.set("balance/USD/a", b"a"),
    "creates an asset": lambda context: vm.credit(context, "USD", BOB, 1),
    "destroys an asset": lambda context: vm.debit(context, "USD", 1),
    "calls mint": lambda context: vm.TRANSFER_OPERATIONS["mint"](context, ("USD", BOB, 1)),
    "calls send": lambda context: vm.TRANSFER_OPERATIONS["send"](context, (BETA, "USD", BOB, 1)),
    "growth": lambda context: [context.set(key, bytes(1_024)) for key in "abc"],
    "negative output": lambda context: context.outputs.update(a=-1),
    "invalid output name": lambda context: context.outputs.update(A=1),
    "invalid code": lambda context: context.fail("not a code", "", ""),
}


@pytest.mark.parametrize("is_dynamic", [False, True])
@pytest.mark.parametrize("mistake", MISTAKES)
def test_A40_mistake_aborts_the_bundle_on_every_rollup(mistake: str, is_dynamic: bool) -> None:
    harness = start_with(MISTAKES[mistake], is_dynamic=is_dynamic)
    roots = [harness.engine.state.latest.get_state(rollup).root for rollup in (ALPHA, BETA)]
    reason = get_reason(harness, make_leg(BETA, transfer(BOB, 1)), make_leg(ALPHA, RUN))
    assert reason.startswith("NO:alpha:VM_ERROR@legs[1]")
    assert [harness.engine.state.latest.get_state(rollup).root for rollup in (ALPHA, BETA)] == roots
    assert get_reason(harness, make_leg(ALPHA, transfer(BOB, 1))) == ""


def raise_in_a_library(context: vm.LegContext) -> None:
    json.loads("{")


def raise_a_long_message(context: vm.LegContext) -> None:
    raise ValueError("x" * 1_000)


@pytest.mark.parametrize("run", [recurse, raise_in_a_library, raise_a_long_message])
def test_exception_is_explained_with_the_last_line_of_the_plugin(run: Callable[[Any], None]) -> None:
    harness = start_with(run)
    bundle = harness.bundle(make_leg(ALPHA, RUN))
    harness.run(bundle)
    (failure,) = harness.engine.state.items.explanations.get_failures(bundle.id)
    assert failure.actual.endswith(f"test_plugin_vm.py, line {run.__code__.co_firstlineno + 1})")
    assert "(/" not in failure.actual  # Clients must not learn the node's directories.


def test_A40_operation_can_hold_funds_in_a_pool_and_read_the_block() -> None:
    def deposit(context: vm.LegContext) -> None:
        vm.debit(context, "USD", 5)
        context.set("pool/escrow/USD", 5)
        context.set("at", context.block.height + context.block.time_ms)

    harness = start_with(deposit)
    assert get_reason(harness, make_leg(ALPHA, RUN)) == ""
    assert (harness.get(ALPHA, "pool/escrow/USD"), harness.get(ALPHA, "at")) == (5, 1 + harness.engine.state.time_ms)


def test_A40_builtin_operations_move_assets_to_and_from_a_plugin() -> None:
    harness = start_with(print)
    assert get_reason(harness, make_leg(BETA, burn(5)), make_leg(ALPHA, mint(5))) == ""
    assert get_reason(harness, make_leg(ALPHA, Operation("send", (BETA, "USD", BOB, 1)))) == ""
    assert get_reason(harness, make_leg(BETA, Operation("send", (ALPHA, "USD", BOB, 1)))) == ""


@pytest.mark.parametrize(("is_dynamic", "reason"), [(False, "NO:alpha:ACCESS@"), (True, "CONTENDED")])
def test_A40_key_that_depends_on_state_cannot_disturb_a_pending_bundle(is_dynamic: bool, reason: str) -> None:
    harness = start_with(lambda context: context.set(f"kv/{context.get_amount('kv/next')}", 9), is_dynamic=is_dynamic)
    harness.run(harness.bundle(make_leg(ALPHA, set_key("kv/next", 7))))
    pending = harness.bundle(write_leg(ALPHA, "7", add=True), write_leg(DELTA, "a"))
    assert harness.run(pending, harness.bundle(make_leg(ALPHA, RUN))).results[1].reason.startswith(reason)
    declared = make_leg(ALPHA, RUN, access=declare(read=["kv/next"], write=["kv/7"]))
    harness.run(harness.bundle(declared))
    assert harness.get(ALPHA, "kv/7") is None
    harness.run(yes_verdict(pending))
    assert (harness.get_reasons(), harness.get(ALPHA, "kv/7")) == (["COMMIT", "COMMIT"], 9)


def test_A28c_deposit_covers_the_growth_that_a_plugin_may_cause() -> None:
    harness = start_with(lambda context: [context.set(key, bytes(1_024)) for key in "ab"])
    bundle = harness.bundle(make_leg(ALPHA, RUN, access=declare(write="ab")), write_leg(DELTA, "a"))
    held = harness.run(bundle).results[0].fee
    (decision,) = harness.run(yes_verdict(bundle)).decisions
    assert held >= decision.fee > 2_048 * STATE_BYTE_FEE


class WholeVM(vm.BuiltinVM):
    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[vm.Outputs | None], block: vm.BlockContext
    ) -> vm.Outputs:
        self.journal.apply_writes({"signer": bundle.legs[index].signer})
        return {"ratio": 1 // len(bundle.legs[index].operations)}


def test_A40_exception_in_a_whole_vm_fails_only_its_leg() -> None:
    harness = start(vm.VMDefinition(make_factory=lambda rollup, genesis: partial(WholeVM, {}, {})))
    assert (get_reason(harness, make_leg(ALPHA)), harness.get(ALPHA, "signer")) == ("NO:alpha:VM_ERROR@legs[0]", None)
    assert (get_reason(harness, make_leg(ALPHA, RUN)), harness.get(ALPHA, "signer")) == ("", ALICE)
