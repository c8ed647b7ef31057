"""Cases for timeouts, suspension, the fee for keys and bundles that may not wait.

Unless a case says otherwise, each block is a tick, a bundle may use 24 of them, and timeouts happen at every sixth. A
bundle of block 1 therefore times out in block 30 if it uses every tick, and in block 60 if it uses none.
"""

from dataclasses import replace
from typing import Any

from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    DELTA,
    EPSILON,
    FLAT_FEES,
    ZETA,
    make_genesis,
)
from sequencer_spec.generators.execution.scenario import WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.samples import list_validators
from sequencer_spec.types.bundle import Equals, Leg
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Digest

TIMEOUTS = Suite(has_executors=True)
BLOCKING = Suite(has_executors=True)
POOR_BOB = {ALICE: 10**9, BOB: 5000}
"""Fee balances with which Bob can pay a flat fee but no deposit."""


def _hold_up_payment(scenario: Scenario, key: str = "kv/a", **options: Any) -> Digest:
    """Add a bundle on alpha and delta, and a payment on alpha that is its bystander. Return the bundle's id."""
    bundle = scenario.hold(key, **options)
    scenario.bundle(put(ALPHA, key))
    return bundle


def _add_dependent(scenario: Scenario, *deps: Digest, expect: str = "DEP:*", **options: Any) -> None:
    """Add an embedded bundle that needs no key, and waits for these deps."""
    scenario.bundle(leg(ALPHA), deps=deps, expect=expect, **options)


def _add_swap(scenario: Scenario, *further_legs: Leg, **options: Any) -> Digest:
    """Add a bundle that writes one key on each of two external rollups."""
    return scenario.bundle(put(DELTA), put(EPSILON), *further_legs, **options)


def _add_bystander(scenario: Scenario) -> Digest:
    """Add a bundle that queues behind the swaps on delta, and never gets its verdict."""
    return scenario.bundle(put(DELTA), expect="PENDING")


def _list_used_ticks(scenario: Scenario) -> list[int]:
    return [entry.used_ticks for entry in scenario.state.undecided]


@TIMEOUTS.case("empty blocks suspend no rollup", "A8f")
def _(scenario: Scenario) -> None:
    scenario.advance()


@TIMEOUTS.case("a bundle that has used its ticks times out", "A8f.1 A25.1 A13.1 A17.1 A17b.2 A25e.1")
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=30)
    scenario.advance(28)
    scenario.advance(restart=True)


@TIMEOUTS.case("a bundle is overdue after 24 used ticks, and not after 23", "A8e.1 A8f.1")
def _(scenario: Scenario) -> None:
    scenario.advance(5)
    _hold_up_payment(scenario, "kv/a", expect="TIMEOUT:delta", at=30)
    scenario.advance()
    _hold_up_payment(scenario, "kv/b", expect="TIMEOUT:delta", at=36)
    scenario.advance(23)
    scenario.advance(6)


@TIMEOUTS.case("a bundle that uses no tick is overdue after 54 ticks, and not after 53", "A8e.1 A8f.1 A25.2")
def _(scenario: Scenario) -> None:
    scenario.advance(5)
    scenario.hold("kv/a", expect="TIMEOUT:delta", at=60)
    scenario.advance()
    scenario.hold("kv/b", expect="TIMEOUT:delta", at=66)
    scenario.advance(53, restart=True)
    scenario.advance(6)


@TIMEOUTS.case("the timeout is at least two grace periods", "A8e.1 A8f.1", timeout_ticks=1)
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=18)
    scenario.advance(17)


@TIMEOUTS.case("no timeout lets a bundle wait for 256 ticks", "A8e.1 A8f.1", timeout_ticks=256)
def _(scenario: Scenario) -> None:
    scenario.advance()
    _hold_up_payment(scenario, "kv/a", expect="TIMEOUT:delta", at=252)
    scenario.advance()
    _hold_up_payment(scenario, "kv/b", expect="TIMEOUT:delta", at=258)
    scenario.advance(249)
    scenario.advance(6)


def _make_committee_genesis(powers: tuple[int, ...], **options: Any) -> Genesis:
    """Return a genesis whose validators have these powers."""
    return replace(make_genesis(**options), validators=list_validators(*powers))


def _committee(*powers: int) -> dict[str, Any]:
    return {"make": _make_committee_genesis, "powers": powers, "timeout_ticks": 1}


@TIMEOUTS.case("ten validators have a longer grace period", "A8f.1", **_committee(*[1] * 10))
@TIMEOUTS.case("thirteen validators have the highest catch-up limit", "A8f.1", **_committee(*[1] * 13))
@TIMEOUTS.case("the grace period depends on the powers", "A8f.1", **_committee(9, 1, 1, 1, 1, 1, 1))
@TIMEOUTS.case("leaders with exactly F may be faulty", "A8f.1", **_committee(2, 1, 1, 1, 1, 1))
@TIMEOUTS.case("a run of faulty leaders can span two cycles", "A8f.1", **_committee(156, 196, 197, 1, 179))
def _(scenario: Scenario) -> None:
    bundle = _hold_up_payment(scenario, expect="TIMEOUT:delta", at=3 * scenario.genesis.grace_ticks)
    scenario.advance_to_timeout(bundle)


@TIMEOUTS.case("an overdue bundle can commit until a sixth tick", "A8f.1")
def _(scenario: Scenario) -> None:
    bundle = _hold_up_payment(scenario, at=29)
    scenario.advance(28)
    scenario.yes(bundle)


@TIMEOUTS.case("a verdict in the block of the timeout precedes TIMEOUT", "A8f.1 A41.1")
def _(scenario: Scenario) -> None:
    accepted = scenario.hold(at=60)
    refused = scenario.bundle(fail(DELTA), expect="NO:*", at=60)
    scenario.advance(59)
    scenario.yes(accepted)
    scenario.no(refused)


@TIMEOUTS.case("a verdict after the timeout is stale", "A8f.1 A9d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(expect="TIMEOUT:delta")
    scenario.advance(60)
    scenario.yes(bundle, expect="STALE")


@TIMEOUTS.case("TIMEOUT lists the rollups without a verdict by id", "A8f.1 A13.1 A41.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(ZETA), put(EPSILON), put(DELTA), expect="TIMEOUT:delta,zeta")
    scenario.yes(bundle, EPSILON)
    scenario.advance_to_timeout(bundle)


@TIMEOUTS.case("TIMEOUT does not name an embedded rollup that waits for an output", "A8f.1 A13.1")
def _(scenario: Scenario) -> None:
    legs = (leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")))
    bundle = scenario.bundle(*legs, expect="TIMEOUT:delta")
    scenario.advance_to_timeout(bundle)


def _time_out_queued_swap(scenario: Scenario, *, epsilon_known_at: int, expect: str) -> None:
    """Let a swap time out at tick 30 behind two bundles. Its verdict on delta is owed only from tick 25 on."""
    on_delta, on_epsilon = (scenario.bundle(fail(ZETA), put(rollup), expect="NO:*") for rollup in (DELTA, EPSILON))
    _add_dependent(scenario, _add_swap(scenario, expect=expect, at=30))
    scenario.advance(epsilon_known_at - 1)
    scenario.no(on_epsilon, ZETA)
    if epsilon_known_at < 25:
        scenario.advance(25 - epsilon_known_at)
    scenario.no(on_delta, ZETA)
    scenario.advance(5)


@TIMEOUTS.case("TIMEOUT names only the rollup that has owed its verdict for the grace period", "A8f.1 A41.1")
def _(scenario: Scenario) -> None:
    _time_out_queued_swap(scenario, epsilon_known_at=24, expect="TIMEOUT:epsilon")


@TIMEOUTS.case("TIMEOUT names no rollup if none is late", "A8f.1 A41.1")
def _(scenario: Scenario) -> None:
    _time_out_queued_swap(scenario, epsilon_known_at=25, expect="TIMEOUT")


@TIMEOUTS.case("TIMEOUT names a rollup that is late with another bundle", "A8f.1 A41.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA, "kv/b"), expect="PENDING")
    _time_out_queued_swap(scenario, epsilon_known_at=25, expect="TIMEOUT:delta")


@TIMEOUTS.case("TIMEOUT does not name a rollup that has left only an aborted bundle unanswered", "A8f.1 A41.1")
def _(scenario: Scenario) -> None:
    # The aborted bundle stays in the pending table for as long as its ancestor on zeta is undecided.
    scenario.bundle(put(ZETA, "kv/b"), expect="PENDING")
    aborted = scenario.bundle(fail(EPSILON), put(ZETA, "kv/b"), put(DELTA, "kv/b"), expect="NO:epsilon:*")
    scenario.no(aborted, EPSILON)
    _time_out_queued_swap(scenario, epsilon_known_at=25, expect="TIMEOUT")


@TIMEOUTS.case("at a timeout, TIMEOUT precedes the DEP of an undecided dep", "A8f.1 A17.1 A41.1")
def _(scenario: Scenario) -> None:
    # The two deps use none of the first ten ticks, in which they wait for a rollup that they do not touch.
    blocker = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:*")
    older = scenario.bundle(put(DELTA), expect="PENDING")
    newer = scenario.bundle(put(DELTA), expect="PENDING")
    unanswered = scenario.bundle(put(ZETA, "kv/b"), deps=[newer, older], expect="TIMEOUT:zeta", at=30)
    answered = scenario.bundle(put(ZETA, "kv/c"), deps=[newer, older], expect=f"DEP:{newer.hex()}", at=30)
    _add_dependent(scenario, unanswered, answered)
    scenario.yes(blocker, DELTA)
    scenario.advance(10)
    scenario.no(blocker, EPSILON)
    scenario.advance(19)
    scenario.yes(answered, ZETA)


@TIMEOUTS.case("the DEP of a dep that times out precedes TIMEOUT", "A8f.2 A8f.3 A41.1")
def _(scenario: Scenario) -> None:
    dep = scenario.hold(expect="TIMEOUT:*", at=30)
    dependent = scenario.bundle(put(EPSILON), deps=[dep], expect="DEP:*", at=30)
    _add_dependent(scenario, dependent)
    scenario.advance_to_timeout(dep)


@TIMEOUTS.case("an earlier timeout lets an overdue bundle commit", "A8f.2 A8f.3")
def _(scenario: Scenario) -> None:
    first = _add_swap(scenario, expect="TIMEOUT:*", at=60)
    second = _add_swap(scenario, at=60)
    scenario.yes(second, DELTA, aborted=[first])
    scenario.yes(second, EPSILON, aborted=[first])
    scenario.advance_to_timeout(first)


@TIMEOUTS.case("overdue bundles time out in log order", "A8f.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(EPSILON), expect="TIMEOUT:*", at=60)
    scenario.advance(29)
    scenario.advance()
    later = _hold_up_payment(scenario, expect="TIMEOUT:*", at=60)
    scenario.advance_to_timeout(later)


@TIMEOUTS.case("an embedded bundle outlasts the timeout of its ancestor", "A8e.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/a", expect="TIMEOUT:delta")
    scenario.bundle(leg(ALPHA, Equals("kv/a", None)), at=30)
    scenario.advance_to_timeout(holder)


# Suspension


@TIMEOUTS.case("a rollup that has owed its verdict for less than the silence limit is not suspended", "A13.1")
def _(scenario: Scenario) -> None:
    ancestors = [scenario.bundle(fail(ZETA), put(rollup), expect="NO:*") for rollup in (DELTA, EPSILON)]
    bundle = _add_swap(scenario, expect="TIMEOUT:delta,epsilon", at=30)
    _add_dependent(scenario, bundle)
    scenario.advance(19)
    scenario.no(ancestors[1], ZETA)
    scenario.advance()
    scenario.no(ancestors[0], ZETA)
    scenario.advance(10)
    scenario.bundle(put(DELTA), expect="PENDING")
    scenario.bundle(put(EPSILON), expect="SUSPENDED:epsilon")


@TIMEOUTS.case("a timeout suspends only the rollup that has answered nothing for the silence limit", "A13.1")
def _(scenario: Scenario) -> None:
    _add_swap(scenario, expect="TIMEOUT:delta,epsilon", at=60)
    other = scenario.bundle(put(DELTA, "kv/b"), put(EPSILON, "kv/b"))
    scenario.advance(49)
    scenario.yes(other, EPSILON)
    scenario.advance()
    scenario.yes(other, DELTA)
    scenario.advance(10, restart=True)
    _add_swap(scenario, expect="SUSPENDED:epsilon")


@TIMEOUTS.case("roots show that a rollup is not silent", "A13.1")
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=30)
    scenario.advance(20)
    scenario.roots(of_height=1)
    scenario.advance(10, restart=True)
    scenario.hold(expect="PENDING")


@TIMEOUTS.case("a repeated verdict does not show that a rollup is not silent", "A13.1")
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=30)
    other = scenario.bundle(put(DELTA, "kv/b"), put(EPSILON), expect="PENDING")
    certificate = scenario.yes(other)
    scenario.advance(20)
    scenario.repeat(certificate, expect="DUPLICATE")
    scenario.advance(10)
    scenario.hold(expect="SUSPENDED:delta")


@TIMEOUTS.case("a verdict ends a silence when it is stored, and not when it begins to count", "A13.1")
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=30)
    ancestor = scenario.bundle(put(DELTA, "kv/b"), put(ZETA))
    descendant = scenario.bundle(put(DELTA, "kv/b"), at=21)
    scenario.yes_to_all(ancestor, descendant)
    scenario.advance(20)
    scenario.yes(ancestor, ZETA)
    scenario.advance(10)
    scenario.hold(expect="SUSPENDED:delta")


@TIMEOUTS.case("a suspension aborts new bundles and spares pending ones", "A13b.1 A6.1 A17.1")
def _(scenario: Scenario) -> None:
    pending = scenario.hold("kv/b")
    scenario.suspend(DELTA)
    scenario.hold(expect="SUSPENDED:delta")
    scenario.yes(pending)


@TIMEOUTS.case("a suspension starts after the block of the timeout", "A13b.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(expect="TIMEOUT:delta")
    scenario.advance_to_timeout(bundle)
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
    scenario.heartbeat(height=30, expect="STALE")
    scenario.heartbeat(height=32, expect="STALE")
    heartbeat = scenario.heartbeat(height=31)
    scenario.repeat(heartbeat, expect="STALE")
    bundle = scenario.hold()
    scenario.yes(bundle)


@TIMEOUTS.case("a later timeout moves the suspension", "A13.1 A13c.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold("kv/b", expect="TIMEOUT:delta", at=60)
    scenario.suspend(DELTA)
    scenario.advance_to_timeout(bundle)
    scenario.advance()
    scenario.heartbeat(height=59, expect="STALE")


# The clock of deadlines. These cases have a timeout of 12 ticks, so a bundle of tick 1 times out at tick 18.

_SHORTEST_TIMEOUT: dict[str, Any] = {"timeout_ticks": 12}


@TIMEOUTS.case("four blocks make a tick if each takes a quarter", "A55.1", idle_ms=4_000, **_SHORTEST_TIMEOUT)
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=66)
    scenario.advance(10, restart=True)
    scenario.advance(56)


@TIMEOUTS.case("lagging blocks hardly count", "A55.1", **_SHORTEST_TIMEOUT)
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=67)
    scenario.advance(50, is_lagging=True)
    scenario.advance(16)


@TIMEOUTS.case("the next block counts the time of a lagging block", "A55.1", **_SHORTEST_TIMEOUT)
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=22)
    for _ in range(5):
        scenario.advance(is_lagging=True, interval_ms=499, restart=True)
        scenario.advance(interval_ms=1)
    scenario.advance(11, interval_ms=500)


@TIMEOUTS.case("fast blocks catch up on three ticks of a halt", "A55.1", **_SHORTEST_TIMEOUT)
def _(scenario: Scenario) -> None:
    _hold_up_payment(scenario, expect="TIMEOUT:delta", at=21)
    scenario.advance(interval_ms=60_000)
    scenario.advance(6, interval_ms=1)
    scenario.advance(14, interval_ms=500)


@TIMEOUTS.case("the uncounted time ends with the last waiting item", "A55.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA))
    scenario.advance(interval_ms=60_000)
    scenario.yes(bundle)
    scenario.advance(interval_ms=1)
    assert scenario.state.uncounted_time == 0


# The ticks that a bundle uses


@BLOCKING.case("a bundle uses ticks only after it gets a bystander", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    scenario.hold(expect="TIMEOUT:delta", at=42)
    scenario.advance(12)
    scenario.bundle(put(ALPHA, value=2), at=42)
    scenario.advance(29, restart=True)


@BLOCKING.case("bundles that need the same rollups use no ticks and pay no key fee", "A25.2 A25e.1")
def _(scenario: Scenario) -> None:
    swaps = [_add_swap(scenario, leg(ALPHA, access={"kv/a": WRITE})) for _ in range(2)]
    scenario.advance(40)
    for swap in swaps:
        _commit_swap(scenario, swap, key_fee=0)


@BLOCKING.case("a bystander counts for the direct and indirect ancestors that need another rollup", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")
    for _ in range(2):
        scenario.bundle(put(ALPHA), put(DELTA), put(EPSILON), expect="PENDING")
    scenario.hold(expect="PENDING")
    scenario.advance(2, restart=True)
    assert _list_used_ticks(scenario) == [0, 2, 2, 0]
    scenario.bundle(put(ALPHA), expect="PENDING")
    scenario.advance(3)
    assert _list_used_ticks(scenario) == [3, 5, 5, 3, 0]


@BLOCKING.case("a bystander still counts after it and the bundle before it have aborted", "A25.1")
def _(scenario: Scenario) -> None:
    _add_swap(scenario, expect="TIMEOUT:*", at=30)
    between = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:*")
    bystander = scenario.bundle(fail(ZETA), put(DELTA), expect="NO:*")
    scenario.no(between, EPSILON)
    scenario.no(bystander, ZETA)
    scenario.advance(29, restart=True)


@BLOCKING.case("a bundle uses no tick while it waits for a rollup that it does not touch", "A25.2 A8e.1")
def _(scenario: Scenario) -> None:
    slow = _add_swap(scenario, expect="TIMEOUT:epsilon", at=30)
    victim = scenario.hold(at=53)
    scenario.bundle(put(ALPHA), at=53)
    scenario.yes_to_all(slow, victim)
    scenario.advance(29)
    scenario.advance(23, restart=True)
    scenario.yes(victim, aborted=[slow])


@BLOCKING.case("a queue on one rollup uses its ticks together", "A25.1 A8f.1")
def _(scenario: Scenario) -> None:
    answered = [scenario.hold() for _ in range(2)]
    for _ in range(2):
        scenario.hold(expect="TIMEOUT:delta", at=30)
    scenario.bundle(put(ALPHA), at=30)
    for bundle in answered:
        scenario.advance(10)
        scenario.yes(bundle)
    scenario.advance(9)


@BLOCKING.case("a rollup that lacks its inputs owes no verdict", "A25.2")
def _(scenario: Scenario) -> None:
    legs = (leg(EPSILON, op("read", "kv/n")), put(DELTA, value=ref(0, "value")))
    withheld = scenario.bundle(*legs, expect="TIMEOUT:epsilon", at=30)
    victim = scenario.hold(at=35)
    scenario.bundle(put(ALPHA), at=35)
    scenario.advance(34)
    scenario.yes(victim, aborted=[withheld])


@BLOCKING.case("a bundle awaits its own rollup through an item on another one", "A25.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(ALPHA), put(DELTA, "kv/b"), expect="PENDING")
    scenario.bundle(put(ALPHA), put(BETA), expect="PENDING")
    last = scenario.bundle(put(BETA), put(DELTA, "kv/c"), expect="PENDING")
    scenario.bundle(put(BETA), expect="PENDING")
    scenario.yes(last)
    scenario.advance(3, restart=True)
    assert scenario.state.undecided[0].item_id == first
    assert _list_used_ticks(scenario) == [3, 0, 3, 0]


@BLOCKING.case("an aborted bundle passes on only what its ancestors on the same rollup await", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), put(DELTA, "kv/b"), expect="PENDING")
    scenario.bundle(put(BETA), put(EPSILON), expect="PENDING")
    aborted = scenario.bundle(fail(ZETA), put(ALPHA), put(BETA), expect="NO:*")
    for rollup, key in ((ALPHA, "kv/c"), (BETA, "kv/d")):
        bundle = scenario.bundle(put(rollup), put(DELTA, key), expect="PENDING")
        scenario.bundle(put(rollup), expect="PENDING")
        scenario.yes(bundle)
    scenario.no(aborted, ZETA)
    scenario.advance(3, restart=True)
    assert _list_used_ticks(scenario) == [3, 3, 3, 0, 0, 0]


@BLOCKING.case("a bundle awaits what its deps await", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    for dep_rollup, key in ((DELTA, "kv/a"), (EPSILON, "kv/b")):
        dep = scenario.bundle(put(dep_rollup, "kv/c"), expect="PENDING")
        dependent = scenario.hold(key, deps=[dep], expect="PENDING")
        scenario.bundle(put(ALPHA, key), expect="PENDING")
        scenario.yes(dependent)
    scenario.advance(3, restart=True)
    assert _list_used_ticks(scenario) == [3, 3, 0, 3, 0, 0]


@BLOCKING.case("a bundle keeps the ticks that it has used while it waits for another rollup", "A25.1 A25.2 A8e.1")
def _(scenario: Scenario) -> None:
    blocker = scenario.bundle(fail(EPSILON), put(DELTA), expect="NO:*")
    victim = _hold_up_payment(scenario, expect="TIMEOUT:delta", at=36)
    scenario.advance(10)
    scenario.yes_to_all(blocker, victim)
    scenario.advance(10, restart=True)
    scenario.no(blocker, EPSILON)
    scenario.advance(15, restart=True)


@BLOCKING.case("a dep uses ticks, so that it cannot hold the keys of its dependent", "A25.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(DELTA), expect="TIMEOUT:delta", at=30)
    scenario.bundle(put(ALPHA), deps=[dep], expect="DEP:*", at=30)
    scenario.bundle(put(ALPHA, value=2), at=30)
    scenario.advance(29, restart=True)


@BLOCKING.case("a dep stops using ticks once its dependent has aborted", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(DELTA), expect="PENDING")
    dependent = scenario.bundle(fail(EPSILON), deps=[dep], expect="NO:*")
    scenario.advance(2)
    scenario.no(dependent, EPSILON)
    scenario.advance(3)
    assert _list_used_ticks(scenario) == [2]


@BLOCKING.case("the ancestors of a dep use ticks, and its descendants do not", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    queue = [scenario.bundle(put(DELTA), expect="PENDING") for _ in range(4)]
    _add_dependent(scenario, queue[2], expect="PENDING")
    scenario.advance(3, restart=True)
    assert _list_used_ticks(scenario) == [3, 3, 3, 0, 0]


@BLOCKING.case(
    "bundles use ticks once they fill a quarter of the slots", "A25.1 A25.2", max_pending_items_per_rollup=12
)
def _(scenario: Scenario) -> None:
    scenario.hold("kv/a", expect="TIMEOUT:delta", at=36)
    scenario.hold("kv/b", expect="TIMEOUT:delta", at=36)
    scenario.advance(8)
    scenario.hold("kv/c", expect="TIMEOUT:delta", at=36)
    scenario.advance(27)


@BLOCKING.case("aborted bundles take slots, so their ancestor uses ticks", "A25.1", max_pending_items_per_rollup=12)
def _(scenario: Scenario) -> None:
    scenario.hold(expect="TIMEOUT:delta", at=30)
    for _ in range(2):
        refused = scenario.bundle(fail(EPSILON), put(ALPHA), put(DELTA), expect="NO:*")
        scenario.no(refused, EPSILON)
    scenario.advance(29, restart=True)


@BLOCKING.case("two dead rollups delay a payment one after the other, but by less than 60 ticks", "A8e.1 A25.2")
def _(scenario: Scenario) -> None:
    scenario.hold(expect="TIMEOUT:delta", at=30)
    legs = (leg(ALPHA, op("read", "kv/a"), op("set", "kv/a", 2)), put(EPSILON, value=ref(0, "value")))
    scenario.bundle(*legs, expect="TIMEOUT:epsilon", at=54)
    scenario.bundle(put(ALPHA), at=54)
    scenario.advance(53)


# The fee for keys


def _commit_swap(scenario: Scenario, bundle: Digest, key_fee: int | None = None) -> None:
    """Certify both verdicts on a swap. If `key_fee` is given, check that the swap pays that many times `fee_base`."""
    entry = next(entry for entry in scenario.state.undecided if entry.item_id == bundle)
    paid = entry.fee
    scenario.yes(bundle, DELTA)
    scenario.yes(bundle, EPSILON)
    if key_fee is not None:
        assert (entry.fee - paid) // scenario.state.parameters.fee_base == key_fee


@BLOCKING.case("empty blocks charge nothing for waiting", "A25e")
def _(scenario: Scenario) -> None:
    scenario.advance()


@BLOCKING.case("a bundle that is decided in the next block pays nothing for waiting", "A25e")
def _(scenario: Scenario) -> None:
    holder = scenario.hold()
    scenario.advance()
    scenario.yes(holder)


@BLOCKING.case("a bundle that blocks nobody pays no key fee", "A25e.1 A25f.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold(at=21)
    scenario.advance(20)
    scenario.yes(holder)


@BLOCKING.case("a bundle that has made another wait for its dep pays although that has committed", "A25e.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(ZETA))
    swap = _add_swap(scenario, deps=[dep])
    _add_swap(scenario, expect="PENDING")
    scenario.advance(10)
    scenario.yes(dep, ZETA)
    _commit_swap(scenario, swap, key_fee=2 * 7)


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
    # silence limit.
    scenario.hold(payer=BOB, expect="DEPOSIT_UNFUNDED")
    scenario.hold(payer=ALICE, expect="PENDING")


@BLOCKING.case("a bundle that does not wait needs no deposit", "A26.2", fee_balances=POOR_BOB, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    committed = scenario.bundle(put(BETA))
    scenario.bundle(put(ALPHA), deps=[committed], payer=BOB)
