"""Cases for a node that also executes the external rollup `delta`."""

from __future__ import annotations

from sequencer_spec.generators.execution import directory
from sequencer_spec.generators.execution.network import ALPHA, BOB, DELTA, EPSILON
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref

EXECUTOR = Suite(has_executors=True, executes=DELTA)


@EXECUTOR.case("an executor applies a bundle only when it commits", "A11.1 A11.4")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(DELTA, op("transfer", "usd", BOB, 5)), put(ALPHA))
    s.advance()
    s.advance(restart=True)
    s.yes(bundle)


@EXECUTOR.case("an executor applies nothing of a bundle that another rollup refuses", "A11.2")
def _(s: Scenario) -> None:
    bundle = s.bundle(fail(EPSILON), put(DELTA), expect="NO:epsilon:*")
    s.yes(bundle)
    s.no(bundle, EPSILON)


@EXECUTOR.case("an executor times a bundle out at the same height as a validator", "A8.9")
def _(s: Scenario) -> None:
    s.hold(within=6, expect="TIMEOUT:delta", at=7)
    s.advance(6)


@EXECUTOR.case("an executor applies sends and deliveries", "A19.1 A19.5")
def _(s: Scenario) -> None:
    s.yes(s.bundle(leg(DELTA, op("send", ALPHA, "usd", BOB, 5)), leg(ALPHA, op("send", DELTA, "usd", BOB, 6))))
    s.advance()
    s.roots(1)
    s.expected_credits = {1: [5, 6]}


@EXECUTOR.case(
    "a false YES freezes the rollup, and the dispute survives a restart", "A12.1 A12.3 A12.5 A12.7", is_negative=True
)
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), fail(DELTA), put(ALPHA))
    s.advance()
    s.yes(bundle, is_false=True)
    s.advance(restart=True)
    s.yes(s.hold("kv/b"))


@EXECUTOR.case(
    "false outputs freeze the rollup, and embedded legs still use them", "A12.1 A12.4 A12.5", is_negative=True
)
def _(s: Scenario) -> None:
    s.yes(
        s.bundle(leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value"))),
        outputs=[(0, "value", 8)],
        is_false=True,
    )


@EXECUTOR.case("a false NO or a false reason is disputed without a freeze", "A12.5")
def _(s: Scenario) -> None:
    s.no(s.hold(expect="NO:delta:*"), is_false=True)
    s.no(s.bundle(fail(DELTA), expect="NO:delta:VM_ERROR@legs[0]"), reason="VM_ERROR@legs[0]", is_false=True)


@EXECUTOR.case("a false YES is disputed when its bundle aborts, without a freeze", "A12.5")
def _(s: Scenario) -> None:
    bundle = s.bundle(fail(EPSILON), fail(DELTA), expect="NO:epsilon:*")
    s.yes(bundle, is_false=True)
    s.advance(restart=True)
    s.no(bundle, EPSILON)


@EXECUTOR.case("false roots are disputed, but they enter the commitment", "A12.6 A11.6", is_negative=True)
def _(s: Scenario) -> None:
    s.yes(s.hold())
    s.advance()
    s.roots(1)
    s.advance(restart=True)
    s.roots(2, state_root=bytes(32))


@EXECUTOR.case("a false verdict that never counted is not disputed", "A12.5")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), expect="PENDING")
    bundle = s.bundle(fail(EPSILON), put(DELTA), expect="NO:epsilon:*")
    s.no(bundle, assumption=bytes(32))
    s.no(bundle, EPSILON)


@EXECUTOR.case("after 16 disputes of one kind, a new signer and a freeze are still disputed", "A12.1 A12.5")
def _(s: Scenario) -> None:
    for signers in (*[{0: 0, 1: 1}] * 16, {1: 1, 2: 2}):
        bundle = s.bundle(fail(DELTA), put(ALPHA, value=ref(0, "absent")), expect="NO:alpha:NO_OUTPUT*")
        s.yes(bundle, is_false=True, signers=signers)
    s.yes(s.bundle(fail(DELTA)), is_false=True)


@EXECUTOR.case(
    "an executor of a registered rollup starts with it", "A53.1", make=directory.make_network, executes=directory.NEW
)
def _(s: Scenario) -> None:
    directory.register(s, "new", "transfer", seats=(BOB,))
    directory.set_executor(s, directory.NEW, 0, "new-a")
    s.advance(3)
    s.yes(s.bundle(put(directory.NEW)), directory.NEW)
