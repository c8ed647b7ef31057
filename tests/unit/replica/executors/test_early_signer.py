"""An executor signs early only what is true at a version, and bounds the work that nobody has paid for (A14n, A14q)."""

from dataclasses import replace

import pytest

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.items.attestation import Verdict
from sequencer.protocol.items.bundle import AtLeast, HeightWindow, Operation, OutputReference, TimeWindow
from sequencer.replica.executors.early_signer import (
    MAX_EARLY_VERDICTS,
    MAX_EARLY_WORK,
    MAX_OWED_VERDICTS,
    MAX_UNORDERED_RUNS,
    RUN_TICKS,
    EarlySigner,
)
from sequencer.replica.executors.verdict_lists import MAX_SHARED_OUTPUTS
from sequencer.vm.builtin.conditions import UNREACHABLE_HEIGHT
from sequencer.vm.definition import VMDefinition
from sequencer.vm.registry import BUILTIN_VMS, make_vm_factory
from tests.support.core.executors import ALPHA, DELTA, GAMMA, GENESIS, LogHarness, make_leg, make_list, put

KEY_VALUE = BUILTIN_VMS["key_value"]


class Executor:
    """The early signer of gamma, with a log that the test appends to."""

    def __init__(self, plugin=None):
        genesis = GENESIS
        vms = BUILTIN_VMS
        if plugin is not None:
            rollups = [
                replace(each, vm="plugin", plugin=plugin.describe()) if each.id == GAMMA else each
                for each in GENESIS.rollups
            ]
            genesis = replace(GENESIS, rollups=tuple(rollups))
            vms = {**BUILTIN_VMS, "plugin": plugin}
        self.engine = start_engine(genesis, frozenset({GAMMA}), vms)
        self.chain = LogHarness(self.engine, genesis=genesis)
        self.signer = EarlySigner(GAMMA)

    def hear(self, *bundles, answered=0):
        return self.signer.compute_verdicts(self.engine, [signed.bundle for signed in bundles], answered)

    def order(self, *bundles):
        self.signer.on_executed(self.chain.order(*bundles), self.engine.state.tick)

    def sign_separate(self, count):
        return [self.chain.sign(put(GAMMA, f"k{number}")) for number in range(count)]

    def exhaust(self):
        """Use up the allowance, and return the bundles that have done so and one more."""
        *bundles, extra = self.sign_separate(MAX_UNORDERED_RUNS + 1)
        assert all(self.hear(bundle) for bundle in bundles)
        assert self.hear(extra) == ()
        return bundles, extra


def read_outputs(count):
    """Return legs in which alpha reads this many outputs of gamma."""
    reads = [make_leg(GAMMA, Operation("read", ("kv/a",))) for _ in range(count)]
    total = Operation("require_at_least", (0, *(OutputReference(leg, "value") for leg in range(count))))
    return *reads, replace(make_leg(ALPHA), operations=(total,))


@pytest.mark.parametrize(
    ("conditions", "reason"),
    [
        ((), ""),
        ((HeightWindow(0, UNREACHABLE_HEIGHT),), ""),
        ((AtLeast("kv/never", 1),), "NO:gamma:TOO_LOW@legs[1].conditions[0]"),
        ((AtLeast("kv/never", 1), TimeWindow(0, 1)), "NO:gamma:TOO_LOW@legs[1].conditions[0]"),
    ],
)
def test_A14n_early_verdict_changes_no_state_and_decides_its_bundle(conditions, reason):
    gamma = Executor()
    swap = gamma.chain.sign(put(ALPHA, "a"), put(GAMMA, "g", *conditions))
    (verdict,) = gamma.hear(swap)
    assert gamma.engine.state.latest.get_state(GAMMA).get("kv/g") is None
    gamma.order(swap)
    (decision,) = gamma.chain.certify(make_list(verdict, height=0)).decisions
    assert decision.reason == reason
    assert not gamma.engine.state.is_frozen(GAMMA)


@pytest.mark.parametrize(
    "legs",
    [
        pytest.param([put(GAMMA, "g", TimeWindow(0, 2**60))], id="time"),
        pytest.param([put(GAMMA, "g", HeightWindow(1, UNREACHABLE_HEIGHT))], id="first height"),
        pytest.param([put(GAMMA, "g", HeightWindow(0, UNREACHABLE_HEIGHT - 1))], id="last height"),
        pytest.param(
            [
                make_leg(DELTA, Operation("read", ("kv/a",))),
                make_leg(GAMMA, Operation("set", ("kv/a", OutputReference(0, "value")))),
            ],
            id="input",
        ),
        pytest.param([put(ALPHA, "a"), put(DELTA, "d")], id="other rollups"),
        pytest.param([put(GAMMA, "g")] * (4 * MAX_EARLY_WORK), id="heavy"),
        pytest.param(read_outputs(MAX_SHARED_OUTPUTS + 1), id="many outputs"),
    ],
)
def test_A14n_bundle_that_is_costly_or_needs_more_than_its_keys_gets_no_verdict(legs):
    gamma = Executor()
    assert gamma.hear(gamma.chain.sign(*legs)) == ()


def test_A14q_bundle_that_needs_no_verdict_is_not_run():
    gamma = Executor()
    assert gamma.hear(gamma.chain.sign(put(GAMMA, "g"), no_verdict=True)) == ()
    assert gamma.signer.get_bounds()["early_runs"][0] == 0


def test_A14q_bundle_gets_no_verdict_while_a_rival_is_undecided():
    gamma = Executor()
    gamma.order(gamma.chain.sign(put(GAMMA, "hot")))
    hot, cold = (gamma.chain.sign(put(GAMMA, key)) for key in ("hot", "cold"))
    assert [verdict.bundle_id for verdict in gamma.hear(hot, cold)] == [cold.id]


def test_A14q_bundle_gets_no_verdict_behind_an_unordered_rival_that_may_commit():
    gamma = Executor()
    refused = gamma.chain.sign(put(GAMMA, "hot", AtLeast("kv/never", 1)))
    first, second, cold = (gamma.chain.sign(put(GAMMA, key)) for key in ("hot", "hot", "cold"))
    assert [verdict.bundle_id for verdict in gamma.hear(refused, first)] == [refused.id, first.id]
    assert [verdict.bundle_id for verdict in gamma.hear(second, cold)] == [cold.id]


def test_A14q_bundle_whose_embedded_leg_fails_gets_no_verdict():
    gamma = Executor()
    assert gamma.hear(gamma.chain.sign(put(ALPHA, "a", AtLeast("kv/never", 1)), put(GAMMA, "g"))) == ()


@pytest.mark.parametrize(("answered", "verdicts"), [(100 - MAX_OWED_VERDICTS, 1), (99 - MAX_OWED_VERDICTS, 0)])
def test_A14q_only_the_items_that_an_executor_has_yet_to_run_make_it_busy(answered, verdicts):
    gamma = Executor()
    *waiting, new = gamma.sign_separate(101)
    gamma.order(*waiting)
    assert len(gamma.hear(new, answered=answered)) == verdicts
    assert gamma.signer.counters["early_skipped_busy"] == 1 - verdicts


def test_A14q_no_bundle_is_run_twice():
    gamma = Executor()
    bundles = gamma.sign_separate(MAX_EARLY_VERDICTS + 1)
    assert [len(gamma.hear(*bundles)) for _ in range(2)] == [MAX_EARLY_VERDICTS + 1, 0]


def test_A14q_only_an_admitted_bundle_frees_its_place():
    gamma = Executor()
    bundles, extra = gamma.exhaust()
    gamma.order(bundles[1])  # It is out of sequence, so it pays nothing.
    assert gamma.hear(extra) == ()
    gamma.order(bundles[0])
    assert len(gamma.hear(extra)) == 1
    assert gamma.signer.get_bounds()["early_runs"] == (MAX_UNORDERED_RUNS, MAX_UNORDERED_RUNS)


def test_A14q_unordered_bundles_hold_their_places_for_eight_ticks_however_many_blocks_there_are():
    gamma = Executor()
    _, extra = gamma.exhaust()
    last_tick = gamma.engine.state.tick + RUN_TICKS - 1
    for _ in range(100):
        gamma.signer.on_executed(gamma.chain.order(), last_tick)
    assert gamma.hear(extra) == ()
    gamma.signer.on_executed(gamma.chain.order(), last_tick + 1)
    assert len(gamma.hear(extra)) == 1


def test_A14q_run_without_a_verdict_also_takes_a_place():
    gamma = Executor()
    for _ in range(MAX_UNORDERED_RUNS):
        gamma.hear(gamma.chain.sign(put(GAMMA, "g", TimeWindow(0, 2**60))))
    assert gamma.hear(gamma.chain.sign(put(GAMMA, "g"))) == ()


def run_plugin(operation):
    gamma = Executor(VMDefinition(operations={"run": operation}))
    return gamma.hear(gamma.chain.sign(make_leg(GAMMA, Operation("run", ("kv/a",)))))


@pytest.mark.parametrize(
    ("operation", "reason"),
    [
        (lambda context, arguments: context.set(arguments[0], 1), ""),
        (lambda context, _: context.fail("SOLD_OUT", "1", "0"), "SOLD_OUT@legs[0].operations[0]"),
        (lambda context, _: context.set("kv/undeclared", 1), "ACCESS@legs[0].operations[0]"),
    ],
)
def test_A14n_table_of_operations_signs_early(operation, reason):
    (verdict,) = run_plugin(operation)
    assert (verdict.verdict, verdict.reason) == (Verdict.NO if reason else Verdict.YES, reason)


def swallow_errors(context, _):
    try:
        context.set("kv/a", 1 // context.block.height)
    except ZeroDivisionError:
        context.set("kv/a", 1)


@pytest.mark.parametrize(
    "operation",
    [
        pytest.param(lambda context, _: context.set("kv/a", context.block.time_ms), id="stores the time"),
        pytest.param(lambda context, _: context.block.time_ms or context.fail("TOO_SOON", "1", "0"), id="would revert"),
        pytest.param(lambda context, _: context.set("kv/a", 1 // context.block.height), id="would raise"),
        pytest.param(swallow_errors, id="catches the error"),
        pytest.param(lambda context, _: context.set("kv/a", len(context.destinations)), id="counts destinations"),
        pytest.param(lambda context, _: context.destinations[99], id="would raise on a destination"),
    ],
)
def test_A14n_plugin_that_looks_beyond_its_keys_signs_neither_yes_nor_a_false_no(operation):
    assert run_plugin(operation) == ()


def test_A14n_whole_vm_signs_nothing():
    def make_factory(rollup, genesis):
        return make_vm_factory(KEY_VALUE, rollup, genesis)

    for plugin, count in ((KEY_VALUE, 1), (replace(KEY_VALUE, make_factory=make_factory), 0)):
        gamma = Executor(plugin)
        assert len(gamma.hear(gamma.chain.sign(put(GAMMA, "g")))) == count


def test_A14q_largest_bundles_get_a_quarter_of_the_unpaid_runs() -> None:
    executor = Executor()
    bundles = [
        executor.chain.sign(*(make_leg(GAMMA, *[Operation("add", (f"kv/{number}", 1))] * 13) for _ in range(4)))
        for number in range(MAX_UNORDERED_RUNS // 4 + 1)
    ]
    assert MAX_EARLY_WORK - 4 < bundles[0].bundle.work <= MAX_EARLY_WORK
    assert len(executor.hear(*bundles)) == MAX_UNORDERED_RUNS // 4
