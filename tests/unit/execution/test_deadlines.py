"""What waiting costs, how long it may last, and who is shut out. # A3 A11 A12 A13 A17 A21"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from sequencer.errors import LocalError
from sequencer.types.attestation import HeartbeatAttestation, RootAttestation
from sequencer.types.bundle import Leg, Operation, OutputReference
from sequencer.types.leaves import ExecutionEntry
from sequencer.types.outcome import Reason, Status
from tests.support.execution import ALICE, ALPHA, BOB, FEE_BALANCE, GAMMA, make_child, make_leg, transfer
from tests.support.external_rollups import (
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


def get_purse(chain: ExternalHarness) -> tuple[int, int, int]:
    """Return ALICE's deposit, what is held and what is burned."""
    held, burned = (int(chain.get(0, key) or 0) for key in ("held", "burned"))
    return chain.engine.get_fee_balance(ALICE), held, burned


def test_A17_the_most_it_can_cost_is_held_and_the_rest_comes_back() -> None:
    """Base, operations and rent for two rollups over ten heights; decided after one."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    block = chain.run(bundle)
    hold, fee = BASE + 2 + RENT * 2 * DECIDE_WITHIN, BASE + 2 + RENT * 2
    assert (block.results[0].fee, get_purse(chain)) == (hold, (FEE_BALANCE - hold, hold, 0))
    block = chain.run(yes_verdict(bundle))
    assert (block.decisions[0].fee, get_purse(chain)) == (fee, (FEE_BALANCE - fee, 0, fee))


def test_A17_abort_costs_as_much_as_commit_and_timeout_the_base_alone() -> None:
    """A rollup's silence is not the payer's fault."""
    chain = ExternalHarness()
    refused, silent = chain.bundle(write_leg(DELTA, "a")), chain.bundle(write_leg(DELTA, "b"))
    chain.run(refused, silent)
    chain.run(no_verdict(refused))
    assert chain.blocks[-1].decisions[0].fee == BASE + 1 + RENT
    assert chain.run_until(11).decisions[0].fee == BASE
    assert get_purse(chain) == (FEE_BALANCE - 2 * BASE - 1 - RENT, 0, 2 * BASE + 1 + RENT)


def test_A17_native_bundle_that_had_to_wait_pays_no_rent() -> None:
    """It did not choose to."""
    chain = ExternalHarness()
    split = chain.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "m"))
    chain.run(split, chain.bundle(write_leg(GAMMA, "k")))
    chain.run()
    chain.run(yes_verdict(split))
    assert chain.blocks[-1].decisions[1].fee == BASE + 1


def test_A21_silence_ends_at_the_deadline_and_suspends_the_rollup() -> None:
    """Height 1 and ten more; every rollup that said nothing is named."""
    chain = ExternalHarness()
    chain.run(chain.bundle(write_leg(DELTA, "m"), write_leg(EPSILON, "m")))
    assert chain.run_until(10).decisions == ()
    chain.run()
    assert chain.get_reasons() == ["TIMEOUT:delta,epsilon"]
    assert [chain.engine.is_suspended(rollup) for rollup in (ALPHA, DELTA, EPSILON)] == [False, True, True]


def test_A21_certificate_in_the_last_block_is_in_time() -> None:
    """Deadlines are looked at when the block ends."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    chain.run_until(10)
    chain.run(yes_verdict(bundle))
    assert chain.get_reasons() == ["COMMIT"]


def test_A21_deadline_of_what_is_decided_is_forgotten_at_once() -> None:
    """It may lie 256 heights ahead, and a bundle is not kept in memory for so long."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "m"), within=200)
    chain.run(bundle)
    chain.run(yes_verdict(bundle))
    assert dict(chain.engine._coordinator._table._due) == {}


def test_A16_bundle_that_is_decided_is_not_kept_for_a_dep_that_is_open() -> None:
    """One dep aborts and so does the bundle; the other one may be undecided for 256 heights."""
    chain = ExternalHarness()
    slow, failing = chain.bundle(write_leg(DELTA, "a"), within=200), chain.bundle(write_leg(DELTA, "b"))
    bundle = chain.bundle(write_leg(ALPHA, "m"), deps=(slow.id, failing.id))
    chain.run(slow, failing, bundle)
    chain.run(no_verdict(failing))
    assert chain.get_reasons()[1:] == [f"DEP:{failing.id.hex()}"]
    assert dict(chain.engine._coordinator._table._dependents) == {}


def test_A8_verdict_that_rests_on_what_times_out_in_the_same_block_still_counts() -> None:
    """Both are due; the second is decided by the rule, because the first is looked at before."""
    chain = ExternalHarness()
    first, second = chain.bundle(write_leg(DELTA, "k")), chain.bundle(write_leg(DELTA, "k"))
    chain.run(first, second)
    chain.run(yes_verdict(second, links=[link(first, Status.ABORT)]))
    chain.run_until(11)
    assert chain.get_reasons() == ["TIMEOUT:delta", "COMMIT"]


def test_A13_rollup_whose_executors_had_no_time_is_not_suspended() -> None:
    """What delta rests on is known five heights before the deadline only; F + 5 = 6 are due to it."""
    for wait, is_suspended in ((6, False), (5, True)):
        chain = ExternalHarness()
        ancestor = chain.bundle(write_leg(DELTA, "k"), write_leg(EPSILON, "k"), within=50)
        late = chain.bundle(write_leg(DELTA, "k"))
        chain.run(ancestor, late)
        chain.run_until(wait - 1)
        chain.run(no_verdict(ancestor, EPSILON), yes_verdict(ancestor))
        chain.run_until(11)
        assert (chain.get_reasons(), chain.engine.is_suspended(DELTA)) == (["TIMEOUT:delta"], is_suspended)


def test_A13_bundle_of_a_suspended_rollup_aborts_at_once_for_the_base() -> None:
    """Its sequence is used, nobody waits; the lowest suspended rollup is named."""
    chain = ExternalHarness()
    chain.run(chain.bundle(write_leg(DELTA, "m"), write_leg(EPSILON, "m")))
    chain.run_until(11)
    result = chain.run(chain.bundle(write_leg(EPSILON, "n"), write_leg(DELTA, "n"))).results[0]
    assert (result.status, result.reason, result.fee) == (Status.ABORT, "SUSPENDED:delta", BASE)
    assert (chain.engine.get_sequence(ALICE, 0), chain.engine.pending) == (2, ())


def test_A13_beat_lifts_the_suspension_and_only_a_newer_one() -> None:
    """Of a height above that of the suspension and below its own."""
    chain = ExternalHarness()
    chain.run(chain.bundle(write_leg(DELTA, "m")))
    chain.run_until(12)
    beats = [HeartbeatAttestation(DELTA, height) for height in (11, 13, 14)] + [HeartbeatAttestation(EPSILON, 12)]
    block = chain.run(*beats)
    assert [result.reason for result in block.results] == ["STALE"] * 4
    block = chain.run(
        HeartbeatAttestation(DELTA, 12), HeartbeatAttestation(DELTA, 13), chain.bundle(write_leg(DELTA, "n"))
    )
    assert [result.status for result in block.results] == [Status.COMMIT, Status.INADMISSIBLE, Status.PENDING]


def test_A13_rollup_that_answers_in_the_last_block_holds_up_others_unpunished() -> None:
    """What is open: a corrupt rollup can make a hot key of delta wait for 256 heights, for the fees of one bundle."""
    chain = ExternalHarness()
    hostage = chain.bundle(write_leg(DELTA, "hot"), write_leg(EPSILON, "x"), within=256)
    chain.run(hostage, chain.bundle(write_leg(DELTA, "hot"), channel=1, within=64))
    chain.run(yes_verdict(hostage))
    assert chain.run_until(65).decisions[0].reason == "TIMEOUT:delta"
    chain.run_until(256)
    (decision,) = chain.run(yes_verdict(hostage, EPSILON)).decisions
    assert (decision.status, decision.fee) == (Status.COMMIT, BASE + 2 + RENT * 2 * 256)
    assert not any(chain.engine.is_suspended(rollup) for rollup in (DELTA, EPSILON))


def test_A3_cap_of_joint_bundles_leaves_the_next_item_untouched() -> None:
    """One bundle too many neither pays nor uses its sequence; a bundle of one rollup still finds room."""
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=2, max_pending_items_per_rollup=4)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    joint = [chain.bundle(write_leg(DELTA, f"a{n}"), write_leg(EPSILON, f"a{n}")) for n in range(3)]
    single = replace(chain.bundle(write_leg(DELTA, "b")), sequence=2)
    block = chain.run(*joint, single)
    assert [result.reason for result in block.results] == ["", "", "PENDING_FULL", ""]
    assert (block.results[2].fee, chain.engine.get_sequence(ALICE, 0)) == (0, 3)


def test_A3_silent_rollup_fills_three_quarters_of_the_places_of_another() -> None:
    """What it holds up leaves room for bundles of rollups that live: also after a restart, and in a quarter of it."""
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=16)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    hostages = [chain.bundle(write_leg(ALPHA, f"{n}"), write_leg(EPSILON, f"{n}"), within=256) for n in range(13)]
    block = chain.run(*hostages)
    assert [result.reason for result in block.results] == [""] * 12 + ["PENDING_FULL"]
    chain.restart()
    honest = [chain.bundle(write_leg(ALPHA, f"h{n}"), write_leg(DELTA, f"h{n}"), channel=1) for n in range(4)]
    block = chain.run(hostages[12], *honest)
    assert [result.reason for result in block.results] == ["PENDING_FULL", "", "", "", "PENDING_FULL"]
    block = chain.run(*map(yes_verdict, honest[:3]), no_verdict(hostages[0], EPSILON), hostages[12], honest[3])
    assert [result.status for result in block.results[4:]] == [Status.PENDING] * 2


def test_A3_silent_rollup_takes_no_place_in_the_name_of_a_living_one() -> None:
    """Bundles that touch delta too, which has answered long ago, fill what is for bundles over several, not delta's."""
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


@pytest.mark.parametrize(("places", "held"), [(1, 1), (2, 2), (3, 3), (4, 3), (5, 4), (6, 5), (7, 6), (8, 6), (9, 7)])
def test_A3_one_place_is_left_from_four_on(places: int, held: int) -> None:
    """Of fewer there is no quarter that could be kept free; a bundle over two rollups must find room all the same."""
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=places))
    )
    block = chain.run(*[chain.bundle(write_leg(ALPHA, f"{n}"), write_leg(EPSILON, f"{n}")) for n in range(places + 1)])
    assert [result.status for result in block.results].count(Status.PENDING) == held


def test_A3_cap_of_all_that_waits_holds_native_bundles_only_if_they_would_wait() -> None:
    """What is decided at its position needs no room."""
    parameters = replace(EXTERNAL_GENESIS.parameters, max_joint_bundles_per_rollup=1, max_pending_items_per_rollup=2)
    chain = ExternalHarness(replace(EXTERNAL_GENESIS, parameters=parameters))
    split = chain.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "k"))
    chain.run(split, chain.bundle(write_leg(GAMMA, "k")))
    waiting, free = chain.bundle(write_leg(GAMMA, "k")), chain.bundle(write_leg(GAMMA, "free"), channel=1)
    block = chain.run(waiting, free)
    assert [result.reason for result in block.results] == ["PENDING_FULL", ""]
    assert chain.run(yes_verdict(split), waiting).results[1].status is Status.COMMIT


HEAVY = {
    "operations": [make_leg(DELTA, *[Operation("set", ("kv/a", 1))] * 64, access=())] * 3,
    "declared keys": [write_leg(DELTA, read=[f"{number:03}" for number in range(256)])] * 3,
    "references": [make_leg(DELTA, access=()), make_leg(DELTA, *[Operation("a", (OutputReference(0, "a"),) * 8)] * 64)],
}


@pytest.mark.parametrize("legs", HEAVY.values(), ids=HEAVY)
def test_A3_cap_of_work_holds_heavy_bundles_and_no_light_ones(legs: list[Leg]) -> None:
    """One certificate may set all of them free, in one block."""
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=10))
    )
    heavy = [chain.bundle(*legs) for _ in range(5)]
    assert {bundle.work for bundle in heavy} == {49}
    light = replace(chain.bundle(write_leg(DELTA, "light")), sequence=heavy[4].sequence)
    block = chain.run(*heavy, light)
    assert [result.reason for result in block.results] == [""] * 4 + ["PENDING_FULL", ""]


def test_A3_cap_of_direct_ancestors_holds_what_rests_on_much_and_nothing_else() -> None:
    """Describing what waits costs as much as it has ancestors: 40 readers of 40 keys fill what 100 items may have."""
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


def test_A3_cap_of_direct_ancestors_does_not_ask_for_those_of_the_next_item() -> None:
    """Counting them takes as long as finding them, and who is refused pays nothing: the last may have any number."""
    chain = ExternalHarness(
        replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=100))
    )
    keys = [f"{number:02}" for number in range(30)]
    chain.run(*[chain.bundle(write_leg(DELTA, key)) for key in keys])
    readers = [chain.bundle(write_leg(DELTA, f"own{number}", read=keys)) for number in range(55)]
    block = chain.run(*readers)
    assert [result.reason for result in block.results] == [""] * 54 + ["PENDING_FULL"]


@pytest.mark.parametrize("root_count", [0, 18], ids=["items", "ancestors"])
def test_A3_refusal_costs_the_same_however_much_waits(root_count: int) -> None:
    """Who is refused pays nothing, so it must not matter how many items, with how many keys, it would rest on."""
    calls = []
    for waiting in (200, 290):
        most = (waiting - root_count) * root_count // 16 or waiting
        parameters = replace(EXTERNAL_GENESIS.parameters, max_pending_items_per_rollup=most)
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


@pytest.mark.parametrize("refuser", [ALPHA, EPSILON], ids=["refused", "suspended"])
def test_A8_abort_at_its_position_costs_the_same_however_much_waits(refuser: int) -> None:
    """Nobody ever rests on it, so its own ancestors are not looked for, nor remembered."""
    calls = []
    for waiting in (200, 290):
        chain = ExternalHarness()
        chain.run(chain.bundle(write_leg(EPSILON, "m")))
        chain.run_until(11)
        chain.run(*[chain.bundle(write_leg(DELTA, f"{number}")) for number in range(waiting)])
        refused = transfer(BOB, 2**63)
        late = chain.bundle(make_leg(DELTA, Operation("set", ("kv/z", 1))), make_leg(refuser, refused))
        chain.engine.begin(make_child(chain.engine.header), [chain.make_item(late)])
        calls.append(count_all_calls(partial(chain.engine.step, 1)))
        assert chain.engine.finish().results[0].status is Status.ABORT
        assert (len(chain.engine.pending), chain.engine.get_waits(late.id)) == (waiting, ())
    assert calls[0] == calls[1]


def test_check_while_a_block_is_under_way_runs_nothing_that_waits() -> None:
    """Anybody may ask once per height, and the core answers: what is open may have thousands of operations."""
    calls = []
    for count in (1, 64):
        chain = ExternalHarness()
        heavy = make_leg(GAMMA, *[Operation("add", ("kv/m", 1))] * count, access=declare(write=["kv/m"]))
        chain.run(chain.bundle(heavy, write_leg(DELTA, "m")))
        asked = chain.bundle(write_leg(ALPHA, "m"))
        chain.engine.begin(make_child(chain.engine.header), [])
        calls.append(count_all_calls(partial(chain.engine.dry_run, asked)))
    assert calls[0] == calls[1]


def count_all_calls(run: Callable[[], object]) -> int:
    """Return how many functions `run` calls, built-in ones too."""
    events: Counter[str] = Counter()
    sys.setprofile(lambda frame, event, argument: events.update((event,)))
    try:
        run()
    finally:
        sys.setprofile(None)
    return events["call"] + events["c_call"]


def test_A11_row_of_a_split_rollup_is_the_one_certified_last() -> None:
    """A newer root replaces it; an older one, or one of a height that is not over, is stale."""
    chain = ExternalHarness()
    genesis_row = chain.run().exec_entries[DELTA]
    chain.run()
    root = RootAttestation(DELTA, 2, 1, b"s" * 32, b"r" * 32, b"o" * 32)
    block = chain.run(root, root, replace(root, height=1), replace(root, height=3))
    assert [result.reason for result in block.results] == ["", "STALE", "STALE", "STALE"]
    assert block.exec_entries[DELTA] == ExecutionEntry(DELTA, 1, b"s" * 32, b"r" * 32, b"o" * 32)
    assert (genesis_row.resolved_height, genesis_row.namespace) == (0, DELTA)
    chain.restart()
    assert chain.run().exec_entries[DELTA] == block.exec_entries[DELTA]


def test_A11_own_row_shows_settled_effects_only() -> None:
    """What an executor may certify: neither a soft result nor a height at which something is open."""
    chain = ExternalHarness(runs=frozenset({DELTA}))
    before = chain.engine.get_local_entry(DELTA)
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    during = chain.engine.get_local_entry(DELTA)
    chain.run(yes_verdict(bundle))
    after = chain.engine.get_local_entry(DELTA)
    rows = [row for row in (before, during, after) if row is not None]
    assert [row.resolved_height for row in rows] == [0, 0, 2]
    assert [row.state_root == rows[0].state_root for row in rows] == [True, True, False]


@pytest.mark.parametrize("lie", ["verdict", "outputs"])
def test_A12_executor_that_computes_otherwise_freezes_the_rollup(lie: str) -> None:
    """More than f_r lied: the native leg stands as everywhere, and no state with a part of the bundle is shown."""
    chain, honest = ExternalHarness(runs=frozenset({DELTA})), ExternalHarness()
    for each in (chain, honest):
        failing = make_leg(DELTA, transfer(BOB, 2**63))
        produce = make_leg(DELTA, Operation("add", ("kv/x", 3)), access=declare(write=["kv/x"]))
        consume = make_leg(
            GAMMA, Operation("set", ("kv/y", OutputReference(0, "value"))), access=declare(write=["kv/y"])
        )
        bundle = each.bundle(failing, write_leg(GAMMA, "y")) if lie == "verdict" else each.bundle(produce, consume)
        each.run(bundle)
        each.run(yes_verdict(bundle, outputs=() if lie == "verdict" else ((0, "value", 4),)))
        assert each.get_reasons() == ["COMMIT"]
        each.run(each.bundle(write_leg(DELTA, "later")))
    assert chain.engine.commitment == honest.engine.commitment
    assert (chain.engine.is_frozen(DELTA), chain.engine.get_local_entry(DELTA)) == (True, None)
    assert chain.get(GAMMA, "kv/y") == (1 if lie == "verdict" else 4)
    with pytest.raises(LocalError, match="rollup 4 is not executed here"):
        chain.get(DELTA, "kv/x")
    chain.restart()
    assert chain.engine.is_frozen(DELTA)


def test_check_bundle_on_a_chain_with_open_bundles_changes_nothing() -> None:
    """Neither at rest nor in the middle of a block; the answers are about the newest finished block."""
    chain, same = ExternalHarness(), ExternalHarness()
    for each in (chain, same):
        split = each.bundle(write_leg(GAMMA, "k"), write_leg(DELTA, "m"))
        each.run(split)
        questions = [each.bundle(write_leg(GAMMA, "k"), channel=1), each.bundle(write_leg(DELTA, "m"), channel=2)]
        items = [each.make_item(yes_verdict(split)), each.make_item(each.bundle(write_leg(ALPHA, "z")))]
        if each is chain:
            at_rest = [chain.engine.dry_run(question) for question in questions]
        each.engine.begin(make_child(each.engine.header), items)
        each.engine.step(1)
        if each is chain:
            in_between = [chain.engine.dry_run(question) for question in questions]
            assert in_between == at_rest
        while not each.engine.step(1):
            pass
        each.blocks.append(each.engine.finish())
    assert chain.blocks == same.blocks
    assert chain.engine.take_snapshot() == same.engine.take_snapshot()
    assert [check.unevaluated_rollups for check in at_rest] == [(), (DELTA,)]
