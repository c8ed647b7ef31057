"""Fees, deadlines, suspension and capacity limits for bundles that wait for an external rollup.

Unless a test sets `within`, a bundle ordered at height 1 has its deadline at height 11.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from sequencer.execution.atomicity.pending_table import PendingLimit
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.attestation import HeartbeatAttestation, RootAttestation
from sequencer.protocol.items.bundle import Leg, Operation, OutputReference
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.items.outcome import Reason, Status
from tests.support.core.execution import ALICE, ALPHA, BOB, FEE_BALANCE, GAMMA, make_child, make_leg, transfer
from tests.support.core.external_rollups import (
    DECIDE_WITHIN,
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

BASE, RENT = 1_000, 10
"""The base fee, and the fee per rollup and height spent pending."""
KEY_DEPOSIT = 10_000
"""The amount withheld per embedded key (A25)."""


def get_fee_totals(chain: ExternalHarness) -> tuple[int, int, int]:
    """Return Alice's fee balance and the totals held and burned."""
    held, burned = (int(chain.get(0, key) or 0) for key in ("held", "burned"))
    return chain.engine.get_fee_balance(ALICE), held, burned


def test_A17_maximum_fee_is_held_and_the_excess_refunded() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    block = chain.run(bundle)
    hold, fee = BASE + 2 + RENT * 2 * DECIDE_WITHIN, BASE + 2 + RENT * 2
    hold += KEY_DEPOSIT
    assert (block.results[0].fee, get_fee_totals(chain)) == (hold, (FEE_BALANCE - hold, hold, 0))
    block = chain.run(yes_verdict(bundle))
    assert (block.decisions[0].fee, get_fee_totals(chain)) == (fee, (FEE_BALANCE - fee, 0, fee))


def test_A17_no_verdict_costs_the_full_fee_and_timeout_only_the_base_fee() -> None:
    chain = ExternalHarness()
    rejected, silent = chain.bundle(write_leg(DELTA, "a")), chain.bundle(write_leg(DELTA, "b"))
    chain.run(rejected, silent)
    chain.run(no_verdict(rejected))
    assert chain.blocks[-1].decisions[0].fee == BASE + 1 + RENT
    assert chain.run_until(11).decisions[0].fee == BASE
    assert get_fee_totals(chain) == (FEE_BALANCE - 2 * BASE - 1 - RENT, 0, 2 * BASE + 1 + RENT)


def test_A17_embedded_bundle_pays_nothing_for_waiting() -> None:
    chain = ExternalHarness()
    external = chain.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "m"))
    chain.run(external, chain.bundle(write_leg(GAMMA, "k")))
    chain.run()
    chain.run(yes_verdict(external))
    assert chain.blocks[-1].decisions[1].fee == BASE + 1


def test_A21_missing_verdicts_time_out_at_the_deadline_and_suspend_their_rollups() -> None:
    chain = ExternalHarness()
    chain.run(chain.bundle(write_leg(DELTA, "m"), write_leg(EPSILON, "m")))
    assert chain.run_until(10).decisions == ()
    chain.run()
    assert chain.get_reasons() == ["TIMEOUT:delta,epsilon"]
    assert [chain.engine.is_suspended(rollup) for rollup in (ALPHA, DELTA, EPSILON)] == [False, True, True]


def test_A21_certificate_in_the_deadline_block_counts() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    chain.run_until(10)
    chain.run(yes_verdict(bundle))
    assert chain.get_reasons() == ["COMMIT"]


def test_A21_decided_bundle_leaves_the_deadline_index() -> None:
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"), within=200)
    chain.run(bundle)
    chain.run(yes_verdict(bundle))
    assert dict(chain.engine._coordinator._table._due) == {}


def test_A16_decided_bundle_leaves_the_index_of_its_undecided_deps() -> None:
    chain = ExternalHarness()
    slow, failing = chain.bundle(write_leg(DELTA, "a"), within=200), chain.bundle(write_leg(DELTA, "b"))
    bundle = chain.bundle(write_leg(ALPHA, "m"), deps=(slow.id, failing.id))
    chain.run(slow, failing, bundle)
    chain.run(no_verdict(failing))
    assert chain.get_reasons()[1:] == [f"DEP:{failing.id.hex()}"]
    assert dict(chain.engine._coordinator._table._dependents) == {}


def test_A8_verdict_counts_if_its_ancestor_times_out_in_the_same_deadline_block() -> None:
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    chain.run(yes_verdict(second, links=[link(first, Status.ABORT)]))
    chain.run_until(11)
    assert chain.get_reasons() == ["TIMEOUT:delta", "COMMIT"]


def test_A13_timeout_suspends_only_after_the_full_grace_period() -> None:
    """The grace period is 6 heights and starts when the ancestor is decided."""
    for wait, is_suspended in ((6, False), (5, True)):
        chain = ExternalHarness()
        ancestor = chain.bundle(write_leg(DELTA, "k"), write_leg(EPSILON, "k"), within=50)
        late = chain.bundle(write_leg(DELTA, "k"))
        chain.run(ancestor, late)
        chain.run_until(wait - 1)
        chain.run(no_verdict(ancestor, EPSILON), yes_verdict(ancestor))
        chain.run_until(11)
        assert (chain.get_reasons(), chain.engine.is_suspended(DELTA)) == (["TIMEOUT:delta"], is_suspended)


def test_A13_bundle_on_a_suspended_rollup_aborts_immediately_for_the_base_fee() -> None:
    chain = ExternalHarness()
    chain.run(chain.bundle(write_leg(DELTA, "m"), write_leg(EPSILON, "m")))
    chain.run_until(11)
    result = chain.run(chain.bundle(write_leg(EPSILON, "n"), write_leg(DELTA, "n"))).results[0]
    assert (result.status, result.reason, result.fee) == (Status.ABORT, "SUSPENDED:delta", BASE)
    assert (chain.engine.get_sequence(ALICE, 0), chain.engine.pending) == (2, ())


def test_A13_only_a_heartbeat_between_suspension_and_current_height_lifts_it() -> None:
    chain = ExternalHarness()
    chain.run(chain.bundle(write_leg(DELTA, "m")))
    chain.run_until(12)
    heartbeats = [HeartbeatAttestation(DELTA, height) for height in (11, 13, 14)] + [HeartbeatAttestation(EPSILON, 12)]
    block = chain.run(*heartbeats)
    assert [result.reason for result in block.results] == ["STALE"] * 4
    block = chain.run(
        HeartbeatAttestation(DELTA, 12), HeartbeatAttestation(DELTA, 13), chain.bundle(write_leg(DELTA, "n"))
    )
    assert [result.status for result in block.results] == [Status.COMMIT, Status.INADMISSIBLE, Status.PENDING]


@pytest.mark.parametrize(
    ("limit", "max_joint", "max_items", "legs"),
    [
        (PendingLimit.ITEMS, 1, 2, [write_leg(DELTA)]),
        (PendingLimit.JOINT_BUNDLES, 2, 100, [write_leg(ALPHA), write_leg(DELTA)]),
        (PendingLimit.PARTNER_SHARE, 8, 100, [write_leg(ALPHA), write_leg(DELTA)]),
        (PendingLimit.WORK, 1, 10, [make_leg(DELTA, *[Operation("a", ())] * 64, access=())] * 2),
        (PendingLimit.EXCESS_BYTES, 1, 10, [write_leg(DELTA, read=map(str, range(256)))] * 3),
        (PendingLimit.DEPENDENCY_EDGES, 1, 100, [write_leg(EPSILON, read=map(str, range(40)))]),
    ],
)
def test_A3_dry_run_names_the_limit_that_was_hit(
    limit: PendingLimit, max_joint: int, max_items: int, legs: list[Leg]
) -> None:
    parameters = replace(
        EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=max_joint, max_pending_items_per_rollup=max_items
    )
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    if limit is PendingLimit.DEPENDENCY_EDGES:
        chain.run(*[chain.bundle(write_leg(EPSILON, str(key))) for key in range(40)])
    chain.run(*[chain.bundle(*legs) for _ in range(40)])
    rejection = chain.engine.dry_run(chain.bundle(*legs, channel=1)).rejection
    assert rejection is not None
    assert rejection.reason is Reason.PENDING_FULL
    assert f"'{limit}'" in rejection.detail


def test_A3_joint_limit_rejects_without_charge_and_admits_single_rollup_bundles() -> None:
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=2, max_pending_items_per_rollup=4)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    joint = [chain.bundle(write_leg(DELTA, f"a{n}"), write_leg(EPSILON, f"a{n}")) for n in range(3)]
    single = replace(chain.bundle(write_leg(DELTA, "b")), sequence=2)
    block = chain.run(*joint, single)
    assert [result.reason for result in block.results] == ["", "", "PENDING_FULL", ""]
    assert (block.results[2].fee, chain.engine.get_sequence(ALICE, 0)) == (0, 3)


def test_A3_one_partner_can_take_three_quarters_of_the_joint_slots() -> None:
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=16)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    blockers = [chain.bundle(write_leg(ALPHA, f"{n}"), write_leg(EPSILON, f"{n}"), within=256) for n in range(13)]
    block = chain.run(*blockers)
    assert [result.reason for result in block.results] == [""] * 12 + ["PENDING_FULL"]
    chain.restart()
    honest = [chain.bundle(write_leg(ALPHA, f"h{n}"), write_leg(DELTA, f"h{n}"), channel=1) for n in range(4)]
    block = chain.run(blockers[12], *honest)
    assert [result.reason for result in block.results] == ["PENDING_FULL", "", "", "", "PENDING_FULL"]
    block = chain.run(*map(yes_verdict, honest[:3]), no_verdict(blockers[0], EPSILON), blockers[12], honest[3])
    assert [result.status for result in block.results[4:]] == [Status.PENDING] * 2


def test_A3_bundles_with_several_partners_do_not_use_the_share_of_a_healthy_partner() -> None:
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=32)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    several = [chain.bundle(*[write_leg(r, f"{n}") for r in (ALPHA, DELTA, EPSILON)], within=256) for n in range(25)]
    pairs = [
        chain.bundle(write_leg(ALPHA, f"p{n}"), write_leg(EPSILON, f"p{n}"), channel=1, within=256) for n in range(7)
    ]
    block = chain.run(*several, *pairs)
    assert [result.reason for result in block.results] == [*[""] * 24, "PENDING_FULL", *[""] * 6, "PENDING_FULL"]
    chain.restart()
    honest = chain.bundle(write_leg(ALPHA, "h"), write_leg(DELTA, "h"), channel=2)
    assert chain.run(*map(yes_verdict, several[:24]), honest).results[-1].status is Status.PENDING


@pytest.mark.parametrize(("slots", "held"), [(1, 1), (2, 2), (3, 3), (4, 3), (5, 4), (6, 5), (7, 6), (8, 6), (9, 7)])
def test_A3_partner_share_leaves_a_free_slot_if_there_are_at_least_four(slots: int, held: int) -> None:
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=slots))
    )
    block = chain.run(*[chain.bundle(write_leg(ALPHA, f"{n}"), write_leg(EPSILON, f"{n}")) for n in range(slots + 1)])
    assert [result.status for result in block.results].count(Status.PENDING) == held


def test_A3_item_limit_rejects_embedded_bundles_only_if_they_would_wait() -> None:
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=1, max_pending_items_per_rollup=2)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    external = chain.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "k"))
    chain.run(external, chain.bundle(write_leg(GAMMA, "k")))
    waiting, free = chain.bundle(write_leg(GAMMA, "k")), chain.bundle(write_leg(GAMMA, "free"), channel=1)
    block = chain.run(waiting, free)
    assert [result.reason for result in block.results] == ["PENDING_FULL", ""]
    assert chain.run(yes_verdict(external), waiting).results[1].status is Status.COMMIT


HEAVY = {
    "operations": [make_leg(DELTA, *[Operation("set", ("kv/a", 1))] * 64, access=())] * 3,
    "declared keys": [write_leg(DELTA, read=[f"{number:03}" for number in range(256)])] * 3,
    "references": [
        make_leg(DELTA, access=()),
        *[make_leg(DELTA, *[Operation("a", (OutputReference(0, "a"),) * 4)] * 8)] * 12,
    ],
}


@pytest.mark.parametrize("legs", HEAVY.values(), ids=HEAVY)
def test_A3_work_limit_rejects_heavy_bundles_only(legs: list[Leg], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.execution.atomicity.pending_table.EXCESS_BYTES_PER_SLOT", 1 << 20)
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=10))
    )
    heavy = [chain.bundle(*legs) for _ in range(5)]
    assert {bundle.work for bundle in heavy} == {49}
    light = replace(chain.bundle(write_leg(DELTA, "light")), sequence=heavy[4].sequence)
    block = chain.run(*heavy, light)
    assert [result.reason for result in block.results] == [""] * 4 + ["PENDING_FULL", ""]


@pytest.mark.parametrize(
    "leg",
    [
        make_leg(DELTA, *[Operation("set", ("kv/a", bytes(1_024)))] * 20),
        make_leg(DELTA, *[Operation("a", ("ab",) * 8)] * 60),
    ],
    ids=["large values", "many objects"],
)
def test_A3_size_limit_rejects_large_bundles_with_little_work(leg: Leg) -> None:
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=10))
    )
    block = chain.run(*[chain.bundle(leg) for _ in range(3)], chain.bundle(write_leg(DELTA, "small"), channel=1))
    assert [result.reason for result in block.results] == ["", "", "PENDING_FULL", ""]


def test_A3_edge_limit_rejects_only_items_with_ancestors() -> None:
    """Forty readers of 40 keys use the whole budget of 16 * 100 edges."""
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=100))
    )
    keys = [f"{number:02}" for number in range(40)]
    chain.run(*[chain.bundle(write_leg(DELTA, key)) for key in keys])
    readers = [chain.bundle(write_leg(DELTA, f"own{number}", read=keys)) for number in range(41)]
    free = replace(chain.bundle(write_leg(DELTA, "free")), sequence=readers[40].sequence)
    block = chain.run(*readers, free)
    assert [result.reason for result in block.results] == [""] * 40 + ["PENDING_FULL", ""]
    chain.restart()
    late = replace(chain.bundle(write_leg(DELTA, "late", read=keys[:1])), sequence=free.sequence + 1)
    assert chain.run(late).results[0].reason == "PENDING_FULL"


def test_A3_edge_limit_does_not_count_the_edges_of_the_new_item() -> None:
    """Counting them would be unpaid work for an item that may be rejected."""
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=100))
    )
    keys = [f"{number:02}" for number in range(30)]
    chain.run(*[chain.bundle(write_leg(DELTA, key)) for key in keys])
    readers = [chain.bundle(write_leg(DELTA, f"own{number}", read=keys)) for number in range(55)]
    block = chain.run(*readers)
    assert [result.reason for result in block.results] == [""] * 54 + ["PENDING_FULL"]


@pytest.mark.parametrize("root_count", [0, 18], ids=["items", "ancestors"])
def test_A3_cost_of_a_rejection_is_independent_of_the_backlog(root_count: int) -> None:
    calls = []
    for waiting in (200, 290):
        max_items = (waiting - root_count) * root_count // 16 or waiting
        parameters = replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=max_items)
        chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
        roots = [f"root{number}" for number in range(root_count)]
        chain.run(*[chain.bundle(write_leg(DELTA, root)) for root in roots])
        own = [[f"{number}.{key}" for key in range(9)] for number in range(waiting - root_count)]
        chain.run(*[chain.bundle(write_leg(DELTA, keys[0], read=[*roots, *keys[1:]])) for keys in own])
        late = chain.bundle(make_leg(DELTA, transfer(BOB, 1)))
        rejection = chain.engine.dry_run(late).rejection
        assert (len(chain.engine.pending), rejection and rejection.reason) == (waiting, Reason.PENDING_FULL)
        calls.append(count_all_calls(partial(chain.engine.dry_run, late)))
    assert calls[0] == calls[1]


@pytest.mark.parametrize("aborting_rollup", [ALPHA, EPSILON], ids=["rejected", "suspended"])
def test_A8_cost_of_an_immediate_abort_is_independent_of_the_backlog(aborting_rollup: int) -> None:
    calls = []
    for waiting in (200, 290):
        chain = ExternalHarness()
        chain.run(chain.bundle(write_leg(EPSILON, "m")))
        chain.run_until(11)
        chain.run(*[chain.bundle(write_leg(DELTA, f"{number}")) for number in range(waiting)])
        rejected = transfer(BOB, 2**63)
        late = chain.bundle(make_leg(DELTA, Operation("set", ("kv/z", 1))), make_leg(aborting_rollup, rejected))
        chain.engine.begin(make_child(chain.engine.header), [chain.make_item(late)])
        calls.append(count_all_calls(partial(chain.engine.step, 1)))
        assert chain.engine.finish().results[0].status is Status.ABORT
        assert (len(chain.engine.pending), chain.engine.get_waits(late.id)) == (waiting, ())
    assert calls[0] == calls[1]


def test_dry_run_during_a_block_does_not_execute_pending_bundles() -> None:
    calls = []
    for count in (1, 64):
        chain = ExternalHarness()
        heavy = make_leg(GAMMA, *[Operation("add", ("kv/m", 1))] * count, access=declare(write=["kv/m"]))
        chain.run(chain.bundle(heavy, write_leg(DELTA, "m")))
        probe = chain.bundle(write_leg(ALPHA, "m"))
        chain.engine.begin(make_child(chain.engine.header), [])
        calls.append(count_all_calls(partial(chain.engine.dry_run, probe)))
    assert calls[0] == calls[1]


def count_all_calls(run: Callable[[], object]) -> int:
    """Count the function calls that `run` makes, as a deterministic measure of cost."""
    events: Counter[str] = Counter()
    sys.setprofile(lambda frame, event, argument: events.update((event,)))
    try:
        run()
    finally:
        sys.setprofile(None)
    return events["call"] + events["c_call"]


def test_A11_external_rollup_entry_holds_the_latest_certified_roots() -> None:
    chain = ExternalHarness()
    genesis_entry = chain.run().exec_entries[DELTA]
    chain.run()
    root = RootAttestation(DELTA, 2, 1, b"s" * 32, b"r" * 32, b"o" * 32)
    block = chain.run(root, root, replace(root, height=1), replace(root, height=3))
    assert [result.reason for result in block.results] == ["", "STALE", "STALE", "STALE"]
    assert block.exec_entries[DELTA] == ExecutionEntry(DELTA, 1, b"s" * 32, b"r" * 32, b"o" * 32)
    assert (genesis_entry.resolved_height, genesis_entry.namespace) == (0, DELTA)
    chain.restart()
    assert chain.run().exec_entries[DELTA] == block.exec_entries[DELTA]


def test_A11_roots_that_an_executor_signs_exclude_pending_bundles() -> None:
    chain = ExternalHarness(runs=frozenset({DELTA}))
    before = chain.engine.get_local_entry(DELTA)
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    during = chain.engine.get_local_entry(DELTA)
    chain.run(yes_verdict(bundle))
    after = chain.engine.get_local_entry(DELTA)
    entries = [entry for entry in (before, during, after) if entry is not None]
    assert [entry.resolved_height for entry in entries] == [0, 0, 2]
    assert [entry.state_root == entries[0].state_root for entry in entries] == [True, True, False]


@pytest.mark.parametrize("forged", ["verdict", "outputs"])
def test_A12_executor_freezes_its_rollup_on_a_false_certificate(forged: str) -> None:
    chain, honest = ExternalHarness(runs=frozenset({DELTA})), ExternalHarness()
    for each in (chain, honest):
        failing = make_leg(DELTA, transfer(BOB, 2**63))
        produce = make_leg(DELTA, Operation("add", ("kv/x", 3)), access=declare(write=["kv/x"]))
        consume = make_leg(
            GAMMA, Operation("set", ("kv/y", OutputReference(0, "value"))), access=declare(write=["kv/y"])
        )
        bundle = each.bundle(failing, write_leg(GAMMA, "y")) if forged == "verdict" else each.bundle(produce, consume)
        each.run(bundle)
        each.run(yes_verdict(bundle, outputs=() if forged == "verdict" else ((0, "value", 4),)))
        assert each.get_reasons() == ["COMMIT"]
        each.run(each.bundle(write_leg(DELTA, "later")))
    assert chain.engine.commitment == honest.engine.commitment
    assert (chain.engine.is_frozen(DELTA), chain.engine.get_local_entry(DELTA)) == (True, None)
    assert chain.get(GAMMA, "kv/y") == (1 if forged == "verdict" else 4)
    with pytest.raises(LocalError, match=f"rollup {DELTA}"):
        chain.get(DELTA, "kv/x")
    chain.restart()
    assert chain.engine.is_frozen(DELTA)


def test_dry_run_with_pending_bundles_changes_nothing_before_or_during_a_block() -> None:
    chain, same = ExternalHarness(), ExternalHarness()
    for each in (chain, same):
        external = each.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "m"))
        each.run(external)
        probes = [each.bundle(write_leg(GAMMA, "k"), channel=1), each.bundle(write_leg(DELTA, "m"), channel=2)]
        items = [each.make_item(yes_verdict(external)), each.make_item(each.bundle(write_leg(ALPHA, "z")))]
        if each is chain:
            at_rest = [chain.engine.dry_run(probe) for probe in probes]
        each.engine.begin(make_child(each.engine.header), items)
        each.engine.step(1)
        if each is chain:
            in_between = [chain.engine.dry_run(probe) for probe in probes]
            assert in_between == at_rest
        while not each.engine.step(1):
            pass
        each.blocks.append(each.engine.finish())
    assert chain.blocks == same.blocks
    assert chain.engine.take_snapshot() == same.engine.take_snapshot()
    assert [check.unevaluated_rollups for check in at_rest] == [(), (DELTA,)]
