"""Cases for deadlines, suspension, blocking and bundles that may not wait."""

from __future__ import annotations

from typing import Any

from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, DELTA, EPSILON, FLAT_FEES, ZETA
from sequencer_spec.generators.execution.scenario import WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.types.bundle import Equals, Leg
from sequencer_spec.types.primitives import Digest

TIMEOUTS = Suite(has_executors=True)
BLOCKING = Suite(has_executors=True)
POOR_BOB = {ALICE: 10**9, BOB: 5000}
"""Fee balances with which Bob can pay a flat fee but no deposit."""


@TIMEOUTS.case("empty blocks suspend no rollup", "A8f")
def _(scenario: Scenario) -> None:
    scenario.advance()


@TIMEOUTS.case("a bundle without a verdict times out at its deadline", "A8f.1 A13.1 A17.1 A17b.2 A25e.1")
def _(scenario: Scenario) -> None:
    scenario.hold(within=6, expect="TIMEOUT:delta", at=7)
    scenario.advance(5)
    scenario.advance(restart=True)


@TIMEOUTS.case("a verdict in the block of the deadline precedes TIMEOUT", "A8f.1 A41.1")
def _(scenario: Scenario) -> None:
    accepted = scenario.hold(within=6)
    refused = scenario.bundle(fail(DELTA), within=6, expect="NO:*")
    scenario.advance(6)
    scenario.yes(accepted)
    scenario.no(refused)


@TIMEOUTS.case("a verdict after the deadline is stale", "A8f.1 A9d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(within=6, expect="TIMEOUT:delta")
    scenario.advance(7)
    scenario.yes(bundle, expect="STALE")


@TIMEOUTS.case("TIMEOUT lists the rollups without a verdict by id", "A8f.1 A13.1 A41.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(ZETA), put(EPSILON), put(DELTA), within=6, expect="TIMEOUT:delta,zeta")
    scenario.yes(bundle, EPSILON)
    scenario.advance(6)


@TIMEOUTS.case("TIMEOUT also names an embedded rollup that waits for an output", "A8f.1 A13.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(
        leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")), within=6, expect="TIMEOUT:alpha,delta"
    )
    scenario.advance(6)


@TIMEOUTS.case("at the deadline, TIMEOUT precedes the DEP of an undecided dep", "A8f.1 A17.1 A41.1")
def _(scenario: Scenario) -> None:
    older = scenario.bundle(put(DELTA, "kv/a"), expect="PENDING")
    newer = scenario.bundle(put(DELTA, "kv/b"), expect="PENDING")
    scenario.bundle(put(EPSILON), deps=[newer, older], within=6, expect="TIMEOUT:epsilon")
    answered = scenario.bundle(put(ZETA), deps=[newer, older], within=6, expect=f"DEP:{newer.hex()}", at=7)
    scenario.yes(answered, ZETA)
    scenario.advance(6)


@TIMEOUTS.case("the DEP of a dep that times out precedes TIMEOUT", "A8f.2 A8f.3 A41.1")
def _(scenario: Scenario) -> None:
    dep = scenario.hold(within=6, expect="TIMEOUT:*")
    scenario.bundle(put(EPSILON), deps=[dep], within=6, expect="DEP:*")
    scenario.advance(6)


@TIMEOUTS.case("an earlier timeout lets a due bundle commit", "A8f.2 A8f.3")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA), put(EPSILON), within=6, expect="TIMEOUT:*")
    second = scenario.bundle(put(DELTA), within=6, at=7)
    scenario.yes(second, aborted=[first])
    scenario.advance(6)


@TIMEOUTS.case("due bundles time out in log order", "A8f.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(EPSILON), within=7, expect="TIMEOUT:*", at=8)
    scenario.advance()
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:*", at=8)
    scenario.advance(6)


@TIMEOUTS.case("an embedded bundle outlasts the timeout of its ancestor", "A8e.1")
def _(scenario: Scenario) -> None:
    scenario.hold("kv/a", within=8, expect="TIMEOUT:delta")
    scenario.bundle(leg(ALPHA, Equals("kv/a", None)), at=9)
    scenario.advance(8)


@TIMEOUTS.case("an embedded bundle waits for a dep beyond the blocking limit", "A8e.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(DELTA))
    scenario.bundle(put(ALPHA), deps=[dep], at=16)
    scenario.advance(15)
    scenario.yes(dep)


# Suspension


@TIMEOUTS.case("a rollup that had its assumption for less than the blocking limit is not suspended", "A13.1")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:*")
    scenario.bundle(put(DELTA), within=10, expect="TIMEOUT:delta")
    scenario.advance()
    scenario.no(ancestor, EPSILON)
    scenario.advance(10)
    scenario.bundle(put(DELTA), expect="PENDING")


@TIMEOUTS.case("a short deadline does not suspend a rollup that has been idle", "A13.1")
def _(scenario: Scenario) -> None:
    scenario.advance(2)
    scenario.bundle(put(DELTA), within=9, expect="TIMEOUT:delta")
    scenario.advance(10)
    scenario.bundle(put(DELTA), expect="PENDING")


@TIMEOUTS.case("a timeout suspends only the rollup that has answered nothing for the blocking limit", "A13.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), put(EPSILON), within=11, expect="TIMEOUT:delta,epsilon")
    other = scenario.bundle(put(DELTA, "kv/b"), put(EPSILON, "kv/b"))
    scenario.advance()
    scenario.yes(other, EPSILON)
    scenario.advance()
    scenario.yes(other, DELTA)
    scenario.advance(10, restart=True)
    scenario.bundle(put(DELTA), put(EPSILON), expect="SUSPENDED:epsilon")


@TIMEOUTS.case("a suspension aborts new bundles and spares pending ones", "A13b.1 A6.1 A17.1")
def _(scenario: Scenario) -> None:
    pending = scenario.hold("kv/b")
    scenario.suspend(DELTA)
    scenario.hold(expect="SUSPENDED:delta")
    scenario.yes(pending)


@TIMEOUTS.case("a suspension starts after the block of the timeout", "A13b.1")
def _(scenario: Scenario) -> None:
    scenario.hold(within=10, expect="TIMEOUT:delta")
    scenario.advance(10)
    scenario.hold("kv/b", expect="PENDING")


@TIMEOUTS.case("SUSPENDED names the lowest suspended rollup", "A13b.1 A41.1")
def _(scenario: Scenario) -> None:
    scenario.suspend(EPSILON, ZETA)
    scenario.bundle(put(ZETA), put(EPSILON), put(DELTA), expect="SUSPENDED:epsilon")


@TIMEOUTS.case("SUSPENDED precedes CONTENDED, NO and DEP", "A13b.1 A26.1 A41.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), put(EPSILON), expect="PENDING")
    scenario.suspend(DELTA)
    scenario.bundle(put(ALPHA), fail(BETA), put(DELTA), deps=[bytes(32)], no_wait=True, expect="SUSPENDED:delta")


@TIMEOUTS.case("only a heartbeat between the suspension and its block lifts the suspension", "A13c.1 A13c.2")
def _(scenario: Scenario) -> None:
    scenario.suspend(DELTA)
    scenario.advance()
    scenario.heartbeat(height=11, expect="STALE")
    scenario.heartbeat(height=13, expect="STALE")
    heartbeat = scenario.heartbeat(height=12)
    scenario.repeat(heartbeat, expect="STALE")
    bundle = scenario.hold()
    scenario.yes(bundle)


@TIMEOUTS.case("a later timeout moves the suspension", "A13.1 A13c.2")
def _(scenario: Scenario) -> None:
    scenario.hold("kv/b", within=12, expect="TIMEOUT:delta")
    scenario.suspend(DELTA)
    scenario.advance(2)
    scenario.heartbeat(height=12, expect="STALE")


# The clock of deadlines


@TIMEOUTS.case("blocks that take a quarter of a tick do not shorten a deadline", "A55.1", idle_ms=4_000)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=22)
    scenario.advance(10, restart=True)
    scenario.advance(12)


@TIMEOUTS.case("lagging blocks hardly count", "A55.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=56)
    scenario.advance(50, is_lagging=True)
    scenario.advance(5)


@TIMEOUTS.case("the next block counts the time of a lagging block", "A55.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=11)
    for _ in range(5):
        scenario.advance(is_lagging=True, interval_ms=499, restart=True)
        scenario.advance(interval_ms=1)


@TIMEOUTS.case("fast blocks catch up on three ticks of a halt", "A55.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=10)
    scenario.advance(interval_ms=60_000)
    scenario.advance(6, interval_ms=1)
    scenario.advance(3, interval_ms=500)


@TIMEOUTS.case("the uncounted time ends with the last waiting item", "A55.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), within=6)
    scenario.advance(interval_ms=60_000)
    scenario.yes(bundle)
    scenario.advance(interval_ms=1)
    assert scenario.state.uncounted_time == 0


# Blocking


@BLOCKING.case("empty blocks charge nothing for waiting", "A25e")
def _(scenario: Scenario) -> None:
    scenario.advance()


@BLOCKING.case("a bundle that is decided in the next block pays nothing for waiting", "A25e")
def _(scenario: Scenario) -> None:
    holder = scenario.hold()
    scenario.advance()
    scenario.yes(holder)


@BLOCKING.case("a bundle that blocks nobody keeps its deadline and pays no key fee", "A25e.1 A25f.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold(at=21)
    scenario.advance(20)
    scenario.yes(holder)


@BLOCKING.case("a silent rollup delays a bystander for the blocking limit", "A25.1 A25c.1 A8e.1")
def _(scenario: Scenario) -> None:
    scenario.hold(within=40, expect="TIMEOUT:delta", at=13)
    scenario.advance(2)
    scenario.bundle(put(ALPHA, value=2), at=13)
    scenario.advance(10, restart=True)


@BLOCKING.case("the blocking limit is at least the minimum decide_within", "A25.1", max_blocking_ticks=1)
def _(scenario: Scenario) -> None:
    scenario.hold(expect="TIMEOUT:delta", at=7)
    scenario.bundle(put(ALPHA, value=2), at=7)
    scenario.advance(6)


@BLOCKING.case("a bundle that waits only for the blocked rollup keeps its deadline", "A25.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), expect="TIMEOUT:delta", at=21)
    scenario.bundle(put(DELTA), within=30, expect="PENDING")
    scenario.advance(20)


@BLOCKING.case("an embedded bundle that blocks another gives up its dep", "A25.1 A8e.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(DELTA), expect="PENDING")
    scenario.bundle(put(ALPHA), deps=[dep], expect="DEP:*", at=11)
    scenario.bundle(put(ALPHA, value=2), at=11)
    scenario.advance(10)


@BLOCKING.case("a backlog that is over half full shortens all deadlines", "A25b.1", max_pending_items_per_rollup=4)
def _(scenario: Scenario) -> None:
    scenario.hold("kv/a", expect="TIMEOUT:delta", at=13)
    scenario.hold("kv/b", expect="TIMEOUT:delta", at=13)
    scenario.advance(2)
    scenario.hold("kv/c", expect="TIMEOUT:delta", at=13)
    scenario.advance(10)


@BLOCKING.case("aborted bundles congest a rollup, and so end their ancestor", "A25b.1", max_pending_items_per_rollup=4)
def _(scenario: Scenario) -> None:
    scenario.hold(within=256, expect="TIMEOUT:delta", at=11)
    for _ in range(2):
        refused = scenario.bundle(fail(EPSILON), put(ALPHA), put(DELTA), expect="NO:*")
        scenario.no(refused, EPSILON)
    scenario.advance(10, restart=True)


def _add_swap(scenario: Scenario, *further_legs: Leg, **options: Any) -> Digest:
    """Add a bundle that writes one key on each of two external rollups."""
    return scenario.bundle(put(DELTA), put(EPSILON), *further_legs, **options)


def _commit_swap(scenario: Scenario, bundle: Digest, key_fee: int | None = None) -> None:
    """Certify both verdicts on a swap. If `key_fee` is given, check that the swap pays that many times `fee_base`."""
    entry = next(entry for entry in scenario.state.undecided if entry.item_id == bundle)
    paid = entry.fee
    scenario.yes(bundle, DELTA)
    scenario.yes(bundle, EPSILON)
    if key_fee is not None:
        assert (entry.fee - paid) // scenario.state.parameters.fee_base == key_fee


def _list_deadlines(scenario: Scenario) -> list[int]:
    return [entry.deadline for entry in scenario.state.undecided]


def _add_bystander(scenario: Scenario) -> Digest:
    """Add a bundle that queues behind the swaps on delta, and never gets its verdict."""
    return scenario.bundle(put(DELTA), within=60, expect="PENDING")


@BLOCKING.case("bundles that need the same rollups keep their deadlines and pay no key fee", "A25.1 A25c.1 A25e.1")
def _(scenario: Scenario) -> None:
    swaps = [_add_swap(scenario, leg(ALPHA, access={"kv/a": WRITE}), within=40) for _ in range(2)]
    scenario.advance(11)
    assert _list_deadlines(scenario) == [41, 41]
    for swap in swaps:
        _commit_swap(scenario, swap, key_fee=0)


@BLOCKING.case("a bystander shortens exactly the ancestors that need another rollup, even indirect ones", "A25.1")
def _(scenario: Scenario) -> None:
    scenario.hold(within=40, expect="PENDING")
    for _ in range(2):
        scenario.bundle(put(ALPHA), put(DELTA), put(EPSILON), within=40, expect="PENDING")
    scenario.hold(within=40, expect="PENDING")
    assert _list_deadlines(scenario) == [41, 25, 25, 41]
    scenario.advance(2, restart=True)
    scenario.bundle(put(ALPHA), expect="PENDING")
    assert _list_deadlines(scenario) == [27, 25, 25, 27, 33]


@BLOCKING.case("a bystander on an external rollup leaves slow executors the extended limit", "A25.1 A25c.1")
def _(scenario: Scenario) -> None:
    swaps = [_add_swap(scenario, within=40) for _ in range(2)]
    _add_swap(scenario, within=40, expect="TIMEOUT:*", at=25)
    _add_bystander(scenario)
    for swap in swaps:
        scenario.advance(10)
        _commit_swap(scenario, swap)
    scenario.advance(4)


@BLOCKING.case("a bystander on an embedded rollup ends the slow bundle, and not the one behind it", "A25.1 A25d.1")
def _(scenario: Scenario) -> None:
    slow = _add_swap(scenario, within=40, expect="TIMEOUT:epsilon", at=25)
    victim = scenario.hold(within=40, at=28)
    scenario.bundle(put(ALPHA), at=28)
    scenario.yes(slow)
    scenario.yes(victim)
    for _ in range(3):
        scenario.advance(7)
        scenario.yes(scenario.bundle(put(EPSILON, "kv/b")), EPSILON)
    scenario.advance(6, restart=True)
    scenario.yes(victim, aborted=[slow])


@BLOCKING.case("an embedded bundle outlasts its lowered deadline only if its dep has committed", "A8e.1 A8f.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold(within=40, at=13)
    committed = scenario.bundle(put(EPSILON))
    undecided = scenario.bundle(put(ZETA), expect="PENDING")
    scenario.bundle(put(ALPHA), deps=[committed], at=13)
    scenario.bundle(put(ALPHA), deps=[undecided], expect="DEP:*", at=11)
    scenario.bundle(put(ALPHA), at=13)
    scenario.advance(5)
    scenario.yes(committed, EPSILON)
    scenario.yes(scenario.bundle(put(DELTA, "kv/b")))
    scenario.advance(7, restart=True)
    scenario.yes(holder)


@BLOCKING.case(
    "congestion does not end a payment that waits on another rollup", "A8e.1 A25b.1", max_pending_items_per_rollup=4
)
def _(scenario: Scenario) -> None:
    holder = scenario.hold(within=40, at=13)
    scenario.bundle(put(ALPHA), put(BETA), at=13)
    for _ in range(2):
        scenario.bundle(put(BETA), at=13)
    scenario.advance(5)
    scenario.yes(scenario.bundle(put(DELTA, "kv/b")))
    scenario.advance(7)
    scenario.yes(holder)


@BLOCKING.case("a suspended rollup stays stalled while it is silent", "A25c.1")
def _(scenario: Scenario) -> None:
    for height in (11, 14):
        scenario.hold(within=40, expect="TIMEOUT:delta", at=height)
        scenario.bundle(put(ALPHA), at=height)
        scenario.advance(3)
    scenario.advance(7, restart=True)


@BLOCKING.case("a stalled rollup's bundles that have a bystander time out together", "A25c.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(EPSILON, "kv/b"), expect="PENDING")
    scenario.advance(3)
    for _ in range(2):
        _add_swap(scenario, expect="TIMEOUT:*", at=11)
    _add_bystander(scenario)
    _add_swap(scenario, expect="PENDING")
    scenario.advance(7, restart=True)


@BLOCKING.case("a verdict on another bundle postpones a stall, but its repetition does not", "A25c.1")
def _(scenario: Scenario) -> None:
    other = scenario.bundle(put(EPSILON, "kv/b"))
    _add_swap(scenario, expect="TIMEOUT:*", at=16)
    _add_bystander(scenario)
    scenario.advance(5)
    certificate = scenario.yes(other, EPSILON)
    scenario.advance(2, restart=True)
    scenario.repeat(certificate, expect="STALE")
    scenario.advance(8)


@BLOCKING.case("roots postpone a stall", "A25c.1")
def _(scenario: Scenario) -> None:
    _add_swap(scenario, expect="TIMEOUT:*", at=16)
    scenario.bundle(put(EPSILON), within=60, expect="PENDING")
    scenario.advance(5)
    scenario.roots(of_height=1)
    scenario.advance(10, restart=True)


@BLOCKING.case("a verdict postpones a stall when it is stored, and not when it begins to count", "A25c.1")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(put(EPSILON, "kv/b"), put(ZETA))
    descendant = scenario.bundle(put(EPSILON, "kv/b"), at=8)
    _add_swap(scenario, expect="TIMEOUT:*", at=13)
    _add_bystander(scenario)
    scenario.yes(ancestor, EPSILON)
    scenario.advance(2)
    scenario.yes(descendant, EPSILON)
    scenario.advance(5)
    scenario.yes(ancestor, ZETA)
    scenario.advance(5)


@BLOCKING.case("a dep shortens a deadline only while it is undecided", "A25.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(ZETA))
    scenario.bundle(put(DELTA, "kv/b"), deps=[dep], within=40, expect="PENDING")
    scenario.bundle(put(DELTA, "kv/b"), within=40, expect="PENDING")
    _add_swap(scenario, deps=[dep], within=40, expect="PENDING")
    scenario.yes(dep, ZETA)
    scenario.advance(restart=True)
    _add_swap(scenario, within=40, expect="PENDING")
    assert _list_deadlines(scenario) == [11, 41, 41, 42]
    _add_bystander(scenario)
    assert _list_deadlines(scenario) == [11, 41, 26, 26, 62]


@BLOCKING.case("a chain of deps on the bundle's own rollups shortens no deadline", "A25.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA, "kv/b"), expect="PENDING")
    second = _add_swap(scenario, deps=[first], expect="PENDING")
    _add_swap(scenario, deps=[second], expect="PENDING")
    scenario.advance(restart=True)
    _add_swap(scenario, expect="PENDING")
    assert _list_deadlines(scenario) == [21, 21, 21, 22]


@BLOCKING.case("a chain of deps shortens a deadline only while it leads to a further rollup", "A25.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(ZETA))
    second = scenario.bundle(put(DELTA, "kv/b"), deps=[first], expect="PENDING")
    for key in ("kv/c", "kv/d"):
        scenario.bundle(put(DELTA, key), deps=[second], expect="PENDING")
    scenario.advance(restart=True)
    scenario.bundle(put(DELTA, "kv/c"), expect="PENDING")
    scenario.yes(first, ZETA)
    scenario.bundle(put(DELTA, "kv/d"), expect="PENDING")
    assert _list_deadlines(scenario) == [21, 12, 21, 22, 22]


@BLOCKING.case("a stall also ends the wait of a bundle that has the verdict but an undecided dep", "A25c.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(EPSILON, "kv/b"), expect="PENDING")
    swap = _add_swap(scenario, deps=[dep], expect="DEP:*", at=11)
    _add_bystander(scenario)
    scenario.yes(swap, DELTA)
    scenario.yes(swap, EPSILON)
    scenario.advance(10, restart=True)


@BLOCKING.case("a bundle that has made another wait for its dep pays although that has committed", "A25e.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(ZETA))
    swap = _add_swap(scenario, deps=[dep])
    _add_swap(scenario, expect="PENDING")
    scenario.advance(10)
    scenario.yes(dep, ZETA)
    _commit_swap(scenario, swap, key_fee=2 * 7)


@BLOCKING.case("a bystander that needs the stalled rollup itself ends no wait early", "A25c.1")
def _(scenario: Scenario) -> None:
    swap = _add_swap(scenario, expect="PENDING")
    _add_bystander(scenario)
    scenario.yes(swap, EPSILON)
    scenario.advance(11)


@BLOCKING.case("a stall spares the bundles that have the verdict or only a recent bystander", "A25c.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), put(EPSILON, "kv/b"), within=40, expect="PENDING")
    swap = _add_swap(scenario, expect="PENDING")
    _add_bystander(scenario)
    scenario.yes(swap, EPSILON)
    scenario.advance(5)
    scenario.bundle(put(ALPHA), expect="PENDING")
    scenario.advance(6)


@BLOCKING.case("a bystander still counts after it and the bundle before it have aborted", "A25c.1")
def _(scenario: Scenario) -> None:
    _add_swap(scenario, expect="TIMEOUT:*", at=11)
    between = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:*")
    bystander = scenario.bundle(fail(ZETA), put(DELTA), expect="NO:*")
    scenario.no(between, EPSILON)
    scenario.no(bystander, ZETA)
    scenario.advance(10, restart=True)


@BLOCKING.case("on external rollups, a bundle that commits pays only for its time at the front", "A25e.1")
def _(scenario: Scenario) -> None:
    first = _add_swap(scenario)
    second = _add_swap(scenario)
    third = _add_swap(scenario)
    _add_bystander(scenario)
    scenario.no(third, aborted=[second])
    scenario.advance(10)
    # Each of the two keys pays for ten ticks, less the three that are free.
    _commit_swap(scenario, first, key_fee=2 * 7)
    _commit_swap(scenario, second, key_fee=0)
    _commit_swap(scenario, third, key_fee=0)


@BLOCKING.case("a bundle that fails after a reversal pays for one tick", "A25e.1")
def _(scenario: Scenario) -> None:
    first = _add_swap(scenario)
    second = scenario.bundle(fail(DELTA), put(DELTA), put(EPSILON), expect="NO:*")
    entry = scenario.state.undecided[-1]
    paid = entry.fee
    scenario.yes(second, aborted=[first])
    scenario.advance(10)
    _commit_swap(scenario, first)
    scenario.no(second)
    assert entry.fee - paid == 2 * scenario.state.parameters.fee_base


@BLOCKING.case("a timeout renews the bundles behind it whose executors have answered", "A25d.1")
def _(scenario: Scenario) -> None:
    first = _add_swap(scenario, expect="TIMEOUT:epsilon", at=11)
    on_suspended_rollup = _add_swap(scenario, expect="TIMEOUT:*", at=11)
    dep = scenario.bundle(put(ZETA), within=50, expect="PENDING")
    renewed = scenario.bundle(put(DELTA), deps=[dep], within=40, expect="PENDING")
    scenario.bundle(put(DELTA), within=40, expect="PENDING")
    for bundle in (first, on_suspended_rollup, renewed):
        scenario.yes(bundle, DELTA)
    scenario.yes(on_suspended_rollup, EPSILON)
    scenario.advance(11)
    assert _list_deadlines(scenario) == [51, 21, 41]


@BLOCKING.case("a timeout for lack of time takes along the bundles that lack it too", "A25d.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=7)
    scenario.bundle(put(DELTA), within=7, expect="TIMEOUT:delta", at=8)
    scenario.bundle(put(DELTA), within=12, expect="TIMEOUT:delta", at=8)
    scenario.bundle(put(DELTA), within=13, expect="TIMEOUT:delta", at=14)
    scenario.advance(13)


@BLOCKING.case("a timeout for lack of time costs nothing for a bundle that keeps its deadline", "A25d.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=7)
    scenario.bundle(put(DELTA), within=7, expect="TIMEOUT:delta", at=8)
    spared = scenario.hold(at=9)
    scenario.advance(8)
    scenario.yes(spared)


@BLOCKING.case("a bundle pays for its whole wait on an external rollup where it has inputs", "A25e.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), put(EPSILON, value=ref(0, "value")))
    scenario.bundle(put(EPSILON), expect="PENDING")
    scenario.advance(10)
    scenario.yes(bundle, DELTA, outputs=[(0, "value", 7)])
    scenario.yes(bundle, EPSILON)


@BLOCKING.case("keys are free for nine blocks", "A25e.1 A25f.1")
def _(scenario: Scenario) -> None:
    free = scenario.hold("kv/a")
    charged = scenario.hold("kv/b")
    scenario.bundle(put(ALPHA, "kv/a"), put(ALPHA, "kv/b"))
    scenario.advance(9)
    scenario.yes(free)
    scenario.advance()
    scenario.yes(charged)


@BLOCKING.case("keys are free for three ticks, however many blocks those have", "A25e.1 A25f.1", idle_ms=1_000)
def _(scenario: Scenario) -> None:
    free = _add_swap(scenario, leg(ALPHA, access={"kv/a": WRITE}))
    scenario.bundle(put(ALPHA))
    scenario.advance(12, interval_ms=250)
    _commit_swap(scenario, free, key_fee=0)
    charged = _add_swap(scenario)
    _add_bystander(scenario)
    scenario.advance(16, interval_ms=250)
    # Four ticks of one second have passed, so each of the two keys pays for one.
    _commit_swap(scenario, charged, key_fee=2)


_TEN_KEYS = {f"kv/{letter}": WRITE for letter in "abcdefghij"}


@BLOCKING.case("a bundle that only queues pays for the keys beyond eight", "A25e.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold()
    scenario.bundle(leg(ALPHA, access=_TEN_KEYS))
    scenario.advance(10)
    scenario.yes(holder)


@BLOCKING.case("a bundle that aborts behind an ancestor pays for its further keys in advance", "A25e.1")
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")
    bundle = scenario.bundle(fail(EPSILON), leg(ALPHA, access=_TEN_KEYS), expect="NO:*")
    scenario.advance()
    scenario.no(bundle, EPSILON)


@BLOCKING.case("a claim on a whole rollup counts as 256 keys", "A25e.1 A25f.1")
def _(scenario: Scenario) -> None:
    bundle = _add_swap(scenario, undeclared=[DELTA])
    _add_bystander(scenario)
    scenario.advance(10)
    _commit_swap(scenario, bundle)


@BLOCKING.case("no_wait aborts behind an ancestor or an undecided dep", "A26.1 A26.3 A26.4 A17.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold(expect="PENDING")
    scenario.bundle(put(ALPHA), put(BETA), no_wait=True, expect="CONTENDED")
    scenario.bundle(put(BETA), deps=[holder], no_wait=True, expect="CONTENDED")


@BLOCKING.case("no_wait still waits for the bundle's own verdicts", "A26.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(ALPHA), put(DELTA), no_wait=True)
    scenario.advance()
    scenario.yes(bundle)


@BLOCKING.case("CONTENDED precedes DEPOSIT_UNFUNDED", "A26.1 A41.1", fee_balances=POOR_BOB, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")
    scenario.bundle(put(ALPHA), put(EPSILON), payer=BOB, no_wait=True, expect="CONTENDED")


@BLOCKING.case("DEPOSIT_UNFUNDED precedes NO", "A26.2 A26.3 A26.4 A41.1", fee_balances=POOR_BOB, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    scenario.bundle(fail(BETA), put(ALPHA), put(DELTA), payer=BOB, expect="DEPOSIT_UNFUNDED")


@BLOCKING.case(
    "a waiting bundle needs the fee and the whole deposit",
    "A26.2 A25f.1 A17b.1",
    fee_balances={ALICE: 11_000, BOB: 10_999},
    **FLAT_FEES,
)
def _(scenario: Scenario) -> None:
    # The fee is 1,000. The deposit is 10,000: the base fee for the key on alpha, for each of the ten ticks of the
    # blocking limit.
    scenario.hold(payer=BOB, expect="DEPOSIT_UNFUNDED")
    scenario.hold(payer=ALICE, expect="PENDING")


@BLOCKING.case("nothing happens at a deadline that was lowered", "A25.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold(within=11)
    scenario.bundle(put(ALPHA))
    scenario.yes(holder)
    scenario.advance(11)


@BLOCKING.case("a bundle that does not wait needs no deposit", "A26.2", fee_balances=POOR_BOB, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    committed = scenario.bundle(put(BETA))
    scenario.bundle(put(ALPHA), deps=[committed], payer=BOB)
