"""Cases for a node that also executes the external rollup `delta`."""

from sequencer_spec.generators.execution import directory
from sequencer_spec.generators.execution.network import ALPHA, BETA, BOB, DELTA, EPSILON
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, make_early, op, put, ref
from sequencer_spec.types.bundle import Equals, HeightWindow, TimeWindow

EXECUTOR = Suite(has_executors=True, executes=DELTA)
_FIRST_BLOCK = HeightWindow(1, 1), TimeWindow(1000, 1000)
"""Conditions that hold only at the height and time of block 1."""


@EXECUTOR.case("empty blocks leave an executor's state unchanged", "A11")
def _(scenario: Scenario) -> None:
    scenario.advance()


@EXECUTOR.case("an executor applies a bundle only when it commits", "A11.1 A11.4")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("transfer", "usd", BOB, 5)), put(ALPHA))
    scenario.advance()
    scenario.advance(restart=True)
    scenario.yes(bundle)


@EXECUTOR.case("an executor applies nothing of a bundle that another rollup refuses", "A11.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:epsilon:*")
    scenario.yes(bundle, DELTA)
    scenario.no(bundle, EPSILON)


@EXECUTOR.case("legs whose windows close while their bundle waits are applied", "A10.1 A11.1")
@EXECUTOR.case("legs whose windows closed in an earlier epoch are applied", "A10.1 A11.1 E5d.1", epoch_ms=2000)
def _(scenario: Scenario) -> None:
    bundles = []
    for key in ("kv/a", "kv/b"):
        legs = [leg(rollup, *_FIRST_BLOCK, op("set", key, 1)) for rollup in (ALPHA, DELTA)]
        bundles.append(scenario.bundle(*legs, window=(1, 1)))
    scenario.advance(2)
    scenario.yes(bundles[0])
    scenario.advance(restart=True)
    scenario.yes(bundles[1])


@EXECUTOR.case("a NO is not disputed although its window opens while the bundle waits", "A10.1 A12b.1")
def _(scenario: Scenario) -> None:
    by_height = scenario.bundle(leg(DELTA, HeightWindow(2, 9)), expect="NO:delta:*")
    by_time = scenario.bundle(leg(DELTA, TimeWindow(2000, 9000)), expect="NO:delta:*")
    scenario.advance(2)
    scenario.no(by_height, reason="OUTSIDE_HEIGHTS@legs[0].conditions[0]")
    scenario.no(by_time, reason="OUTSIDE_TIMES@legs[0].conditions[0]")


@EXECUTOR.case("a YES is not disputed although its windows close before another rollup refuses", "A10.1 A12b.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(EPSILON), leg(DELTA, *_FIRST_BLOCK), expect="NO:epsilon:*")
    scenario.yes(bundle, DELTA)
    scenario.advance(2)
    scenario.no(bundle, EPSILON)


@EXECUTOR.case("waiting legs keep their state and inputs although later bundles overwrite both", "A11.1 A15")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(
        leg(ALPHA, op("read", "kv/n")),
        leg(DELTA, Equals("kv/n", 7), op("add", "kv/a", ref(0, "value"))),
        put(BETA, value=ref(1, "value")),
        put(EPSILON),
    )
    scenario.yes(bundle, DELTA, outputs=[(1, "value", 7)])
    scenario.advance()
    scenario.bundle(put(ALPHA, "kv/n", 8), at=3)
    overwriting = scenario.bundle(put(DELTA, "kv/n", 9), at=3)
    scenario.yes(overwriting)
    scenario.advance(restart=True)
    scenario.yes(bundle, EPSILON)


@EXECUTOR.case("a false YES on an input is disputed when its bundle aborts in a later block", "A12b.1 A15")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(
        fail(EPSILON),
        leg(ALPHA, op("read", "kv/n")),
        leg(DELTA, op("require_equal", ref(1, "value"), 8)),
        expect="NO:epsilon:*",
    )
    scenario.yes(bundle, DELTA, is_false=True)
    scenario.advance()
    scenario.bundle(put(ALPHA, "kv/n", 8))
    scenario.no(bundle, EPSILON)


@EXECUTOR.case("an executor times a bundle out at the same height as a validator", "A8f.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(expect="TIMEOUT:delta", at=30)
    scenario.bundle(put(ALPHA))
    scenario.advance_to_timeout(bundle)


@EXECUTOR.case("an executor applies sends and deliveries", "A19.1 A19d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("send", ALPHA, "usd", BOB, 5)), leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    scenario.yes(bundle)
    scenario.advance()
    scenario.roots(of_height=1)
    scenario.expected_credits = {1: [5, 6]}


@EXECUTOR.case(
    "a false YES freezes the rollup, and the dispute survives a restart", "A12.1 A12.3 A12b.1 A12b.3", is_negative=True
)
def _(scenario: Scenario) -> None:
    failing = scenario.bundle(put(DELTA), fail(DELTA), put(ALPHA))
    scenario.advance()
    scenario.yes(failing, is_false=True)
    scenario.advance(restart=True)
    later = scenario.hold("kv/b")
    scenario.yes(later)


@EXECUTOR.case(
    "false outputs freeze the rollup, and embedded legs still use them", "A12.1 A12.4 A12b.1", is_negative=True
)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")))
    scenario.yes(bundle, outputs=[(0, "value", 8)], is_false=True)


@EXECUTOR.case("a false NO or a false reason is disputed without a freeze", "A12b.1")
def _(scenario: Scenario) -> None:
    valid = scenario.hold(expect="NO:delta:*")
    scenario.no(valid, is_false=True)
    failing = scenario.bundle(fail(DELTA), expect="NO:delta:VM_ERROR@legs[0]")
    scenario.no(failing, reason="VM_ERROR@legs[0]", is_false=True)


@EXECUTOR.case("a false YES is disputed when its bundle aborts, without a freeze", "A12b.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(EPSILON), fail(DELTA), expect="NO:epsilon:*")
    scenario.yes(bundle, DELTA, is_false=True)
    scenario.advance(restart=True)
    scenario.no(bundle, EPSILON)


@EXECUTOR.case("false roots are disputed, but they enter the commitment", "A12b.2 A11b.2", is_negative=True)
def _(scenario: Scenario) -> None:
    bundle = scenario.hold()
    scenario.yes(bundle)
    scenario.advance()
    scenario.roots(of_height=1)
    scenario.advance(restart=True)
    scenario.roots(of_height=2, state_root=bytes(32))


@EXECUTOR.case("a frozen executor still disputes the roots of an earlier height", "A12b.2", is_negative=True)
def _(scenario: Scenario) -> None:
    failing = scenario.bundle(fail(DELTA))
    scenario.advance()
    scenario.yes(failing, is_false=True)
    scenario.advance()
    scenario.roots(of_height=1, state_root=bytes(32))


@EXECUTOR.case("a false verdict that never counted is not disputed", "A12b.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), expect="PENDING")
    bundle = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:epsilon:*")
    scenario.no(bundle, DELTA, assumption=bytes(32))
    scenario.no(bundle, EPSILON)


@EXECUTOR.case("after 16 disputes of one kind, a new signer and a freeze are still disputed", "A12.1 A12b.1")
def _(scenario: Scenario) -> None:
    def lie_without_freeze(signers: dict[int, int]) -> None:
        aborting = scenario.bundle(fail(DELTA), put(ALPHA, value=ref(0, "absent")), expect="NO:alpha:NO_OUTPUT*")
        scenario.yes(aborting, is_false=True, signers=signers)

    for _ in range(16):
        lie_without_freeze(signers={0: 0, 1: 1})
    lie_without_freeze(signers={1: 1, 2: 2})
    freezing = scenario.bundle(fail(DELTA))
    scenario.yes(freezing, is_false=True)


@EXECUTOR.case(
    "an executor of a registered rollup starts with it", "A53.1", make=directory.make_network, executes=directory.NEW
)
def _(scenario: Scenario) -> None:
    directory.register(scenario, "new", vm="transfer", seats=(BOB,))
    directory.set_executor(scenario, directory.NEW, seat=0, key="new-a")
    scenario.advance(3)
    directory.certify_first_roots(scenario, directory.NEW)
    bundle = scenario.bundle(put(directory.NEW))
    scenario.yes(bundle, directory.NEW)


@EXECUTOR.case("a withdrawal from an attested rollup reverts", "S10.2", has_l1=True)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("withdraw", BOB[:20], 1)), expect="NO:delta:NO_BRIDGE@*")
    scenario.no(bundle, reason="NO_BRIDGE@legs[0].operations[0]")


@EXECUTOR.case("an executor applies a bundle that commits on an early verdict", "A9f.4 A11.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("transfer", "usd", BOB, 5)), put(ALPHA), at=1)
    scenario.early(make_early(bundle, 0))


@EXECUTOR.case("the dispute of a false early NO survives a restart", "A9f.4 A12b.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), expect="NO:delta:*")
    scenario.early(make_early(bundle, 0, reason="REVERT@legs[0]"), is_false=True)
    scenario.advance(restart=True)


@EXECUTOR.case("a false early YES from before a restart is disputed, and freezes the rollup", "A9f.4 A12 A12b.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(DELTA), put(EPSILON))
    scenario.early(make_early(bundle, 0), signers={1: 1, 2: 2}, is_false=True)
    scenario.advance(restart=True)
    scenario.yes(bundle, EPSILON)
