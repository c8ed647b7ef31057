"""Cases for the versions of keys and for early certificates (A49e, A9f). Those of extensions are in their suites."""

from dataclasses import replace
from itertools import count

from sequencer_spec.execution.certificates import MAX_ASSUMPTIONS
from sequencer_spec.execution.versions import find_bucket
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, DELTA, EPSILON, balance
from sequencer_spec.generators.execution.scenario import (
    DIFFER,
    Scenario,
    Suite,
    fail,
    leg,
    make_early,
    op,
    put,
    ref,
)
from sequencer_spec.generators.samples import fill
from sequencer_spec.types.bundle import AtLeast, Equals
from sequencer_spec.types.primitives import Digest

EARLY_VERDICTS = Suite(has_executors=True)
_SEVEN = Equals("kv/n", 7)
"""A condition that holds in the genesis of delta."""
_NOT_SEVEN = "NOT_EQUAL@legs[0].conditions[0]"


def _commit(scenario: Scenario, key: str, value: int = 1, is_declared: bool = True) -> None:
    """Write a key of delta with an ordinary verdict, and continue in the next block."""
    scenario.yes(scenario.bundle(put(DELTA, key, value), undeclared=() if is_declared else [DELTA]))
    scenario.advance()


def _expect_version(scenario: Scenario, bundle: Digest, version: int) -> None:
    """Certify an early YES at each version up to the next height, of which only one counts."""
    for other in range(scenario.state.height + 2):
        if other != version:
            scenario.early(make_early(bundle, other), expect="STALE")
    scenario.early(make_early(bundle, version))


def _find_key(is_in_same_column: bool) -> str:
    """Return another key whose bucket is in the row of `kv/a`."""
    row, column = find_bucket("kv/a")
    buckets = ((f"kv/{number}", find_bucket(f"kv/{number}")) for number in count())
    return next(key for key, bucket in buckets if bucket[0] == row and (bucket[1] == column) == is_in_same_column)


# Versions


@EARLY_VERDICTS.case("a commit raises the version of a key, even if its value stays", "A49e.1 A9f.3")
def _(scenario: Scenario) -> None:
    _commit(scenario, "kv/n", 7)
    _expect_version(scenario, scenario.bundle(put(DELTA, "kv/n"), at=2), 1)


@EARLY_VERDICTS.case("a version is the height of the decision, and not that of the position", "A49e.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA))
    scenario.advance(2)
    scenario.yes(first)
    scenario.advance(restart=True)
    _expect_version(scenario, scenario.bundle(put(DELTA)), 3)


@EARLY_VERDICTS.case("neither a read, nor an abort, nor a write on another rollup raises a version", "A49e.1")
def _(scenario: Scenario) -> None:
    scenario.yes(scenario.bundle(leg(DELTA, _SEVEN), put(ALPHA, "kv/n")))
    scenario.yes(scenario.bundle(put(EPSILON, "kv/n")), EPSILON)
    aborted = scenario.bundle(fail(EPSILON), put(DELTA, "kv/n"), expect="NO:epsilon:*")
    scenario.no(aborted, EPSILON)
    scenario.advance()
    _expect_version(scenario, scenario.bundle(put(DELTA, "kv/n")), 0)


@EARLY_VERDICTS.case("keys share a version only if they have the same row and column", "A49e.1")
def _(scenario: Scenario) -> None:
    _commit(scenario, _find_key(is_in_same_column=True))
    _commit(scenario, _find_key(is_in_same_column=False))
    _expect_version(scenario, scenario.bundle(put(DELTA, "kv/a")), 1)


@EARLY_VERDICTS.case("the version of a bundle is the greatest among the keys of all its legs", "A49e.1 A9f.3")
def _(scenario: Scenario) -> None:
    for key in ("kv/a", "kv/c", "kv/b", "kv/d"):
        _commit(scenario, key)
    _expect_version(scenario, scenario.bundle(*(put(DELTA, key) for key in ("kv/a", "kv/b", "kv/c"))), 3)


@EARLY_VERDICTS.case("a key that a bundle only reads belongs to its version", "A49e.1 A9f.3")
def _(scenario: Scenario) -> None:
    _commit(scenario, "kv/n", 8)
    bundle = scenario.bundle(leg(DELTA, _SEVEN, op("set", "kv/a", 1)), expect="NO:delta:NOT_EQUAL*", at=3)
    scenario.early(make_early(bundle, 0), expect="STALE")
    scenario.advance()
    scenario.no(bundle, reason=_NOT_SEVEN)


@EARLY_VERDICTS.case("a delivery raises the version of its recipient's balance", "A49e.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 5)))
    scenario.advance()
    bundle = scenario.bundle(leg(DELTA, AtLeast(balance(BOB), 5)), at=2)
    scenario.early(make_early(bundle, 0, reason="TOO_LOW@legs[0].conditions[0]"), expect="STALE")
    scenario.early(make_early(bundle, 1))


@EARLY_VERDICTS.case("a delivery at the end of the block leaves an early verdict valid", "A49e.1 A9f.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", ALICE, 5)))
    scenario.early(make_early(scenario.bundle(leg(DELTA, op("transfer", "usd", BOB, 5)), at=1), 0))
    scenario.expected_credits = {1: [5]}


@EARLY_VERDICTS.case("an undeclared leg raises the versions of all keys", "A49e.2")
def _(scenario: Scenario) -> None:
    _commit(scenario, "kv/n", 8, is_declared=False)
    _commit(scenario, "kv/b")
    _expect_version(scenario, scenario.bundle(put(DELTA, "kv/n")), 1)


@EARLY_VERDICTS.case("the version of an undeclared leg is the last change of its rollup", "A49e.1 A49b.1 A9f.3")
def _(scenario: Scenario) -> None:
    _commit(scenario, "kv/a", is_declared=False)
    _commit(scenario, "kv/b")
    scenario.yes(scenario.bundle(leg(DELTA, _SEVEN)))
    scenario.advance()
    _expect_version(scenario, scenario.bundle(put(DELTA, "kv/c"), undeclared=[DELTA]), 3)


# Early certificates


@EARLY_VERDICTS.case("one block orders and decides a swap", "A9f.1 A9f.4")
def _(scenario: Scenario) -> None:
    swap = scenario.bundle(*(leg(rollup, op("transfer", "usd", BOB, 5)) for rollup in (ALPHA, DELTA)), at=1)
    scenario.early(make_early(swap, 0))


@EARLY_VERDICTS.case("an early NO aborts a bundle in its own block", "A9f.4")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(fail(DELTA), put(ALPHA), expect="NO:delta:*", at=1)
    scenario.early(make_early(bundle, 0, reason=DIFFER))


@EARLY_VERDICTS.case("an early certificate counts although it precedes its bundle in the block", "A9f.1")
def _(scenario: Scenario) -> None:
    scenario.early(make_early(scenario.bundle(put(DELTA), at=1), 0))
    scenario.move_to_front()
    scenario.bundle(put(ALPHA))


@EARLY_VERDICTS.case("an ordinary certificate takes effect before an early one that precedes it", "A9f.1 A9f.3")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    scenario.early(make_early(bundle, 0), expect="DUPLICATE")
    scenario.yes(bundle)


@EARLY_VERDICTS.case("each early certificate sees the decisions of the one before it", "A9f.1 A9f.3")
def _(scenario: Scenario) -> None:
    reader = scenario.bundle(leg(DELTA, _SEVEN), at=1)
    writer = scenario.bundle(put(DELTA, "kv/n"), at=1)
    scenario.early(make_early(writer, 0), expect="STALE")
    scenario.early(make_early(reader, 0))
    scenario.early(make_early(writer, 0))


@EARLY_VERDICTS.case("of two early verdicts that spend the same balance, only the first counts", "A9f.3 A49e.1")
def _(scenario: Scenario) -> None:
    spend = leg(DELTA, op("transfer", "usd", BOB, 600))
    first = scenario.bundle(spend, at=1)
    second = scenario.bundle(spend, expect="NO:delta:INSUFFICIENT*", at=2)
    scenario.early(make_early(first, 0), make_early(second, 0))
    scenario.early(make_early(second, 0), expect="STALE")
    scenario.advance()
    scenario.no(second, reason="INSUFFICIENT@legs[0].operations[0]")


@EARLY_VERDICTS.case("an early verdict is not stored while an ancestor is undecided", "A9f.3")
def _(scenario: Scenario) -> None:
    writer = scenario.bundle(put(DELTA, "kv/n", 8))
    reader = scenario.bundle(leg(DELTA, _SEVEN), expect="PENDING")
    scenario.early(make_early(reader, 0), expect="STALE")
    scenario.advance()
    scenario.yes(writer)


@EARLY_VERDICTS.case("an early verdict counts after its bundle's ancestor has aborted", "A9f.3 A9f.4")
def _(scenario: Scenario) -> None:
    writer = scenario.bundle(fail(EPSILON), put(DELTA, "kv/n", 8), expect="NO:epsilon:*")
    reader = scenario.bundle(leg(DELTA, _SEVEN), put(EPSILON), at=2)
    scenario.early(make_early(reader, 0))
    scenario.no(writer, EPSILON)
    scenario.advance(restart=True)
    scenario.yes(reader, EPSILON)


@EARLY_VERDICTS.case("an early verdict is not stored while an input is unknown", "A9f.3")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(EPSILON, op("read", "kv/a")), put(DELTA, value=ref(0, "value")), expect="PENDING")
    scenario.early(make_early(bundle, 0), expect="STALE")


@EARLY_VERDICTS.case("an early verdict has only the outputs to which another rollup refers", "A9f.3 A9f.4")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")), at=1)
    scenario.early(make_early(bundle, 0, outputs=[(0, "other", 7)]), expect="STALE")
    scenario.early(make_early(bundle, 0, outputs=[(0, "value", 7)]))


@EARLY_VERDICTS.case("an early verdict needs an undecided bundle of its rollup, so a replay is stale", "A9f.3")
def _(scenario: Scenario) -> None:
    scenario.early(make_early(fill(1), 0), expect="STALE")
    scenario.early(make_early(scenario.bundle(put(EPSILON), expect="PENDING"), 0), expect="STALE")
    certificate = scenario.early(make_early(scenario.bundle(leg(DELTA, _SEVEN)), 0))
    scenario.repeat(certificate, expect="STALE")
    scenario.advance()
    scenario.repeat(certificate, expect="STALE")


@EARLY_VERDICTS.case("an early certificate without a new verdict has the reason of its first", "A9f.3")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    unknown = make_early(fill(1), 0)
    scenario.early(unknown, make_early(bundle, 0))
    scenario.early(unknown, make_early(bundle, 0), expect="STALE")
    scenario.early(make_early(bundle, 0), unknown, expect="DUPLICATE")
    scenario.early(make_early(bundle, 1), expect="STALE")


@EARLY_VERDICTS.case("early and ordinary verdicts cannot use each other's assumptions", "A9f.3 A9d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), expect="PENDING")
    early = make_early(bundle, 0)
    scenario.yes(bundle, assumption=early.assumption, expect="STALE")
    (entry,) = scenario.state.undecided
    scenario.early(replace(early, assumption=entry.compute_assumption(DELTA)), expect="STALE")


@EARLY_VERDICTS.case("an early certificate needs a threshold of signatures", "A9.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), expect="PENDING")
    scenario.early(make_early(bundle, 0), signers={0: 0}, expect="BAD_SIGNATURE")


@EARLY_VERDICTS.case("a stored early verdict survives a restart, and outlasts its version", "A9f.4")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(EPSILON), at=3)
    certificate = scenario.early(make_early(bundle, 0))
    scenario.advance(restart=True)
    scenario.repeat(certificate, expect="DUPLICATE")
    scenario.yes(bundle, expect="DUPLICATE")
    scenario.advance(restart=True)
    scenario.yes(scenario.bundle(put(DELTA, _find_key(is_in_same_column=True))))
    scenario.yes(bundle, EPSILON)


@EARLY_VERDICTS.case("an early verdict evicts the oldest of too many stored ones", "A9f.4")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA))
    second = scenario.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    for number in range(MAX_ASSUMPTIONS):
        scenario.yes(second, assumption=fill(number))
    scenario.yes(first)
    scenario.advance()
    scenario.early(make_early(second, 1))


@EARLY_VERDICTS.case("an early verdict in the block of the timeout comes in time", "A9f.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA))
    scenario.advance_to_timeout(bundle)
    scenario.early(make_early(bundle, 0))


@EARLY_VERDICTS.case("early verdicts do not keep a silent rollup from being suspended", "A9f.5")
def _(scenario: Scenario) -> None:
    ignored = scenario.bundle(put(DELTA), expect="TIMEOUT:delta")
    scenario.advance_to_timeout(ignored)
    scenario.early(make_early(scenario.bundle(put(DELTA, "kv/b")), 0))
    scenario.advance()
    refused = scenario.bundle(put(DELTA, "kv/c"), expect="SUSPENDED:delta")
    scenario.early(make_early(refused, 0), expect="STALE")
