"""Cases for the commit rule on embedded and external rollups, and for executor certificates."""

from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, DELTA, EPSILON, FEED, GAMMA, ZETA
from sequencer_spec.generators.execution.scenario import DIFFER, READ, WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.types.bundle import Equals, HeightWindow, TimeWindow

EMBEDDED = Suite()
EXTERNAL = Suite(has_executors=True)
CERTIFICATES = Suite(has_executors=True)
UNKNOWN = b"\xee" * 32


@EMBEDDED.case("an empty block changes only the resolved heights", "A11b.1")
def _(scenario: Scenario) -> None:
    scenario.advance()


@EMBEDDED.case("a bundle commits on all its rollups", "A8.1 A11.1 A11b.1 A2.2 A17.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA), leg(ALPHA, op("transfer", "usd", ALICE, 5), signer=BOB), put(BETA), put(GAMMA, "kv/b"))


@EMBEDDED.case("a NO on the last rollup undoes every write", "A8.2 A11.2 A17.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("transfer", "usd", BOB, 5)), put(BETA), put(GAMMA), fail(GAMMA), expect="NO:gamma:*")


@EMBEDDED.case("a NO on the first rollup undoes the writes of the others", "A8.2 A11.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(BETA), put(ALPHA), fail(ALPHA), put(GAMMA), expect="NO:alpha:*")


@EMBEDDED.case("a leg sees earlier legs and earlier items, but no aborted write", "A8b.1 A11.1 A11.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), leg(ALPHA, Equals("kv/a", 1), op("add", "kv/a", 1)))
    scenario.bundle(put(ALPHA, value=9), fail(BETA), expect="NO:beta:*")
    scenario.bundle(leg(ALPHA, Equals("kv/a", 2)))


@EMBEDDED.case("an output flows from a swap into a burn and a mint", "A15 A24.1 A24.3")
def _(scenario: Scenario) -> None:
    bought = ref(0, "out")
    scenario.bundle(
        leg(BETA, op("swap", "usd", "eth", 1000, 0)),
        leg(BETA, op("burn", "eth", bought)),
        leg(ALPHA, op("mint", "eth", BOB, bought)),
    )


@EMBEDDED.case("a state of more than eight entries has a branch at its root", "A11b.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(GAMMA, *[op("set", f"kv/{key}", 1) for key in range(9)]))
    scenario.advance()
    scenario.bundle(leg(GAMMA, op("delete", "kv/0")))


@EMBEDDED.case("a dep that committed in this or an earlier block is satisfied", "A16.1 A8.1")
def _(scenario: Scenario) -> None:
    in_earlier_block = scenario.bundle(put(ALPHA))
    scenario.advance(restart=True)
    in_this_block = scenario.bundle(put(BETA))
    scenario.bundle(put(GAMMA), deps=[in_earlier_block, in_this_block])


@EMBEDDED.case("a dep that aborted in this or an earlier block fails", "A16.1 A8.2")
def _(scenario: Scenario) -> None:
    aborted = scenario.bundle(fail(ALPHA), expect="NO:*")
    scenario.bundle(put(BETA), deps=[aborted], expect="DEP:*")
    scenario.advance()
    scenario.bundle(put(BETA), deps=[aborted], expect="DEP:*")


@EMBEDDED.case("an inadmissible bundle does not satisfy a dep", "A16.1")
def _(scenario: Scenario) -> None:
    inadmissible = scenario.bundle(put(ALPHA), sequence=5, expect="SEQUENCE_GAP")
    scenario.bundle(put(BETA), deps=[inadmissible], expect="DEP:*")


@EMBEDDED.case("DEP names the first failed dep in the order of the list", "A8.3 A41.1")
def _(scenario: Scenario) -> None:
    committed = scenario.bundle(put(ALPHA))
    aborted = scenario.bundle(fail(ALPHA), expect="NO:*")
    scenario.bundle(put(BETA), deps=[committed, UNKNOWN, aborted], expect=f"DEP:{UNKNOWN.hex()}")
    scenario.bundle(put(BETA), deps=[aborted, UNKNOWN], expect=f"DEP:{aborted.hex()}")


@EMBEDDED.case("NO precedes DEP", "A8.3 A41.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(fail(ALPHA), deps=[UNKNOWN], expect="NO:*")


@EMBEDDED.case("a commit satisfies deps for 1,024 heights", "A16.1")
def _(scenario: Scenario) -> None:
    old = scenario.bundle(put(ALPHA))
    scenario.advance(1024)
    scenario.bundle(put(BETA), deps=[old])
    scenario.advance()
    scenario.bundle(put(GAMMA), deps=[old], expect="DEP:*")


@EMBEDDED.case("entries are published by leg and leave no state", "A22.3 A23.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(FEED, entries=[b"b", b"a"]), put(ALPHA), leg(FEED, entries=[b"c"], signer=BOB))


@EMBEDDED.case("the entries of an aborted bundle are not published", "A22.3 A11.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(FEED, entries=[b"a"]), fail(ALPHA), expect="NO:alpha:*")
    scenario.bundle(leg(FEED, HeightWindow(5, 9), entries=[b"b"]), expect="NO:feed:OUTSIDE_HEIGHTS*")


@EMBEDDED.case("entries on a rollup that is no data rollup are inadmissible", "A22.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(GAMMA, entries=[b"a"]), expect="UNKNOWN_ROLLUP")


@EMBEDDED.case("a commit satisfies deps for 120 s if blocks are fast", "A16.1")
def _(scenario: Scenario) -> None:
    old = scenario.bundle(put(ALPHA))
    scenario.advance(1024, interval_ms=100)
    scenario.advance(interval_ms=17_700)
    scenario.bundle(put(BETA), deps=[old])
    scenario.advance(restart=True)
    scenario.bundle(put(GAMMA), deps=[old], expect="DEP:*")


# External rollups


@EXTERNAL.case(
    "a partly external bundle has no effect until a YES is certified", "A8.1 A9d.2 A11.4 A11b.1 A17b.1 A17b.2"
)
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(at=3)
    scenario.advance(2)
    scenario.yes(bundle)


@EXTERNAL.case("entries are published in the order of the decisions", "A23.1")
def _(scenario: Scenario) -> None:
    waiting = scenario.bundle(leg(FEED, entries=[b"ordered first"]), put(DELTA))
    scenario.advance()
    scenario.bundle(leg(FEED, entries=[b"decided first"]))
    scenario.yes(waiting)


@EXTERNAL.case("a re-evaluation that leaves a bundle undecided has no effect", "A11.4 A8d.1")
def _(scenario: Scenario) -> None:
    first = scenario.hold()
    second = scenario.bundle(leg(ALPHA, op("add", "kv/a", 5)), put(DELTA, "kv/b"), at=3)
    scenario.advance()
    scenario.yes(first)
    scenario.advance()
    scenario.yes(second)


@EXTERNAL.case("a certified NO aborts the embedded leg", "A8.2 A11.2 A17.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(DELTA), put(ALPHA), expect=f"NO:delta:{DIFFER}")
    scenario.advance()
    scenario.no(bundle)


@EXTERNAL.case("a bundle needs the YES of every external rollup, even across a restart", "A8.1 A9d.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(EPSILON), at=3)
    scenario.advance()
    scenario.yes(bundle, EPSILON)
    scenario.advance(restart=True)
    scenario.yes(bundle, DELTA)


@EXTERNAL.case("an embedded NO aborts a partly external bundle at its position", "A8.3")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), put(ALPHA), fail(ALPHA), expect="NO:alpha:*", at=1)
    scenario.bundle(put(ALPHA), at=1)


@EXTERNAL.case("a NO decides at once, although a lower rollup would give NO later", "A8.3 A41.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(DELTA), fail(EPSILON), expect="NO:epsilon:*")
    scenario.no(bundle, EPSILON, "VALUES_DIFFER@legs[1].operations[0]")
    scenario.no(bundle, DELTA, expect="STALE")


@EXTERNAL.case("the lower rollup gives the reason if two verdicts count at once", "A8.3 A41.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA), put(EPSILON))
    second = scenario.bundle(fail(EPSILON), fail(DELTA), put(DELTA), put(EPSILON), expect="NO:delta:*")
    scenario.no(second, EPSILON)
    scenario.no(second, DELTA, "VALUES_DIFFER@legs[1].operations[0]")
    scenario.yes(first, DELTA)
    scenario.yes(first, EPSILON)


@EXTERNAL.case("a failed dep aborts a bundle that lacks a verdict", "A8.3 A16.1 A41.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), deps=[UNKNOWN], expect="DEP:*", at=1)


@EXTERNAL.case("a bundle waits for an undecided dep and then commits", "A16.1 A8d.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(DELTA))
    scenario.bundle(put(BETA), deps=[dep], at=2)
    scenario.advance(restart=True)
    scenario.yes(dep)


@EXTERNAL.case("an abort spreads along a chain of deps", "A16.1 A8d.1 A8d.2")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(fail(DELTA), expect="NO:*")
    second = scenario.bundle(put(BETA), deps=[first], expect="DEP:*")
    scenario.bundle(put(GAMMA), deps=[second], expect="DEP:*")
    scenario.advance()
    scenario.no(first)


@EXTERNAL.case("NO precedes DEP if one abort causes both", "A8.3 A41.1")
def _(scenario: Scenario) -> None:
    holder = scenario.bundle(fail(DELTA), put(ALPHA), expect="NO:*")
    scenario.bundle(leg(ALPHA, Equals("kv/a", 1)), deps=[holder], expect="NO:alpha:NOT_EQUAL*")
    scenario.no(holder)


@EXTERNAL.case("an embedded bundle waits only for the keys that it implies", "A7c.1 A8c.1 A11.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/a")
    scenario.bundle(leg(ALPHA, Equals("kv/a", 1), op("add", "kv/a", 1)), at=2)
    scenario.bundle(leg(ALPHA, op("transfer", "usd", BOB, 5)), at=1)
    scenario.bundle(leg(ALPHA, op("add", "kv/a", "invalid")), expect="NO:alpha:BAD_ARGUMENT*", at=1)
    scenario.advance()
    scenario.yes(holder)


@EXTERNAL.case("an external leg without an access set conflicts with every key", "A7c.1 A8c.1")
def _(scenario: Scenario) -> None:
    on_whole_rollup = scenario.bundle(put(DELTA), undeclared=[DELTA])
    on_other_key = scenario.bundle(put(DELTA, "kv/b"), at=2)
    scenario.yes(on_other_key)
    scenario.advance()
    scenario.yes(on_whole_rollup)


@EXTERNAL.case("readers do not wait for each other, but a writer waits for all of them", "A9b A8c.1 A11.1")
def _(scenario: Scenario) -> None:
    first_reader = scenario.bundle(leg(ALPHA, Equals("kv/n", 7)), put(DELTA, "kv/a"))
    second_reader = scenario.bundle(leg(ALPHA, Equals("kv/n", 7)), put(DELTA, "kv/b"))
    scenario.bundle(leg(ALPHA, op("read", "kv/n")), at=1)
    scenario.bundle(put(ALPHA, "kv/n"), at=3)
    scenario.advance()
    scenario.yes(second_reader)
    scenario.advance()
    scenario.yes(first_reader)


@EXTERNAL.case("one certificate releases the waiting bundles in log order", "A8d.1 A8d.2")
def _(scenario: Scenario) -> None:
    holder = scenario.bundle(put(ALPHA), put(BETA), put(DELTA))
    for rollup in (BETA, BETA, ALPHA):
        scenario.bundle(leg(rollup, op("add", "kv/a", 1)), at=2)
    scenario.advance()
    scenario.yes(holder)
    scenario.bundle(leg(BETA, Equals("kv/a", 3)))


@EXTERNAL.case("an aborted bundle stays pending in the root until its ancestor is decided", "A9b A8c.1 A11b.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold()
    aborted = scenario.bundle(fail(EPSILON), put(ALPHA, value=2), expect="NO:*", at=2)
    scenario.advance()
    scenario.no(aborted, EPSILON)
    scenario.bundle(leg(ALPHA, Equals("kv/a", 1)), at=3)
    scenario.advance(restart=True)
    scenario.yes(holder)


@EXTERNAL.case("a delayed leg runs with the height and time of its own block", "A10.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/a")
    scenario.bundle(leg(ALPHA, HeightWindow(1, 1), TimeWindow(1000, 1000), op("delete", "kv/a")), at=3)
    scenario.bundle(leg(ALPHA, HeightWindow(3, 3), op("delete", "kv/a")), expect="NO:alpha:OUTSIDE_HEIGHTS*", at=3)
    scenario.advance(2, restart=True)
    scenario.yes(holder)


@EXTERNAL.case("an embedded leg runs on a certified output", "A15 A8b.4")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")))
    scenario.advance()
    scenario.yes(bundle, outputs=[(0, "value", 7)])


@EXTERNAL.case("an output that the certificate omits does not exist", "A15.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(ALPHA, value=ref(0, "value")), expect="NO:alpha:NO_OUTPUT*")
    scenario.yes(bundle)


@EXTERNAL.case("a claim on a whole rollup follows the last users of each key, and replaces them", "A7c.1 A8c.1 A9b")
def _(scenario: Scenario) -> None:
    resolved = scenario.bundle(put(DELTA, "kv/d"))
    for access in ({"a": WRITE, "b": WRITE}, {"c": READ}, {"a": WRITE}, {"b": WRITE}):
        scenario.bundle(leg(DELTA, access=access), expect="PENDING")
    scenario.yes(resolved)
    scenario.bundle(leg(DELTA), undeclared=[DELTA], expect="PENDING")
    scenario.bundle(leg(DELTA, access={"a": WRITE}), expect="PENDING")
    scenario.bundle(leg(DELTA, access={"c": WRITE}), expect="PENDING")
    scenario.bundle(leg(DELTA), undeclared=[DELTA], expect="PENDING")


@EXTERNAL.case("a key that one leg writes stays written if a later leg reads it", "A7c.1 A8c.1")
def _(scenario: Scenario) -> None:
    holder = scenario.bundle(put(ALPHA), leg(ALPHA, op("read", "kv/a")), put(DELTA))
    scenario.bundle(leg(ALPHA, Equals("kv/a", 1)))
    scenario.yes(holder)


@EXTERNAL.case("a rollup that gave its verdict early applies its writes once", "A8.1 A11.1")
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/a")
    scenario.bundle(leg(BETA, op("add", "kv/a", 1)), leg(ALPHA, op("add", "kv/a", 1)))
    scenario.yes(holder)


@EXTERNAL.case("legs before and after a stored output apply their writes once", "A8b.4 A11.1 A15")
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/a")
    waiting = scenario.bundle(
        leg(ALPHA, op("add", "kv/a", 1)), leg(DELTA, op("read", "kv/a")), put(ALPHA, "kv/b", ref(1, "value"))
    )
    scenario.yes(waiting, outputs=[(1, "value", 1)])
    scenario.yes(holder)


@EXTERNAL.case("an output passes through an embedded rollup to a second external one", "A8b.4 A9c.1 A15")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(
        leg(DELTA, op("read", "kv/n")),
        leg(ALPHA, op("add", "kv/n", ref(0, "value"))),
        put(EPSILON, value=ref(1, "value")),
    )
    scenario.advance()
    scenario.yes(bundle, DELTA, outputs=[(0, "value", 7)])
    scenario.advance()
    scenario.yes(bundle, EPSILON)


@EXTERNAL.case("a leg that references a rollup with a certified NO does not run", "A8b.4 A8.3")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(DELTA), put(ALPHA, value=ref(0, "value")), expect=f"NO:delta:{DIFFER}")
    scenario.no(bundle)


@EXTERNAL.case("certified outputs of the same name belong to their own legs", "A15")
def _(scenario: Scenario) -> None:
    add = leg(DELTA, op("add", "kv/n", 1))
    bundle = scenario.bundle(add, add, put(ALPHA, "kv/a", ref(0, "value")), put(ALPHA, "kv/b", ref(1, "value")))
    scenario.yes(bundle, outputs=[(0, "value", 8), (1, "value", 9)])


@EXTERNAL.case("a bundle waits only for those of its deps that are undecided, even across a restart", "A16.1")
def _(scenario: Scenario) -> None:
    committed = scenario.bundle(put(GAMMA))
    undecided = scenario.bundle(put(DELTA))
    scenario.bundle(put(BETA), deps=[committed, undecided], at=2)
    scenario.advance(restart=True)
    scenario.yes(undecided)


@EXTERNAL.case("an aborted bundle behind an ancestor fails a dep, and takes no further verdict", "A16.1 A9d.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), put(ZETA), expect="PENDING")
    holder = scenario.bundle(put(DELTA))
    aborted = scenario.bundle(fail(EPSILON), put(ALPHA), put(DELTA), expect="NO:*")
    scenario.no(aborted, EPSILON)
    scenario.yes(holder)
    scenario.yes(aborted, DELTA, expect="STALE")
    scenario.bundle(put(BETA), deps=[aborted], expect="DEP:*", at=1)
    scenario.advance(restart=True)


# Certificates


@EXTERNAL.case("a resolved bundle without an access set is no ancestor of a later one", "A7")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA), undeclared=[DELTA])
    second = scenario.bundle(put(DELTA, "kv/b"))
    scenario.yes(first)
    scenario.advance()
    third = scenario.bundle(put(DELTA, "kv/c"))
    scenario.yes(third)
    scenario.yes(second)


@CERTIFICATES.case("one certified YES commits a bundle of one leg", "A9")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA))
    scenario.yes(bundle)


@CERTIFICATES.case("a verdict counts only for the inputs that it assumes", "A9c.1 A15")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(ALPHA, op("read", "kv/n")), put(DELTA, value=ref(0, "value")))
    scenario.yes(bundle, inputs=[(0, "value", 8)], expect="STALE")
    scenario.yes(bundle, inputs=[], expect="STALE")
    scenario.yes(bundle)


@CERTIFICATES.case("a verdict may arrive before the output that it assumes", "A9c.1 A9d.2 A15")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), put(EPSILON, value=ref(0, "value")), at=2)
    scenario.yes(bundle, EPSILON, inputs=[(0, "value", 7)])
    scenario.advance()
    scenario.yes(bundle, DELTA, outputs=[(0, "value", 7)])


@CERTIFICATES.case("an assumption covers the inputs of a committed ancestor", "A9c.1")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(leg(ALPHA, op("read", "kv/n")), put(DELTA, value=ref(0, "value")))
    descendant = scenario.bundle(leg(DELTA, Equals("kv/a", 7)), at=2)
    scenario.yes(ancestor)
    scenario.advance(restart=True)
    scenario.yes(descendant)


@CERTIFICATES.case("an assumption omits the inputs of an aborted ancestor", "A9c.1")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(
        fail(DELTA), leg(ALPHA, op("read", "kv/n")), put(DELTA, value=ref(1, "value")), expect="NO:*"
    )
    descendant = scenario.bundle(put(DELTA))
    scenario.no(ancestor)
    scenario.yes(descendant)


@CERTIFICATES.case("early verdicts take effect when their assumptions come true", "A8c.1 A9d.2 A8d.2")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA, value=1), at=3)
    second = scenario.bundle(put(DELTA, value=2), at=3)
    third = scenario.bundle(put(DELTA, value=3), at=3)
    scenario.advance()
    scenario.yes(third)
    scenario.yes(second)
    scenario.advance(restart=True)
    scenario.yes(first)


@CERTIFICATES.case("a stored verdict that assumed the wrong outcome does not count", "A9c.1 A14b.2")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(fail(DELTA), put(DELTA), expect="NO:*")
    descendant = scenario.bundle(leg(DELTA, Equals("kv/a", 1)), expect="NO:delta:NOT_EQUAL*", at=2)
    scenario.yes(descendant)
    scenario.no(ancestor)
    scenario.advance()
    scenario.no(descendant, reason="NOT_EQUAL@legs[0].conditions[0]")


@CERTIFICATES.case("the outcome of the ancestor selects among stored verdicts", "A9c.1 A8c.1")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(put(DELTA))
    descendant = scenario.bundle(leg(DELTA, Equals("kv/a", 1)))
    scenario.no(descendant, reason="NOT_EQUAL@legs[0].conditions[0]", aborted=[ancestor])
    scenario.yes(descendant)
    scenario.advance()
    scenario.yes(ancestor)


@CERTIFICATES.case("a certificate needs two distinct executors of three", "A9.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold()
    scenario.yes(bundle, signers={0: 0}, expect="BAD_SIGNATURE")
    scenario.yes(bundle, signers={0: 0, 1: 0}, expect="BAD_SIGNATURE")  # Executor 0 also signs for executor 1.
    scenario.yes(bundle, signers={0: 0, 3: 3}, expect="BAD_SIGNATURE")  # There is no executor 3.
    scenario.yes(bundle, signers={0: 0, 1: 1, 2: 0}, expect="BAD_SIGNATURE")  # A surplus signature is false.
    scenario.yes(bundle, signers={1: 1, 2: 2})


@CERTIFICATES.case("a certificate for an embedded rollup is inadmissible", "A9.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(expect="PENDING")
    scenario.yes(bundle, ALPHA, expect="UNKNOWN_ROLLUP")


@CERTIFICATES.case("a verdict on an unknown or decided bundle or from another rollup is stale", "A9d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold()
    scenario.yes(UNKNOWN, assumption=UNKNOWN, expect="STALE")
    scenario.yes(bundle, ZETA, assumption=UNKNOWN, expect="STALE")
    certificate = scenario.yes(bundle)
    scenario.repeat(certificate, expect="STALE")


@CERTIFICATES.case("a second verdict under one assumption is a duplicate, unless its outputs are stale", "A9d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    scenario.yes(bundle, DELTA)
    scenario.no(bundle, DELTA, expect="DUPLICATE")
    scenario.yes(bundle, DELTA, outputs=[(0, "value", 1)], expect="STALE")


@CERTIFICATES.case("a verdict with an output that no other rollup references is stale", "A9d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), expect="PENDING")
    scenario.yes(bundle, outputs=[(0, "value", 7)], expect="STALE")


@CERTIFICATES.case("a ninth verdict evicts the oldest, which can be stored again", "A9d.1 A9d.2")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(put(DELTA))
    descendant = scenario.bundle(put(DELTA), at=3)
    oldest = scenario.yes(descendant)
    newer = [scenario.yes(descendant, assumption=bytes([number]) * 32) for number in range(7)]
    scenario.repeat(oldest, expect="DUPLICATE")
    scenario.advance(restart=True)
    scenario.yes(descendant, assumption=bytes([7]) * 32)
    scenario.yes(ancestor)
    scenario.repeat(newer[0], expect="DUPLICATE")
    scenario.yes(descendant, assumption=UNKNOWN, expect="STALE")
    scenario.advance()
    scenario.repeat(oldest)


@CERTIFICATES.case("all verdicts of a list are stored before its bundles are decided in log order", "A9d.2")
def _(scenario: Scenario) -> None:
    bundles = [scenario.bundle(put(DELTA, key)) for key in ("kv/a", "kv/a", "kv/b")]
    scenario.advance()
    scenario.yes_to_all(*reversed(bundles))
    assert [entry.item_id for entry in scenario.state.decided] == bundles


@CERTIFICATES.case("a list is rejected only if all its verdicts are skipped, with the reason of the first", "A9d.1")
def _(scenario: Scenario) -> None:
    decided = scenario.bundle(put(DELTA))
    stored = scenario.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    scenario.yes_to_all(decided, stored)
    scenario.yes_to_all(decided, stored, expect="STALE")
    scenario.yes_to_all(stored, decided, expect="DUPLICATE")
    new = scenario.bundle(put(DELTA, "kv/b"))
    scenario.yes_to_all(decided, new, stored)


@CERTIFICATES.case("an external rollup keeps its genesis roots until others are certified", "A11b.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold()
    scenario.yes(bundle)
    scenario.advance()
    scenario.roots(of_height=1)
    scenario.advance(restart=True)


@CERTIFICATES.case("roots must be newer than the last ones and older than their block", "A11c.1")
def _(scenario: Scenario) -> None:
    scenario.advance(2)
    scenario.roots(of_height=2, height=3, expect="STALE")
    certificate = scenario.roots(of_height=2)
    scenario.repeat(certificate, expect="STALE")
    scenario.roots(of_height=1, expect="STALE")


@CERTIFICATES.case("roots are stale after 1,024 blocks", "A11c.1")
def _(scenario: Scenario) -> None:
    scenario.advance(1025)
    scenario.roots(of_height=1, expect="STALE")
    scenario.roots(of_height=2)


@CERTIFICATES.case("an admitted certificate does not satisfy a dep", "A16.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold()
    certificate = scenario.yes(bundle)
    scenario.bundle(put(BETA), deps=[certificate], expect="DEP:*")


@CERTIFICATES.case("a verdict on a waiting delivery is stale", "A9d.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(DELTA, op("read_balance", "usd", BOB)), expect="PENDING")
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 5)))
    scenario.advance()
    delivery = scenario.state.undecided[-1].item_id
    scenario.yes(delivery, assumption=UNKNOWN, expect="STALE")


@EMBEDDED.case("deps may be in any order and may repeat", "A16.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(ALPHA))
    second = scenario.bundle(put(BETA))
    scenario.bundle(put(GAMMA), deps=[first, second, first])


@EXTERNAL.case("a leg without keys does not wait for one that writes every key", "A7c.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), undeclared=[DELTA], expect="PENDING")
    without_keys = scenario.bundle(leg(DELTA))
    scenario.yes(without_keys)
