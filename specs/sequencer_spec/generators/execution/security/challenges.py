"""Cases for uploads and challenges."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.vm import State
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BOB,
    CAROL,
    DELTA,
    FLAT_FEES,
    ZETA,
    balance,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.security.network import (
    BOND,
    DEPOSIT,
    FAULTY,
    PAY,
    SEAT_KEY,
    SEND,
    THEFT,
    add_assertion,
    add_lie,
    escape,
    expect_progress,
    get_truth,
    make_challenge,
    make_secured_genesis,
    send_part,
    steal,
    upload,
)
from sequencer_spec.generators.execution.staking import run
from sequencer_spec.generators.samples import fill
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.bundle import HeightWindow, Leg
from sequencer_spec.types.steps import Applied, Void
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES, AccountAssertion, Announcement

CHALLENGES = Suite(make_secured_genesis, executes=DELTA)

# Uploads


@CHALLENGES.case("the stateless checks of a part", "W8.1")
def _(s: Scenario) -> None:
    part = leg(0, op("upload", 1, 0), entries=[b"x"])
    s.bundle(part, put(ALPHA), expect="MALFORMED")
    for entries in ((), (b"x", b"x")):
        s.bundle(replace(part, entries=entries), expect="MALFORMED")
    for operation in (op("upload", 1), op("upload", "1", 0), op("upload", 1, ref(0, "a"))):
        s.bundle(replace(part, operations=(operation,)), expect="MALFORMED")
    send_part(s, MAX_UPLOAD_BYTES + 1, 0, b"x", expect="OVERSIZE")
    send_part(s, 1, 1, b"x", expect="MALFORMED")
    send_part(s, 2, 0, b"x", expect="MALFORMED")
    s.bundle(replace(part, conditions=(HeightWindow(9, 9),)), expect="NO:system:OUTSIDE_HEIGHTS@*")
    send_part(s, MAX_UPLOAD_BYTES, 0, bytes(1_024))


@CHALLENGES.case(
    "parts arrive in order against one deposit", "W8.2 W8.3 W8.4", fee_balances={ALICE: 10**9, BOB: DEPOSIT}
)
def _(s: Scenario) -> None:
    data = encode(make_challenge(s, steal(s)))
    size = len(data)
    first = data[:1_024]
    rest = data[1_024:]
    send_part(s, size, 0, first, BOB, expect="DEPOSIT_UNFUNDED")
    send_part(s, size, 1_024, rest, expect="UPLOAD_GAP")
    send_part(s, 1, 0, b"x", expect="UPLOAD_MALFORMED")
    send_part(s, 4_096, 0, bytes(2_048))
    send_part(s, size, 0, first)
    send_part(s, size + 1, 1_024, rest + b"x", expect="UPLOAD_GAP")
    send_part(s, size, 1_025, rest[1:], expect="UPLOAD_GAP")
    s.advance(restart=True)
    send_part(s, size, 1_024, rest)
    send_part(s, size, 0, first, expect="UPLOAD_QUEUED")
    s.advance()
    expect_progress(s, frauds=1, slashed=FAULTY)


@CHALLENGES.case("an upload that stays incomplete for five minutes loses its deposit", "W8.4", is_negative=True)
def _(s: Scenario) -> None:
    escape(s, PAY)
    data = encode(make_challenge(s, truth := get_truth(s)))
    send_part(s, len(data), 0, data[:1_024], CAROL)
    send_part(s, 1, 0, b"x", SEAT_KEY, expect="UPLOAD_MALFORMED")
    for payer in (ALICE, BOB):
        send_part(s, 2_048, 0, bytes(1_024), payer)
    s.advance()
    send_part(s, 2_048, 0, bytes(1_024), BOB)
    s.advance(298)
    s.advance()
    add_assertion(s, truth)
    send_part(s, len(data), 1_024, data[1_024:], CAROL)
    s.advance()
    assert list(s.state.uploads.open) == [BOB]


@CHALLENGES.case(
    "a challenge needs no room in the system state, and may be forced", "W8.2 W12.2", room=108, has_l1=True
)
def _(s: Scenario) -> None:
    challenge = make_challenge(s, steal(s))
    upload(s, challenge, SEAT_KEY)
    with s.inbox_range():
        upload(s, challenge, BOB)
    s.advance(2)
    expect_progress(s, frauds=1, slashed=FAULTY)


# Challenges


def _show_fraud(s: Scenario, legs: Sequence[Leg], **lie: Any) -> None:
    """Assert the second of two steps falsely, challenge it, and let the true assertion become final."""
    escape(s, PAY)
    escape(s, *legs)
    s.advance(2)
    first, second = get_truth(s).results
    false = add_lie(s, first, lie["result"] if "result" in lie else replace(second, **lie))
    s.advance(3, restart=True)
    upload(s, make_challenge(s, false, 1))
    run(s, ALICE, "bond", BOND)
    s.advance()
    expect_progress(s, frauds=1, slashed=FAULTY)
    add_assertion(s, false, "repeated false", expect="UNBONDED")
    upload(s, AccountAssertion(get_truth(s)))
    s.advance(4)
    expect_progress(s, final=1, frauds=1, slashed=FAULTY)


_FRAUD = "W12.2 W12.3 W5.6"
CHALLENGES.case("a false root is fraud", _FRAUD)(lambda s: _show_fraud(s, [PAY], root=fill(1)))
CHALLENGES.case("a forged transfer is fraud", _FRAUD)(lambda s: _show_fraud(s, [PAY], transfer=THEFT))
CHALLENGES.case("a hidden transfer is fraud", _FRAUD)(lambda s: _show_fraud(s, [SEND], transfer=None))
CHALLENGES.case("a void mark on another item is fraud", _FRAUD)(
    lambda s: _show_fraud(s, [fail(DELTA)], item_id=fill(1))
)
CHALLENGES.case("a transfer of a void step is fraud", _FRAUD)(
    lambda s: _show_fraud(s, [SEND, fail(DELTA)], result=Applied(fill(1), THEFT))
)


@CHALLENGES.case("a false void mark does not frame the signer of a correct YES", "W7.2 W12.2 W12.3", is_negative=True)
def _(s: Scenario) -> None:
    bundle = s.bundle(PAY)
    s.yes(bundle, signers={1: 1, 2: 2})
    s.advance(2)
    upload(s, make_challenge(s, add_lie(s, Void(bundle))))
    s.advance(5)
    expect_progress(s, frauds=1, slashed=FAULTY)


@CHALLENGES.case(
    "a challenge that proves nothing slashes nobody and loses its deposit",
    "W12.4 W9.2",
    is_negative=True,
    challenge_ms=20_000,
)
def _(s: Scenario) -> None:
    escape(s, PAY)
    escape(s, SEND)
    s.advance(2)
    correct = make_challenge(s, add_assertion(s, get_truth(s)))
    other = make_challenge(s, correct.assertion, 1)
    witness = tuple({*correct.witness, *other.witness})
    altered = replace(correct.step, transfer=THEFT, bundle=None)
    for challenge in (
        correct,
        replace(correct, witness=correct.witness[:-1]),
        replace(correct, witness=()),
        replace(correct, step=other.step, witness=tuple(sorted(witness))),
        replace(correct, step=other.step, step_digests=correct.step_digests[::-1], witness=tuple(sorted(witness))),
        replace(correct, step=altered),
        replace(correct, step=replace(correct.step, height=2)),
        replace(correct, index=2),
    ):
        upload(s, challenge)
        s.advance()
    expect_progress(s)
    assert s.state.fee_balances[ALICE] < 10**9 - 8 * DEPOSIT


@CHALLENGES.case("a challenge of an assertion that the log lacks is stale", "W8.3 W12.1")
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(2)
    challenge = make_challenge(s, truth := add_assertion(s, get_truth(s)))
    for changes in ({"results": (Applied(fill(1)),)}, {"height": 9}, {"segment": 1}, {"rollup": ZETA}, {"rollup": 99}):
        upload(s, replace(challenge, assertion=replace(truth, **changes)), expect="UPLOAD_STALE")
    data = encode(challenge)
    part = leg(0, op("upload", len(data), 0), entries=[data])
    s.bundle(part, changes={"network_id": fill(1)}, expect="WRONG_CHAIN")
    s.advance()
    expect_progress(s)


@CHALLENGES.case("invalid challenges cannot outlast the window", "W8.4 W11.2 W12.1 W12.4", is_negative=True)
def _(s: Scenario) -> None:
    challenge = make_challenge(s, steal(s))
    s.advance(2)
    upload(s, replace(challenge, witness=()), BOB)
    upload(s, replace(challenge, index=1), CAROL)
    upload(s, challenge)
    upload(s, challenge, SEAT_KEY)
    s.advance(restart=True)
    s.advance()
    expect_progress(s)
    s.advance(2)
    expect_progress(s, frauds=1, slashed=FAULTY)
    s.expected_credits = {}


@CHALLENGES.case(
    "a challenge of a later lie does not protect an earlier one", "W12.2 W12.3", challenge_ms=6_000, is_negative=True
)
def _(s: Scenario) -> None:
    hostile: State = {balance(ALICE): 10**6}
    escape(s, PAY)
    s.advance(2)
    first = add_lie(s, Applied(compute_state_root(hostile), THEFT))
    escape(s, PAY)
    s.advance(2)
    upload(s, make_challenge(s, add_lie(s, Applied(fill(1)), segment=1), before=hostile), BOB)
    s.advance()
    expect_progress(s, frauds=1, slashed=FAULTY)
    upload(s, make_challenge(s, first))
    s.advance(5)
    expect_progress(s, frauds=2, slashed=FAULTY)


@CHALLENGES.case(
    "fraud drops the later assertions without slashing their signers, and keeps the earlier ones",
    "W12.3",
    challenge_ms=6_000,
    is_negative=True,
)
def _(s: Scenario) -> None:
    escape(s, SEND)
    s.advance(2)
    add_assertion(s, get_truth(s))
    escape(s, PAY)
    s.advance(2)
    false = add_lie(s, Applied(get_truth(s, 1).get_root(1), THEFT), segment=1)
    escape(s, SEND)
    s.advance(2)
    add_assertion(s, get_truth(s, 2), signers={1: 1, 2: 2})
    upload(s, make_challenge(s, false))
    s.advance(3)
    expect_progress(s, final=1, frauds=1, slashed=FAULTY)


@CHALLENGES.case("a deposit may take the whole fee balance", "W8.2", fee_balances={ALICE: DEPOSIT + 1_000}, **FLAT_FEES)
def _(s: Scenario) -> None:
    upload(s, Announcement(fill(1)))


@CHALLENGES.case("a challenge does not count as an assertion, nor an assertion as a challenge", "W8.3")
def _(s: Scenario) -> None:
    escape(s, PAY)
    s.advance(3)
    upload(s, make_challenge(s, truth := get_truth(s)), BOB, "UPLOAD_STALE")
    add_assertion(s, truth)
    upload(s, AccountAssertion(truth), BOB, "UPLOAD_STALE")


@CHALLENGES.case(
    "a challenge at a reserved place does not shorten the wait for a later one", "W11.2 W16.2", is_negative=True
)
def _(s: Scenario) -> None:
    challenge = make_challenge(s, steal(s))
    invalid = replace(challenge, witness=())
    upload(s, Announcement(hash_tagged(Tag.UPLOAD, BOB, encode(invalid))), BOB)
    upload(s, challenge)
    upload(s, invalid, BOB)
    s.advance(2)
    expect_progress(s, frauds=1, slashed=FAULTY)
