"""The commit rule for bundles whose verdicts arrive in executor certificates.

Delta and epsilon are external rollups. A verdict's `links` are the outcomes that it assumes for its ancestors, the
earlier unresolved bundles with conflicting keys.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

import pytest

from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.atomicity.runner import BundleRunner, TentativeRun
from sequencer.protocol.chain.genesis import Rollup, RollupKind
from sequencer.protocol.items.attestation import Verdict
from sequencer.protocol.items.bundle import Bundle, HeightWindow, Operation, OutputReference
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.results.executed import RollupVerdict, VerdictSource
from tests.support.core.execution import ALPHA, BOB, GAMMA, make_child, make_leg, set_key, transfer
from tests.support.core.external_rollups import (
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

OVERDRAFT = make_leg(ALPHA, transfer(BOB, 2**63))


def test_A8_bundle_has_no_effect_until_its_external_verdict_is_certified() -> None:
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


def test_A8_certified_no_reverts_the_embedded_leg() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    chain.run(bundle)
    chain.run(no_verdict(bundle))
    assert (chain.get_reasons(), chain.get(ALPHA, "kv/m")) == (["NO:delta:TOO_LOW@legs[0].conditions[0]"], None)


def test_A8_embedded_failure_aborts_without_waiting_for_a_certificate() -> None:
    chain = ExternalHarness()
    block = chain.run(chain.bundle(OVERDRAFT, write_leg(DELTA, "m")))
    assert (block.results[0].status, chain.engine.pending) == (Status.ABORT, ())
    assert block.results[0].reason == "NO:alpha:INSUFFICIENT@legs[0].operations[0]"


def test_A8_first_certified_no_decides_even_if_a_lower_rollup_follows() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"), write_leg(EPSILON, "m"))
    chain.run(bundle)
    block = chain.run(no_verdict(bundle, EPSILON), no_verdict(bundle, DELTA))
    assert chain.get_reasons() == ["NO:epsilon:TOO_LOW@legs[0].conditions[0]"]
    assert [result.reason for result in block.results] == ["", "STALE"]


def test_A9_verdict_that_assumes_the_wrong_ancestor_outcome_does_not_count() -> None:
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    chain.run(yes_verdict(second, links=[link(first)]), no_verdict(first))
    assert chain.get_reasons() == ["NO:delta:TOO_LOW@legs[0].conditions[0]"]
    chain.run(yes_verdict(second, links=[link(first, Status.ABORT)]))
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_early_verdict_takes_effect_as_soon_as_its_assumption_holds() -> None:
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    chain.run(yes_verdict(second, links=[link(first)]), yes_verdict(first))
    assert [decision.item_id for decision in chain.blocks[-1].decisions] == [first.id, second.id]


def test_A9_assumption_covers_the_cross_rollup_inputs_of_ancestors() -> None:
    chain = ExternalHarness()
    read = make_leg(DELTA, Operation("set", ("kv/k", OutputReference(0, "value"))), access=declare(write=["kv/k"]))
    first = chain.bundle(make_leg(EPSILON, Operation("add", ("kv/x", 1)), access=declare(write=["kv/x"])), read)
    second = chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    predicted, actual = yes_verdict(first, inputs=[(0, "value", 5)]), yes_verdict(first, inputs=[(0, "value", 7)])
    early = yes_verdict(second, links=[link(first, assumption=predicted.assumption)])
    chain.run(early, yes_verdict(first, EPSILON, outputs=((0, "value", 7),)), actual)
    assert [decision.item_id for decision in chain.blocks[-1].decisions] == [first.id]
    chain.run(yes_verdict(second, links=[link(first, assumption=actual.assumption)]))
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_aborted_item_stays_an_ancestor_until_it_is_resolved() -> None:
    chain = ExternalHarness()
    first = chain.bundle(write_leg(DELTA, "a"))
    middle = chain.bundle(write_leg(DELTA, "a", "b"), write_leg(EPSILON, "x"))
    last = chain.bundle(write_leg(DELTA, "b"))
    chain.run(first, middle, no_verdict(middle, EPSILON), last)
    assert chain.get_reasons() == ["NO:epsilon:TOO_LOW@legs[0].conditions[0]"]
    assert [(item.id, item.status) for item in chain.engine.pending] == [
        (first.id, Status.PENDING),
        (middle.id, Status.ABORT),
        (last.id, Status.PENDING),
    ]
    assumption = yes_verdict(middle, links=[link(first)]).assumption
    verdict = yes_verdict(last, links=[link(middle, Status.ABORT, assumption)])
    chain.run(verdict)
    assert chain.get_reasons() == []
    chain.run(yes_verdict(first))
    assert chain.get_reasons() == ["COMMIT", "COMMIT"]
    assert chain.engine.pending == ()


def test_A9_readers_do_not_conflict_but_a_writer_depends_on_all_of_them() -> None:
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


def test_A7_leg_without_an_access_set_conflicts_with_every_item() -> None:
    chain = ExternalHarness()
    legs = (write_leg(DELTA, "a"), write_leg(DELTA, "b"), make_leg(DELTA, set_key("kv/z")), write_leg(DELTA, "q"))
    bundles = [chain.bundle(leg) for leg in legs]
    chain.run(*bundles)
    ancestors = [[found.id for found in chain.get_pending(b).participants[0].ancestors] for b in bundles]
    assert ancestors == [[], [], [bundles[0].id, bundles[1].id], [bundles[2].id]]


def test_A8_embedded_bundle_waits_only_if_it_has_an_undecided_ancestor() -> None:
    chain = ExternalHarness()
    external = chain.bundle(write_leg(GAMMA, "k", value=5), write_leg(DELTA, "m"))
    embedded, other = chain.bundle(write_leg(GAMMA, "k", value=2, add=True)), chain.bundle(write_leg(GAMMA, "other"))
    block = chain.run(external, embedded, other)
    assert [result.status for result in block.results] == [Status.PENDING, Status.PENDING, Status.COMMIT]
    assert chain.get_pending(embedded).deadline == chain.get_pending(external).deadline == 11
    assert chain.engine.get_resolved_height(GAMMA) == 0
    chain.run(yes_verdict(external))
    assert (chain.get_reasons(), chain.get(GAMMA, "kv/k")) == (["COMMIT", "COMMIT"], 7)
    assert (chain.engine.get_resolved_height(GAMMA), chain.blocks[-1].exec_entries[GAMMA].resolved_height) == (2, 2)


def test_A8_embedded_bundle_commits_when_its_ancestor_times_out() -> None:
    chain = ExternalHarness()
    external = chain.bundle(write_leg(GAMMA, "k", value=5), write_leg(DELTA, "m"))
    chain.run(external, chain.bundle(write_leg(GAMMA, "k", value=2, add=True)))
    chain.run_until(11)
    assert (chain.get_reasons(), chain.get(GAMMA, "kv/k")) == (["TIMEOUT:delta", "COMMIT"], 2)


def test_A10_delayed_bundle_sees_the_height_of_its_own_block() -> None:
    chain = ExternalHarness()
    external = chain.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "m"))
    window = replace(write_leg(GAMMA, "k", value=2), conditions=(HeightWindow(1, 1),))
    chain.run(external, chain.bundle(window))
    chain.run()
    chain.run(yes_verdict(external))
    assert chain.get_reasons() == ["COMMIT", "COMMIT"]


def test_A16_bundle_waits_for_an_undecided_dep_and_shares_its_outcome() -> None:
    for make_verdict, reasons in (
        (yes_verdict, ["COMMIT", "COMMIT"]),
        (no_verdict, ["NO:delta:TOO_LOW@legs[0].conditions[0]", ""]),
    ):
        chain = ExternalHarness()
        external = chain.bundle(write_leg(DELTA, "m"))
        chain.run(external)
        embedded = chain.bundle(write_leg(GAMMA, "free"), deps=(external.id,))
        assert chain.run(embedded).results[0].status is Status.PENDING
        chain.run(make_verdict(external))
        assert chain.get_reasons() == [reason or f"DEP:{external.id.hex()}" for reason in reasons]


def test_A16_dep_still_undecided_at_the_deadline_is_the_abort_reason() -> None:
    chain = ExternalHarness()
    slow = chain.bundle(write_leg(DELTA, "m"), within=50)
    chain.run(slow)
    quick = chain.bundle(write_leg(EPSILON, "m"), deps=(slow.id,))
    chain.run(quick, yes_verdict(quick, EPSILON))
    chain.run_until(12)
    assert chain.get_reasons() == [f"DEP:{slow.id.hex()}"]


def test_A16_unknown_dep_aborts_immediately() -> None:
    chain = ExternalHarness()
    block = chain.run(chain.bundle(write_leg(DELTA, "m"), deps=(bytes(32),)))
    assert block.results[0].reason == f"DEP:{bytes(32).hex()}"


def test_A15_embedded_leg_uses_the_certified_output_of_an_external_leg() -> None:
    chain = ExternalHarness()
    produce = make_leg(DELTA, Operation("add", ("kv/x", 3)), access=declare(write=["kv/x"]))
    consume = make_leg(GAMMA, Operation("set", ("kv/y", OutputReference(0, "value"))), access=declare(write=["kv/y"]))
    bundle = chain.bundle(produce, consume)
    chain.run(bundle)
    chain.run(yes_verdict(bundle, outputs=((0, "value", 3),)))
    assert (chain.get_reasons(), chain.get(GAMMA, "kv/y")) == (["COMMIT"], 3)


def test_A15_external_verdict_must_assume_the_actual_embedded_output() -> None:
    chain = ExternalHarness()
    produce = make_leg(GAMMA, Operation("add", ("kv/x", 3)), access=declare(write=["kv/x"]))
    consume = make_leg(DELTA, Operation("set", ("kv/y", OutputReference(0, "value"))), access=declare(write=["kv/y"]))
    bundle = chain.bundle(produce, consume)
    chain.run(bundle)
    block = chain.run(yes_verdict(bundle, inputs=[(0, "value", 4)]), yes_verdict(bundle, inputs=[(0, "value", 3)]))
    assert [result.reason for result in block.results] == ["STALE", ""]
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_stale_duplicate_and_excess_certificates_are_rejected() -> None:
    """The limit of eight certificates applies only until the final assumption is known."""
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    wrong = [yes_verdict(second, links=[link(first, assumption=bytes([n]) * 32)]) for n in range(9)]
    right = yes_verdict(second, links=[link(first)])
    block = chain.run(*wrong, wrong[0], yes_verdict(first, EPSILON), yes_verdict(first), right, right)
    reasons = [result.reason for result in block.results]
    assert reasons == [""] * 8 + ["PENDING_FULL", "DUPLICATE", "STALE", "", "", "STALE"]
    assert chain.get_reasons() == ["COMMIT", "COMMIT"]


def test_A9_certificate_with_unreferenced_outputs_is_rejected() -> None:
    """Certificates are free, so padded ones could exhaust every node's memory."""
    chain = ExternalHarness()
    first, second = (chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m")) for _ in range(2))
    chain.run(first, second)
    padded = yes_verdict(second, outputs=tuple((1, f"n{number:04}", 1) for number in range(1_024)))
    assert chain.run(padded, yes_verdict(first)).results[0].reason == "STALE"
    assert chain.get_reasons() == ["COMMIT"]


def test_A9_first_certificate_for_an_assumption_wins() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "k"), write_leg(EPSILON, "k"))
    chain.run(bundle)
    block = chain.run(yes_verdict(bundle), no_verdict(bundle), yes_verdict(bundle, EPSILON))
    assert [result.reason for result in block.results] == ["", "DUPLICATE", ""]
    assert chain.get_reasons() == ["COMMIT"]


def test_A8_commitments_do_not_depend_on_which_rollups_a_node_executes() -> None:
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


def test_A8_restart_before_every_block_gives_the_same_commitments() -> None:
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


def test_A9_verdict_with_an_arbitrary_assumption_is_stale() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    block = chain.run(replace(yes_verdict(bundle), assumption=bytes(32)))
    assert (block.results[0].reason, chain.get_reasons()) == ("STALE", [])


def test_A8_bundles_released_by_one_certificate_are_decided_in_bounded_steps() -> None:
    chain = ExternalHarness()
    first = chain.bundle(write_leg(DELTA, "k"), write_leg(GAMMA, "k"))
    dependents = [chain.bundle(write_leg(GAMMA, "k", add=True)) for _ in range(20)]
    chain.run(first, *dependents)
    chain.engine.begin(make_child(chain.engine.header), [chain.make_item(yes_verdict(first))])
    steps = 1
    while not chain.engine.step(4):
        steps += 1
    assert (steps, len(chain.engine.finish().decisions), chain.get(GAMMA, "kv/k")) == (6, 21, 21)


def test_A8_timeouts_of_one_block_are_processed_in_bounded_steps() -> None:
    chain = ExternalHarness()
    chain.run(*[chain.bundle(write_leg(DELTA, f"k{number}")) for number in range(20)])
    chain.run_until(10)
    chain.engine.begin(make_child(chain.engine.header), [])
    steps = 1
    while not chain.engine.step(4):
        steps += 1
    assert (steps, len(chain.engine.finish().decisions)) == (6, 20)


def test_A11_compacted_history_preserves_resolved_heights() -> None:
    chain = ExternalHarness(runs=frozenset({DELTA}))
    chain.run(chain.bundle(write_leg(DELTA, "a")))
    chain.run(*[chain.bundle(write_leg(DELTA, f"b{number}"), write_leg(ALPHA, f"b{number}")) for number in range(20)])
    chain.run()
    engine = chain.engine
    resolved = [engine.read_state(height, DELTA, "kv/a").resolved_height for height in range(4)]
    assert resolved == [0, 0, 0, 0]
    assert [engine.read_state(height, ALPHA, "kv/a").resolved_height for height in range(4)] == [0, 1, 1, 1]
    assert [len(version.pending) for version in engine._history.iterate_back(3)] == [21, 2, 1, 0]


def test_A9_embedded_legs_run_at_most_twice_when_their_rollups_become_ready_in_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    embedded = range(10, 16)
    more = [Rollup(rollup, f"embedded {rollup}", "key_value", RollupKind.EMBEDDED, ()) for rollup in embedded]
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, rollups=(*EXTERNAL_GENESIS.rollups, *more)))
    blockers = [chain.bundle(write_leg(DELTA, f"w{rollup}"), write_leg(rollup, "h")) for rollup in embedded]
    waiting = chain.bundle(*[write_leg(rollup, "h") for rollup in embedded])
    runs: list[int] = []

    def count(
        runner: BundleRunner, item: PendingItem, bundle: Bundle, participants: Iterable[Participant]
    ) -> TentativeRun:
        found = list(participants)
        runs.extend(participant.rollup for participant in found if bundle.id == waiting.id)
        return run(runner, item, bundle, found)

    run = BundleRunner._run
    chain.run(*blockers, waiting)
    monkeypatch.setattr(BundleRunner, "_run", count)
    chain.run(*[yes_verdict(blocker, DELTA) for blocker in blockers])
    assert chain.get_reasons()[-1] == "COMMIT"
    assert Counter(runs) == {**dict.fromkeys(embedded[:-1], 2), embedded[-1]: 1}


def test_A9_blocked_embedded_leg_is_not_rerun_when_a_dep_is_decided(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = ExternalHarness()
    deps = [chain.bundle(write_leg(EPSILON, f"d{number}")) for number in range(4)]
    use = make_leg(ALPHA, Operation("set", ("kv/m", OutputReference(0, "value"))))
    add = make_leg(DELTA, Operation("add", ("kv/x", 1)), access=declare(write=["kv/x"]))
    bundle = chain.bundle(add, use, deps=tuple(dep.id for dep in deps))
    runs = []

    def count(runner: BundleRunner, item: PendingItem, tried: Bundle) -> TentativeRun:
        runs.append(tried.id)
        return run_embedded(runner, item, tried)

    run_embedded = BundleRunner.run_embedded
    monkeypatch.setattr(BundleRunner, "run_embedded", count)
    chain.run(*deps, bundle)
    chain.run(*[yes_verdict(dep, EPSILON) for dep in deps])
    assert runs.count(bundle.id) == 1
    chain.run(yes_verdict(bundle, outputs=((0, "value", 7),)))
    assert (runs.count(bundle.id), chain.get(ALPHA, "kv/m")) == (2, 7)
