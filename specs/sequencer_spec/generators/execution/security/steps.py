"""Cases for the steps of optimistic rollups, and for the bonds of their executors."""

from __future__ import annotations

from typing import Any

from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.generators.execution import wrappers
from sequencer_spec.generators.execution.admission import limits
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    DELTA,
    EPSILON,
    ZETA,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.security.network import (
    BOND,
    FAULTY,
    PAY,
    PAYEE,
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
from sequencer_spec.types.steps import Void
from sequencer_spec.types.uploads import AccountAssertion

STEPS = Suite(make_secured_genesis, executes=DELTA)

# Steps


@STEPS.case("items with disjoint keys wait for each other, and become steps in order", "W2.1 W2.2 W2.3 W5.4 W6.1")
def _(s: Scenario) -> None:
    first = s.bundle(put(DELTA, "kv/a"))
    second = s.bundle(put(DELTA, "kv/b"))
    s.bundle(put(DELTA, "kv/c"), no_wait=True, expect="CONTENDED")
    aborted = s.bundle(fail(DELTA), expect="NO:*")
    escape(s, put(DELTA, "kv/d"), at=3)
    s.yes(second, signers={1: 1, 2: 2})
    s.yes(second, aborted=[first])
    s.no(aborted)
    s.advance(2, restart=True)
    s.yes(first, signers={0: 0, 1: 1, 2: 2})


@STEPS.case("a mint, an input from another rollup and a delivery are steps", "W2.2 W6.1 W10.2")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    bundle = s.bundle(
        leg(ALPHA, op("burn", "usd", 7)), leg(DELTA, op("mint", "usd", BOB, 7)), put(DELTA, value=ref(0, "amount"))
    )
    s.advance()
    s.yes(bundle)
    s.advance(2, restart=True)
    add_assertion(s, get_truth(s))


@STEPS.case("one bundle is a step of two secured rollups", "W2.2 W4.1 W6.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), put(ZETA))
    s.yes(bundle)
    s.yes(bundle, ZETA)
    s.advance(2)
    add_assertion(s, get_truth(s, rollup=ZETA))
    s.advance(3)


@STEPS.case("a burn on a secured rollup or a reference to its outputs is inadmissible", "W3.1")
def _(s: Scenario) -> None:
    burn = leg(DELTA, op("burn", "usd", 5))
    s.bundle(burn, leg(ALPHA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    escape(s, burn, leg(DELTA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    s.bundle(burn, expect="UNBALANCED")
    for rollup in (ALPHA, EPSILON, ZETA):
        s.bundle(PAY, put(rollup, value=ref(0, "amount")), expect="NOT_FINAL")
    s.bundle(PAY, put(ALPHA, value=ref(0, "amount")), undeclared=[ALPHA], expect="ACCESS_REQUIRED")
    escape(s, PAY, put(DELTA, value=ref(0, "amount")))


@STEPS.case("only a bundle on one secured rollup and without deps is an escape", "W3.3 A21.1")
def _(s: Scenario) -> None:
    escaped = escape(s, PAY, at=1)
    for legs in ([put(EPSILON)], [PAY, put(ALPHA)], [PAY, put(ZETA)]):
        escape(s, *legs, expect="BAD_DECIDE_WITHIN")
    escape(s, PAY, deps=[escaped], expect="BAD_DECIDE_WITHIN")
    s.bundle(PAY, within=1, expect="BAD_DECIDE_WITHIN")


@STEPS.case("neither a false NO nor silence locks funds", "W3.3 W10.3 W7.5 W15.1 W15.2", stake_unit=10**9)
def _(s: Scenario) -> None:
    s.no(s.bundle(SEND, expect="NO:*"), is_false=True)
    s.suspend(DELTA)
    s.bundle(SEND, expect="SUSPENDED:delta")
    escaped = escape(s, SEND, at=8)
    s.yes(escaped, expect="STALE")
    run(s, ALICE, "bond", BOND)
    s.advance(3)
    upload(s, AccountAssertion(get_truth(s)))
    s.advance(4)
    s.expected_credits = {15: [5]}


@STEPS.case("complete uploads raise the price of uploads", "A54.3 A54.4", upload_deposit=1)
def _(s: Scenario) -> None:
    for _ in range(34):
        send_part(s, 1, 0, b"\xc1", ALICE, expect="UPLOAD_MALFORMED")


@STEPS.case(
    "each bundle takes gas for its work and its size, and only small escapes use the reserve", "W4.1 W4.2", has_l1=True
)
def _(s: Scenario) -> None:
    escape(s, put(DELTA, value=bytes(1_024)))
    s.bundle(*[leg(DELTA, *[op("a")] * 64)] * 13, leg(DELTA, *[op("a")] * 15), expect="PENDING")
    s.bundle(PAY, expect="GAS_FULL")
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 1)), expect="GAS_FULL")
    escape(s, *[leg(DELTA, *[op("a")] * 64)] * 3, expect="GAS_FULL")
    for _ in range(4):
        escape(s, leg(DELTA, *[op("a")] * 64), expect="PENDING")
    escape(s, PAY, expect="GAS_FULL")
    escape(s, put(ZETA))
    with s.inbox_range():
        escape(s, PAY, expect="PENDING")
    s.advance()
    escape(s, PAY, expect="PENDING")


@STEPS.case(
    "a segment grows until its predecessor is asserted, and closes at 256 steps", "W6.2 W6.3 W11.3", has_l1=True
)
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance()
    for _ in range(4):
        s.advance()
        with s.inbox_range():
            for _ in range(64):
                s.entry(deposit(DELTA, BOB, 1), "deposit")
    escape(s, PAY)
    assert (get_progress(s).closed, len(get_progress(s).segments)) == (2, 3)
    s.advance()
    add_assertion(s, get_truth(s))
    add_assertion(s, get_truth(s, 1))
    s.advance(4)
    expect_progress(s, final=2)


@STEPS.case("the pending limits also bind a secured rollup", "A3.3", **limits(1))
def _(s: Scenario) -> None:
    s.bundle(PAY, expect="PENDING")
    s.bundle(PAY, expect="PENDING_FULL")


@STEPS.case("a send on another rollup does not make a step a sender", "W6.1")
def _(s: Scenario) -> None:
    s.yes(s.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 1)), PAY))


@STEPS.case("a segment closes after a second, however many blocks that takes", "W6.3", executes=None)
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(3, interval_ms=333)
    s.advance(interval_ms=1)


@STEPS.case("a send from a secured rollup is an exit, which needs no room", "A28.5 A28.6", room=0)
def _(s: Scenario) -> None:
    escape(s, SEND)
    escape(s, SEND)


# Bonds


@STEPS.case("the signers of each listed YES are kept until it is evicted", "W5.4 A9.7")
def _(s: Scenario) -> None:
    _, second, third = (s.bundle(put(DELTA), expect="PENDING") for _ in range(3))
    s.yes_to_all(second, third)
    assert len(s.state.signers) == 2
    s.advance(restart=True)
    for number in range(8):
        s.no(second, assumption=fill(number))
    assert len(s.state.signers) == 1


@STEPS.case("a stake unit may be bonded although the executor bond is larger", "K1.3 W5.2")
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", BOND // 2 - 1, fails="BELOW_MINIMUM")
    run(s, ALICE, "bond", BOND // 2)


@STEPS.case("a signature counts only while its seat's account is bonded", "W5.1 W5.2 W5.3")
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.suspend(DELTA)
    run(s, BOB, "unbond", 1)
    s.certify(HeartbeatAttestation(DELTA, 1), "heartbeat at height 1", expect="STALE")
    s.advance()
    s.heartbeat(8, "UNBONDED")
    s.roots(1, "UNBONDED")
    add_assertion(s, get_truth(s), expect="UNBONDED")
    s.certify(HeartbeatAttestation(DELTA, 8), "heartbeat at height 8", {0: 0, 1: 1, 2: 2})
    bundle = s.bundle(PAY)
    s.yes(bundle, expect="UNBONDED")
    run(s, BOB, "bond", 1)
    s.yes(bundle)


@STEPS.case("a closed validator set admits no bond without a secured rollup", "W5.2 W8.1 W10.1", is_secured=False)
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", BOND, fails="NOT_ALLOWED")
    send_part(s, 1, 0, b"x", expect="UNKNOWN_KIND")
    add_assertion(s, Assertion(DELTA, 1, 0, fill(1), (Void(fill(2)),)), "some", expect="STALE")


_SHORT_EPOCHS: dict[str, Any] = {"epoch_ms": 1_000, "unbonding_ms": 1_000}


@STEPS.case("unbonding does not escape a later challenge", "W5.4 W5.5 W5.6", challenge_ms=300_000, **_SHORT_EPOCHS)
def _(s: Scenario) -> None:
    false = steal(s)
    run(s, BOB, "unbond", BOND)
    s.advance(270)
    assert s.state.staking.stakes[BOB].unbonding == BOND
    upload(s, make_challenge(s, false))
    s.advance()
    expect_progress(s, frauds=1, slashed=FAULTY)


@STEPS.case("stake is released 256 heights after its last assertion if all steps are final", "W5.5", **_SHORT_EPOCHS)
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(2)
    add_assertion(s, get_truth(s))
    run(s, BOB, "unbond", BOND)
    s.advance(256)
    s.advance()
    assert s.state.staking.stakes[BOB].unbonding == BOND
    s.advance()
    assert s.state.staking.stakes[BOB].unbonding == 0


# Ethereum

_EVM: dict[str, Any] = {"has_evm": True, "executes": REMOTE}


@STEPS.case("a plain wrapper has one transaction, and no wrapper has a mailbox message", "W3.1 W3.2 W3.3 W4.1", **_EVM)
def _(s: Scenario) -> None:
    wrappers.publish(s, pay(REMOTE), pay(REMOTE, 1), expect="MALFORMED")
    for source, destination in ((REMOTE, wrappers.ONE), (wrappers.ONE, REMOTE)):
        message = wrappers.make_message(destination)
        legs = wrappers.send_message(source, message), wrappers.take_message(source, message)
        wrappers.wrap(s, *legs, messages={0: [message]}, expect="NOT_FINAL")
    wrappers.publish(s, pay(REMOTE))
    wrappers.publish(s, pay(REMOTE))
    wrappers.wrap(s, pay(REMOTE, 1), pay(REMOTE, 2), within=0)
    s.yes(wrappers.wrap(s, pay(REMOTE, 3), pay(wrappers.ONE)), REMOTE)
    s.advance(2)
    assert isinstance(add_assertion(s, get_truth(s, rollup=REMOTE)).results[1], Void)


@STEPS.case("ether enters as a step and leaves as a transfer", "W14.2 W14.3 W7.6 W9.5", has_l1=True, **_EVM)
def _(s: Scenario) -> None:
    def withdraw(nonce: int, wei: int) -> None:
        wrappers.publish(s, pay(REMOTE, nonce, to=WITHDRAWALS_ADDRESS, value=wei, data=PAYEE.rjust(32, b"\0")))

    with s.inbox_range():
        s.entry(deposit(REMOTE, pay(REMOTE).sender, 10**9), "deposit to alice")
        s.entry(deposit(REMOTE, BOB, 5), "deposit to an address of 32 bytes", "BAD_DESTINATION")
    withdraw(0, 10**6 * GWEI)
    withdraw(1, 10**6 * GWEI + 1)
    withdraw(1, GWEI)
    s.advance()
    with s.inbox_range():
        s.entry(deposit(REMOTE, PAYEE, 7), "deposit to another address")
    s.advance()
    add_assertion(s, get_truth(s, rollup=REMOTE))
    s.advance(4)
    assert s.state.system_state[f"withdrawn/{PAYEE.hex()}"] == 10**6
