"""Cases for the steps of optimistic rollups, and for the bonds of their executors."""

from typing import Any

from sequencer_spec.execution.certificates import MAX_ASSUMPTIONS
from sequencer_spec.execution.charges import STEP_BYTES_PER_WORK
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.generators.execution import wrappers
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    DELTA,
    EPSILON,
    ZETA,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, make_early, op, put, ref
from sequencer_spec.generators.execution.secured_rollups.network import (
    BOND,
    FAULTY,
    PAY,
    PAYEE,
    SEAT_KEY,
    SEND,
    add_assertion,
    escape,
    expect_progress,
    get_progress,
    get_truth,
    make_challenge,
    make_secured_genesis,
    send_part,
    steal,
    upload,
)
from sequencer_spec.generators.execution.staking import run
from sequencer_spec.generators.execution.wrappers import REMOTE, pay
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill
from sequencer_spec.types.attestation import Assertion, HeartbeatAttestation
from sequencer_spec.types.bundle import MAX_OPERATIONS_PER_LEG
from sequencer_spec.types.steps import MAX_SEGMENT_STEPS, Void
from sequencer_spec.types.uploads import AccountAssertion

STEPS = Suite(make_secured_genesis, executes=DELTA)

# Steps


@STEPS.case("a committed bundle becomes the first step", "W2.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA))
    scenario.yes(bundle)


@STEPS.case("a secured rollup takes no early verdict", "A9f.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), at=2)
    scenario.early(make_early(bundle, 0), expect="STALE")
    scenario.advance()
    scenario.yes(bundle)


@STEPS.case("items with disjoint keys wait for each other, and become steps in order", "W2.1 W2.2 W2.3 W5.4 W6.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(put(DELTA, "kv/a"))
    second = scenario.bundle(put(DELTA, "kv/b"))
    scenario.bundle(put(DELTA, "kv/c"), no_wait=True, expect="CONTENDED")
    aborted = scenario.bundle(fail(DELTA), expect="NO:*")
    escape(scenario, put(DELTA, "kv/d"), at=3)
    scenario.yes(second, signers={1: 1, 2: 2})
    scenario.yes(second, aborted=[first])
    scenario.no(aborted)
    scenario.advance(2, restart=True)
    scenario.yes(first, signers={0: 0, 1: 1, 2: 2})


@STEPS.case("a mint, an input from another rollup and a delivery are steps", "W2.2 W6.1 W10.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    bundle = scenario.bundle(
        leg(ALPHA, op("burn", "usd", 7)), leg(DELTA, op("mint", "usd", BOB, 7)), put(DELTA, value=ref(0, "amount"))
    )
    scenario.advance()
    scenario.yes(bundle)
    scenario.advance(2, restart=True)
    add_assertion(scenario, get_truth(scenario))


@STEPS.case("one bundle is a step of two secured rollups", "W2.2 W4.1 W6.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(ZETA))
    scenario.yes(bundle, DELTA)
    scenario.yes(bundle, ZETA)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario, rollup=ZETA))
    scenario.advance(3)


@STEPS.case("a burn on a secured rollup or a reference to its outputs is inadmissible", "W3.1")
def _(scenario: Scenario) -> None:
    burn = leg(DELTA, op("burn", "usd", 5))
    scenario.bundle(burn, leg(ALPHA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    escape(scenario, burn, leg(DELTA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    scenario.bundle(burn, expect="UNBALANCED")
    for rollup in (ALPHA, EPSILON, ZETA):
        scenario.bundle(PAY, put(rollup, value=ref(0, "amount")), expect="NOT_FINAL")
    scenario.bundle(PAY, put(ALPHA, value=ref(0, "amount")), undeclared=[ALPHA], expect="ACCESS_REQUIRED")
    escape(scenario, PAY, put(DELTA, value=ref(0, "amount")))


@STEPS.case("only a bundle on one secured rollup and without deps is an escape", "W3.3 A21.1")
def _(scenario: Scenario) -> None:
    escaped = escape(scenario, PAY, at=1)
    for legs in ([put(EPSILON)], [PAY, put(ALPHA)], [PAY, put(ZETA)]):
        escape(scenario, *legs, expect="MALFORMED")
    escape(scenario, PAY, deps=[escaped], expect="MALFORMED")


@STEPS.case(
    "neither a false NO nor silence locks funds", "W3.3 W10.3 W7.5 W15.1 W15.2", stake_unit=10**9, timeout_ticks=12
)
def _(scenario: Scenario) -> None:
    censored = scenario.bundle(SEND, expect="NO:*")
    scenario.no(censored, is_false=True)
    scenario.suspend(DELTA)
    scenario.bundle(SEND, expect="SUSPENDED:delta")
    escaped = escape(scenario, SEND, at=19)
    scenario.yes(escaped, expect="STALE")
    run(scenario, ALICE, "bond", BOND)
    scenario.advance(3)
    upload(scenario, AccountAssertion(get_truth(scenario)))
    scenario.advance(4)
    scenario.expected_credits = {26: [5]}


@STEPS.case("complete uploads raise the price of uploads", "A54b.1 A54c.1", upload_deposit=1)
def _(scenario: Scenario) -> None:
    # Each upload counts its byte and `LAST_PART_EXTRA_BYTES`, so 32 just exceed the meter's tolerance of 4 MiB. The
    # surcharge of the 33rd rounds down to 0, and the 34th is the first to pay one.
    for _ in range(34):
        send_part(scenario, size=1, offset=0, part=b"\xc1", expect="UPLOAD_MALFORMED")


@STEPS.case("a forced escape is admitted although the reserve is used up", "W4.1 W4.2", has_l1=True)
@STEPS.case("each bundle takes gas for its work and its size, and only small escapes use the reserve", "W4.1 W4.2")
def _(scenario: Scenario) -> None:
    # The budget is 8,000,000 gas, of which an eighth is the reserve. Four operations are a unit of work, which takes
    # 32,000 gas, so the first two bundles take almost 7,000,000.
    long_leg = leg(DELTA, *[op("a")] * MAX_OPERATIONS_PER_LEG)
    short_leg = leg(DELTA, *[op("a")] * 15)
    escape(scenario, put(DELTA, value=bytes(STEP_BYTES_PER_WORK)))
    scenario.bundle(*[long_leg] * 13, short_leg, expect="PENDING")

    # Only the reserve is left. An escape of three long legs takes more than `PAYMENT_GAS`, so it is not small.
    scenario.bundle(PAY, expect="GAS_FULL")
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 1)), expect="GAS_FULL")
    escape(scenario, *[long_leg] * 3, expect="GAS_FULL")
    # Small escapes may overdraw the budget by another 1,000,000 gas, and each of these takes 544,000.
    for _ in range(4):
        escape(scenario, long_leg, expect="PENDING")

    # The reserve is used up as well.
    escape(scenario, PAY, expect="GAS_FULL")
    escape(scenario, put(ZETA))
    if scenario.genesis.l1 is not None:
        with scenario.inbox_range():
            escape(scenario, PAY, expect="PENDING")
    scenario.advance()
    escape(scenario, PAY, expect="PENDING")


def _send_to_delta(scenario: Scenario, count: int, expect: str = "COMMIT") -> None:
    """Add one bundle with that many sends from alpha."""
    sends = [op("send", DELTA, "usd", BOB, 1)] * count
    legs = [
        leg(ALPHA, *sends[start : start + MAX_OPERATIONS_PER_LEG]) for start in range(0, count, MAX_OPERATIONS_PER_LEG)
    ]
    scenario.bundle(*legs, expect=expect)


@STEPS.case("a bundle has at most 250 sends to an optimistic rollup", "W4.3")
def _(scenario: Scenario) -> None:
    # This escape leaves too little gas for the bundle that passes the stateless checks.
    escape(scenario, PAY)
    _send_to_delta(scenario, count=251, expect="OVERSIZE")
    _send_to_delta(scenario, count=250, expect="GAS_FULL")


@STEPS.case("a segment grows until its predecessor is asserted, and closes at 256 steps", "W6.2 W6.3 W11.3")
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance()
    for _ in range(4):
        scenario.advance()
        _send_to_delta(scenario, count=MAX_SEGMENT_STEPS // 4)
    escape(scenario, PAY)
    scenario.advance()
    assert get_progress(scenario).closed == 2
    assert len(get_progress(scenario).segments) == 3
    add_assertion(scenario, get_truth(scenario, segment=0))
    add_assertion(scenario, get_truth(scenario, segment=1))
    scenario.advance(4)
    expect_progress(scenario, final=2)


@STEPS.case("the pending limits also bind a secured rollup", "A3b.1", max_pending_items_per_rollup=1)
def _(scenario: Scenario) -> None:
    scenario.bundle(PAY, expect="PENDING")
    scenario.bundle(PAY, expect="PENDING_FULL")


@STEPS.case("a send on another rollup does not make a step a sender", "W6.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 1)), PAY)
    scenario.yes(bundle)


@STEPS.case("a segment closes after a second, however many blocks that takes", "W6.3", executes=None)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(3, interval_ms=333)
    scenario.advance(interval_ms=1)


@STEPS.case("a send from a secured rollup is an exit, which needs no room", "A28d.1", room=0)
def _(scenario: Scenario) -> None:
    escape(scenario, SEND)
    escape(scenario, SEND)


# Bonds


@STEPS.case("the signers of each listed YES are kept until it is evicted", "W5.4 A9d.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), expect="PENDING")
    second = scenario.bundle(put(DELTA), expect="PENDING")
    third = scenario.bundle(put(DELTA), expect="PENDING")
    scenario.yes_to_all(second, third)
    assert len(scenario.state.signers) == 2
    scenario.advance(restart=True)
    for number in range(MAX_ASSUMPTIONS):
        scenario.no(second, assumption=fill(number))
    assert len(scenario.state.signers) == 1


@STEPS.case("a stake unit may be bonded although the executor bond is larger", "K1b.1 W5.2")
def _(scenario: Scenario) -> None:
    unit = scenario.genesis.parameters.stake_unit
    run(scenario, ALICE, "bond", unit - 1, fails="BELOW_MINIMUM")
    run(scenario, ALICE, "bond", unit)


@STEPS.case("a signature counts only while its seat's account is bonded", "W5.1 W5.2 W5.3", timeout_ticks=12)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.suspend(DELTA)
    run(scenario, SEAT_KEY, "unbond", 1)
    scenario.heartbeat(height=1, expect="STALE")
    scenario.advance()
    scenario.heartbeat(height=19, expect="UNBONDED")
    scenario.roots(of_height=1, expect="UNBONDED")
    add_assertion(scenario, get_truth(scenario), expect="UNBONDED")
    scenario.certify(HeartbeatAttestation(DELTA, 19), "heartbeat at height 19", signers={0: 0, 1: 1, 2: 2})
    bundle = scenario.bundle(PAY)
    scenario.yes(bundle, expect="UNBONDED")
    run(scenario, SEAT_KEY, "bond", 1)
    scenario.yes(bundle)


@STEPS.case("a closed validator set admits no bond without a secured rollup", "W5.2 W8.1 W10.1", is_secured=False)
def _(scenario: Scenario) -> None:
    run(scenario, ALICE, "bond", BOND, fails="NOT_ALLOWED")
    send_part(scenario, size=1, offset=0, part=b"x", expect="UNKNOWN_KIND")
    assertion = Assertion(DELTA, height=1, segment=0, start_root=fill(1), results=(Void(fill(2)),))
    add_assertion(scenario, assertion, "some", expect="UNKNOWN_KIND")


@STEPS.case("an assertion on an attested rollup is stale", "W10.1")
def _(scenario: Scenario) -> None:
    assertion = Assertion(EPSILON, height=1, segment=0, start_root=fill(1), results=(Void(fill(2)),))
    add_assertion(scenario, assertion, "some", expect="STALE")


_SHORT_EPOCHS: dict[str, Any] = {"epoch_ms": 1_000, "unbonding_ms": 1_000}


@STEPS.case("unbonding does not escape a later challenge", "W5.4 W5.5 W5.6", challenge_ms=300_000, **_SHORT_EPOCHS)
def _(scenario: Scenario) -> None:
    lie = steal(scenario)
    run(scenario, SEAT_KEY, "unbond", BOND)
    # This is beyond the 256 heights for which an assertion makes its signers liable, but within the window of 300.
    scenario.advance(270)
    assert scenario.state.staking.stakes[SEAT_KEY].unbonding == BOND
    upload(scenario, make_challenge(scenario, lie))
    scenario.advance()
    expect_progress(scenario, frauds=1, slashed=FAULTY)


@STEPS.case("stake is released 256 heights after its last assertion if all steps are final", "W5.5", **_SHORT_EPOCHS)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario))
    run(scenario, SEAT_KEY, "unbond", BOND)
    scenario.advance(256)
    scenario.advance()
    assert scenario.state.staking.stakes[SEAT_KEY].unbonding == BOND
    scenario.advance()
    assert scenario.state.staking.stakes[SEAT_KEY].unbonding == 0


# Ethereum

_EVM: dict[str, Any] = {"has_evm": True, "executes": REMOTE}


@STEPS.case("a plain wrapper has one transaction, and no wrapper has a mailbox message", "W3.1 W3.2 W3.3 W4.1", **_EVM)
def _(scenario: Scenario) -> None:
    wrappers.publish(scenario, pay(REMOTE), pay(REMOTE, nonce=1), expect="MALFORMED")
    for source, destination in ((REMOTE, wrappers.ONE), (wrappers.ONE, REMOTE)):
        message = wrappers.make_message(destination)
        legs = wrappers.send_message(source, message), wrappers.take_message(source, message)
        wrappers.wrap(scenario, *legs, messages={0: [message]}, expect="NOT_FINAL")
    wrappers.publish(scenario, pay(REMOTE))
    wrappers.publish(scenario, pay(REMOTE))  # Its nonce is used, so its step is void.
    wrappers.wrap(scenario, pay(REMOTE, nonce=1), pay(REMOTE, nonce=2), no_verdict=True)
    mixed = wrappers.wrap(scenario, pay(REMOTE, nonce=3), pay(wrappers.ONE))
    scenario.yes(mixed, REMOTE)
    scenario.advance(2)
    truth = get_truth(scenario, rollup=REMOTE)
    assert isinstance(truth.results[1], Void)
    add_assertion(scenario, truth)


@STEPS.case("ether enters as a step and leaves as a transfer", "W14.2 W14.3 W7.6 W9e.1", has_l1=True, **_EVM)
def _(scenario: Scenario) -> None:
    def withdraw(nonce: int, wei: int) -> None:
        wrappers.publish(scenario, pay(REMOTE, nonce, to=WITHDRAWALS_ADDRESS, value=wei, data=PAYEE.rjust(32, b"\0")))

    with scenario.inbox_range():
        scenario.entry(deposit(REMOTE, wrappers.ALICE_ADDRESS, 10**9), "deposit to alice")
        scenario.entry(deposit(REMOTE, BOB, 5), "deposit to an address of 32 bytes", expect="BAD_DESTINATION")
    withdraw(nonce=0, wei=10**6 * GWEI)
    # A withdrawal must be a whole number of gwei, and at least 10^6 of them, so the next two steps are void.
    withdraw(nonce=1, wei=10**6 * GWEI + 1)
    withdraw(nonce=1, wei=GWEI)
    scenario.advance()
    with scenario.inbox_range():
        scenario.entry(deposit(REMOTE, PAYEE, 7), "deposit to another address")
    scenario.advance()
    add_assertion(scenario, get_truth(scenario, rollup=REMOTE))
    scenario.advance(4)
    assert scenario.state.system_state[f"withdrawn/{PAYEE.hex()}"] == 10**6
