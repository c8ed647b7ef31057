"""Cases for uploads and challenges."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode, to_array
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
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, op, put, ref, system_leg
from sequencer_spec.generators.execution.secured_rollups.network import (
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
from sequencer_spec.types.steps import Applied, StepResult, Void
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES, AccountAssertion, Announcement

CHALLENGES = Suite(make_secured_genesis, executes=DELTA)

# Uploads


@CHALLENGES.case("the stateless checks of a part", "W8.1")
def _(scenario: Scenario) -> None:
    part = system_leg("upload", 1, 0, entries=[b"x"])
    scenario.bundle(part, put(ALPHA), expect="MALFORMED")
    for entries in ((), (b"x", b"x")):
        scenario.bundle(replace(part, entries=entries), expect="MALFORMED")
    for operation in (op("upload", 1), op("upload", "1", 0), op("upload", 1, ref(0, "a"))):
        scenario.bundle(replace(part, operations=(operation,)), expect="MALFORMED")
    send_part(scenario, size=MAX_UPLOAD_BYTES + 1, offset=0, part=b"x", expect="OVERSIZE")
    send_part(scenario, size=1, offset=1, part=b"x", expect="MALFORMED")
    # Every part but the last must have a multiple of 1,024 bytes.
    send_part(scenario, size=2, offset=0, part=b"x", expect="MALFORMED")
    scenario.bundle(replace(part, conditions=(HeightWindow(9, 9),)), expect="NO:system:OUTSIDE_HEIGHTS@*")
    send_part(scenario, size=MAX_UPLOAD_BYTES, offset=0, part=bytes(1_024))


@CHALLENGES.case(
    "parts arrive in order against one deposit", "W8.2 W8.3 W8.4", fee_balances={ALICE: 10**9, BOB: DEPOSIT}
)
def _(scenario: Scenario) -> None:
    lie = steal(scenario)
    data = encode(make_challenge(scenario, lie))
    size = len(data)
    first = data[:1_024]
    rest = data[1_024:]
    send_part(scenario, size, offset=0, part=first, payer=BOB, expect="DEPOSIT_UNFUNDED")
    send_part(scenario, size, offset=1_024, part=rest, expect="UPLOAD_GAP")
    send_part(scenario, size=1, offset=0, part=b"x", expect="UPLOAD_MALFORMED")
    send_part(scenario, size=4_096, offset=0, part=bytes(2_048))
    send_part(scenario, size, offset=0, part=first)
    send_part(scenario, size + 1, offset=1_024, part=rest + b"x", expect="UPLOAD_GAP")
    send_part(scenario, size, offset=1_025, part=rest[1:], expect="UPLOAD_GAP")
    scenario.advance(restart=True)
    send_part(scenario, size, offset=1_024, part=rest)
    send_part(scenario, size, offset=0, part=first, expect="UPLOAD_QUEUED")
    scenario.advance()
    expect_progress(scenario, frauds=1, slashed=FAULTY)


@CHALLENGES.case("a challenge may carry a bundle of protocol version 22 in either layout", "W8.3")
def _(scenario: Scenario) -> None:
    challenge = make_challenge(scenario, steal(scenario))
    *terms, deps, legs, no_wait, _, max_price = to_array(challenge.step.bundle)

    def upload_with(bundle: Any, expect: str = "COMMIT") -> None:
        upload(scenario, replace(challenge, step=replace(challenge.step, bundle=bundle)), expect=expect)
        scenario.advance()

    # No segment of this network has such a step, so the challenges that are queued then fail.
    upload_with((*terms, 0, deps, legs, no_wait, max_price))
    upload_with((*terms, deps, legs, no_wait, False, max_price, 7))
    upload_with((*terms, deps, legs, no_wait, True, max_price, 7), expect="UPLOAD_MALFORMED")
    upload_with((*terms, True, deps, legs, no_wait, max_price), expect="UPLOAD_MALFORMED")
    upload_with((*terms, deps, legs, no_wait, False, max_price, True), expect="UPLOAD_MALFORMED")


@CHALLENGES.case("an upload that stays incomplete for five minutes loses its deposit", "W8.4", is_negative=True)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    truth = get_truth(scenario)
    data = encode(make_challenge(scenario, truth))
    send_part(scenario, size=len(data), offset=0, part=data[:1_024], payer=CAROL)
    send_part(scenario, size=1, offset=0, part=b"x", payer=SEAT_KEY, expect="UPLOAD_MALFORMED")
    for payer in (ALICE, BOB):
        send_part(scenario, size=2_048, offset=0, part=bytes(1_024), payer=payer)
    scenario.advance()
    # Bob starts again and Carol finishes just in time, so only the upload of Alice expires.
    send_part(scenario, size=2_048, offset=0, part=bytes(1_024), payer=BOB)
    scenario.advance(298)
    scenario.advance()
    add_assertion(scenario, truth)
    send_part(scenario, size=len(data), offset=1_024, part=data[1_024:], payer=CAROL)
    scenario.advance()
    assert list(scenario.state.uploads.open) == [BOB]


@CHALLENGES.case(
    "a challenge needs no room in the system state, and may be forced", "W8.2 W12.2", room=108, has_l1=True
)
def _(scenario: Scenario) -> None:
    # Alice's first nonce key takes all 108 bytes of room.
    lie = steal(scenario)
    challenge = make_challenge(scenario, lie)
    upload(scenario, challenge, payer=SEAT_KEY)
    with scenario.inbox_range():
        upload(scenario, challenge, payer=BOB)
    scenario.advance(2)
    expect_progress(scenario, frauds=1, slashed=FAULTY)


# Challenges


def _show_fraud(scenario: Scenario, legs: Sequence[Leg], result: StepResult | None = None, **changes: Any) -> None:
    """Assert the second of two steps falsely, challenge it, and let the true assertion become final.

    That step runs the legs. The lie gives it `result`, or else its true result with the changes.
    """
    escape(scenario, PAY)
    escape(scenario, *legs)
    scenario.advance(2)
    first_result, second_result = get_truth(scenario).results
    lie = add_lie(scenario, first_result, result or replace(second_result, **changes))
    scenario.advance(3, restart=True)
    upload(scenario, make_challenge(scenario, lie, index=1))
    run(scenario, ALICE, "bond", BOND)
    scenario.advance()
    expect_progress(scenario, frauds=1, slashed=FAULTY)
    add_assertion(scenario, lie, "repeated false", expect="UNBONDED")
    upload(scenario, AccountAssertion(get_truth(scenario)))
    scenario.advance(4)
    expect_progress(scenario, final=1, frauds=1, slashed=FAULTY)


@CHALLENGES.case("a false root is fraud", "W12.2 W12.3 W5.6")
def _(scenario: Scenario) -> None:
    _show_fraud(scenario, [PAY], root=fill(1))


@CHALLENGES.case("a forged transfer is fraud", "W12.2 W12.3 W5.6")
def _(scenario: Scenario) -> None:
    _show_fraud(scenario, [PAY], transfer=THEFT)


@CHALLENGES.case("a hidden transfer is fraud", "W12.2 W12.3 W5.6")
def _(scenario: Scenario) -> None:
    _show_fraud(scenario, [SEND], transfer=None)


@CHALLENGES.case("a void mark on another item is fraud", "W12.2 W12.3 W5.6")
def _(scenario: Scenario) -> None:
    _show_fraud(scenario, [fail(DELTA)], item_id=fill(1))


@CHALLENGES.case("a transfer of a void step is fraud", "W12.2 W12.3 W5.6")
def _(scenario: Scenario) -> None:
    _show_fraud(scenario, [SEND, fail(DELTA)], result=Applied(fill(1), THEFT))


@CHALLENGES.case("a false void mark does not frame the signer of a correct YES", "W7.2 W12.2 W12.3", is_negative=True)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(PAY)
    scenario.yes(bundle, signers={1: 1, 2: 2})
    scenario.advance(2)
    lie = add_lie(scenario, Void(bundle))
    upload(scenario, make_challenge(scenario, lie))
    scenario.advance(5)
    expect_progress(scenario, frauds=1, slashed=FAULTY)


@CHALLENGES.case(
    "a challenge that proves nothing slashes nobody and loses its deposit",
    "W12.4 W9b.1",
    is_negative=True,
    challenge_ms=20_000,
)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    escape(scenario, SEND)
    scenario.advance(2)
    truth = add_assertion(scenario, get_truth(scenario))
    first = make_challenge(scenario, truth, index=0)
    second = make_challenge(scenario, truth, index=1)
    both_witnesses = tuple(sorted({*first.witness, *second.witness}))
    for challenge in (
        first,
        replace(first, witness=first.witness[:-1]),
        replace(first, witness=()),
        replace(first, step=second.step, witness=both_witnesses),
        replace(first, step=second.step, step_digests=first.step_digests[::-1], witness=both_witnesses),
        replace(first, step=replace(first.step, transfer=THEFT, bundle=None)),
        replace(first, step=replace(first.step, height=2)),
        replace(first, index=2),
    ):
        upload(scenario, challenge)
        scenario.advance()
    expect_progress(scenario, frauds=0)
    assert scenario.state.fee_balances[ALICE] < 10**9 - 8 * DEPOSIT


@CHALLENGES.case("a challenge of an assertion that the log lacks is stale", "W8.3 W12.1")
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(2)
    truth = add_assertion(scenario, get_truth(scenario))
    challenge = make_challenge(scenario, truth)
    for unknown in (
        replace(truth, results=(Applied(fill(1)),)),
        replace(truth, height=9),
        replace(truth, segment=1),
        replace(truth, rollup=ZETA),
        replace(truth, rollup=99),
    ):
        upload(scenario, replace(challenge, assertion=unknown), expect="UPLOAD_STALE")
    data = encode(challenge)
    send_part(scenario, size=len(data), offset=0, part=data, changes={"network_id": fill(1)}, expect="WRONG_CHAIN")
    scenario.advance()
    expect_progress(scenario, frauds=0)


@CHALLENGES.case("invalid challenges cannot outlast the window", "W8.4 W11.2 W12.1 W12.4", is_negative=True)
def _(scenario: Scenario) -> None:
    lie = steal(scenario)
    challenge = make_challenge(scenario, lie)
    scenario.advance(2)
    upload(scenario, replace(challenge, witness=()), payer=BOB)
    upload(scenario, replace(challenge, index=1), payer=CAROL)
    upload(scenario, challenge)
    upload(scenario, challenge, payer=SEAT_KEY)
    scenario.advance(restart=True)
    scenario.advance()
    expect_progress(scenario, final=0, frauds=0)
    scenario.advance(2)
    expect_progress(scenario, frauds=1, slashed=FAULTY)
    scenario.expected_credits = {}


@CHALLENGES.case(
    "a challenge of a later lie does not protect an earlier one", "W12.2 W12.3", challenge_ms=6_000, is_negative=True
)
def _(scenario: Scenario) -> None:
    forged_state: State = {balance(ALICE): 10**6}
    escape(scenario, PAY)
    scenario.advance(2)
    earlier_lie = add_lie(scenario, Applied(compute_state_root(forged_state), THEFT))
    escape(scenario, PAY)
    scenario.advance(2)
    later_lie = add_lie(scenario, Applied(fill(1)), segment=1)
    upload(scenario, make_challenge(scenario, later_lie, before=forged_state), payer=BOB)
    scenario.advance()
    expect_progress(scenario, frauds=1, slashed=FAULTY)
    upload(scenario, make_challenge(scenario, earlier_lie))
    scenario.advance(5)
    expect_progress(scenario, frauds=2, slashed=FAULTY)


@CHALLENGES.case(
    "fraud drops the later assertions without slashing their signers, and keeps the earlier ones",
    "W12.3",
    challenge_ms=6_000,
    is_negative=True,
)
def _(scenario: Scenario) -> None:
    escape(scenario, SEND)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario))
    escape(scenario, PAY)
    scenario.advance(2)
    true_root = get_truth(scenario, segment=1).get_root(1)
    lie = add_lie(scenario, Applied(true_root, THEFT), segment=1)
    escape(scenario, SEND)
    scenario.advance(2)
    add_assertion(scenario, get_truth(scenario, segment=2), signers={1: 1, 2: 2})
    upload(scenario, make_challenge(scenario, lie))
    scenario.advance(3)
    expect_progress(scenario, final=1, frauds=1, slashed=FAULTY)


@CHALLENGES.case("a deposit may take the whole fee balance", "W8.2", fee_balances={ALICE: DEPOSIT + 1_000}, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    upload(scenario, Announcement(fill(1)))


@CHALLENGES.case("a challenge does not count as an assertion, nor an assertion as a challenge", "W8.3")
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(3)
    truth = get_truth(scenario)
    upload(scenario, make_challenge(scenario, truth), payer=BOB, expect="UPLOAD_STALE")
    add_assertion(scenario, truth)
    upload(scenario, AccountAssertion(truth), payer=BOB, expect="UPLOAD_STALE")


@CHALLENGES.case(
    "a challenge at a reserved place does not shorten the wait for a later one", "W11.2 W16.2", is_negative=True
)
def _(scenario: Scenario) -> None:
    lie = steal(scenario)
    challenge = make_challenge(scenario, lie)
    invalid = replace(challenge, witness=())
    upload(scenario, Announcement(hash_tagged(Tag.UPLOAD, BOB, encode(invalid))), payer=BOB)
    upload(scenario, challenge)
    upload(scenario, invalid, payer=BOB)
    scenario.advance(2)
    expect_progress(scenario, frauds=1, slashed=FAULTY)


@CHALLENGES.case("an announced challenge is rewarded although its copy arrives first", "W16.1 W16.2", is_negative=True)
def _(scenario: Scenario) -> None:
    challenge = make_challenge(scenario, steal(scenario))
    announcement = Announcement(hash_tagged(Tag.UPLOAD, CAROL, encode(challenge)))
    upload(scenario, announcement, payer=CAROL)
    upload(scenario, challenge, payer=BOB)
    # The digest has its place already, so repeating the announcement does not move it behind the copy.
    upload(scenario, announcement)
    scenario.advance(restart=True)
    expect_progress(scenario, frauds=0)
    upload(scenario, challenge, payer=CAROL)
    scenario.advance(2)
    expect_progress(scenario, frauds=1, slashed=FAULTY)
    assert scenario.state.fee_balances[BOB] < 10**9 < scenario.state.fee_balances[CAROL]
