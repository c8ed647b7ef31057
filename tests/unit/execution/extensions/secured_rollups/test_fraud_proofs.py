"""Uploads, challenges and the watcher of an optimistic rollup (W8, W12, W13)."""

import random
from dataclasses import replace
from unittest.mock import sentinel

import pytest

from sequencer.execution.engine.startup import copy_engine, restore_engine
from sequencer.execution.extensions.secured_rollups import uploads
from sequencer.execution.extensions.secured_rollups.step_log import StepLog
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.protocol.codec import encode
from sequencer.protocol.host.effects import PublishItems
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key
from sequencer.protocol.items.attestation import (
    Assertion,
)
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.extensions.secured_bundle import MAX_UPLOAD_BYTES
from sequencer.protocol.items.extensions.steps import Applied, StepResult, Void
from sequencer.protocol.pricing import MIN_PRICE
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.secured_rollups.records import read_upload
from sequencer.protocol.secured_rollups.uploads import AccountAssertion, Challenge
from sequencer.protocol.secured_rollups.window_clock import MAX_CHALLENGE_PRICE, MAX_STEP_MS
from sequencer.protocol.state.state_tree import iterate_changes
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.executors.attestation_exchange import AttestationExchange
from sequencer.replica.executors.identity import RollupNodeIdentity
from sequencer.replica.extensions.watcher import Watcher, compute_max_upload_fee
from sequencer.replica.sync.rollup_recovery import RollupRecovery
from sequencer.vm.extensions.secured_rollups import StepVM
from tests.support.core.committee import TOKEN_SCHEME, VERIFY
from tests.support.core.executors import ALPHA, GAMMA
from tests.support.core.secured import (
    ACCUSER,
    BOND,
    DEPOSIT,
    FUNDS,
    SEATS,
    THIEF,
    USER,
    WINDOW_HEIGHTS,
    WINDOW_MS,
    SecuredLog,
    leg,
    make_secured_genesis,
    send,
)

FALSE_ROOT = bytes(range(32))


def start(log: SecuredLog | None = None) -> tuple[SecuredLog, Assertion]:
    """Return a log whose first segment has a send, a void send and a transfer, and its true assertion."""
    log = log or SecuredLog()
    legs = send(USER, 7), send(THIEF, 500), leg(USER, "transfer", "gold", THIEF.public_key, 1)
    log.run(*map(log.bundle, legs))
    return log, log.make_assertion()


def falsify(true: Assertion, lie: str) -> Assertion:
    sent, void, paid = true.results
    assert isinstance(sent, Applied)
    assert isinstance(void, Void)
    assert sent.transfer is not None
    theft = replace(sent.transfer, to=THIEF.public_key, amount=500)
    results: dict[str, tuple[StepResult, ...]] = {
        "root": (sent, void, Applied(FALSE_ROOT)),
        "changed transfer": (replace(sent, transfer=theft), void, paid),
        "hidden transfer": (replace(sent, transfer=None), void, paid),
        "hidden void": (sent, Applied(sent.root, replace(theft, bundle_id=void.item_id)), paid),
        "invented void": (sent, void, Void(bytes(32))),
        "void id": (sent, Void(bytes(32)), paid),
        "two lies": (replace(sent, transfer=theft), void, Applied(FALSE_ROOT)),
    }
    return replace(true, results=results[lie])


def get_balance(log: SecuredLog) -> int:
    return log.validator.state.system.get_fee_balance(ACCUSER.public_key)


@pytest.mark.parametrize(
    "lie", ["root", "changed transfer", "hidden transfer", "hidden void", "invented void", "void id"]
)
def test_W12_each_lie_is_proven_and_the_true_assertion_takes_its_place(lie: str) -> None:
    log, true = start()
    assert log.attest(false := falsify(true, lie)) == ""
    log.run(log.bundle(send(USER, 2)))
    assert log.attest(replace(log.make_assertion(), start_root=false.get_root(3))) == ""
    log.restart()
    before = get_balance(log)
    fees = sum(each.fee for each in log.run(*log.make_upload(log.make_challenge())))
    assert (log.list_slashed(), log.progress.asserted) == ([0, 1], 0)
    assert get_balance(log) == before - fees + 2 * BOND // 20
    assert log.attest(false) == "UNBONDED"
    for _ in range(2):
        assert log.upload(AccountAssertion(log.make_assertion()), SEATS[2]) == ""
    log.pass_window()
    log.deliver()
    assert (log.get_gold(USER), log.get_gold(THIEF), log.list_slashed()) == (FUNDS + 9, 0, [0, 1])


def test_W12_theft_succeeds_if_nobody_challenges_and_a_final_step_cannot_be_challenged() -> None:
    log, true = start()
    log.attest(falsify(true, "hidden void"))
    challenge = log.make_challenge()
    log.pass_window()
    log.deliver()
    assert (log.get_gold(THIEF), log.upload(challenge), log.list_slashed()) == (500, "UPLOAD_STALE", [])
    assert read_upload(log.validator.state.system.get, ACCUSER.public_key) is None


def make_false_challenges() -> tuple[SecuredLog, dict[str, Challenge]]:
    """Return a log with a true assertion, and challenges of it."""
    other, true = start()
    other.attest(false := falsify(true, "changed transfer"))
    valid = other.make_challenge()
    log, _ = start()
    log.attest(true)
    correct = replace(valid, assertion=true)
    step = replace(valid.step, time_ms=1)
    return log, {
        "correct step": correct,
        "other assertion": replace(valid, assertion=false),
        "other rollup": replace(correct, assertion=replace(true, rollup=ALPHA)),
        "step at another position": replace(correct, index=2),
        "position beyond the segment": replace(correct, index=3),
        "invented step": replace(correct, step=step, index=1, step_digests=(step.digest,) * 3),
        "no witness": replace(correct, witness=()),
    }


@pytest.mark.parametrize("name", make_false_challenges()[1])
def test_W12_false_challenge_slashes_nobody_and_loses_its_deposit_unless_it_is_stale(name: str) -> None:
    log, challenges = make_false_challenges()
    before = get_balance(log)
    progress = log.progress
    (result,) = log.run(*log.make_upload(challenges[name]))
    is_stale = name.startswith("other")
    assert (result.reason, log.list_slashed(), log.progress) == ("UPLOAD_STALE" * is_stale, [], progress)
    assert get_balance(log) == before - result.fee - DEPOSIT * (not is_stale)


def test_W12_challenge_from_another_network_is_stale() -> None:
    other, true = start(SecuredLog(replace(make_secured_genesis(), name="other")))
    other.attest(falsify(true, "root"))
    log, true = start()
    log.attest(true)
    assert (log.upload(other.make_challenge()), log.list_slashed()) == ("UPLOAD_STALE", [])


def test_W12_challenge_of_a_later_segment_does_not_protect_an_earlier_lie() -> None:
    log, true = start()
    log.attest(falsify(true, "changed transfer"))
    log.run(log.bundle(send(USER, 2)))
    state = log.executor.state.latest.get_state(GAMMA)
    later = log.make_assertion()
    log.attest(false := replace(later, results=(Applied(FALSE_ROOT),)))
    steps = StepLog(replace(log.executor.state.audits.get_step_log(GAMMA).make_record(), fraud=false))
    vm = log.executor.state.create_vms()[GAMMA]
    assert isinstance(vm, StepVM)
    assert (log.upload(steps.make_challenge(vm, state), THIEF), log.progress.asserted) == ("", 1)
    assert (log.upload(log.make_challenge()), log.progress.asserted) == ("", 0)


def test_W11_invalid_challenges_cannot_outlast_the_window() -> None:
    log, true = start()
    log.attest(falsify(true, "hidden void"))
    valid = log.make_challenge()
    for _ in range(WINDOW_HEIGHTS):
        log.run(step_ms=(WINDOW_MS - 50) // WINDOW_HEIGHTS)
    spam = [part for each in (USER, THIEF, SEATS[0]) for part in log.make_upload(replace(valid, witness=()), each)]
    log.run(*spam, *log.make_upload(valid), *log.make_upload(valid, SEATS[2]))
    balance = log.validator.state.system.get_fee_balance(SEATS[2].public_key)
    assert (log.progress.queued_challenges, log.upload(valid)) == (4, "UPLOAD_QUEUED")
    log.restart()
    log.pass_window()
    assert (log.progress.final, log.progress.queued_challenges, log.list_slashed()) == (0, 0, [0, 1])
    assert log.validator.state.system.get_fee_balance(SEATS[2].public_key) == balance + DEPOSIT


def make_part(size: int, offset: int, length: int) -> Leg:
    return replace(leg(ACCUSER, "upload", size, offset, rollup=SYSTEM_NAMESPACE), entries=(b"x" * length,))


def test_W8_parts_arrive_in_order_and_an_abandoned_upload_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "UPLOAD_HEIGHTS", 3)
    log = SecuredLog()
    parts = [(3_000, 1_024, 1_024), (3_000, 0, 1_024), (3_000, 2_048, 952), (4_000, 1_024, 1_024), (5_000, 0, 2_048)]
    before = get_balance(log)
    results = log.run(*[log.bundle(make_part(*each)) for each in parts])
    assert [each.reason for each in results] == ["UPLOAD_GAP", "", "UPLOAD_GAP", "UPLOAD_GAP", ""]
    assert log.validator.state.system.get("upload_deposits") == DEPOSIT
    for _ in range(3):
        log.run()
    assert log.validator.state.system.get("upload_deposits") == DEPOSIT
    log.run(step_ms=uploads.UPLOAD_MS)
    assert log.validator.state.system.get("upload_deposits") == DEPOSIT, "a halt must not count"
    for _ in range(uploads.UPLOAD_MS // MAX_STEP_MS):
        log.run(step_ms=MAX_STEP_MS)
    assert not [
        key
        for key, _ in log.validator.state.latest.get_state(SYSTEM_NAMESPACE).get_entries()
        if key.startswith("upload")
    ]
    assert get_balance(log) == before - DEPOSIT - sum(each.fee for each in results)


@pytest.mark.parametrize(
    ("part", "reason"),
    [
        ((5, 0, 5), "UPLOAD_MALFORMED"),
        ((5, 0, 6), "MALFORMED"),
        ((9, 0, 5), "MALFORMED"),
        ((1 << 20, 0, 1_024), "OVERSIZE"),
    ],
)
def test_W8_malformed_part_or_content_is_refused(part: tuple[int, int, int], reason: str) -> None:
    log = SecuredLog()
    assert log.run(log.bundle(make_part(*part)))[0].reason == reason


def test_W8_large_challenge_succeeds_although_the_system_state_is_full() -> None:
    genesis = make_secured_genesis()
    blobs = [(f"kv/{index:03}", bytes([index % 255 + 1]) * 1_000) for index in range(200)]
    gamma = replace(genesis.rollups[1], state=(*genesis.rollups[1].state, *blobs))
    log = SecuredLog(replace(genesis, rollups=(genesis.rollups[0], gamma)))
    legs = [
        Leg(GAMMA, USER.public_key, (), tuple(Operation("set", (key, 1)) for key, _ in blobs[first : first + 50]), None)
        for first in range(0, 200, 50)
    ]
    log.run(log.bundle(*legs))
    log.attest(replace(log.make_assertion(), results=(Applied(FALSE_ROOT),)))
    for node in log.nodes:
        node.state.config.state_quotas[SYSTEM_NAMESPACE] = 1  # type: ignore[index]
    parts = log.make_upload(log.make_challenge())
    assert [log.run(each)[0].reason for each in parts] == [""] * 4
    assert log.list_slashed() == [0, 1]


def count_mutations_without_effect(seed: int, count: int) -> int:
    """Upload corrupted challenges of a true assertion, and check that only the sender's funds change."""
    chance = random.Random(seed)
    log, challenges = make_false_challenges()
    data = encode(challenges["correct step"])
    account = ACCUSER.public_key
    replayed = 0
    allowed = (
        BURNED_KEY,
        make_fee_balance_key(account),
        f"sequence/{account.hex()}",
        "started/",
        "completed/",
        "state_bytes/",
        "stored_bytes/",
    )
    witness_bytes = len(encode(challenges["correct step"].witness))
    for _ in range(count):
        mutated = bytearray(data)
        before = log.validator.state.latest.get_state(SYSTEM_NAMESPACE)
        for _ in range(chance.choice([1, 1, 3])):
            position = -1 - chance.randrange(chance.choice([witness_bytes, len(data)]))
            mutated[position] ^= 1 << chance.randrange(8)
        part = replace(make_part(len(mutated), 0, 1), entries=(bytes(mutated),))
        replayed += not log.run(log.bundle(part), step_ms=0)[0].reason
        changed = [key for key, _ in iterate_changes(before, log.validator.state.latest.get_state(SYSTEM_NAMESPACE))]
        assert all(key.startswith((*allowed, "meter/", "assertion/", "window_clock")) for key in changed), changed
        assert log.progress.asserted == 1
    return replayed


def test_W12_corrupted_challenges_change_only_the_funds_of_their_sender() -> None:
    assert count_mutations_without_effect(0, 300) > 100


def run_watcher(log: SecuredLog, watcher: Watcher, heights: int) -> None:
    """Order whatever the watcher publishes."""
    for _ in range(heights):
        watcher.on_executed(log.executor.state)
        log.run(*[item for each in watcher.poll(log.executor.state.height) for item in each.items])


def test_W13_watcher_challenges_the_first_lie_and_then_asserts_alone() -> None:
    log, true = start()
    log.attest(falsify(true, "two lies"))
    assert log.make_challenge().index == 0
    run_watcher(log, Watcher(GAMMA, SEATS[2]), 2)
    assert (log.list_slashed(), log.progress.asserted, log.progress.asserted_root) == ([0, 1], 1, true.get_root(3))
    assert log.executor.state.audits.get_step_log(GAMMA).segments == {}


def test_W10_key_of_a_seat_asserts_with_the_bond_of_the_seats_account() -> None:
    genesis = make_secured_genesis()
    alpha, gamma = genesis.rollups
    executors = (*gamma.executors[:2], replace(gamma.executors[2], account=THIEF.public_key))
    log, true = start(SecuredLog(replace(genesis, rollups=(alpha, replace(gamma, executors=executors)))))
    log.run(step_ms=WINDOW_MS)
    assert log.upload(AccountAssertion(falsify(true, "root")), SEATS[2]) == ""
    assert log.upload(log.make_challenge()) == ""
    assert read_stake(log.validator.state.system.get, THIEF.public_key).is_slashed


def test_W13_watcher_without_a_seat_names_its_missing_deposit_and_challenges_once_it_is_paid() -> None:
    log, true = start()
    log.attest(falsify(true, "root"))
    signer = TOKEN_SCHEME.make_signer("full node")
    run_watcher(log, watcher := Watcher(GAMMA, signer), 2)
    assert f"fund 0x{signer.public_key.hex()}" in (watcher.problem or "")
    log.run(log.bundle(leg(USER, "pay", signer.public_key, 3 * DEPOSIT, rollup=SYSTEM_NAMESPACE)))
    run_watcher(log, watcher, 2)
    assert (log.list_slashed(), log.progress.asserted, watcher.problem) == ([0, 1], 0, None)


def test_W13_watcher_reports_a_lie_that_has_become_final() -> None:
    log, true = start()
    log.attest(falsify(true, "hidden void"))
    watcher = Watcher(GAMMA, SEATS[2])
    watcher.on_executed(log.executor.state)
    assert watcher.problem is None
    log.pass_window()
    watcher.on_executed(log.executor.state)
    assert watcher.problem == "a false assertion on segment 0 has become final"


def test_W13_fallback_assertions_cannot_drain_what_the_watcher_needs_for_a_challenge() -> None:
    """Anybody can make a watcher pay for an assertion, by sending an escape while the executors are silent."""
    log = SecuredLog()
    watcher = Watcher(GAMMA, SEATS[2])
    account = SEATS[2].public_key
    log.run(log.bundle(leg(SEATS[2], "pay", USER.public_key, 1, rollup=SYSTEM_NAMESPACE)))
    payment = log.bundle(leg(SEATS[2], "pay", USER.public_key, 10**8, rollup=SYSTEM_NAMESPACE))
    fee = log.run(payment)[0].fee
    needed = DEPOSIT + compute_max_upload_fee(log.genesis.parameters, MAX_CHALLENGE_PRICE * MIN_PRICE)
    excess = log.validator.state.system.get_fee_balance(account) - fee - needed - 100
    log.run(log.bundle(leg(SEATS[2], "pay", USER.public_key, excess, rollup=SYSTEM_NAMESPACE)))
    log.run(log.bundle(send(USER, 1)))
    log.run(step_ms=WINDOW_MS)
    run_watcher(log, watcher, 2)
    assert f"could not pay for an assertion; fund 0x{account.hex()}" in (watcher.problem or "")
    log.run(log.bundle(send(THIEF, 500)))
    true = log.make_assertion()
    log.attest(replace(true, results=(Applied(FALSE_ROOT),)))
    run_watcher(log, watcher, 2)
    assert log.list_slashed() == [0, 1]


def test_W13_bound_on_the_fees_covers_the_largest_upload() -> None:
    log, true = start(SecuredLog(make_secured_genesis(fee_per_byte=1, fee_per_work=250)))
    log.attest(falsify(true, "root"))
    largest = replace(log.make_challenge(), witness=(bytes(MAX_UPLOAD_BYTES - 2_000),))
    fees = sum(each.fee for each in log.run(*log.make_upload(largest)))
    assert MAX_UPLOAD_BYTES < fees <= compute_max_upload_fee(log.genesis.parameters)


def test_W13_watcher_that_lags_far_behind_still_challenges_but_does_not_flood_its_peers() -> None:
    """Faulty executors can make a watcher lag, by filling the rollup with slow steps."""
    log, true = start(SecuredLog(make_secured_genesis(challenge_ms=15_000)))
    exchange = AttestationExchange(VERIFY, False, RollupNodeIdentity.from_executor_key(GAMMA, SEATS[2]), log.executor)
    log.attest(falsify(true, "root"))
    published: list[bytes] = []
    for lag in range(250, 50, -1):
        exchange.on_executed(log.add())
        effects = exchange.poll(lag, is_lag_known=True)
        published += [item for each in effects if isinstance(each, PublishItems) for item in each.items]
    assert [each.reason for each in log.run(*published)] == [""]
    assert log.list_slashed() == [0, 1]


def test_W13_lie_that_was_dropped_during_state_sync_does_not_hide_the_next_one() -> None:
    log, true = start()
    log.attest(false := falsify(true, "root"))
    log.upload(log.make_challenge())
    # The executor has skipped the block with the challenge.
    log.executor.state.audits.get_step_log(GAMMA).fraud = false
    log.run()
    assert log.upload(AccountAssertion(second := falsify(true, "hidden void")), SEATS[2]) == ""
    assert log.make_challenge().assertion == second


@pytest.mark.parametrize("skips_steps", [False, True])
@pytest.mark.parametrize("skips_assertion", [False, True])
def test_W13_watcher_warns_while_an_assertion_that_it_could_not_check_is_open(
    skips_steps: bool, skips_assertion: bool
) -> None:
    log, true = start()
    behind = SecuredLog().executor if skips_steps else copy_engine(log.executor)
    if skips_assertion:
        log.attest(true)
    config = ReplicaConfig(log.genesis, (), VERIFY, rollup_node=RollupNodeIdentity.from_executor_key(GAMMA, SEATS[2]))
    recovery = RollupRecovery(config, sentinel.fetched, log.validator.state, behind.state)
    snapshot = recovery.make_snapshot(log.executor.state.latest.get_state(GAMMA) if skips_steps else None)
    log.executor = restore_engine(log.genesis, bytes(snapshot), log.validator.state.header, frozenset({GAMMA}))
    log.restart()
    if not skips_assertion:
        log.attest(true)
    watcher = Watcher(GAMMA, SEATS[2])
    watcher.on_executed(log.executor.state)
    assert ("segment 0" in (watcher.problem or "")) is (skips_steps or skips_assertion)
    log.pass_window()
    watcher.on_executed(log.executor.state)
    assert watcher.problem is None
