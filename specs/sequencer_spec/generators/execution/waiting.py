"""Cases for deadlines, suspension, blocking and bundles that may not wait."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, DELTA, EPSILON, FLAT_FEES, ZETA
from sequencer_spec.generators.execution.scenario import WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.types.bundle import Equals
from sequencer_spec.types.primitives import Digest

TIMEOUTS = Suite(has_executors=True)
BLOCKING = Suite(has_executors=True)
POOR_BOB = {ALICE: 10**9, BOB: 5000}
"""Fee balances with which Bob can pay a flat fee but no deposit."""


@TIMEOUTS.case("a bundle without a verdict times out at its deadline", "A8.9 A13.1 A17.1 A17.3 A25.4")
def _(s: Scenario) -> None:
    s.hold(within=6, expect="TIMEOUT:delta", at=7)
    s.advance(5)
    s.advance(restart=True)


@TIMEOUTS.case("a verdict in the block of the deadline precedes TIMEOUT", "A8.9 A41.1")
def _(s: Scenario) -> None:
    accepted = s.hold(within=6)
    refused = s.bundle(fail(DELTA), within=6, expect="NO:*")
    s.advance(6)
    s.yes(accepted)
    s.no(refused)


@TIMEOUTS.case("a verdict after the deadline is stale", "A8.9 A9.6")
def _(s: Scenario) -> None:
    bundle = s.hold(within=6, expect="TIMEOUT:delta")
    s.advance(7)
    s.yes(bundle, expect="STALE")


@TIMEOUTS.case("TIMEOUT lists the rollups without a verdict by id", "A8.9 A13.1 A41.1")
def _(s: Scenario) -> None:
    s.yes(s.bundle(put(ZETA), put(EPSILON), put(DELTA), within=6, expect="TIMEOUT:delta,zeta"), EPSILON)
    s.advance(6)


@TIMEOUTS.case("TIMEOUT also names an embedded rollup that waits for an output", "A8.9 A13.1")
def _(s: Scenario) -> None:
    s.bundle(leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")), within=6, expect="TIMEOUT:alpha,delta")
    s.advance(6)


@TIMEOUTS.case("at the deadline, TIMEOUT precedes the DEP of an undecided dep", "A8.9 A17.1 A41.1")
def _(s: Scenario) -> None:
    deps = [s.bundle(put(DELTA, key), expect="PENDING") for key in ("kv/a", "kv/b")][::-1]
    s.bundle(put(EPSILON), deps=deps, within=6, expect="TIMEOUT:epsilon")
    s.yes(s.bundle(put(ZETA), deps=deps, within=6, expect=f"DEP:{deps[0].hex()}", at=7), ZETA)
    s.advance(6)


@TIMEOUTS.case("the DEP of a dep that times out precedes TIMEOUT", "A8.13 A8.14 A41.1")
def _(s: Scenario) -> None:
    s.bundle(put(EPSILON), deps=[s.hold(within=6, expect="TIMEOUT:*")], within=6, expect="DEP:*")
    s.advance(6)


@TIMEOUTS.case("an earlier timeout lets a due bundle commit", "A8.13 A8.14")
def _(s: Scenario) -> None:
    first = s.bundle(put(DELTA), put(EPSILON), within=6, expect="TIMEOUT:*")
    s.yes(s.bundle(put(DELTA), within=6, at=7), aborted=[first])
    s.advance(6)


@TIMEOUTS.case("due bundles time out in log order", "A8.13")
def _(s: Scenario) -> None:
    s.bundle(put(EPSILON), within=7, expect="TIMEOUT:*", at=8)
    s.advance()
    s.bundle(put(DELTA), within=6, expect="TIMEOUT:*", at=8)
    s.advance(6)


@TIMEOUTS.case("an embedded bundle outlasts the timeout of its ancestor", "A8.10")
def _(s: Scenario) -> None:
    s.hold(within=8, expect="TIMEOUT:delta")
    s.bundle(leg(ALPHA, Equals("kv/a", None)), at=9)
    s.advance(8)


@TIMEOUTS.case("an embedded bundle waits for a dep beyond the blocking limit", "A8.10")
def _(s: Scenario) -> None:
    dep = s.bundle(put(DELTA))
    s.bundle(put(ALPHA), deps=[dep], at=16)
    s.advance(15)
    s.yes(dep)


@TIMEOUTS.case("a rollup that had its assumption for less than the grace period is not suspended", "A13.1")
def _(s: Scenario) -> None:
    first = s.bundle(put(DELTA))
    s.bundle(put(DELTA), within=6, expect="TIMEOUT:delta")
    s.advance()
    s.yes(first)
    s.advance(6)
    s.bundle(put(DELTA), expect="PENDING")


@TIMEOUTS.case("a suspension aborts new bundles and spares pending ones", "A13.2 A6.1 A17.1")
def _(s: Scenario) -> None:
    pending = s.hold("kv/b")
    s.suspend(DELTA)
    s.hold(expect="SUSPENDED:delta")
    s.yes(pending)


@TIMEOUTS.case("a suspension starts after the block of the timeout", "A13.2")
def _(s: Scenario) -> None:
    s.hold(within=6, expect="TIMEOUT:delta")
    s.advance(6)
    s.hold("kv/b", expect="PENDING")


@TIMEOUTS.case("SUSPENDED names the lowest suspended rollup", "A13.2 A41.1")
def _(s: Scenario) -> None:
    s.suspend(EPSILON, ZETA)
    s.bundle(put(ZETA), put(EPSILON), put(DELTA), expect="SUSPENDED:epsilon")


@TIMEOUTS.case("SUSPENDED precedes CONTENDED, NO and DEP", "A13.2 A26.1 A41.1")
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), put(EPSILON), expect="PENDING")
    s.suspend(DELTA)
    s.bundle(put(ALPHA), fail(BETA), put(DELTA), deps=[bytes(32)], no_wait=True, expect="SUSPENDED:delta")


@TIMEOUTS.case("only a heartbeat between the suspension and its block lifts the suspension", "A13.3 A13.4")
def _(s: Scenario) -> None:
    s.suspend(DELTA)
    s.advance()
    s.heartbeat(7, expect="STALE")
    s.heartbeat(9, expect="STALE")
    s.repeat(s.heartbeat(8), expect="STALE")
    s.yes(s.hold())


@TIMEOUTS.case("a later timeout moves the suspension", "A13.1 A13.4")
def _(s: Scenario) -> None:
    s.hold("kv/b", within=8, expect="TIMEOUT:delta")
    s.suspend(DELTA)
    s.advance(2)
    s.heartbeat(8, expect="STALE")


@BLOCKING.case("a bundle that blocks nobody keeps its deadline and pays for ten heights", "A25.4 A25.5")
def _(s: Scenario) -> None:
    holder = s.hold(at=21)
    s.advance(20)
    s.yes(holder)


@BLOCKING.case("a bundle that blocks another must be decided within the blocking limit", "A25.1 A8.10")
def _(s: Scenario) -> None:
    s.hold(expect="TIMEOUT:delta", at=13)
    s.advance(2)
    s.bundle(put(ALPHA, value=2), at=13)
    s.advance(10, restart=True)


@BLOCKING.case("the blocking limit is at least the minimum decide_within", "A25.1", max_blocking_ticks=1)
def _(s: Scenario) -> None:
    s.hold(expect="TIMEOUT:delta", at=7)
    s.bundle(put(ALPHA, value=2), at=7)
    s.advance(6)


@BLOCKING.case("a bundle that waits only for the blocked rollup keeps its deadline", "A25.1")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), expect="TIMEOUT:delta", at=21)
    s.bundle(put(DELTA), within=30, expect="PENDING")
    s.advance(20)


@BLOCKING.case("an embedded bundle that blocks another gives up its dep", "A25.1 A8.10")
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), deps=[s.bundle(put(DELTA), expect="PENDING")], expect="DEP:*", at=11)
    s.bundle(put(ALPHA, value=2), at=11)
    s.advance(10)


@BLOCKING.case(
    "a half-full backlog shortens the deadlines of new bundles",
    "A25.2",
    max_pending_items_per_rollup=3,
)
def _(s: Scenario) -> None:
    s.hold(expect="PENDING")
    s.hold("kv/b", expect="PENDING")
    s.hold("kv/c", expect="TIMEOUT:delta", at=11)
    s.advance(10)


def _add_swap(s: Scenario, **options: Any) -> Digest:
    """Add a bundle that writes one key on each of two external rollups."""
    return s.bundle(put(DELTA), put(EPSILON), **options)


def _commit_swap(s: Scenario, bundle: Digest) -> int:
    """Certify both verdicts on a swap, and return its key fee in units of `fee_base`."""
    entry = next(entry for entry in s.state.undecided if entry.item_id == bundle)
    paid = entry.fee
    s.yes(bundle)
    s.yes(bundle, EPSILON)
    return (entry.fee - paid) // s.state.parameters.fee_base


@BLOCKING.case("a reversed bundle renews its descendants that touch only external rollups", "A25.3")
def _(s: Scenario) -> None:
    first = _add_swap(s)
    second = _add_swap(s)
    s.bundle(put(ALPHA), put(DELTA), put(EPSILON), expect="TIMEOUT:*", at=11)
    for within in (30, 12, 40):
        _add_swap(s, within=within, expect="PENDING")
    s.no(second, aborted=[first])
    s.advance(10, restart=True)
    _commit_swap(s, first)
    assert [entry.deadline for entry in s.state.undecided] == [11, 11, 11, 11, 41]
    _commit_swap(s, second)
    assert [entry.deadline for entry in s.state.undecided] == [11, 21, 13, 41]


@BLOCKING.case("a prompt bundle renews its descendants", "A25.3")
def _(s: Scenario) -> None:
    first = _add_swap(s)
    for _ in range(2):
        _add_swap(s, within=40, expect="PENDING")
    s.advance(9)
    _commit_swap(s, first)
    assert [entry.deadline for entry in s.state.undecided] == [20, 41]


@BLOCKING.case("renewals end three blocking limits after a bundle was ordered", "A25.3")
def _(s: Scenario) -> None:
    chain = [_add_swap(s, within=40) for _ in range(4)]
    _add_swap(s, within=40, expect="TIMEOUT:*", at=31)
    _add_swap(s, within=40, expect="PENDING")
    for earlier, later in pairwise(chain):
        s.no(later, aborted=[earlier])
    _commit_swap(s, chain[0])
    for bundle in chain[1:]:
        s.advance(9)
        _commit_swap(s, bundle)
    s.advance(3)


@BLOCKING.case("a reversed bundle that times out renews nothing", "A25.3")
def _(s: Scenario) -> None:
    first = _add_swap(s)
    second = _add_swap(s, expect="TIMEOUT:epsilon", at=11)
    _add_swap(s, expect="TIMEOUT:*", at=11)
    _add_swap(s, expect="PENDING")
    s.no(second, aborted=[first])
    _commit_swap(s, first)
    s.yes(second)
    s.advance(10)


@BLOCKING.case("on external rollups, a bundle that commits pays only for its time at the front", "A25.4")
def _(s: Scenario) -> None:
    first, second, third = (_add_swap(s) for _ in range(3))
    s.no(third, aborted=[second])
    s.advance(10)
    assert [_commit_swap(s, bundle) for bundle in (first, second, third)] == [2 * 7, 0, 0]


@BLOCKING.case("a bundle that fails after a reversal pays for one tick", "A25.4")
def _(s: Scenario) -> None:
    first = _add_swap(s)
    second = s.bundle(fail(DELTA), put(DELTA), put(EPSILON), expect="NO:*")
    entry = s.state.undecided[-1]
    paid = entry.fee
    s.yes(second, aborted=[first])
    s.advance(10)
    _commit_swap(s, first)
    s.no(second)
    assert entry.fee - paid == 2 * s.state.parameters.fee_base


@BLOCKING.case("a timeout renews the bundles behind it whose executors have answered", "A25.6")
def _(s: Scenario) -> None:
    first = _add_swap(s, expect="TIMEOUT:epsilon", at=11)
    suspended = _add_swap(s, expect="TIMEOUT:*", at=11)
    earlier = s.bundle(put(ALPHA))
    renewed = s.bundle(put(DELTA), deps=(earlier,), within=40, expect="PENDING")
    s.bundle(put(DELTA), within=40, expect="PENDING")
    for bundle in (first, suspended, renewed):
        s.yes(bundle)
    s.yes(suspended, EPSILON)
    s.advance(11)
    assert [entry.deadline for entry in s.state.undecided] == [21, 41]


@BLOCKING.case("a timeout for lack of time takes along the bundles that lack it too", "A25.7")
def _(s: Scenario) -> None:
    for within, height in ((6, 7), (7, 8), (12, 8), (13, 14)):
        s.bundle(put(DELTA), within=within, expect="TIMEOUT:delta", at=height)
    s.advance(13)


@BLOCKING.case("a bundle pays for its whole wait on an external rollup where it has inputs", "A25.4")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(DELTA, op("read", "kv/n")), put(EPSILON, value=ref(0, "value")))
    s.advance(10)
    s.yes(bundle, outputs=[(0, "value", 7)])
    s.yes(bundle, EPSILON)


@BLOCKING.case("keys are free for nine blocks", "A25.4 A25.5")
def _(s: Scenario) -> None:
    first = s.hold()
    second = s.hold("kv/b")
    s.advance(9)
    s.yes(first)
    s.advance()
    s.yes(second)


@BLOCKING.case("keys are free for three ticks, however many blocks those have", "A25.4 A25.5", idle_ms=1_000)
def _(s: Scenario) -> None:
    first = _add_swap(s)
    s.advance(12, interval_ms=250)
    assert _commit_swap(s, first) == 0
    second = _add_swap(s)
    s.advance(16, interval_ms=250)
    assert _commit_swap(s, second) == 2


@BLOCKING.case("a bundle that only queues pays for the keys beyond eight", "A25.4")
def _(s: Scenario) -> None:
    holder = s.hold()
    s.bundle(leg(ALPHA, access={f"kv/{key}": WRITE for key in "abcdefghij"}))
    s.advance(10)
    s.yes(holder)


@BLOCKING.case("a bundle that aborts behind an ancestor pays for its further keys in advance", "A25.4")
def _(s: Scenario) -> None:
    s.hold(expect="PENDING")
    bundle = s.bundle(fail(EPSILON), leg(ALPHA, access={f"kv/{key}": WRITE for key in "abcdefghij"}), expect="NO:*")
    s.advance()
    s.no(bundle, EPSILON)


@BLOCKING.case("a claim on a whole rollup counts as 256 keys", "A25.4 A25.5")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), put(EPSILON), undeclared=[DELTA])
    s.advance(10)
    s.yes(bundle)
    s.yes(bundle, EPSILON)


@BLOCKING.case("no_wait aborts behind an ancestor or an undecided dep", "A26.1 A26.3 A26.4 A17.1")
def _(s: Scenario) -> None:
    holder = s.hold(expect="PENDING")
    s.bundle(put(ALPHA), put(BETA), no_wait=True, expect="CONTENDED")
    s.bundle(put(BETA), deps=[holder], no_wait=True, expect="CONTENDED")


@BLOCKING.case("no_wait still waits for the bundle's own verdicts", "A26.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(ALPHA), put(DELTA), no_wait=True)
    s.advance()
    s.yes(bundle)


@BLOCKING.case("CONTENDED precedes DEPOSIT_UNFUNDED", "A26.1 A41.1", fee_balances=POOR_BOB, **FLAT_FEES)
def _(s: Scenario) -> None:
    s.hold(expect="PENDING")
    s.bundle(put(ALPHA), put(EPSILON), payer=BOB, no_wait=True, expect="CONTENDED")


@BLOCKING.case("DEPOSIT_UNFUNDED precedes NO", "A26.2 A26.3 A26.4 A41.1", fee_balances=POOR_BOB, **FLAT_FEES)
def _(s: Scenario) -> None:
    s.bundle(fail(BETA), put(ALPHA), put(DELTA), payer=BOB, expect="DEPOSIT_UNFUNDED")


@BLOCKING.case(
    "a waiting bundle needs the fee and the whole deposit",
    "A26.2 A25.5 A17.2",
    fee_balances={ALICE: 11_000, BOB: 10_999},
    **FLAT_FEES,
)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), put(DELTA), payer=BOB, expect="DEPOSIT_UNFUNDED")
    s.hold(expect="PENDING")


@TIMEOUTS.case("blocks that take a quarter of a tick do not shorten a deadline", "A55.1", idle_ms=4_000)
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=22)
    s.advance(10, restart=True)
    s.advance(12)


@TIMEOUTS.case("lagging blocks hardly count", "A55.1")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=56)
    s.advance(50, is_lagging=True)
    s.advance(5)


@TIMEOUTS.case("the next block counts the time of a lagging block", "A55.1")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=11)
    for _ in range(5):
        s.advance(is_lagging=True, interval_ms=499, restart=True)
        s.advance(interval_ms=1)


@TIMEOUTS.case("fast blocks catch up on three ticks of a halt", "A55.1")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), within=6, expect="TIMEOUT:delta", at=10)
    s.advance(interval_ms=60_000)
    s.advance(6, interval_ms=1)
    s.advance(3, interval_ms=500)


@TIMEOUTS.case("the backlog of the clock ends with the last waiting item", "A55.2")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), within=6)
    s.advance(interval_ms=60_000)
    s.yes(bundle)
    s.advance(interval_ms=1)
    assert s.state.clock_backlog == 0


@BLOCKING.case("nothing happens at a deadline that was lowered", "A25.1")
def _(s: Scenario) -> None:
    holder = s.hold(within=11)
    s.bundle(put(ALPHA))
    s.yes(holder)
    s.advance(11)


@BLOCKING.case("a bundle that does not wait needs no deposit", "A26.2", fee_balances=POOR_BOB, **FLAT_FEES)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), deps=[s.bundle(put(BETA))], payer=BOB)
