"""Cases for exit addresses, withdrawals and the claims of closing blocks."""

from sequencer_spec.execution.inbox import WITHDRAWN_BYTES
from sequencer_spec.execution.vm import measure
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    CAROL,
    DELTA,
    EPSILON,
    FLAT_FEES,
    change_rollup,
    make_genesis,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put, system_leg
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.types.bundle import Leg
from sequencer_spec.types.genesis import Genesis

CLAIMS = Suite(epoch_ms=3_000)
"""Every third block is a closing one."""
PAYEE = b"\xa1" * 20
OTHER_PAYEE = b"\xa2" * 20


def _fund_alice(scenario: Scenario, gwei: int) -> None:
    with scenario.inbox_range():
        scenario.entry(deposit(ALPHA, ALICE, gwei), f"deposit of {gwei} to alice on alpha")


def _withdraw(gwei: int, payee: bytes = PAYEE) -> Leg:
    return leg(ALPHA, op("withdraw", payee, gwei))


@CLAIMS.case("an epoch without items ends with the claims of the genesis", "S5")
def _(scenario: Scenario) -> None:
    scenario.advance(2)


def _make_genesis_with_unowned_balances(epoch_ms: int) -> Genesis:
    keys = ("balance/usd", "balance/usd/alice", f"balance/usd/{ALICE.hex().upper()}", f"balance/usd/{ALICE.hex()}/x")
    return change_rollup(make_genesis(epoch_ms=epoch_ms), ALPHA, dict.fromkeys(keys, 5))


@CLAIMS.case("a balance whose key names no account has a claim", "S2.1", make=_make_genesis_with_unowned_balances)
def _(scenario: Scenario) -> None:
    scenario.advance(2)


@CLAIMS.case("an account sets its exit address", "S7.1", has_l1=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(system_leg("set_exit", PAYEE))


@CLAIMS.case("an exit address changes only its owner's claims and can be replaced", "S7.1 S2.2 S5.1", has_l1=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(system_leg("set_exit", PAYEE))
    scenario.advance(2)
    scenario.advance(restart=True)
    scenario.bundle(system_leg("set_exit", OTHER_PAYEE))
    scenario.advance(2)


@CLAIMS.case("an exit address must have 20 bytes and must not be zero", "S7.2", has_l1=True)
def _(scenario: Scenario) -> None:
    for invalid in (
        system_leg("set_exit", bytes(20)),
        system_leg("set_exit", BOB),
        system_leg("set_exit", 1),
        system_leg("set_exit"),
        system_leg("set_exit", BOB, PAYEE),
    ):
        scenario.bundle(invalid, expect="NO:system:BAD_ARGUMENT@*")


@CLAIMS.case("an account cannot set the exit address of another", "S7.1", has_l1=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(system_leg("set_exit", PAYEE, signer=BOB), payer=ALICE, expect="MALFORMED")


@CLAIMS.case("withdrawals add up per payee and stay in the ether tree", "S10.1 S5b.1", has_l1=True)
def _(scenario: Scenario) -> None:
    _fund_alice(scenario, gwei=100)
    scenario.bundle(_withdraw(30))
    scenario.bundle(_withdraw(71), expect="NO:alpha:INSUFFICIENT@*")
    without_amount = leg(ALPHA, op("withdraw", PAYEE))
    for invalid in (_withdraw(1, payee=bytes(20)), _withdraw(1, payee=BOB), _withdraw(0), without_amount):
        scenario.bundle(invalid, expect="NO:alpha:BAD_ARGUMENT@*")
    scenario.advance(2)
    scenario.advance(restart=True)
    scenario.bundle(_withdraw(70))
    scenario.advance(2)


@CLAIMS.case("a full rollup admits a withdrawal of 0.001 ether to a new payee", "A28d.1", has_l1=True, rollup_room=0)
def _(scenario: Scenario) -> None:
    _fund_alice(scenario, gwei=10**7)
    scenario.bundle(_withdraw(10**6 - 1), expect="STATE_FULL")
    scenario.bundle(_withdraw(10**6), put(ALPHA), expect="STATE_FULL")
    scenario.bundle(_withdraw(10**6))
    scenario.bundle(_withdraw(1), put(ALPHA), expect="STATE_FULL")


@CLAIMS.case("small withdrawals may exceed the quota by a sixteenth", "A28d.1", has_l1=True, rollup_room=1_200)
def _(scenario: Scenario) -> None:
    # The deposit's 108 bytes and the two entries of 1,036 and 56 fill the room. A sixteenth of the quota of 1,495 bytes
    # is 93, and each new payee takes 82.
    _fund_alice(scenario, gwei=100)
    scenario.bundle(put(ALPHA, value=bytes(1_000)), put(ALPHA, "kv/b", value=bytes(20)))
    scenario.bundle(_withdraw(1))
    scenario.bundle(_withdraw(1, OTHER_PAYEE), expect="STATE_FULL")


@CLAIMS.case("a full system state admits an exit address and the first nonce key for it", "A28d.1", room=0, has_l1=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(system_leg("set_exit", PAYEE))
    scenario.bundle(system_leg("set_exit", PAYEE), nonce_key=1, expect="STATE_FULL")


@CLAIMS.case("a withdrawal reverts in a network without an L1", "A5")
def _(scenario: Scenario) -> None:
    buy_ether = op("swap", "usd", "eth", 100, 1)
    scenario.bundle(leg(BETA, buy_ether, op("withdraw", PAYEE, 1)), expect="NO:beta:NO_BRIDGE@*")
    scenario.bundle(leg(BETA, op("withdraw")), expect="NO:beta:NO_BRIDGE@*")


@CLAIMS.case("a pending transfer stays with its sender", "S2.4", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("transfer", "usd", BOB, 5)), put(DELTA), expect="PENDING")
    scenario.advance(2)


@CLAIMS.case("a transfer counts once while and after its delivery waits", "S2.1 S3.1", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)))
    blocker = scenario.bundle(leg(BETA, op("transfer", "usd", BOB, 1)), put(DELTA))
    scenario.advance(2)
    scenario.advance()
    scenario.advance(2, restart=True)
    scenario.advance()
    scenario.yes(blocker)
    scenario.advance(2)
    scenario.expected_credits = {7: [5]}


@CLAIMS.case(
    "an exit address redirects ether, whether or not the balance changes in its epoch", "S2.2 S7.1 S12.1", has_l1=True
)
def _(scenario: Scenario) -> None:
    _fund_alice(scenario, gwei=100)
    scenario.bundle(leg(ALPHA, op("transfer", "eth", BOB, 5)))
    scenario.advance(3)
    for account in (ALICE, BOB):
        scenario.bundle(system_leg("set_exit", PAYEE, signer=account), payer=account)
    scenario.bundle(leg(ALPHA, op("transfer", "eth", CAROL, 1)))
    scenario.advance(2)


@CLAIMS.case("a remainder has a claim only while it is positive", "S2.1", has_executors=True, epoch_ms=1_000)
def _(scenario: Scenario) -> None:
    scenario.advance()
    bundle = scenario.bundle(leg(DELTA, op("send", EPSILON, "usd", BOB, 1_000)))
    scenario.yes(bundle)


@CLAIMS.case(
    "each of 320 queued transfers has a claim and counts towards the size of the index",
    "S2.1 S12.1",
    has_executors=True,
    max_pending_items_per_rollup=1,
)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(DELTA, op("read_balance", "usd", BOB)), expect="PENDING")
    scenario.advance(2, restart=True)
    sends = [op("send", DELTA, "usd", BOB, 1)] * 64
    legs = [leg(ALPHA, *sends)] * 5
    scenario.bundle(*legs)


@CLAIMS.case(
    "small withdrawals may reach a sixteenth above the quota exactly", "A28d.1", has_l1=True, rollup_room=2_000
)
def _(scenario: Scenario) -> None:
    _fund_alice(scenario, gwei=100)
    quotas = scenario.state.quotas
    scenario.bundle(put(ALPHA, value=bytes(1_000)))
    room_for_withdrawals = quotas.get_room(ALPHA) + quotas.limits[ALPHA] // 16
    filler_bytes = room_for_withdrawals - 2 * WITHDRAWN_BYTES - measure({"kv/b": 1})
    scenario.bundle(put(ALPHA, "kv/b", bytes(filler_bytes)))
    scenario.bundle(_withdraw(1, payee=b"\1" * 20))
    scenario.bundle(_withdraw(1, payee=b"\2" * 20))
    scenario.bundle(_withdraw(1, payee=b"\3" * 20), expect="STATE_FULL")


@CLAIMS.case(
    "a first exit needs room if its payer has no fee balance or if it also sends",
    "A28d.1",
    has_l1=True,
    room=0,
    fee_base=0,
    **FLAT_FEES,
)
def _(scenario: Scenario) -> None:
    scenario.bundle(system_leg("set_exit", PAYEE, signer=CAROL), payer=CAROL, expect="STATE_FULL")
    scenario.bundle(leg(ALPHA, op("withdraw", PAYEE, 1), op("send", BETA, "usd", BOB, 1)), expect="STATE_FULL")
