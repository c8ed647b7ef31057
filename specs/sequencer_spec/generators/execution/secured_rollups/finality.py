"""Cases for assertions and their finality."""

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
from sequencer_spec.generators.execution.secured_rollups.network import (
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

_TO_L1 = 0
"""The destination of a withdrawal."""
_FALSE_ROOT = fill(2)

# Finality


@FINALITY.case("a transfer leaves once, and only when it is final", "W7.1 W7.5 W11.1 W11.3 S2.1", epoch_ms=3_000)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(SEND)
    scenario.yes(bundle)
    scenario.advance(2, restart=True)
    add_assertion(scenario, get_truth(scenario))
    scenario.advance(3, restart=True)
    scenario.advance(restart=True)
    scenario.advance()
    scenario.expected_credits = {7: [5]}


@FINALITY.case(
    "a withdrawal and a send leave even if the system state is full",
    "W7.6 W9e.1",
    has_l1=True,
    room=108,
    epoch_ms=6_000,
)
def _(scenario: Scenario) -> None:
    # Alice's first nonce key takes all 108 bytes of room.
    with scenario.inbox_range():
        scenario.entry(deposit(DELTA, ALICE, 10**7), "deposit to alice on delta")
    # The smallest withdrawal is 10^6 gwei, so the second one is void.
    for amount in (10**6, 10**6 - 1, 2 * 10**6):
        escape(scenario, leg(DELTA, op("withdraw", PAYEE, amount)))
    escape(scenario, SEND)
    scenario.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)), expect="STATE_FULL")
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario))
    scenario.advance(4)
    assert scenario.state.system_state[f"withdrawn/{PAYEE.hex()}"] == 3 * 10**6


@FINALITY.case(
    "the signers of a false YES are slashed only when its step is final, and it sends nothing",
    "W2.3 W2.4 W5.6 W7.2",
    is_negative=True,
)
def _(scenario: Scenario) -> None:
    failing = scenario.bundle(SEND, fail(DELTA), put(ALPHA))
    scenario.yes(failing, is_false=True, signers={0: 0, 2: 2})
    escape(scenario, SEND, fail(DELTA))
    payment = scenario.bundle(PAY)
    scenario.yes(payment)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario))
    scenario.advance(3, restart=True)
    expect_progress(scenario, final=0)
    scenario.advance()
    expect_progress(scenario, final=1, slashed={get_key("delta-a"), get_key("delta-c")})
    scenario.expected_credits = {}


@FINALITY.case("an unchallenged theft succeeds, and a final step cannot be challenged", "W7.5 W8.3 W11.3")
def _(scenario: Scenario) -> None:
    lie = steal(scenario, SEND)
    scenario.advance(4)
    upload(scenario, make_challenge(scenario, lie), expect="UPLOAD_STALE")
    scenario.expected_credits = {7: [THEFT.amount]}


@FINALITY.case("without an L1, transfers that cannot be true are dropped", "W7.4", is_negative=True)
@FINALITY.case("unchallenged transfers that cannot be true are dropped", "W7.4", is_negative=True, has_l1=True)
def _(scenario: Scenario) -> None:
    small = replace(THEFT, amount=1)
    withdrawal = replace(THEFT, destination=_TO_L1, asset="eth", amount=10**6)
    results = []
    if scenario.genesis.l1 is not None:
        with scenario.inbox_range():
            scenario.entry(deposit(DELTA, ALICE, 10**6), "deposit to alice on delta")
        results.append(Applied(_FALSE_ROOT, small))  # The step of the deposit has no send.
    for transfer in (
        replace(THEFT, amount=1_001),  # It exceeds the reserve.
        replace(small, source=BETA),
        small,  # Only this one is delivered.
        replace(THEFT, amount=1_000),  # It exceeds the rest of the reserve.
        *(replace(small, destination=destination) for destination in (_TO_L1, BETA, GAMMA, 99)),
        replace(withdrawal, amount=10**6 - 1),  # It is below the smallest withdrawal.
        replace(withdrawal, amount=10**6 + 1),  # It exceeds the deposit.
        replace(withdrawal, to=b"\1" * 12 + bytes(20)),
    ):
        bundle = escape(scenario, SEND)
        results.append(Applied(_FALSE_ROOT, replace(transfer, bundle_id=bundle)))
    without_send = escape(scenario, PAY)
    results.append(Applied(_FALSE_ROOT, replace(small, bundle_id=without_send)))
    scenario.advance(2)
    add_lie(scenario, *results)
    scenario.advance(4)
    scenario.expected_credits = {7: [1]}


@FINALITY.case("a YES has no outputs even if a send refers to one", "W7.5 W9e.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, op("read", "kv/n")), leg(DELTA, op("send", ALPHA, "usd", BOB, ref(0, "value"))))
    scenario.yes(bundle)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario))
    scenario.advance(4)
    scenario.expected_credits = {7: [7]}


@FINALITY.case("a repeated false transfer is dropped, so no id has two outcomes", "W7.4 W7.5", is_negative=True)
def _(scenario: Scenario) -> None:
    bundle = escape(scenario, SEND)
    result = Applied(_FALSE_ROOT, replace(THEFT, amount=1, bundle_id=bundle))
    escape(scenario, SEND)
    scenario.advance(2)
    add_lie(scenario, result, result)
    escape(scenario, SEND)
    scenario.advance(2, restart=True)
    add_lie(scenario, result, segment=1)
    scenario.advance(4)
    expect_progress(scenario, final=2)
    scenario.expected_credits = {7: [1]}


@FINALITY.case("a window lasts for its time", "W11.1", challenge_ms=4_001)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario))
    scenario.advance(4)
    scenario.advance()
    expect_progress(scenario, final=0)
    scenario.advance()
    expect_progress(scenario, final=1)


@FINALITY.case("at most four segments become final in one block", "W11.3 W15.2", challenge_ms=12_000)
def _(scenario: Scenario) -> None:
    for segment in range(5):
        escape(scenario, PAY)
        scenario.advance(2)
        add_assertion(scenario, get_truth(scenario, segment))
    # A challenge that waits behind a reserved place delays finality until all five windows have ended.
    upload(scenario, Announcement(fill(1)))
    oldest = get_progress(scenario).assertions[0].assertion
    upload(scenario, make_challenge(scenario, oldest))
    scenario.advance(16)
    expect_progress(scenario, final=0)
    scenario.advance()
    expect_progress(scenario, final=4)


@FINALITY.case("a challenge after the window does not delay finality", "W11.3")
def _(scenario: Scenario) -> None:
    lie = steal(scenario)
    invalid = replace(make_challenge(scenario, lie), witness=())
    scenario.advance(3)
    for payer in (ALICE, BOB, CAROL):
        upload(scenario, invalid, payer)
    scenario.advance()
    expect_progress(scenario, final=1)


def _make_rich_genesis() -> Genesis:
    genesis = change_rollup(make_secured_genesis(has_l1=True), DELTA, {balance(BOB): 10**6})
    return change_rollup(genesis, ZETA, vm="transfer")


@FINALITY.case(
    "a final transfer reaches an optimistic rollup, but neither a VM without balances nor the L1 as a token",
    "W7.4 W7.5",
    make=_make_rich_genesis,
    is_negative=True,
)
def _(scenario: Scenario) -> None:
    results = []
    for destination, amount in {ZETA: 1, GAMMA: 2, _TO_L1: 10**6}.items():
        bundle = escape(scenario, leg(DELTA, op("send", destination, "usd", BOB, 1)))
        transfer = replace(THEFT, destination=destination, amount=amount, bundle_id=bundle)
        results.append(Applied(_FALSE_ROOT, transfer))
    scenario.advance(2)
    add_lie(scenario, *results)
    scenario.advance(4)
    scenario.expected_credits = {7: [1]}


# Assertions


@FINALITY.case("an assertion must be on the next closed segment and continue its predecessor", "W10.1 W10.2 W6.3")
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance()
    add_assertion(scenario, get_truth(scenario), "early", expect="STALE")
    scenario.advance()
    escape(scenario, PAY)
    first = get_truth(scenario)
    add_assertion(scenario, replace(first, segment=1), "wrong segment in an", expect="STALE")
    add_assertion(scenario, replace(first, start_root=fill(1)), "wrong start_root in an", expect="STALE")
    add_assertion(scenario, replace(first, results=first.results * 2), "wrong results in an", expect="STALE")
    for rollup in (ZETA, EPSILON):
        add_assertion(scenario, replace(first, rollup=rollup), "wrong rollup in an", expect="STALE")
    add_assertion(scenario, first, signers={0: 0}, expect="BAD_SIGNATURE")
    add_assertion(scenario, first)
    add_assertion(scenario, replace(first, height=9), "repeated", expect="STALE")
    scenario.advance(2)
    second = get_truth(scenario, segment=1)
    add_assertion(scenario, replace(second, start_root=first.start_root), "wrong start_root in an", expect="STALE")
    add_assertion(scenario, second)


@FINALITY.case(
    "a bonded account may assert an overdue segment, and is liable for it", "W10.3 W8.3 W12.2", has_seat_accounts=True
)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(2)
    lie = replace(get_truth(scenario), results=(Applied(fill(1), THEFT),))
    upload(scenario, AccountAssertion(lie), payer=CAROL, expect="UPLOAD_NOT_ALLOWED")
    scenario.advance()
    upload(scenario, AccountAssertion(lie), payer=ALICE, expect="UPLOAD_NOT_ALLOWED")
    upload(scenario, AccountAssertion(replace(lie, segment=1)), payer=CAROL, expect="UPLOAD_STALE")
    upload(scenario, AccountAssertion(replace(lie, rollup=99)), payer=CAROL, expect="UPLOAD_STALE")
    upload(scenario, AccountAssertion(lie), payer=SEAT_KEY)
    upload(scenario, make_challenge(scenario, lie))
    scenario.advance()
    expect_progress(scenario, frauds=1, slashed={BOB})


@FINALITY.case(
    "the seats alone may assert for a minute, unless too few are bonded",
    "W10.3",
    challenge_ms=100_000,
    has_seat_accounts=True,
)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(59)
    upload(scenario, AccountAssertion(get_truth(scenario)), payer=BOB, expect="UPLOAD_NOT_ALLOWED")
    scenario.advance()
    upload(scenario, AccountAssertion(get_truth(scenario)), payer=BOB)

    escape(scenario, PAY)
    run(scenario, ALICE, "bond", BOND)
    run(scenario, BOB, "unbond", BOND)
    scenario.advance(2)
    second = AccountAssertion(get_truth(scenario, segment=1))
    upload(scenario, second, payer=ALICE, expect="UPLOAD_NOT_ALLOWED")
    run(scenario, CAROL, "unbond", BOND)
    upload(scenario, second, payer=ALICE)
