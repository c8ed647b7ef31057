"""Cases for exit addresses, withdrawals and the claims of closing blocks."""

from __future__ import annotations

from sequencer_spec.execution.inbox import WITHDRAWN_BYTES
from sequencer_spec.execution.vm import measure
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, CAROL, DELTA, EPSILON, FLAT_FEES
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put
from sequencer_spec.generators.inbox import deposit

CLAIMS = Suite(epoch_ms=3_000)
"""Every third block is a closing one."""
PAYEE = b"\xa1" * 20


@CLAIMS.case("an exit address changes only its owner's claims and can be replaced", "S7.1 S2.3 S5.1")
def _(s: Scenario) -> None:
    s.bundle(leg(0, op("set_exit", PAYEE)))
    s.advance(2)
    s.advance(restart=True)
    s.bundle(leg(0, op("set_exit", b"\xa2" * 20)))
    s.advance(2)


@CLAIMS.case("an exit address must have 20 bytes and must not be zero", "S7.2")
def _(s: Scenario) -> None:
    for arguments in ((bytes(20),), (BOB,), (1,), (), (BOB, PAYEE)):
        s.bundle(leg(0, op("set_exit", *arguments)), expect="NO:system:BAD_ARGUMENT@*")


@CLAIMS.case("an account cannot set the exit address of another", "S7.1")
def _(s: Scenario) -> None:
    s.bundle(leg(0, op("set_exit", PAYEE), signer=BOB), expect="MALFORMED")


@CLAIMS.case("withdrawals add up per payee and stay in the ether tree", "S10.1 S5.3", has_l1=True)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(ALPHA, ALICE, 100), "deposit of 100 to alice on alpha")
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 30)))
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 71)), expect="NO:alpha:INSUFFICIENT@*")
    for arguments in ((bytes(20), 1), (BOB, 1), (PAYEE, 0), (PAYEE,)):
        s.bundle(leg(ALPHA, op("withdraw", *arguments)), expect="NO:alpha:BAD_ARGUMENT@*")
    s.advance(2)
    s.advance(restart=True)
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 70)))
    s.advance(2)


@CLAIMS.case("a full rollup admits a withdrawal of 0.001 ether to a new payee", "A28.5", has_l1=True, rollup_room=0)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(ALPHA, ALICE, 10**7), "deposit of 10000000 to alice on alpha")
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 10**6 - 1)), expect="STATE_FULL")
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 10**6)), put(ALPHA), expect="STATE_FULL")
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 10**6)))
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 1)), put(ALPHA), expect="STATE_FULL")


@CLAIMS.case("small withdrawals may exceed the quota by a sixteenth", "A28.5", has_l1=True, rollup_room=1_200)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(ALPHA, ALICE, 100), "deposit of 100 to alice on alpha")
    s.bundle(put(ALPHA, value=bytes(1_000)), put(ALPHA, "kv/b", value=bytes(20)))
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 1)))
    s.bundle(leg(ALPHA, op("withdraw", b"\xa2" * 20, 1)), expect="STATE_FULL")


@CLAIMS.case("a full system state admits an exit address and the first nonce key for it", "A28.5 A28.6", room=0)
def _(s: Scenario) -> None:
    s.bundle(leg(0, op("set_exit", PAYEE)))
    s.bundle(leg(0, op("set_exit", PAYEE)), nonce_key=1, expect="STATE_FULL")


@CLAIMS.case("a withdrawal reverts in a network without an L1", "S10.2")
def _(s: Scenario) -> None:
    s.bundle(leg(BETA, op("swap", "usd", "eth", 100, 1), op("withdraw", PAYEE, 1)), expect="NO:beta:NO_BRIDGE@*")
    s.bundle(leg(BETA, op("withdraw")), expect="NO:beta:NO_BRIDGE@*")


@CLAIMS.case("a pending transfer stays with its sender", "S2.5", has_executors=True)
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, op("transfer", "usd", BOB, 5)), put(DELTA), expect="PENDING")
    s.advance(2)


@CLAIMS.case("a transfer counts once while and after its delivery waits", "S2.1 S3.1", has_executors=True)
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)))
    blocker = s.bundle(leg(BETA, op("transfer", "usd", BOB, 1)), put(DELTA), within=20)
    s.advance(2)
    s.advance()
    s.expected_credits = {7: [5]}
    s.advance(2, restart=True)
    s.advance()
    s.yes(blocker)
    s.advance(2)


@CLAIMS.case("an exit address redirects ether, whether or not the balance changes in its epoch", "S2.3 S7.1 S12.1")
def _(s: Scenario) -> None:
    s.bundle(leg(BETA, op("swap", "usd", "eth", 500, 1), op("transfer", "eth", BOB, 5)))
    s.advance(3)
    for account in (ALICE, BOB):
        s.bundle(leg(0, op("set_exit", PAYEE), signer=account), payer=account)
    s.bundle(leg(BETA, op("swap", "usd", "eth", 100, 1)))
    s.advance(2)


@CLAIMS.case("a remainder has a claim only while it is positive", "S2.1", has_executors=True, epoch_ms=1_000)
def _(s: Scenario) -> None:
    s.advance()
    s.yes(s.bundle(leg(DELTA, op("send", EPSILON, "usd", BOB, 1_000))))


@CLAIMS.case(
    "each of 320 queued transfers has a claim and counts towards the size of the index",
    "S2.1 S12.1",
    has_executors=True,
    max_pending_items_per_rollup=1,
)
def _(s: Scenario) -> None:
    s.bundle(leg(DELTA, op("read_balance", "usd", BOB)), expect="PENDING")
    s.advance(2, restart=True)
    s.bundle(*[leg(ALPHA, *[op("send", DELTA, "usd", BOB, 1)] * 64)] * 5)


@CLAIMS.case("small withdrawals may reach a sixteenth above the quota exactly", "A28.5", has_l1=True, rollup_room=2_000)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(ALPHA, ALICE, 100), "deposit of 100 to alice on alpha")
    quotas = s.state.quotas
    s.bundle(put(ALPHA, value=bytes(1_000)))
    filler = quotas.get_room(ALPHA) + quotas.limits[ALPHA] // 16 - 2 * WITHDRAWN_BYTES - measure({"kv/b": 1})
    s.bundle(put(ALPHA, "kv/b", bytes(filler)))
    for number, expect in enumerate(("COMMIT", "COMMIT", "STATE_FULL"), 1):
        s.bundle(leg(ALPHA, op("withdraw", bytes([number]) * 20, 1)), expect=expect)


@CLAIMS.case(
    "a first exit needs room if its payer has no fee balance or if it also sends",
    "A28.6",
    room=0,
    fee_base=0,
    **FLAT_FEES,
)
def _(s: Scenario) -> None:
    s.bundle(leg(0, op("set_exit", PAYEE), signer=CAROL), payer=CAROL, expect="STATE_FULL")
    s.bundle(leg(ALPHA, op("withdraw", PAYEE, 1), op("send", BETA, "usd", BOB, 1)), expect="STATE_FULL")
