"""What a node tells people of split bundles: what it foretells, waits for, expected, found, and what is settled."""

from __future__ import annotations

import pytest

from sequencer.errors import LocalError
from sequencer.execution.engine.explanations import Wait
from sequencer.types.bundle import AtLeast
from sequencer.types.outcome import Status
from tests.support.execution import ALPHA, BALANCE, BOB, make_child, make_leg, transfer
from tests.support.external_rollups import DELTA, ExternalHarness, no_verdict, write_leg, yes_verdict

RUNS = frozenset({DELTA})
POOR = make_leg(DELTA, conditions=(AtLeast("kv/none", 5),))


def test_check_of_split_bundle_is_open_where_the_rollup_is_not_executed() -> None:
    """The native leg would commit; nobody here can judge delta, and it is named."""
    chain = ExternalHarness()
    check = chain.engine.dry_run(chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m")))
    assert (check.status, check.unevaluated_rollups, check.failures) == (Status.PENDING, (DELTA,), ())


def test_check_of_split_bundle_says_what_the_others_say() -> None:
    """A native NO is known without delta."""
    chain = ExternalHarness()
    check = chain.engine.dry_run(chain.bundle(make_leg(ALPHA, transfer(BOB, BALANCE + 1)), write_leg(DELTA, "m")))
    assert (check.status, check.reason) == (Status.ABORT, "NO:alpha:INSUFFICIENT@legs[0].operations[0]")
    assert [(one.rollup, one.actual) for one in check.failures] == [(ALPHA, str(BALANCE))]


def test_check_of_split_bundle_is_judged_by_who_executes_it() -> None:
    """An executor's node foretells commit and abort, with expected and found."""
    chain = ExternalHarness(runs=RUNS)
    good, bad = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m")), chain.bundle(POOR, channel=1)
    checks = [chain.engine.dry_run(good), chain.engine.dry_run(bad)]
    assert [check.unevaluated_rollups for check in checks] == [(), ()]
    assert checks[0].status is Status.COMMIT
    assert checks[1].failures[0][1:] == ("TOO_LOW", "legs[0].conditions[0]", "at least 5", "0")


def test_check_is_put_off_while_a_block_is_executed_and_much_waits() -> None:
    """It would have to take in all of it once more, and hold up what the node does for the network."""
    chain = ExternalHarness()
    heavy = [chain.bundle(write_leg(DELTA, f"{n}", read=[f"{m:03}" for m in range(255)])) for n in range(130)]
    chain.run(*heavy)
    assert chain.engine.can_dry_run
    chain.engine.begin(make_child(chain.engine.header), [chain.make_item(no_verdict(bundle)) for bundle in heavy])
    assert chain.engine.step(10**6)
    assert not chain.engine.can_dry_run, "though nothing waits any more in the block that is not finished"


def test_executor_knows_expected_and_found_of_a_certified_no() -> None:
    """Nobody else does; the reason is everybody's."""
    told = {}
    for runs in (RUNS, frozenset[int]()):
        chain = ExternalHarness(runs=runs)
        bundle = chain.bundle(POOR)
        chain.run(bundle)
        chain.run(no_verdict(bundle))
        assert chain.get_reasons() == ["NO:delta:TOO_LOW@legs[0].conditions[0]"]
        told[runs] = [(one.expected, one.actual) for one in chain.engine.get_failures(bundle.id)]
    assert told == {RUNS: [("at least 5", "0")], frozenset(): []}


def test_waits_are_told_while_undecided_and_after() -> None:
    """The second rests on the first on delta."""
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    before = chain.engine.get_waits(second.id)
    chain.run(no_verdict(first))
    while chain.engine.get_pending(second.id) is not None:
        chain.run()
    assert before == chain.engine.get_waits(second.id) == (Wait(DELTA, first.id),)
    assert (chain.engine.get_waits(first.id), chain.engine.get_waits(bytes(32))) == ((), ())


def test_waits_of_a_bundle_that_rests_on_many_are_told_in_part() -> None:
    """It may rest on thousands, and 4,096 such bundles are remembered: the first 64 tell people enough."""
    chain = ExternalHarness()
    readers = [chain.bundle(write_leg(DELTA, f"own{number}", read=["k"])) for number in range(70)]
    writer = chain.bundle(write_leg(DELTA, "k"))
    chain.run(*readers, writer)
    told = tuple([Wait(DELTA, reader.id) for reader in readers[:64]])
    assert chain.engine.get_waits(writer.id) == told
    chain.run_until(11)
    assert (chain.engine.pending, chain.engine.get_waits(writer.id)) == ((), told)


def test_state_is_settled_below_the_lowest_undecided_item() -> None:
    """Value and settled height of each height: what is undecided does not show."""
    chain = ExternalHarness(runs=RUNS)
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    chain.run()
    chain.run(bundle)
    chain.run()
    chain.run(yes_verdict(bundle))
    readings = [chain.engine.read_state(height, rollup, "kv/m") for height in (1, 2, 3, 4) for rollup in (ALPHA, DELTA)]
    assert [reading.resolved_height for reading in readings] == [1, 1, 1, 1, 1, 1, 4, 4]
    assert [reading.value for reading in readings] == [None] * 6 + [1, 1]


def test_state_of_a_rollup_that_is_not_executed_is_never_told() -> None:
    """Not even a wrong one."""
    chain = ExternalHarness()
    with pytest.raises(LocalError):
        chain.engine.read_state(0, DELTA, "kv/m")


def test_check_while_a_block_is_under_way_is_about_the_finished_one() -> None:
    """Half a block shows nowhere, and asking changes nothing of it."""
    chain, other = ExternalHarness(), ExternalHarness()
    first = [chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m")), chain.bundle(write_leg(ALPHA, "n"))]
    for one in (chain, other):
        one.run(first[0])
    asked = chain.bundle(write_leg(ALPHA, "o"), channel=1)
    before = chain.engine.dry_run(asked)
    items = [chain.make_item(first[1]), chain.make_item(yes_verdict(first[0]))]
    chain.engine.begin(make_child(chain.engine.header), items)
    chain.engine.step(1)
    during = [chain.engine.dry_run(asked) for _ in range(2)]
    chain.engine.step(1)
    chain.engine.finish()
    other.execute_items(items)
    assert during == [before, before]
    assert chain.engine.take_snapshot() == other.engine.take_snapshot()
