"""Cases for the commit rule on embedded and external rollups, and for executor certificates."""

from __future__ import annotations

from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, DELTA, EPSILON, FEED, GAMMA, ZETA
from sequencer_spec.generators.execution.scenario import DIFFER, READ, WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.types.bundle import Equals, HeightWindow, TimeWindow

EMBEDDED = Suite()
EXTERNAL = Suite(has_executors=True)
CERTIFICATES = Suite(has_executors=True)
UNKNOWN = b"\xee" * 32


@EMBEDDED.case("an empty block changes only the resolved heights", "A11.5")
def _(s: Scenario) -> None:
    s.advance()


@EMBEDDED.case("a bundle commits on all its rollups", "A8.1 A11.1 A11.5 A2.2 A17.1")
def _(s: Scenario) -> None:
    s.bundle(put(GAMMA), leg(ALPHA, op("transfer", "usd", ALICE, 5), signer=BOB), put(BETA), put(GAMMA, "kv/b"))


@EMBEDDED.case("a NO on the last rollup undoes every write", "A8.2 A11.2 A17.1")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, op("transfer", "usd", BOB, 5)), put(BETA), put(GAMMA), fail(GAMMA), expect="NO:gamma:*")


@EMBEDDED.case("a NO on the first rollup undoes the writes of the others", "A8.2 A11.2")
def _(s: Scenario) -> None:
    s.bundle(put(BETA), put(ALPHA), fail(ALPHA), put(GAMMA), expect="NO:alpha:*")


@EMBEDDED.case("a leg sees earlier legs and earlier items, but no aborted write", "A8.3 A11.1 A11.2")
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), leg(ALPHA, Equals("kv/a", 1), op("add", "kv/a", 1)))
    s.bundle(put(ALPHA, value=9), fail(BETA), expect="NO:beta:*")
    s.bundle(leg(ALPHA, Equals("kv/a", 2)))


@EMBEDDED.case("an output flows from a swap into a burn and a mint", "A15 A24.1 A24.3")
def _(s: Scenario) -> None:
    out = ref(0, "out")
    s.bundle(
        leg(BETA, op("swap", "usd", "eth", 1000, 0)),
        leg(BETA, op("burn", "eth", out)),
        leg(ALPHA, op("mint", "eth", BOB, out)),
    )


@EMBEDDED.case("a state of more than eight entries has a branch at its root", "A11.5")
def _(s: Scenario) -> None:
    s.bundle(leg(GAMMA, *[op("set", f"kv/{key}", 1) for key in range(9)]))
    s.advance()
    s.bundle(leg(GAMMA, op("delete", "kv/0")))


@EMBEDDED.case("a dep that committed in this or an earlier block is satisfied", "A16.1 A8.1")
def _(s: Scenario) -> None:
    first = s.bundle(put(ALPHA))
    s.advance(restart=True)
    s.bundle(put(GAMMA), deps=[first, s.bundle(put(BETA))])


@EMBEDDED.case("a dep that aborted in this or an earlier block fails", "A16.1 A8.2")
def _(s: Scenario) -> None:
    aborted = s.bundle(fail(ALPHA), expect="NO:*")
    s.bundle(put(BETA), deps=[aborted], expect="DEP:*")
    s.advance()
    s.bundle(put(BETA), deps=[aborted], expect="DEP:*")


@EMBEDDED.case("an inadmissible bundle does not satisfy a dep", "A16.1")
def _(s: Scenario) -> None:
    s.bundle(put(BETA), deps=[s.bundle(put(ALPHA), sequence=5, expect="SEQUENCE_GAP")], expect="DEP:*")


@EMBEDDED.case("DEP names the first failed dep in the order of the list", "A8.8 A41.1")
def _(s: Scenario) -> None:
    committed = s.bundle(put(ALPHA))
    aborted = s.bundle(fail(ALPHA), expect="NO:*")
    s.bundle(put(BETA), deps=[committed, UNKNOWN, aborted], expect=f"DEP:{UNKNOWN.hex()}")
    s.bundle(put(BETA), deps=[aborted, UNKNOWN], expect=f"DEP:{aborted.hex()}")


@EMBEDDED.case("NO precedes DEP", "A8.8 A41.1")
def _(s: Scenario) -> None:
    s.bundle(fail(ALPHA), deps=[UNKNOWN], expect="NO:*")


@EMBEDDED.case("a commit satisfies deps for 1,024 heights", "A16.1")
def _(s: Scenario) -> None:
    old = s.bundle(put(ALPHA))
    s.advance(1024)
    s.bundle(put(BETA), deps=[old])
    s.advance()
    s.bundle(put(GAMMA), deps=[old], expect="DEP:*")


@EMBEDDED.case("entries are published by leg and leave no state", "A22.3 A23.1")
def _(s: Scenario) -> None:
    s.bundle(leg(FEED, entries=[b"b", b"a"]), put(ALPHA), leg(FEED, entries=[b"c"], signer=BOB))


@EMBEDDED.case("the entries of an aborted bundle are not published", "A22.3 A11.2")
def _(s: Scenario) -> None:
    s.bundle(leg(FEED, entries=[b"a"]), fail(ALPHA), expect="NO:alpha:*")
    s.bundle(leg(FEED, HeightWindow(5, 9), entries=[b"b"]), expect="NO:feed:OUTSIDE_HEIGHTS*")


@EMBEDDED.case("entries on a rollup that is no data rollup are inadmissible", "A22.2")
def _(s: Scenario) -> None:
    s.bundle(leg(GAMMA, entries=[b"a"]), expect="UNKNOWN_ROLLUP")


@EXTERNAL.case("entries are published in the order of the decisions", "A23.1")
def _(s: Scenario) -> None:
    waiting = s.bundle(leg(FEED, entries=[b"ordered first"]), put(DELTA))
    s.advance()
    s.bundle(leg(FEED, entries=[b"decided first"]))
    s.yes(waiting)


@EXTERNAL.case("a partly external bundle has no effect until a YES is certified", "A8.1 A9.7 A11.4 A11.5 A17.2 A17.3")
def _(s: Scenario) -> None:
    bundle = s.hold(at=3)
    s.advance(2)
    s.yes(bundle)


@EXTERNAL.case("a re-evaluation that leaves a bundle undecided has no effect", "A11.4 A8.11")
def _(s: Scenario) -> None:
    first = s.hold()
    second = s.bundle(leg(ALPHA, op("add", "kv/a", 5)), put(DELTA, "kv/b"), at=3)
    s.advance()
    s.yes(first)
    s.advance()
    s.yes(second)


@EXTERNAL.case("a certified NO aborts the embedded leg", "A8.2 A11.2 A17.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(fail(DELTA), put(ALPHA), expect=f"NO:delta:{DIFFER}")
    s.advance()
    s.no(bundle)


@EXTERNAL.case("a bundle needs the YES of every external rollup, even across a restart", "A8.1 A9.7")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), put(EPSILON), at=3)
    s.advance()
    s.yes(bundle, EPSILON)
    s.advance(restart=True)
    s.yes(bundle)


@EXTERNAL.case("an embedded NO aborts a partly external bundle at its position", "A8.8")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), put(ALPHA), fail(ALPHA), expect="NO:alpha:*", at=1)
    s.bundle(put(ALPHA), at=1)


@EXTERNAL.case("a NO decides at once, although a lower rollup would give NO later", "A8.8 A41.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(fail(DELTA), fail(EPSILON), expect="NO:epsilon:*")
    s.no(bundle, EPSILON, "VALUES_DIFFER@legs[1].operations[0]")
    s.no(bundle, expect="STALE")


@EXTERNAL.case("the lower rollup gives the reason if two verdicts count at once", "A8.8 A41.1")
def _(s: Scenario) -> None:
    first = s.bundle(put(DELTA), put(EPSILON))
    second = s.bundle(fail(EPSILON), fail(DELTA), put(DELTA), put(EPSILON), expect="NO:delta:*")
    s.no(second, EPSILON)
    s.no(second, DELTA, "VALUES_DIFFER@legs[1].operations[0]")
    s.yes(first)
    s.yes(first, EPSILON)


@EXTERNAL.case("a failed dep aborts a bundle that lacks a verdict", "A8.8 A16.1 A41.1")
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), deps=[UNKNOWN], expect="DEP:*", at=1)


@EXTERNAL.case("a bundle waits for an undecided dep and then commits", "A16.1 A8.11")
def _(s: Scenario) -> None:
    dep = s.bundle(put(DELTA))
    s.bundle(put(BETA), deps=[dep], at=2)
    s.advance(restart=True)
    s.yes(dep)


@EXTERNAL.case("an abort spreads along a chain of deps", "A16.1 A8.11 A8.12")
def _(s: Scenario) -> None:
    dep = s.bundle(fail(DELTA), expect="NO:*")
    s.bundle(put(GAMMA), deps=[s.bundle(put(BETA), deps=[dep], expect="DEP:*")], expect="DEP:*")
    s.advance()
    s.no(dep)


@EXTERNAL.case("NO precedes DEP if one abort causes both", "A8.8 A41.1")
def _(s: Scenario) -> None:
    holder = s.bundle(fail(DELTA), put(ALPHA), expect="NO:*")
    s.bundle(leg(ALPHA, Equals("kv/a", 1)), deps=[holder], expect="NO:alpha:NOT_EQUAL*")
    s.no(holder)


@EXTERNAL.case("an embedded bundle waits only for the keys that it implies", "A7.4 A8.7 A11.1")
def _(s: Scenario) -> None:
    holder = s.hold()
    s.bundle(leg(ALPHA, Equals("kv/a", 1), op("add", "kv/a", 1)), at=2)
    s.bundle(leg(ALPHA, op("transfer", "usd", BOB, 5)), at=1)
    s.bundle(leg(ALPHA, op("add", "kv/a", "invalid")), expect="NO:alpha:BAD_ARGUMENT*", at=1)
    s.advance()
    s.yes(holder)


@EXTERNAL.case("an external leg without an access set conflicts with every key", "A7.4 A8.7")
def _(s: Scenario) -> None:
    whole = s.bundle(put(DELTA), undeclared=[DELTA])
    s.yes(s.bundle(put(DELTA, "kv/b"), at=2))
    s.advance()
    s.yes(whole)


@EXTERNAL.case("readers do not wait for each other, but a writer waits for all of them", "A9 A8.7 A11.1")
def _(s: Scenario) -> None:
    first, second = (s.bundle(leg(ALPHA, Equals("kv/n", 7)), put(DELTA, key)) for key in ("kv/a", "kv/b"))
    s.bundle(leg(ALPHA, op("read", "kv/n")), at=1)
    s.bundle(put(ALPHA, "kv/n"), at=3)
    s.advance()
    s.yes(second)
    s.advance()
    s.yes(first)


@EXTERNAL.case("one certificate releases the waiting bundles in log order", "A8.11 A8.12")
def _(s: Scenario) -> None:
    holder = s.bundle(put(ALPHA), put(BETA), put(DELTA))
    for rollup in (BETA, BETA, ALPHA):
        s.bundle(leg(rollup, op("add", "kv/a", 1)), at=2)
    s.advance()
    s.yes(holder)
    s.bundle(leg(BETA, Equals("kv/a", 3)))


@EXTERNAL.case("an aborted bundle stays pending in the root until its ancestor is decided", "A9 A8.7 A11.5")
def _(s: Scenario) -> None:
    holder = s.hold()
    middle = s.bundle(fail(EPSILON), put(ALPHA, value=2), expect="NO:*", at=2)
    s.advance()
    s.no(middle, EPSILON)
    s.bundle(leg(ALPHA, Equals("kv/a", 1)), at=3)
    s.advance(restart=True)
    s.yes(holder)


@EXTERNAL.case("a delayed leg runs with the height and time of its own block", "A10.1")
def _(s: Scenario) -> None:
    holder = s.hold()
    s.bundle(leg(ALPHA, HeightWindow(1, 1), TimeWindow(1000, 1000), op("delete", "kv/a")), at=3)
    s.bundle(leg(ALPHA, HeightWindow(3, 3), op("delete", "kv/a")), expect="NO:alpha:OUTSIDE_HEIGHTS*", at=3)
    s.advance(2, restart=True)
    s.yes(holder)


@EXTERNAL.case("an embedded leg runs on a certified output", "A15 A8.6")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")))
    s.advance()
    s.yes(bundle, outputs=[(0, "value", 7)])


@EXTERNAL.case("an output that the certificate omits does not exist", "A15.1")
def _(s: Scenario) -> None:
    s.yes(s.bundle(put(DELTA), put(ALPHA, value=ref(0, "value")), expect="NO:alpha:NO_OUTPUT*"))


@CERTIFICATES.case("a verdict counts only for the inputs that it assumes", "A9.5 A15")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(ALPHA, op("read", "kv/n")), put(DELTA, value=ref(0, "value")))
    s.yes(bundle, inputs=[(0, "value", 8)], expect="STALE")
    s.yes(bundle, inputs=[], expect="STALE")
    s.yes(bundle)


@CERTIFICATES.case("a verdict may arrive before the output that it assumes", "A9.5 A9.7 A15")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(DELTA, op("read", "kv/n")), put(EPSILON, value=ref(0, "value")), at=2)
    s.yes(bundle, EPSILON, inputs=[(0, "value", 7)])
    s.advance()
    s.yes(bundle, outputs=[(0, "value", 7)])


@CERTIFICATES.case("an assumption covers the inputs of a committed ancestor", "A9.5")
def _(s: Scenario) -> None:
    first = s.bundle(leg(ALPHA, op("read", "kv/n")), put(DELTA, value=ref(0, "value")))
    second = s.bundle(leg(DELTA, Equals("kv/a", 7)), at=2)
    s.yes(first)
    s.advance(restart=True)
    s.yes(second)


@CERTIFICATES.case("an assumption omits the inputs of an aborted ancestor", "A9.5")
def _(s: Scenario) -> None:
    first = s.bundle(fail(DELTA), leg(ALPHA, op("read", "kv/n")), put(DELTA, value=ref(1, "value")), expect="NO:*")
    second = s.bundle(put(DELTA))
    s.no(first)
    s.yes(second)


@CERTIFICATES.case("early verdicts take effect when their assumptions come true", "A8.7 A9.7 A8.12")
def _(s: Scenario) -> None:
    first, second, third = (s.bundle(put(DELTA, value=value), at=3) for value in (1, 2, 3))
    s.advance()
    s.yes(third)
    s.yes(second)
    s.advance(restart=True)
    s.yes(first)


@CERTIFICATES.case("a stored verdict that assumed the wrong outcome does not count", "A9.5 A14.3")
def _(s: Scenario) -> None:
    first = s.bundle(fail(DELTA), put(DELTA), expect="NO:*")
    second = s.bundle(leg(DELTA, Equals("kv/a", 1)), expect="NO:delta:NOT_EQUAL*", at=2)
    s.yes(second)
    s.no(first)
    s.advance()
    s.no(second, reason="NOT_EQUAL@legs[0].conditions[0]")


@CERTIFICATES.case("the outcome of the ancestor selects among stored verdicts", "A9.5 A8.7")
def _(s: Scenario) -> None:
    first = s.bundle(put(DELTA))
    second = s.bundle(leg(DELTA, Equals("kv/a", 1)))
    s.no(second, reason="NOT_EQUAL@legs[0].conditions[0]", aborted=[first])
    s.yes(second)
    s.advance()
    s.yes(first)


@CERTIFICATES.case("a certificate needs two distinct executors of three", "A9.1")
def _(s: Scenario) -> None:
    bundle = s.hold()
    s.yes(bundle, signers={0: 0}, expect="BAD_SIGNATURE")
    s.yes(bundle, signers={0: 0, 1: 0}, expect="BAD_SIGNATURE")
    s.yes(bundle, signers={0: 0, 3: 3}, expect="BAD_SIGNATURE")
    s.yes(bundle, signers={0: 0, 1: 1, 2: 0}, expect="BAD_SIGNATURE")
    s.yes(bundle, signers={1: 1, 2: 2})


@CERTIFICATES.case("a certificate for an embedded rollup is inadmissible", "A9.2")
def _(s: Scenario) -> None:
    s.yes(s.hold(expect="PENDING"), ALPHA, expect="UNKNOWN_ROLLUP")


@CERTIFICATES.case("a verdict on an unknown or decided bundle or from another rollup is stale", "A9.6")
def _(s: Scenario) -> None:
    bundle = s.hold()
    s.yes(UNKNOWN, assumption=UNKNOWN, expect="STALE")
    s.yes(bundle, ZETA, assumption=UNKNOWN, expect="STALE")
    s.repeat(s.yes(bundle), expect="STALE")


@CERTIFICATES.case("a second verdict under one assumption is a duplicate, unless its outputs are stale", "A9.6")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    s.yes(bundle)
    s.no(bundle, expect="DUPLICATE")
    s.yes(bundle, outputs=[(0, "value", 1)], expect="STALE")


@CERTIFICATES.case("a verdict with an output that no other rollup references is stale", "A9.6")
def _(s: Scenario) -> None:
    s.yes(s.bundle(leg(DELTA, op("read", "kv/n")), expect="PENDING"), outputs=[(0, "value", 7)], expect="STALE")


@CERTIFICATES.case("a ninth verdict evicts the oldest, which can be stored again", "A9.6 A9.7")
def _(s: Scenario) -> None:
    first = s.bundle(put(DELTA))
    second = s.bundle(put(DELTA), at=3)
    oldest = s.yes(second)
    stored = [s.yes(second, assumption=bytes([number]) * 32) for number in range(7)]
    s.repeat(oldest, expect="DUPLICATE")
    s.advance(restart=True)
    s.yes(second, assumption=bytes([7]) * 32)
    s.yes(first)
    s.repeat(stored[0], expect="DUPLICATE")
    s.yes(second, assumption=UNKNOWN, expect="STALE")
    s.advance()
    s.repeat(oldest)


@CERTIFICATES.case("all verdicts of a list are stored before its bundles are decided in log order", "A9.7")
def _(s: Scenario) -> None:
    bundles = [s.bundle(put(DELTA, key)) for key in ("kv/a", "kv/a", "kv/b")]
    s.advance()
    s.yes_to_all(*reversed(bundles))
    assert [entry.item_id for entry in s.state.decided] == bundles


@CERTIFICATES.case("a list is rejected only if all its verdicts are skipped, with the reason of the first", "A9.6")
def _(s: Scenario) -> None:
    decided = s.bundle(put(DELTA))
    stored = s.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    s.yes_to_all(decided, stored)
    s.yes_to_all(decided, stored, expect="STALE")
    s.yes_to_all(stored, decided, expect="DUPLICATE")
    s.yes_to_all(decided, s.bundle(put(DELTA, "kv/b")), stored)


@CERTIFICATES.case("an external rollup keeps its genesis roots until others are certified", "A11.6")
def _(s: Scenario) -> None:
    s.yes(s.hold())
    s.advance()
    s.roots(1)
    s.advance(restart=True)


@CERTIFICATES.case("roots must be newer than the last ones and older than their block", "A11.7")
def _(s: Scenario) -> None:
    s.advance(2)
    s.roots(2, height=3, expect="STALE")
    s.repeat(s.roots(2), expect="STALE")
    s.roots(1, expect="STALE")


@CERTIFICATES.case("an admitted certificate does not satisfy a dep", "A16.1")
def _(s: Scenario) -> None:
    s.bundle(put(BETA), deps=[s.yes(s.hold())], expect="DEP:*")


@EXTERNAL.case("a claim on a whole rollup follows the last users of each key, and replaces them", "A7.4 A8.7 A9")
def _(s: Scenario) -> None:
    resolved = s.bundle(put(DELTA, "kv/d"))
    for access in ({"a": WRITE, "b": WRITE}, {"c": READ}, {"a": WRITE}, {"b": WRITE}):
        s.bundle(leg(DELTA, access=access), expect="PENDING")
    s.yes(resolved)
    for later in (None, {"a": WRITE}, {"c": WRITE}, None):
        s.bundle(leg(DELTA, access=later), undeclared=[DELTA], expect="PENDING")


@EXTERNAL.case("a key that one leg writes stays written if a later leg reads it", "A7.4 A8.7")
def _(s: Scenario) -> None:
    holder = s.bundle(put(ALPHA), leg(ALPHA, op("read", "kv/a")), put(DELTA))
    s.bundle(leg(ALPHA, Equals("kv/a", 1)))
    s.yes(holder)


@EXTERNAL.case("a rollup that gave its verdict early applies its writes once", "A8.1 A11.1")
def _(s: Scenario) -> None:
    holder = s.hold()
    s.bundle(leg(BETA, op("add", "kv/a", 1)), leg(ALPHA, op("add", "kv/a", 1)))
    s.yes(holder)


@EXTERNAL.case("legs before and after a stored output apply their writes once", "A8.6 A11.1 A15")
def _(s: Scenario) -> None:
    holder = s.hold()
    legs = leg(ALPHA, op("add", "kv/a", 1)), leg(DELTA, op("read", "kv/a")), put(ALPHA, "kv/b", ref(1, "value"))
    s.yes(s.bundle(*legs), outputs=[(1, "value", 1)])
    s.yes(holder)


@EXTERNAL.case("an output passes through an embedded rollup to a second external one", "A8.6 A9.5 A15")
def _(s: Scenario) -> None:
    legs = leg(DELTA, op("read", "kv/n")), leg(ALPHA, op("add", "kv/n", ref(0, "value")))
    bundle = s.bundle(*legs, put(EPSILON, value=ref(1, "value")))
    s.advance()
    s.yes(bundle, outputs=[(0, "value", 7)])
    s.advance()
    s.yes(bundle, EPSILON)


@EXTERNAL.case("a leg that references a rollup with a certified NO does not run", "A8.6 A8.8")
def _(s: Scenario) -> None:
    s.no(s.bundle(fail(DELTA), put(ALPHA, value=ref(0, "value")), expect=f"NO:delta:{DIFFER}"))


@EXTERNAL.case("certified outputs of the same name belong to their own legs", "A15")
def _(s: Scenario) -> None:
    add = leg(DELTA, op("add", "kv/n", 1))
    bundle = s.bundle(add, add, put(ALPHA, "kv/a", ref(0, "value")), put(ALPHA, "kv/b", ref(1, "value")))
    s.yes(bundle, outputs=[(0, "value", 8), (1, "value", 9)])


@EXTERNAL.case("a bundle waits only for those of its deps that are undecided, even across a restart", "A16.1 A8.10")
def _(s: Scenario) -> None:
    deps = s.bundle(put(GAMMA)), s.bundle(put(DELTA))
    s.bundle(put(BETA), deps=deps, at=2)
    s.advance(restart=True)
    s.yes(deps[1])


@EXTERNAL.case("an aborted bundle behind an ancestor fails a dep, and takes no further verdict", "A16.1 A9.6")
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), put(ZETA), expect="PENDING")
    holder = s.bundle(put(DELTA))
    aborted = s.bundle(fail(EPSILON), put(ALPHA), put(DELTA), expect="NO:*")
    s.no(aborted, EPSILON)
    s.yes(holder)
    s.yes(aborted, expect="STALE")
    s.bundle(put(BETA), deps=[aborted], expect="DEP:*", at=1)
    s.advance(restart=True)


@CERTIFICATES.case("a verdict on a waiting delivery is stale", "A9.6")
def _(s: Scenario) -> None:
    s.bundle(leg(DELTA, op("read_balance", "usd", BOB)), expect="PENDING")
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 5)))
    s.advance()
    s.yes(s.state.undecided[-1].item_id, assumption=UNKNOWN, expect="STALE")


@EMBEDDED.case("a commit satisfies deps for 120 s if blocks are fast", "A16.1")
def _(s: Scenario) -> None:
    old = s.bundle(put(ALPHA))
    s.advance(1024, interval_ms=100)
    s.advance(interval_ms=17_700)
    s.bundle(put(BETA), deps=[old])
    s.advance(restart=True)
    s.bundle(put(GAMMA), deps=[old], expect="DEP:*")
