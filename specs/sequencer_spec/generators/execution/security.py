"""Cases for security.md, in which `delta` is optimistic.

Bob and Carol own its first two seats, which sign by default, and Alice is the watcher. A step of block 1 can be
asserted in block 3, and is then final at the end of block 6.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.security.execution import list_executed, make_true_assertion
from sequencer_spec.execution.security.rollup import SecuredRollup
from sequencer_spec.execution.security.steps import run_step
from sequencer_spec.execution.security.witness import PartialTree
from sequencer_spec.execution.vm import State
from sequencer_spec.generators.evm_programs import WITHDRAWAL_PROGRAM
from sequencer_spec.generators.execution import wrappers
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
    make_genesis,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.staking import run
from sequencer_spec.generators.execution.wrappers import REMOTE, pay
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill, get_key
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.attestation import Assertion, HeartbeatAttestation
from sequencer_spec.types.bundle import HeightWindow, Leg
from sequencer_spec.types.genesis import Genesis, Rollup, Security
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.types.steps import Applied, StepResult, Void
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES, AccountAssertion, Announcement, Challenge, UploadContent

BOND, DEPOSIT, PAYEE, SEAT_KEY = 2_000_000, 500_000, b"\x77" * 20, get_key("delta-a")
PAY, SEND = leg(DELTA, op("transfer", "usd", BOB, 5)), leg(DELTA, op("send", ALPHA, "usd", BOB, 5))
THEFT = Transfer(DELTA, ALPHA, "usd", ALICE, BOB, 900, fill(1), 0, 0)
FAULTY = {BOB, CAROL}


def make_secured_genesis(has_evm: bool = False, is_secured: bool = True, **options: Any) -> Genesis:
    """Make delta and zeta optimistic, and with `has_evm` also the external EVM rollup."""
    window = {"challenge_ms": 3_000, "challenge_heights": 3, "executor_bond": BOND, "upload_deposit": DEPOSIT}
    options = {"fee_balances": dict.fromkeys((ALICE, BOB, CAROL, SEAT_KEY), 10**9), **window, **options}
    genesis = wrappers.make_ethereum_genesis(**options) if has_evm else make_genesis(has_executors=True, **options)

    def secure(rollup: Rollup) -> Rollup:
        state: State = dict(rollup.state)
        seats = list(rollup.executors)
        if rollup.id == DELTA:
            state |= {f"kv/{index}": 1 for index in range(8)}
            seats[:2] = replace(seats[0], account=BOB), replace(seats[1], account=CAROL)
        elif rollup.id == REMOTE:
            code_hash = keccak(WITHDRAWAL_PROGRAM)
            state |= {f"a/{WITHDRAWALS_ADDRESS.hex()}": Account(1, 0, code_hash).to_bytes()}
            state |= {f"c/{code_hash.hex()}/0": WITHDRAWAL_PROGRAM}
            if genesis.l1 is not None:
                del state[f"a/{pay(REMOTE).sender.hex()}"]
        rollup = replace(rollup, state=tuple(sorted(state.items())), executors=tuple(seats))
        return replace(rollup, gas_per_second=4_000_000, security=Security.OPTIMISTIC)

    secured = (DELTA, ZETA, REMOTE) * is_secured
    return replace(genesis, rollups=tuple(secure(each) if each.id in secured else each for each in genesis.rollups))


SECURITY = Suite(make_secured_genesis, executes=DELTA)


def _escape(s: Scenario, *legs: Leg, **options: Any) -> Digest:
    return s.bundle(*legs, within=0, **options)


def _get_progress(s: Scenario) -> SecuredRollup:
    return s.state.secured[DELTA]


def _get_truth(s: Scenario, segment: int = 0, rollup: RollupId = DELTA) -> Assertion:
    return make_true_assertion(s.state, rollup, segment)


def _assert(s: Scenario, assertion: Assertion, text: str = "true", **options: Any) -> Assertion:
    s.certify(assertion, f"{text} assertion on segment {assertion.segment}", **options)
    return assertion


def _lie(s: Scenario, *results: StepResult, segment: int = 0) -> Assertion:
    """Certify an assertion that continues its predecessor with these results."""
    return _assert(s, Assertion(DELTA, 1, segment, _get_progress(s).asserted_root, results), "false")


def _steal(s: Scenario, step: Leg = PAY) -> Assertion:
    """Make a step, and in the second block after it assert its true root with a forged transfer."""
    s.yes(bundle := s.bundle(step))
    s.advance(2)
    return _lie(s, Applied(_get_truth(s).get_root(1), replace(THEFT, bundle_id=bundle)))


def _make_challenge(s: Scenario, assertion: Assertion, index: int = 0, before: State | None = None) -> Challenge:
    """Return a challenge whose witness is taken from the true state, unless another is given."""
    executed = list_executed(s.state, DELTA, assertion.segment)
    tree, step = PartialTree.from_state(before or executed[index].before), executed[index].step
    run_step(tree, step, DELTA, s.state.rollups)
    return Challenge(assertion, tuple(each.step.digest for each in executed), index, step, tuple(tree.loaded))


def _send_part(s: Scenario, size: int, offset: int, part: bytes, payer: bytes = ALICE, **options: Any) -> Digest:
    return s.bundle(leg(0, op("upload", size, offset), signer=payer, entries=[part]), payer=payer, **options)


def _upload(s: Scenario, content: UploadContent, payer: bytes = ALICE, expect: str = "COMMIT") -> None:
    data = encode(content)
    _send_part(s, len(data), 0, data, payer, expect=expect)


def _expect(s: Scenario, final: int = 0, frauds: int = 0, slashed: Sequence[bytes] | set[bytes] = ()) -> None:
    """Check that a case shows what its name says."""
    found = {account for account, stake in s.state.staking.stakes.items() if stake.is_slashed}
    assert (_get_progress(s).final, _get_progress(s).frauds, found) == (final, frauds, set(slashed))


# Steps


@SECURITY.case("items with disjoint keys wait for each other, and become steps in order", "W2.1 W2.2 W2.3 W5.4 W6.1")
def _(s: Scenario) -> None:
    first, second = s.bundle(put(DELTA, "kv/a")), s.bundle(put(DELTA, "kv/b"))
    s.bundle(put(DELTA, "kv/c"), no_wait=True, expect="CONTENDED")
    aborted = s.bundle(fail(DELTA), expect="NO:*")
    _escape(s, put(DELTA, "kv/d"), at=3)
    s.yes(second, signers={1: 1, 2: 2})
    s.yes(second, aborted=[first])
    s.no(aborted)
    s.advance(2, restart=True)
    s.yes(first, signers={0: 0, 1: 1, 2: 2})


@SECURITY.case("a mint, an input from another rollup and a delivery are steps", "W2.2 W6.1 W10.2")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    bundle = s.bundle(
        leg(ALPHA, op("burn", "usd", 7)), leg(DELTA, op("mint", "usd", BOB, 7)), put(DELTA, value=ref(0, "amount"))
    )
    s.advance()
    s.yes(bundle)
    s.advance(2, restart=True)
    _assert(s, _get_truth(s))


@SECURITY.case("one bundle is a step of two secured rollups", "W2.2 W4.1 W6.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(DELTA), put(ZETA))
    s.yes(bundle)
    s.yes(bundle, ZETA)
    s.advance(2)
    _assert(s, _get_truth(s, rollup=ZETA))
    s.advance(3)


@SECURITY.case("a burn on a secured rollup or a reference to its outputs is inadmissible", "W3.1")
def _(s: Scenario) -> None:
    burn = leg(DELTA, op("burn", "usd", 5))
    s.bundle(burn, leg(ALPHA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    _escape(s, burn, leg(DELTA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    s.bundle(burn, expect="UNBALANCED")
    for rollup in (ALPHA, EPSILON, ZETA):
        s.bundle(PAY, put(rollup, value=ref(0, "amount")), expect="NOT_FINAL")
    s.bundle(PAY, put(ALPHA, value=ref(0, "amount")), undeclared=[ALPHA], expect="ACCESS_REQUIRED")
    _escape(s, PAY, put(DELTA, value=ref(0, "amount")))


@SECURITY.case("only a bundle on one secured rollup and without deps is an escape", "W3.3 A21.1")
def _(s: Scenario) -> None:
    escape = _escape(s, PAY, at=1)
    for legs in ([put(EPSILON)], [PAY, put(ALPHA)], [PAY, put(ZETA)]):
        _escape(s, *legs, expect="BAD_DECIDE_WITHIN")
    _escape(s, PAY, deps=[escape], expect="BAD_DECIDE_WITHIN")
    s.bundle(PAY, within=1, expect="BAD_DECIDE_WITHIN")


@SECURITY.case("neither a false NO nor silence locks funds", "W3.3 W10.3 W7.5 W15.1 W15.2", stake_unit=10**9)
def _(s: Scenario) -> None:
    s.no(s.bundle(SEND, expect="NO:*"), is_false=True)
    s.suspend(DELTA)
    s.bundle(SEND, expect="SUSPENDED:delta")
    escape = _escape(s, SEND, at=8)
    s.yes(escape, expect="STALE")
    run(s, ALICE, "bond", BOND)
    s.advance(3)
    _upload(s, AccountAssertion(_get_truth(s)))
    s.advance(4)
    s.expected_credits = {15: [5]}


@SECURITY.case("complete uploads raise the price of uploads", "A54.3 A54.4", upload_deposit=1)
def _(s: Scenario) -> None:
    for _ in range(34):
        _send_part(s, 1, 0, b"\xc1", ALICE, expect="UPLOAD_MALFORMED")


@SECURITY.case(
    "each bundle takes gas for its work and its size, and only small escapes use the reserve", "W4.1 W4.2", has_l1=True
)
def _(s: Scenario) -> None:
    _escape(s, put(DELTA, value=bytes(1_024)))
    s.bundle(*[leg(DELTA, *[op("a")] * 64)] * 13, leg(DELTA, *[op("a")] * 15), expect="PENDING")
    s.bundle(PAY, expect="GAS_FULL")
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 1)), expect="GAS_FULL")
    _escape(s, *[leg(DELTA, *[op("a")] * 64)] * 3, expect="GAS_FULL")
    for _ in range(4):
        _escape(s, leg(DELTA, *[op("a")] * 64), expect="PENDING")
    _escape(s, PAY, expect="GAS_FULL")
    _escape(s, put(ZETA))
    with s.inbox_range():
        _escape(s, PAY, expect="PENDING")
    s.advance()
    _escape(s, PAY, expect="PENDING")


@SECURITY.case(
    "a segment grows until its predecessor is asserted, and closes at 256 steps", "W6.2 W6.3 W11.3", has_l1=True
)
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance()
    for _ in range(4):
        s.advance()
        with s.inbox_range():
            for _ in range(64):
                s.entry(deposit(DELTA, BOB, 1), "deposit")
    _escape(s, PAY)
    assert (_get_progress(s).closed, len(_get_progress(s).segments)) == (2, 3)
    s.advance()
    _assert(s, _get_truth(s))
    _assert(s, _get_truth(s, 1))
    s.advance(4)
    _expect(s, final=2)


# Bonds


@SECURITY.case("a signature counts only while its seat's account is bonded", "W5.1 W5.2 W5.3")
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.suspend(DELTA)
    run(s, BOB, "unbond", 1)
    s.certify(HeartbeatAttestation(DELTA, 1), "heartbeat at height 1", expect="STALE")
    s.advance()
    s.heartbeat(8, "UNBONDED")
    s.roots(1, "UNBONDED")
    _assert(s, _get_truth(s), expect="UNBONDED")
    s.certify(HeartbeatAttestation(DELTA, 8), "heartbeat at height 8", {0: 0, 1: 1, 2: 2})
    bundle = s.bundle(PAY)
    s.yes(bundle, expect="UNBONDED")
    run(s, BOB, "bond", 1)
    s.yes(bundle)


@SECURITY.case("a closed validator set admits no bond without a secured rollup", "W5.2 W8.1 W10.1", is_secured=False)
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", BOND, fails="NOT_ALLOWED")
    _send_part(s, 1, 0, b"x", expect="UNKNOWN_KIND")
    _assert(s, Assertion(DELTA, 1, 0, fill(1), (Void(fill(2)),)), "some", expect="STALE")


_SHORT_EPOCHS: dict[str, Any] = {"epoch_ms": 1_000, "unbonding_ms": 1_000}


@SECURITY.case("unbonding does not escape a later challenge", "W5.4 W5.5 W5.6", challenge_heights=300, **_SHORT_EPOCHS)
def _(s: Scenario) -> None:
    false = _steal(s)
    run(s, BOB, "unbond", BOND)
    s.advance(270)
    assert s.state.staking.stakes[BOB].unbonding == BOND
    _upload(s, _make_challenge(s, false))
    s.advance()
    _expect(s, frauds=1, slashed=FAULTY)


@SECURITY.case("stake is released 256 heights after its last assertion if all steps are final", "W5.5", **_SHORT_EPOCHS)
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance(2)
    _assert(s, _get_truth(s))
    run(s, BOB, "unbond", BOND)
    s.advance(256)
    s.advance()
    assert s.state.staking.stakes[BOB].unbonding == BOND
    s.advance()
    assert s.state.staking.stakes[BOB].unbonding == 0


# Finality


@SECURITY.case("a transfer leaves once, and only when it is final", "W7.1 W7.5 W11.1 W11.3 S2.1", epoch_ms=3_000)
def _(s: Scenario) -> None:
    s.yes(s.bundle(SEND))
    s.advance(2, restart=True)
    _assert(s, _get_truth(s))
    s.advance(3, restart=True)
    s.advance(restart=True)
    s.advance()
    s.expected_credits = {7: [5]}


@SECURITY.case(
    "a withdrawal and a send leave even if the system state is full", "W7.6 W9.5", has_l1=True, room=108, epoch_ms=6_000
)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(DELTA, ALICE, 10**7), "deposit to alice on delta")
    for amount in (10**6, 10**6 - 1, 2 * 10**6):
        _escape(s, leg(DELTA, op("withdraw", PAYEE, amount)))
    _escape(s, SEND)
    s.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)), expect="STATE_FULL")
    s.advance(2)
    _assert(s, _get_truth(s))
    s.advance(4)
    assert s.state.system_state[f"withdrawn/{PAYEE.hex()}"] == 3 * 10**6


@SECURITY.case(
    "the signers of a false YES are slashed only when its step is final, and it sends nothing",
    "W2.3 W2.4 W5.6 W7.2",
    is_negative=True,
)
def _(s: Scenario) -> None:
    s.yes(s.bundle(SEND, fail(DELTA), put(ALPHA)), is_false=True, signers={0: 0, 2: 2})
    _escape(s, SEND, fail(DELTA))
    s.yes(s.bundle(PAY))
    s.advance(2)
    _assert(s, _get_truth(s))
    s.advance(3, restart=True)
    _expect(s)
    s.advance()
    _expect(s, final=1, slashed={BOB, get_key("delta-c")})
    s.expected_credits = {}


@SECURITY.case("an unchallenged theft succeeds, and a final step cannot be challenged", "W7.5 W8.3 W11.3")
def _(s: Scenario) -> None:
    false = _steal(s, SEND)
    s.advance(4)
    _upload(s, _make_challenge(s, false), expect="UPLOAD_STALE")
    s.expected_credits = {7: [900]}


@SECURITY.case("unchallenged transfers that cannot be true are dropped", "W7.4", is_negative=True, has_l1=True)
def _(s: Scenario) -> None:
    small, ether = replace(THEFT, amount=1), replace(THEFT, destination=0, asset="eth", amount=10**6)
    transfers = [replace(THEFT, amount=1_001), replace(small, source=BETA), small, replace(THEFT, amount=1_000)]
    transfers += [replace(small, destination=each) for each in (0, BETA, GAMMA, 99)]
    transfers += [replace(ether, amount=10**6 + each) for each in (-1, 1)]
    transfers += [replace(ether, to=b"\1" * 12 + bytes(20))]
    with s.inbox_range():
        s.entry(deposit(DELTA, ALICE, 10**6), "deposit to alice on delta")
    transfers = [replace(each, bundle_id=_escape(s, SEND)) for each in transfers]
    transfers.append(replace(small, bundle_id=_escape(s, PAY)))
    s.advance(2)
    _lie(s, *(Applied(fill(2), each) for each in (small, *transfers)))
    s.advance(4)
    s.expected_credits = {7: [1]}


@SECURITY.case("a YES has no outputs even if a send refers to one", "W7.5 W9.5")
def _(s: Scenario) -> None:
    s.yes(s.bundle(leg(DELTA, op("read", "kv/n")), leg(DELTA, op("send", ALPHA, "usd", BOB, ref(0, "value")))))
    s.advance(2)
    _assert(s, _get_truth(s))
    s.advance(4)
    s.expected_credits = {7: [7]}


@SECURITY.case("a repeated false transfer is dropped, so no id has two outcomes", "W7.4 W7.5", is_negative=True)
def _(s: Scenario) -> None:
    result = Applied(fill(2), replace(THEFT, amount=1, bundle_id=_escape(s, SEND)))
    _escape(s, SEND)
    s.advance(2)
    _lie(s, result, result)
    _escape(s, SEND)
    s.advance(2, restart=True)
    _lie(s, result, segment=1)
    s.advance(4)
    _expect(s, final=2)
    s.expected_credits = {7: [1]}


def _show_window(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance(2)
    _assert(s, _get_truth(s))
    s.advance(4)
    s.advance()
    _expect(s)
    s.advance()
    _expect(s, final=1)


SECURITY.case("a window lasts for its heights", "W11.1", challenge_heights=5)(_show_window)
SECURITY.case("a window lasts for its time", "W11.1", challenge_ms=4_001)(_show_window)


@SECURITY.case("at most four segments become final in one block", "W11.3 W15.2", challenge_heights=12, challenge_ms=1)
def _(s: Scenario) -> None:
    for segment in range(5):
        _escape(s, PAY)
        s.advance(2)
        _assert(s, _get_truth(s, segment))
    _upload(s, Announcement(fill(1)))
    _upload(s, _make_challenge(s, _get_progress(s).assertions[0].assertion))
    s.advance(16)
    _expect(s)
    s.advance()
    _expect(s, final=4)


@SECURITY.case("a challenge after the window does not delay finality", "W11.3")
def _(s: Scenario) -> None:
    challenge = replace(_make_challenge(s, _steal(s)), witness=())
    s.advance(3)
    for payer in (ALICE, BOB, CAROL):
        _upload(s, challenge, payer)
    s.advance()
    _expect(s, final=1)


# Assertions


@SECURITY.case("an assertion must be on the next closed segment and continue its predecessor", "W10.1 W10.2 W6.3")
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance()
    _assert(s, _get_truth(s), "early", expect="STALE")
    s.advance()
    _escape(s, PAY)
    truth = _get_truth(s)
    for changes in (
        {"segment": 1},
        {"start_root": fill(1)},
        {"results": truth.results * 2},
        {"rollup": ZETA},
        {"rollup": EPSILON},
    ):
        _assert(s, replace(truth, **changes), f"wrong {next(iter(changes))} in an", expect="STALE")
    _assert(s, truth, signers={0: 0}, expect="BAD_SIGNATURE")
    _assert(s, truth)
    _assert(s, replace(truth, height=9), "repeated", expect="STALE")
    s.advance(2)
    _assert(s, replace(_get_truth(s, 1), start_root=truth.start_root), "wrong start_root in an", expect="STALE")
    _assert(s, _get_truth(s, 1))


@SECURITY.case("a bonded account may assert an overdue segment, and is liable for it", "W10.3 W8.3 W12.2")
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance(2)
    false = replace(_get_truth(s), results=(Applied(fill(1), THEFT),))
    _upload(s, AccountAssertion(false), CAROL, "UPLOAD_NOT_ALLOWED")
    s.advance()
    _upload(s, AccountAssertion(false), ALICE, "UPLOAD_NOT_ALLOWED")
    _upload(s, AccountAssertion(replace(false, segment=1)), CAROL, "UPLOAD_STALE")
    _upload(s, AccountAssertion(replace(false, rollup=99)), CAROL, "UPLOAD_STALE")
    _upload(s, AccountAssertion(false), SEAT_KEY)
    _upload(s, _make_challenge(s, false))
    s.advance()
    _expect(s, frauds=1, slashed={BOB})


@SECURITY.case("the seats alone may assert for a minute, unless too few are bonded", "W10.3", challenge_ms=100_000)
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance(59)
    _upload(s, AccountAssertion(_get_truth(s)), BOB, "UPLOAD_NOT_ALLOWED")
    s.advance()
    _upload(s, AccountAssertion(_get_truth(s)), BOB)
    _escape(s, PAY)
    run(s, ALICE, "bond", BOND)
    run(s, BOB, "unbond", BOND)
    s.advance(2)
    _upload(s, AccountAssertion(_get_truth(s, 1)), ALICE, "UPLOAD_NOT_ALLOWED")
    run(s, CAROL, "unbond", BOND)
    _upload(s, AccountAssertion(_get_truth(s, 1)), ALICE)


# Uploads


@SECURITY.case("the stateless checks of a part", "W8.1")
def _(s: Scenario) -> None:
    part = leg(0, op("upload", 1, 0), entries=[b"x"])
    s.bundle(part, put(ALPHA), expect="MALFORMED")
    for entries in ((), (b"x", b"x")):
        s.bundle(replace(part, entries=entries), expect="MALFORMED")
    for operation in (op("upload", 1), op("upload", "1", 0), op("upload", 1, ref(0, "a"))):
        s.bundle(replace(part, operations=(operation,)), expect="MALFORMED")
    _send_part(s, MAX_UPLOAD_BYTES + 1, 0, b"x", expect="OVERSIZE")
    _send_part(s, 1, 1, b"x", expect="MALFORMED")
    _send_part(s, 2, 0, b"x", expect="MALFORMED")
    s.bundle(replace(part, conditions=(HeightWindow(9, 9),)), expect="NO:system:OUTSIDE_HEIGHTS@*")
    _send_part(s, MAX_UPLOAD_BYTES, 0, bytes(1_024))


@SECURITY.case("parts arrive in order against one deposit", "W8.2 W8.3 W8.4", fee_balances={ALICE: 10**9, BOB: DEPOSIT})
def _(s: Scenario) -> None:
    data = encode(_make_challenge(s, _steal(s)))
    size, first, rest = len(data), data[:1_024], data[1_024:]
    _send_part(s, size, 0, first, BOB, expect="DEPOSIT_UNFUNDED")
    _send_part(s, size, 1_024, rest, expect="UPLOAD_GAP")
    _send_part(s, 1, 0, b"x", expect="UPLOAD_MALFORMED")
    _send_part(s, 4_096, 0, bytes(2_048))
    _send_part(s, size, 0, first)
    _send_part(s, size + 1, 1_024, rest + b"x", expect="UPLOAD_GAP")
    _send_part(s, size, 1_025, rest[1:], expect="UPLOAD_GAP")
    s.advance(restart=True)
    _send_part(s, size, 1_024, rest)
    _send_part(s, size, 0, first, expect="UPLOAD_QUEUED")
    s.advance()
    _expect(s, frauds=1, slashed=FAULTY)


@SECURITY.case("an upload that stays incomplete for five minutes loses its deposit", "W8.4", is_negative=True)
def _(s: Scenario) -> None:
    for payer in (ALICE, BOB):
        _send_part(s, 2_048, 0, bytes(1_024), payer)
    s.advance()
    _send_part(s, 2_048, 0, bytes(1_024), BOB)
    s.advance(298)
    s.advance()
    s.advance()
    assert list(s.state.uploads.open) == [BOB]


@SECURITY.case("a challenge needs no room in the system state, and may be forced", "W8.2 W12.2", room=108, has_l1=True)
def _(s: Scenario) -> None:
    challenge = _make_challenge(s, _steal(s))
    _upload(s, challenge, SEAT_KEY)
    with s.inbox_range():
        _upload(s, challenge, BOB)
    s.advance(2)
    _expect(s, frauds=1, slashed=FAULTY)


# Challenges


def _show_fraud(s: Scenario, legs: Sequence[Leg], **lie: Any) -> None:
    """Assert the second of two steps falsely, challenge it, and let the true assertion become final."""
    _escape(s, PAY)
    _escape(s, *legs)
    s.advance(2)
    first, second = _get_truth(s).results
    false = _lie(s, first, lie["result"] if "result" in lie else replace(second, **lie))
    s.advance(3, restart=True)
    _upload(s, _make_challenge(s, false, 1))
    run(s, ALICE, "bond", BOND)
    s.advance()
    _expect(s, frauds=1, slashed=FAULTY)
    _assert(s, false, "repeated false", expect="UNBONDED")
    _upload(s, AccountAssertion(_get_truth(s)))
    s.advance(4)
    _expect(s, final=1, frauds=1, slashed=FAULTY)


_FRAUD = "W12.2 W12.3 W5.6"
SECURITY.case("a false root is fraud", _FRAUD)(lambda s: _show_fraud(s, [PAY], root=fill(1)))
SECURITY.case("a forged transfer is fraud", _FRAUD)(lambda s: _show_fraud(s, [PAY], transfer=THEFT))
SECURITY.case("a hidden transfer is fraud", _FRAUD)(lambda s: _show_fraud(s, [SEND], transfer=None))
SECURITY.case("a void mark on another item is fraud", _FRAUD)(lambda s: _show_fraud(s, [fail(DELTA)], item_id=fill(1)))
SECURITY.case("a transfer of a void step is fraud", _FRAUD)(
    lambda s: _show_fraud(s, [SEND, fail(DELTA)], result=Applied(fill(1), THEFT))
)


@SECURITY.case("a false void mark does not frame the signer of a correct YES", "W7.2 W12.2 W12.3", is_negative=True)
def _(s: Scenario) -> None:
    bundle = s.bundle(PAY)
    s.yes(bundle, signers={1: 1, 2: 2})
    s.advance(2)
    _upload(s, _make_challenge(s, _lie(s, Void(bundle))))
    s.advance(5)
    _expect(s, frauds=1, slashed=FAULTY)


@SECURITY.case(
    "a challenge that proves nothing slashes nobody and loses its deposit",
    "W12.4 W9.2",
    is_negative=True,
    challenge_heights=20,
)
def _(s: Scenario) -> None:
    _escape(s, PAY)
    _escape(s, SEND)
    s.advance(2)
    correct = _make_challenge(s, _assert(s, _get_truth(s)))
    other = _make_challenge(s, correct.assertion, 1)
    witness, altered = tuple({*correct.witness, *other.witness}), replace(correct.step, transfer=THEFT, bundle=None)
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
        _upload(s, challenge)
        s.advance()
    _expect(s)
    assert s.state.fee_balances[ALICE] < 10**9 - 8 * DEPOSIT


@SECURITY.case("a challenge of an assertion that the log lacks is stale", "W8.3 W12.1")
def _(s: Scenario) -> None:
    _escape(s, PAY)
    s.advance(2)
    challenge = _make_challenge(s, truth := _assert(s, _get_truth(s)))
    for changes in ({"results": (Applied(fill(1)),)}, {"height": 9}, {"segment": 1}, {"rollup": ZETA}, {"rollup": 99}):
        _upload(s, replace(challenge, assertion=replace(truth, **changes)), expect="UPLOAD_STALE")
    data = encode(challenge)
    part = leg(0, op("upload", len(data), 0), entries=[data])
    s.bundle(part, changes={"network_id": fill(1)}, expect="WRONG_CHAIN")
    s.advance()
    _expect(s)


@SECURITY.case("invalid challenges cannot outlast the window", "W8.4 W11.2 W12.1 W12.4", is_negative=True)
def _(s: Scenario) -> None:
    challenge = _make_challenge(s, _steal(s))
    s.advance(2)
    _upload(s, replace(challenge, witness=()), BOB)
    _upload(s, replace(challenge, index=1), CAROL)
    _upload(s, challenge)
    _upload(s, challenge, SEAT_KEY)
    s.advance(restart=True)
    s.advance()
    _expect(s)
    s.advance(2)
    _expect(s, frauds=1, slashed=FAULTY)
    s.expected_credits = {}


@SECURITY.case(
    "a challenge of a later lie does not protect an earlier one", "W12.2 W12.3", challenge_heights=6, is_negative=True
)
def _(s: Scenario) -> None:
    hostile: State = {balance(ALICE): 10**6}
    _escape(s, PAY)
    s.advance(2)
    first = _lie(s, Applied(compute_state_root(hostile), THEFT))
    _escape(s, PAY)
    s.advance(2)
    _upload(s, _make_challenge(s, _lie(s, Applied(fill(1)), segment=1), before=hostile), BOB)
    s.advance()
    _expect(s, frauds=1, slashed=FAULTY)
    _upload(s, _make_challenge(s, first))
    s.advance(5)
    _expect(s, frauds=2, slashed=FAULTY)


@SECURITY.case(
    "fraud drops the later assertions without slashing their signers, and keeps the earlier ones",
    "W12.3",
    challenge_heights=6,
    is_negative=True,
)
def _(s: Scenario) -> None:
    _escape(s, SEND)
    s.advance(2)
    _assert(s, _get_truth(s))
    _escape(s, PAY)
    s.advance(2)
    false = _lie(s, Applied(_get_truth(s, 1).get_root(1), THEFT), segment=1)
    _escape(s, SEND)
    s.advance(2)
    _assert(s, _get_truth(s, 2), signers={1: 1, 2: 2})
    _upload(s, _make_challenge(s, false))
    s.advance(3)
    _expect(s, final=1, frauds=1, slashed=FAULTY)


# Ethereum

_EVM: dict[str, Any] = {"has_evm": True, "executes": REMOTE}


@SECURITY.case(
    "a plain wrapper has one transaction, and no wrapper has a mailbox message", "W3.1 W3.2 W3.3 W4.1", **_EVM
)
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
    assert isinstance(_assert(s, _get_truth(s, rollup=REMOTE)).results[1], Void)


@SECURITY.case("ether enters as a step and leaves as a transfer", "W14.2 W14.3 W7.6 W9.5", has_l1=True, **_EVM)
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
    _assert(s, _get_truth(s, rollup=REMOTE))
    s.advance(4)
    assert s.state.system_state[f"withdrawn/{PAYEE.hex()}"] == 10**6
