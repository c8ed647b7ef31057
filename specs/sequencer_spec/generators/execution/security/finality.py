"""Cases for assertions and their finality."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    CAROL,
    DELTA,
    EPSILON,
    GAMMA,
    ZETA,
    balance,
    change_rollup,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.security.network import (
    BOND,
    PAY,
    PAYEE,
    SEAT_KEY,
    SEND,
    THEFT,
    add_assertion,
    add_lie,
    escape,
    expect_progress,
    get_progress,
    get_truth,
    make_challenge,
    make_secured_genesis,
    steal,
    upload,
)
from sequencer_spec.generators.execution.staking import run
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill, get_key
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.steps import Applied
from sequencer_spec.types.uploads import AccountAssertion, Announcement

FINALITY = Suite(make_secured_genesis, executes=DELTA)

# Finality


@FINALITY.case("a transfer leaves once, and only when it is final", "W7.1 W7.5 W11.1 W11.3 S2.1", epoch_ms=3_000)
def _(s: Scenario) -> None:
    s.yes(s.bundle(SEND))
    s.advance(2, restart=True)
    add_assertion(s, get_truth(s))
    s.advance(3, restart=True)
    s.advance(restart=True)
    s.advance()
    s.expected_credits = {7: [5]}


@FINALITY.case(
    "a withdrawal and a send leave even if the system state is full", "W7.6 W9.5", has_l1=True, room=108, epoch_ms=6_000
)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(DELTA, ALICE, 10**7), "deposit to alice on delta")
    for amount in (10**6, 10**6 - 1, 2 * 10**6):
        escape(s, leg(DELTA, op("withdraw", PAYEE, amount)))
    escape(s, SEND)
    s.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)), expect="STATE_FULL")
    s.advance(2)
    add_assertion(s, get_truth(s))
    s.advance(4)
    assert s.state.system_state[f"withdrawn/{PAYEE.hex()}"] == 3 * 10**6


@FINALITY.case(
    "the signers of a false YES are slashed only when its step is final, and it sends nothing",
    "W2.3 W2.4 W5.6 W7.2",
    is_negative=True,
)
def _(s: Scenario) -> None:
    s.yes(s.bundle(SEND, fail(DELTA), put(ALPHA)), is_false=True, signers={0: 0, 2: 2})
    escape(s, SEND, fail(DELTA))
    s.yes(s.bundle(PAY))
    s.advance(2)
    add_assertion(s, get_truth(s))
    s.advance(3, restart=True)
    expect_progress(s)
    s.advance()
    expect_progress(s, final=1, slashed={BOB, get_key("delta-c")})
    s.expected_credits = {}


@FINALITY.case("an unchallenged theft succeeds, and a final step cannot be challenged", "W7.5 W8.3 W11.3")
def _(s: Scenario) -> None:
    false = steal(s, SEND)
    s.advance(4)
    upload(s, make_challenge(s, false), expect="UPLOAD_STALE")
    s.expected_credits = {7: [900]}


@FINALITY.case("unchallenged transfers that cannot be true are dropped", "W7.4", is_negative=True, has_l1=True)
def _(s: Scenario) -> None:
    small = replace(THEFT, amount=1)
    ether = replace(THEFT, destination=0, asset="eth", amount=10**6)
    transfers = [replace(THEFT, amount=1_001), replace(small, source=BETA), small, replace(THEFT, amount=1_000)]
    transfers += [replace(small, destination=destination) for destination in (0, BETA, GAMMA, 99)]
    transfers += [replace(ether, amount=10**6 + offset) for offset in (-1, 1)]
    transfers += [replace(ether, to=b"\1" * 12 + bytes(20))]
    with s.inbox_range():
        s.entry(deposit(DELTA, ALICE, 10**6), "deposit to alice on delta")
    transfers = [replace(transfer, bundle_id=escape(s, SEND)) for transfer in transfers]
    transfers.append(replace(small, bundle_id=escape(s, PAY)))
    s.advance(2)
    add_lie(s, *(Applied(fill(2), transfer) for transfer in (small, *transfers)))
    s.advance(4)
    s.expected_credits = {7: [1]}


@FINALITY.case("a YES has no outputs even if a send refers to one", "W7.5 W9.5")
def _(s: Scenario) -> None:
    s.yes(s.bundle(leg(DELTA, op("read", "kv/n")), leg(DELTA, op("send", ALPHA, "usd", BOB, ref(0, "value")))))
    s.advance(2)
    add_assertion(s, get_truth(s))
    s.advance(4)
    s.expected_credits = {7: [7]}


@FINALITY.case("a repeated false transfer is dropped, so no id has two outcomes", "W7.4 W7.5", is_negative=True)
def _(s: Scenario) -> None:
    result = Applied(fill(2), replace(THEFT, amount=1, bundle_id=escape(s, SEND)))
    escape(s, SEND)
    s.advance(2)
    add_lie(s, result, result)
    escape(s, SEND)
    s.advance(2, restart=True)
    add_lie(s, result, segment=1)
    s.advance(4)
    expect_progress(s, final=2)
    s.expected_credits = {7: [1]}


@FINALITY.case("a window lasts for its time", "W11.1", challenge_ms=4_001)
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(2)
    add_assertion(s, get_truth(s))
    s.advance(4)
    s.advance()
    expect_progress(s)
    s.advance()
    expect_progress(s, final=1)


@FINALITY.case("at most four segments become final in one block", "W11.3 W15.2", challenge_ms=12_000)
def _(s: Scenario) -> None:
    for segment in range(5):
        escape(s, PAY)
        s.advance(2)
        add_assertion(s, get_truth(s, segment))
    upload(s, Announcement(fill(1)))
    upload(s, make_challenge(s, get_progress(s).assertions[0].assertion))
    s.advance(16)
    expect_progress(s)
    s.advance()
    expect_progress(s, final=4)


@FINALITY.case("a challenge after the window does not delay finality", "W11.3")
def _(s: Scenario) -> None:
    challenge = replace(make_challenge(s, steal(s)), witness=())
    s.advance(3)
    for payer in (ALICE, BOB, CAROL):
        upload(s, challenge, payer)
    s.advance()
    expect_progress(s, final=1)


def _make_rich_genesis() -> Genesis:
    genesis = change_rollup(make_secured_genesis(has_l1=True), DELTA, {balance(BOB): 10**6})
    return change_rollup(genesis, ZETA, vm="transfer")


@FINALITY.case(
    "a final transfer reaches an optimistic rollup, but neither a VM without balances nor the L1 as a token",
    "W7.4 W7.5",
    make=_make_rich_genesis,
    is_negative=True,
)
def _(s: Scenario) -> None:
    transfers = [
        replace(THEFT, destination=to, amount=amount, bundle_id=escape(s, leg(DELTA, op("send", to, "usd", BOB, 1))))
        for to, amount in ((ZETA, 1), (GAMMA, 2), (0, 10**6))
    ]
    s.advance(2)
    add_lie(s, *(Applied(fill(2), transfer) for transfer in transfers))
    s.advance(4)
    s.expected_credits = {7: [1]}


# Assertions


@FINALITY.case("an assertion must be on the next closed segment and continue its predecessor", "W10.1 W10.2 W6.3")
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance()
    add_assertion(s, get_truth(s), "early", expect="STALE")
    s.advance()
    escape(s, PAY)
    truth = get_truth(s)
    for changes in (
        {"segment": 1},
        {"start_root": fill(1)},
        {"results": truth.results * 2},
        {"rollup": ZETA},
        {"rollup": EPSILON},
    ):
        add_assertion(s, replace(truth, **changes), f"wrong {next(iter(changes))} in an", expect="STALE")
    add_assertion(s, truth, signers={0: 0}, expect="BAD_SIGNATURE")
    add_assertion(s, truth)
    add_assertion(s, replace(truth, height=9), "repeated", expect="STALE")
    s.advance(2)
    add_assertion(s, replace(get_truth(s, 1), start_root=truth.start_root), "wrong start_root in an", expect="STALE")
    add_assertion(s, get_truth(s, 1))


@FINALITY.case("a bonded account may assert an overdue segment, and is liable for it", "W10.3 W8.3 W12.2")
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(2)
    false = replace(get_truth(s), results=(Applied(fill(1), THEFT),))
    upload(s, AccountAssertion(false), CAROL, "UPLOAD_NOT_ALLOWED")
    s.advance()
    upload(s, AccountAssertion(false), ALICE, "UPLOAD_NOT_ALLOWED")
    upload(s, AccountAssertion(replace(false, segment=1)), CAROL, "UPLOAD_STALE")
    upload(s, AccountAssertion(replace(false, rollup=99)), CAROL, "UPLOAD_STALE")
    upload(s, AccountAssertion(false), SEAT_KEY)
    upload(s, make_challenge(s, false))
    s.advance()
    expect_progress(s, frauds=1, slashed={BOB})


@FINALITY.case("the seats alone may assert for a minute, unless too few are bonded", "W10.3", challenge_ms=100_000)
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(59)
    upload(s, AccountAssertion(get_truth(s)), BOB, "UPLOAD_NOT_ALLOWED")
    s.advance()
    upload(s, AccountAssertion(get_truth(s)), BOB)
    escape(s, PAY)
    run(s, ALICE, "bond", BOND)
    run(s, BOB, "unbond", BOND)
    s.advance(2)
    upload(s, AccountAssertion(get_truth(s, 1)), ALICE, "UPLOAD_NOT_ALLOWED")
    run(s, CAROL, "unbond", BOND)
    upload(s, AccountAssertion(get_truth(s, 1)), ALICE)
