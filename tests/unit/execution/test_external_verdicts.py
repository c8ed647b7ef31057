"""The one rule with split rollups: what counts, when, and what comes of it. # A8 A9 A16"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

import pytest

from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.atomicity.runner import BundleRunner, TentativeRun
from sequencer.types.attestation import Verdict
from sequencer.types.bundle import Bundle, HeightWindow, Operation, OutputReference
from sequencer.types.executed import RollupVerdict, VerdictSource
from sequencer.types.genesis import Rollup, RollupKind
from sequencer.types.outcome import Status
from tests.support.execution import ALPHA, BOB, GAMMA, make_child, make_leg, set_key, transfer
from tests.support.external_rollups import (
    DELTA,
    EPSILON,
    EXTERNAL_GENESIS,
    ExternalHarness,
    declare,
    link,
    no_verdict,
    write_leg,
    yes_verdict,
)

ALL_MINE = make_leg(ALPHA, transfer(BOB, 2**63))
"""A leg that alpha refuses."""


def test_A8_split_bundle_commits_by_its_certificate() -> None:
    """It waits, shows nothing, and takes effect on the native rollup when the split one says YES."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    first = chain.run(bundle)
    assert (first.results[0].status, first.outcomes, chain.get(ALPHA, "kv/m")) == (Status.PENDING, (), None)
    second = chain.run(yes_verdict(bundle))
    assert (second.results[0].status, chain.get_reasons(), chain.get(ALPHA, "kv/m")) == (Status.COMMIT, ["COMMIT"], 1)
    decision = second.decisions[0]
    assert (decision.item_id, decision.ordered_height, decision.ordered_index) == (bundle.id, 1, 0)
    assert decision.verdicts == (
        RollupVerdict(ALPHA, Verdict.YES, "", VerdictSource.EMBEDDED),
        RollupVerdict(DELTA, Verdict.YES, "", VerdictSource.CERTIFICATE),
    )
    assert [leaf.bundle_id for leaf in second.outcomes] == [bundle.id]
    assert chain.engine.pending == ()


def test_A8_certified_no_aborts_everywhere() -> None:
    """The native leg leaves nothing behind."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    chain.run(bundle)
    chain.run(no_verdict(bundle))
    assert (chain.get_reasons(), chain.get(ALPHA, "kv/m")) == (["NO:delta:TOO_LOW@legs[0].conditions[0]"], None)


def test_A8_native_no_aborts_at_the_position_without_waiting() -> None:
    """What one rollup refuses needs no other's word."""
    chain = ExternalHarness()
    block = chain.run(chain.bundle(ALL_MINE, write_leg(DELTA, "m")))
    assert (block.results[0].status, chain.engine.pending) == (Status.ABORT, ())
    assert block.results[0].reason == "NO:alpha:INSUFFICIENT@legs[0].operations[0]"


def test_A8_lowest_of_the_rollups_that_said_no_by_now_is_named() -> None:
    """Epsilon speaks first; delta would have been lower."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"), write_leg(EPSILON, "m"))
    chain.run(bundle)
    block = chain.run(no_verdict(bundle, EPSILON), no_verdict(bundle, DELTA))
    assert chain.get_reasons() == ["NO:epsilon:TOO_LOW@legs[0].conditions[0]"]
    assert [result.reason for result in block.results] == ["", "STALE"]


def test_A9_verdict_counts_only_under_what_came_true() -> None:
    """The follower was voted on in case the first commits; it aborts, so that vote is worth nothing."""
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    chain.run(yes_verdict(second, links=[link(first)]), no_verdict(first))
    assert chain.get_reasons() == ["NO:delta:TOO_LOW@legs[0].conditions[0]"]
    chain.run(yes_verdict(second, links=[link(first, Status.ABORT)]))
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_verdict_under_assumption_decides_as_soon_as_it_comes_true() -> None:
    """Early votes cost no height: both bundles are decided by one item, in log order."""
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    chain.run(yes_verdict(second, links=[link(first)]), yes_verdict(first))
    assert [decision.item_id for decision in chain.blocks[-1].decisions] == [first.id, second.id]


def test_A9_assumption_binds_the_foreign_values_that_ancestors_read() -> None:
    """Epsilon's value of the ancestor is not what the follower's executors had heard: their vote does not count."""
    chain = ExternalHarness()
    read = make_leg(DELTA, Operation("set", ("kv/k", OutputReference(0, "value"))), access=declare(write=["kv/k"]))
    first = chain.bundle(make_leg(EPSILON, Operation("add", ("kv/x", 1)), access=declare(write=["kv/x"])), read)
    second = chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    heard, told = yes_verdict(first, inputs=[(0, "value", 5)]), yes_verdict(first, inputs=[(0, "value", 7)])
    early = yes_verdict(second, links=[link(first, assumption=heard.assumption)])
    chain.run(early, yes_verdict(first, EPSILON, outputs=((0, "value", 7),)), told)
    assert [decision.item_id for decision in chain.blocks[-1].decisions] == [first.id]
    chain.run(yes_verdict(second, links=[link(first, assumption=told.assumption)]))
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_aborted_item_is_a_link_until_it_is_settled() -> None:
    """The middle one aborts on epsilon at once; the last still rests on the first, through it."""
    chain = ExternalHarness()
    first = chain.bundle(write_leg(DELTA, "a"))
    middle = chain.bundle(write_leg(DELTA, "a", "b"), write_leg(EPSILON, "x"))
    last = chain.bundle(write_leg(DELTA, "b"))
    chain.run(first, middle, no_verdict(middle, EPSILON), last)
    assert chain.get_reasons() == ["NO:epsilon:TOO_LOW@legs[0].conditions[0]"]
    assert [(entry.id, entry.status) for entry in chain.engine.pending] == [
        (first.id, Status.PENDING),
        (middle.id, Status.ABORT),
        (last.id, Status.PENDING),
    ]
    rests_on = yes_verdict(middle, links=[link(first)]).assumption
    verdict = yes_verdict(last, links=[link(middle, Status.ABORT, rests_on)])
    chain.run(verdict)
    assert chain.get_reasons() == []
    chain.run(yes_verdict(first))
    assert chain.get_reasons() == ["COMMIT", "COMMIT"]
    assert chain.engine.pending == ()


def test_A9_readers_do_not_wait_for_each_other_but_the_next_writer_does() -> None:
    """Who rests on whom follows from what is declared."""
    chain = ExternalHarness()
    legs = (
        write_leg(DELTA, "a", read=["k"]),
        write_leg(DELTA, "b", read=["k"]),
        write_leg(DELTA, "k"),
        write_leg(DELTA, "c"),
    )
    bundles = [chain.bundle(leg) for leg in legs]
    chain.run(*bundles)
    ancestors = [[found.id for found in chain.get_pending(b).participants[0].ancestors] for b in bundles]
    assert ancestors == [[], [], [bundles[0].id, bundles[1].id], []]


def test_A7_leg_without_access_set_rests_on_all_and_all_rest_on_it() -> None:
    """`*` is the whole rollup."""
    chain = ExternalHarness()
    legs = (write_leg(DELTA, "a"), write_leg(DELTA, "b"), make_leg(DELTA, set_key("kv/z")), write_leg(DELTA, "q"))
    bundles = [chain.bundle(leg) for leg in legs]
    chain.run(*bundles)
    ancestors = [[found.id for found in chain.get_pending(b).participants[0].ancestors] for b in bundles]
    assert ancestors == [[], [], [bundles[0].id, bundles[1].id], [bundles[2].id]]


def test_A8_native_bundle_waits_for_an_undecided_ancestor() -> None:
    """It never times out, and acts in the order of the log; one that conflicts with nothing goes ahead."""
    chain = ExternalHarness()
    split = chain.bundle(write_leg(GAMMA, "k", value=5), write_leg(DELTA, "m"))
    native, other = chain.bundle(write_leg(GAMMA, "k", value=2, add=True)), chain.bundle(write_leg(GAMMA, "other"))
    block = chain.run(split, native, other)
    assert [result.status for result in block.results] == [Status.PENDING, Status.PENDING, Status.COMMIT]
    assert chain.get_pending(native).deadline == chain.get_pending(split).deadline == 11
    assert chain.engine.get_resolved_height(GAMMA) == 0
    chain.run(yes_verdict(split))
    assert (chain.get_reasons(), chain.get(GAMMA, "kv/k")) == (["COMMIT", "COMMIT"], 7)
    assert (chain.engine.get_resolved_height(GAMMA), chain.blocks[-1].exec_entries[GAMMA].resolved_height) == (2, 2)


def test_A8_native_bundle_acts_as_if_its_ancestor_had_not_been_when_that_times_out() -> None:
    """The deadline of the ancestor decides both, in the same block."""
    chain = ExternalHarness()
    split = chain.bundle(write_leg(GAMMA, "k", value=5), write_leg(DELTA, "m"))
    chain.run(split, chain.bundle(write_leg(GAMMA, "k", value=2, add=True)))
    chain.run_until(11)
    assert (chain.get_reasons(), chain.get(GAMMA, "kv/k")) == (["TIMEOUT:delta", "COMMIT"], 2)


def test_A10_conditions_see_the_block_of_the_position() -> None:
    """A bundle that is run late is run as of its own height: the second leg would fail by then."""
    chain = ExternalHarness()
    split = chain.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "m"))
    window = replace(write_leg(GAMMA, "k", value=2), conditions=(HeightWindow(1, 1),))
    chain.run(split, chain.bundle(window))
    chain.run()
    chain.run(yes_verdict(split))
    assert chain.get_reasons() == ["COMMIT", "COMMIT"]


def test_A16_dep_on_an_undecided_bundle_waits_and_follows_it() -> None:
    """COMMIT lets the dependent go on, ABORT takes it along; native bundles wait too."""
    for answer, reasons in (
        (yes_verdict, ["COMMIT", "COMMIT"]),
        (no_verdict, ["NO:delta:TOO_LOW@legs[0].conditions[0]", ""]),
    ):
        chain = ExternalHarness()
        split = chain.bundle(write_leg(DELTA, "m"))
        chain.run(split)
        native = chain.bundle(write_leg(GAMMA, "free"), deps=(split.id,))
        assert chain.run(native).results[0].status is Status.PENDING
        chain.run(answer(split))
        assert chain.get_reasons() == [reason or f"DEP:{split.id.hex()}" for reason in reasons]


def test_A16_dep_that_does_not_come_in_time_is_the_reason_if_all_say_yes() -> None:
    """Nobody's silence is to blame, so the payer pays in full."""
    chain = ExternalHarness()
    slow = chain.bundle(write_leg(DELTA, "m"), within=50)
    chain.run(slow)
    quick = chain.bundle(write_leg(EPSILON, "m"), deps=(slow.id,))
    chain.run(quick, yes_verdict(quick, EPSILON))
    chain.run_until(12)
    assert chain.get_reasons() == [f"DEP:{slow.id.hex()}"]


def test_A16_unknown_dep_aborts_at_the_position() -> None:
    """Only earlier items count, so there is nothing to wait for."""
    chain = ExternalHarness()
    block = chain.run(chain.bundle(write_leg(DELTA, "m"), deps=(bytes(32),)))
    assert block.results[0].reason == f"DEP:{bytes(32).hex()}"


def test_A15_native_leg_uses_the_value_that_the_split_rollup_certified() -> None:
    """It runs when the value is there; the split one states only what is referred to."""
    chain = ExternalHarness()
    produce = make_leg(DELTA, Operation("add", ("kv/x", 3)), access=declare(write=["kv/x"]))
    consume = make_leg(GAMMA, Operation("set", ("kv/y", OutputReference(0, "value"))), access=declare(write=["kv/y"]))
    bundle = chain.bundle(produce, consume)
    chain.run(bundle)
    chain.run(yes_verdict(bundle, outputs=((0, "value", 3),)))
    assert (chain.get_reasons(), chain.get(GAMMA, "kv/y")) == (["COMMIT"], 3)


def test_A15_split_leg_is_asked_with_the_value_of_the_native_one() -> None:
    """A verdict on another value does not count."""
    chain = ExternalHarness()
    produce = make_leg(GAMMA, Operation("add", ("kv/x", 3)), access=declare(write=["kv/x"]))
    consume = make_leg(DELTA, Operation("set", ("kv/y", OutputReference(0, "value"))), access=declare(write=["kv/y"]))
    bundle = chain.bundle(produce, consume)
    chain.run(bundle)
    block = chain.run(yes_verdict(bundle, inputs=[(0, "value", 4)]), yes_verdict(bundle, inputs=[(0, "value", 3)]))
    assert [result.reason for result in block.results] == ["STALE", ""]
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_stale_doubled_and_surplus_certificates_have_no_effect() -> None:
    """Each has its reason; a ninth assumption is one too many only while nobody knows which one counts."""
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    wrong = [yes_verdict(second, links=[link(first, assumption=bytes([n]) * 32)]) for n in range(9)]
    right = yes_verdict(second, links=[link(first)])
    block = chain.run(*wrong, wrong[0], yes_verdict(first, EPSILON), yes_verdict(first), right, right)
    reasons = [result.reason for result in block.results]
    assert reasons == [""] * 8 + ["PENDING_FULL", "DUPLICATE", "STALE", "", "", "STALE"]
    assert chain.get_reasons() == ["COMMIT", "COMMIT"]


def test_A9_outputs_that_nobody_refers_to_are_not_kept() -> None:
    """Certificates are free: 1,024 made-up outputs in each, eight per open bundle, would fill every node's memory."""
    chain = ExternalHarness()
    first, second = (chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m")) for _ in range(2))
    chain.run(first, second)
    padded = yes_verdict(second, outputs=tuple((1, f"n{number:04}", 1) for number in range(1_024)))
    assert chain.run(padded, yes_verdict(first)).results[0].reason == "STALE"
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_second_certificate_of_one_assumption_does_not_count() -> None:
    """The first in the log does, whatever the other says."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "k"), write_leg(EPSILON, "k"))
    chain.run(bundle)
    block = chain.run(yes_verdict(bundle), no_verdict(bundle), yes_verdict(bundle, EPSILON))
    assert [result.reason for result in block.results] == ["", "DUPLICATE", ""]
    assert chain.get_reasons() == ["COMMIT"]


def test_A8_outcomes_do_not_depend_on_which_rollups_a_node_runs() -> None:
    """Commitments are equal on a validator and on an executor; only the executor has delta's state."""
    chains = (
        ExternalHarness(),
        ExternalHarness(runs=frozenset({DELTA})),
        ExternalHarness(runs=frozenset({DELTA, EPSILON})),
    )
    for chain in chains:
        bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
        chain.run(bundle)
        chain.run(yes_verdict(bundle))
        chain.run()
    assert len({chain.engine.commitment for chain in chains}) == 1
    assert chains[1].get(DELTA, "kv/m") == 1
    assert [chain.engine.local_rollups for chain in chains] == [{1, 2, 3}, {1, 2, 3, DELTA}, {1, 2, 3, DELTA, EPSILON}]


def test_A8_bundles_are_decided_alike_when_the_node_restarts_before_each_block() -> None:
    """The pending table of a snapshot is all that the automaton needs."""
    straight, restarted = ExternalHarness(), ExternalHarness()
    for chain in (straight, restarted):
        first, second = chain.bundle(write_leg(DELTA, "k"), write_leg(ALPHA, "k")), chain.bundle(write_leg(DELTA, "k"))
        third = chain.bundle(write_leg(ALPHA, "k", value=9), deps=(second.id,))
        for items in (
            (first, second),
            (third, yes_verdict(second, links=[link(first)])),
            (),
            (yes_verdict(first),),
            (),
        ):
            if chain is restarted:
                chain.restart()
            chain.run(*items)
    assert [block.commitment for block in restarted.blocks] == [block.commitment for block in straight.blocks]
    assert straight.get(ALPHA, "kv/k") == 9


def test_A9_control_of_the_helpers_a_verdict_that_assumes_anything_else_does_not_count() -> None:
    """The tests above would pass with an automaton that believes everything, but for this one."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    block = chain.run(replace(yes_verdict(bundle), assumption=bytes(32)))
    assert (block.results[0].reason, chain.get_reasons()) == ("STALE", [])


def test_A8_what_one_item_sets_free_is_done_in_slices() -> None:
    """A certificate that decides many bundles delays nobody for longer than as many items would."""
    chain = ExternalHarness()
    first = chain.bundle(write_leg(DELTA, "k"), write_leg(GAMMA, "k"))
    followers = [chain.bundle(write_leg(GAMMA, "k", add=True)) for _ in range(20)]
    chain.run(first, *followers)
    chain.engine.begin(make_child(chain.engine.header), [chain.make_item(yes_verdict(first))])
    steps = 1
    while not chain.engine.step(4):
        steps += 1
    assert (steps, len(chain.engine.finish().decisions), chain.get(GAMMA, "kv/k")) == (6, 21, 21)


def test_A8_deadlines_of_one_block_are_done_in_slices() -> None:
    """Twenty bundles are due at once."""
    chain = ExternalHarness()
    chain.run(*[chain.bundle(write_leg(DELTA, f"k{number}")) for number in range(20)])
    chain.run_until(10)
    chain.engine.begin(make_child(chain.engine.header), [])
    steps = 1
    while not chain.engine.step(4):
        steps += 1
    assert (steps, len(chain.engine.finish().decisions)) == (6, 20)


def test_A11_past_heights_keep_what_tells_how_far_they_were_settled() -> None:
    """Descriptions of thousands that wait are not kept for 256 heights; what was settled at each is."""
    chain = ExternalHarness(runs=frozenset({DELTA}))
    chain.run(chain.bundle(write_leg(DELTA, "a")))
    chain.run(*[chain.bundle(write_leg(DELTA, f"b{number}"), write_leg(ALPHA, f"b{number}")) for number in range(20)])
    chain.run()
    executor = chain.engine
    settled = [executor.read_state(height, DELTA, "kv/a").resolved_height for height in range(4)]
    assert settled == [0, 0, 0, 0]
    assert [executor.read_state(height, ALPHA, "kv/a").resolved_height for height in range(4)] == [0, 1, 1, 1]
    assert [len(version.pending) for version in executor._history.iterate_back(3)] == [21, 2, 1, 0]


def test_A9_native_legs_run_twice_at_most_however_their_rollups_ripen(monkeypatch: pytest.MonkeyPatch) -> None:
    """They wait for bundles that are decided one after the other; what has said YES is asked again at the end only."""
    natives = range(10, 16)
    more = [Rollup(rollup, f"native {rollup}", "key_value", RollupKind.EMBEDDED, ()) for rollup in natives]
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, rollups=(*EXTERNAL_GENESIS.rollups, *more)))
    holders = [chain.bundle(write_leg(DELTA, f"w{rollup}"), write_leg(rollup, "h")) for rollup in natives]
    waiting = chain.bundle(*[write_leg(rollup, "h") for rollup in natives])
    runs: list[int] = []

    def count(
        settlement: BundleRunner, entry: PendingItem, bundle: Bundle, places: Iterable[Participant]
    ) -> TentativeRun:
        found = list(places)
        runs.extend(place.rollup for place in found if bundle.id == waiting.id)
        return run(settlement, entry, bundle, found)

    run = BundleRunner._run
    chain.run(*holders, waiting)
    monkeypatch.setattr(BundleRunner, "_run", count)
    chain.run(*[yes_verdict(holder, DELTA) for holder in holders])
    assert chain.get_reasons()[-1] == "COMMIT"
    assert Counter(runs) == {**dict.fromkeys(natives[:-1], 2), natives[-1]: 1}


def test_A9_native_legs_run_again_only_when_more_is_known(monkeypatch: pytest.MonkeyPatch) -> None:
    """They refer to what delta exports; deps that are decided meanwhile tell them nothing."""
    chain = ExternalHarness()
    deps = [chain.bundle(write_leg(EPSILON, f"d{number}")) for number in range(4)]
    use = make_leg(ALPHA, Operation("set", ("kv/m", OutputReference(0, "value"))))
    add = make_leg(DELTA, Operation("add", ("kv/x", 1)), access=declare(write=["kv/x"]))
    bundle = chain.bundle(add, use, deps=tuple(dep.id for dep in deps))
    runs = []

    def count(settlement: BundleRunner, entry: PendingItem, tried: Bundle) -> TentativeRun:
        runs.append(tried.id)
        return try_natives(settlement, entry, tried)

    try_natives = BundleRunner.run_embedded
    monkeypatch.setattr(BundleRunner, "run_embedded", count)
    chain.run(*deps, bundle)
    chain.run(*[yes_verdict(dep, EPSILON) for dep in deps])
    assert runs.count(bundle.id) == 1
    chain.run(yes_verdict(bundle, outputs=((0, "value", 7),)))
    assert (runs.count(bundle.id), chain.get(ALPHA, "kv/m")) == (2, 7)
